//! [`Jobs`]: the tasks and the servers that a program runs beside its members.

use std::future::pending;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use quorate_net::ReservedPort;
use quorate_program::Explanation;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Tells a task, a server or a route that its member stops.
///
/// The stop waits for a task or a server that has called [`wait`](Self::wait), for at most twice
/// the node's `request_timeout`. The node serves until then. Any other task is dropped.
#[derive(Clone, Debug)]
pub struct Stopping {
    has_begun: watch::Receiver<bool>,
    is_awaited: Arc<AtomicBool>,
}

impl Stopping {
    /// Returns a future that completes once the stop has begun.
    pub fn wait(&self) -> impl Future<Output = ()> + Send + use<> {
        self.is_awaited.store(true, Ordering::SeqCst);
        let mut has_begun = self.has_begun.clone();
        async move { drop(has_begun.wait_for(|has_begun| *has_begun).await) }
    }
}

/// The port of a server. It is bound before the log is read, so that a wrong address fails at once,
/// and it refuses connections until the node runs.
#[derive(Debug)]
pub(crate) struct ServerPort {
    flag: &'static str,
    address: String,
    reserved: ReservedPort,
}

impl ServerPort {
    /// Binds `address`, which is the value of `flag`.
    pub(crate) async fn reserve(flag: &'static str, address: &str) -> Result<Self, Explanation> {
        let reserved = ReservedPort::bind(address).await;
        Ok(Self {
            flag,
            address: address.to_owned(),
            reserved: reserved.map_err(|error| listen_error(flag, address, &error))?,
        })
    }

    /// Starts to accept connections.
    pub(crate) fn listen(self) -> Result<TcpListener, Explanation> {
        let listener = self.reserved.listen();
        listener.map_err(|error| listen_error(self.flag, &self.address, &error))
    }
}

fn listen_error(flag: &str, address: &str, error: &io::Error) -> Explanation {
    match error.kind() {
        io::ErrorKind::AddrInUse => Explanation::new(format!("{address} is in use"))
            .with_remedy("stop the other process, or serve clients elsewhere"),
        _ => Explanation::new(format!("cannot serve clients on {address}: {error}"))
            .with_remedy(format!("name an address of this machine with {flag}")),
    }
}

/// The tasks and the servers of all members of a process. The failure of any ends the process.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    running: JoinSet<Result<(), Explanation>>,
    stop: watch::Sender<bool>,
    handles: Vec<JobHandle>,
}

#[derive(Debug)]
struct JobHandle {
    name: String,
    stopping: Stopping,
    /// Completes once the job has ended.
    ended: oneshot::Receiver<()>,
}

impl Jobs {
    /// Spawns the future that `start` returns. `name` is a noun phrase, such as "the task report".
    pub(crate) fn task<T>(
        &mut self,
        name: &str,
        start: impl FnOnce(Stopping) -> Result<T, Explanation>,
    ) -> Result<(), Explanation>
    where
        T: Future<Output = Result<(), Explanation>> + Send + 'static,
    {
        let stopping = Stopping {
            has_begun: self.stop.subscribe(),
            is_awaited: Arc::default(),
        };
        let work = start(stopping.clone())?;
        let (is_running, ended) = oneshot::channel();
        self.handles.push(JobHandle {
            name: name.to_owned(),
            stopping,
            ended,
        });
        let name = name.to_owned();
        let has_begun = self.stop.subscribe();
        self.running.spawn(async move {
            let _is_running = is_running;
            let error = match AssertUnwindSafe(work).catch_unwind().await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error.with_context(format!("{name} failed")),
                Err(_) => format!("{name} has panicked").into(),
            };
            if *has_begun.borrow() {
                tracing::warn!("during the stop, {error}");
            }
            Err(error)
        });
        Ok(())
    }

    /// Spawns a [`task`](Self::task) that must run until the stop, because `/ready` reports that its
    /// port is open.
    pub(crate) fn server<T>(
        &mut self,
        name: &str,
        start: impl FnOnce(Stopping) -> Result<T, Explanation>,
    ) -> Result<(), Explanation>
    where
        T: Future<Output = Result<(), Explanation>> + Send + 'static,
    {
        let has_begun = self.stop.subscribe();
        let check_end = move |outcome: Result<(), Explanation>| match outcome {
            Ok(()) if !*has_begun.borrow() => Err(Explanation::new("it has ended before the stop")
                .with_remedy("let it serve until `Stopping::wait` completes")),
            outcome => outcome,
        };
        self.task(name, |stopping| Ok(start(stopping)?.map(check_end)))
    }

    /// Waits until a job fails. Cancel safe.
    pub(crate) async fn failure(&mut self) -> Explanation {
        while let Some(ended) = self.running.join_next().await {
            if let Ok(Err(error)) = ended {
                return error;
            }
        }
        pending().await
    }

    /// Announces the stop, gives the jobs that await it `timeout` to end, and drops all jobs.
    pub(crate) async fn stop(mut self, timeout: Duration) {
        self.stop.send_replace(true);
        let mut expired = pin!(sleep(timeout));
        for job in self.handles {
            if job.stopping.is_awaited.load(Ordering::SeqCst) {
                tokio::select! {
                    biased;
                    _ = job.ended => {}
                    () = &mut expired => tracing::warn!(
                        "{} has not ended within {timeout:?} of the stop, and is dropped",
                        job.name
                    ),
                }
            }
        }
        self.running.shutdown().await;
    }
}
