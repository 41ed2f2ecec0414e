//! [`Members`]: starts, runs and stops the members of a process with their jobs.

use std::future::poll_fn;
use std::thread;
use std::time::Duration;

use futures::future::{join_all, select_all};
use quorate::NodeId;
use quorate_program::Explanation;
use quorate_program::life_cycle::{self, Daemon};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::member::backend::{Backend, Start};
use crate::member::jobs::Jobs;
use crate::member::{BoundMember, RunningMember};
use crate::supervisor::Supervisor;

/// The members of a process. They stop together, so that a supervisor notices a failure. `N` is the
/// handle that their jobs get.
pub(crate) struct Members<N> {
    state: Box<dyn Start<N>>,
    running: Vec<RunningMember>,
    jobs: Jobs,
    /// Dropping a sender ends the thread of a member. `None` if the members share the caller's
    /// runtime.
    threads: Option<Vec<oneshot::Sender<()>>>,
}

impl<N> Members<N> {
    /// Creates members that run on the current runtime.
    pub(crate) fn new(state: Box<dyn Start<N>>) -> Self {
        Self {
            state,
            running: Vec::new(),
            jobs: Jobs::default(),
            threads: None,
        }
    }

    /// Gives each member and its jobs a runtime with a single thread, so that no thread is woken
    /// between a client and the node.
    pub(crate) fn on_own_threads(mut self) -> Self {
        self.threads = Some(Vec::new());
        self
    }

    /// Calls `start`, which must [start](Self::start) a member, and serves until a signal arrives or
    /// something fails. Then stops the jobs and the members gracefully.
    pub(crate) async fn run(
        self,
        start: impl AsyncFnOnce(&mut Self) -> Result<(), Explanation>,
    ) -> Result<(), Explanation> {
        let process = Process {
            members: self,
            start: Some(start),
        };
        Box::pin(life_cycle::run(process)).await
    }

    /// Starts a member. `open` adds its jobs once the node runs, and `/ready` fails until then.
    pub(crate) async fn start(
        &mut self,
        mut member: BoundMember,
        open: impl FnOnce(&N, &dyn Supervisor, &mut Jobs) -> Result<(), Explanation>,
    ) -> Result<&dyn Backend, Explanation> {
        let runtime = self.runtime_for(member.placement().await?.id).await?;
        let jobs = &mut self.jobs;
        let (_, member) = {
            let open = |node: &N, supervisor: &dyn Supervisor| open(node, supervisor, jobs);
            let mut start = Box::pin(member.start_with(&*self.state, open));
            // The tasks and the sockets belong to the runtime that is current when they are created.
            let start = poll_fn(|cx| {
                let _context = runtime.enter();
                start.as_mut().poll(cx)
            });
            start.await?
        };
        Ok(&*self.running.push_mut(member).backend)
    }

    async fn runtime_for(&mut self, id: NodeId) -> Result<Handle, Explanation> {
        let Some(threads) = &mut self.threads else {
            return Ok(Handle::current());
        };
        let (started, runtime) = oneshot::channel();
        let (is_needed, ended) = oneshot::channel();
        let run = move || {
            life_cycle::block_on(Builder::new_current_thread(), async {
                let _ = started.send(Handle::current());
                let _ = ended.await;
                Ok(())
            })
        };
        let thread = thread::Builder::new().name(format!("node-{id}")).spawn(run);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        threads.push(is_needed);
        runtime.await.map_err(|_| match thread.join() {
            Ok(Err(error)) => error,
            _ => Explanation::new("cannot start a runtime"),
        })
    }
}

/// [`Members`] with the function that starts them.
struct Process<N, F> {
    members: Members<N>,
    start: Option<F>,
}

impl<N, F> Daemon for Process<N, F>
where
    F: AsyncFnOnce(&mut Members<N>) -> Result<(), Explanation>,
{
    async fn start(&mut self) -> Result<(), Explanation> {
        match self.start.take() {
            Some(start) => start(&mut self.members).await,
            None => Ok(()),
        }
    }

    async fn serve(&mut self) -> Result<(), Explanation> {
        let Members { running, jobs, .. } = &mut self.members;
        let failures = running.iter().map(|member| member.backend.failed());
        tokio::select! {
            // `stop` returns the cause.
            _ = select_all(failures) => Ok(()),
            error = jobs.failure() => Err(error),
        }
    }

    async fn prepare_stop(&mut self) {
        let running = self.members.running.iter();
        join_all(running.map(|member| member.backend.prepare_stop())).await;
    }

    async fn stop(self) -> Result<(), Explanation> {
        let Members {
            running,
            jobs,
            threads,
            ..
        } = self.members;
        let timeouts = running
            .iter()
            .map(|member| drain_timeout(member.backend.supervisor()));
        jobs.stop(timeouts.max().unwrap_or_default()).await;
        let stop = async |member: RunningMember| {
            let context = format!("node {}", member.backend.status().node);
            let stopped = member.stop().await;
            stopped.map_err(|error| error.with_context(context))
        };
        let stopped = join_all(running.into_iter().map(stop)).await;
        drop(threads);
        stopped.into_iter().collect()
    }
}

/// Returns the time that the jobs of a member get at the stop. It lets a request in flight complete.
pub(crate) fn drain_timeout(supervisor: &dyn Supervisor) -> Duration {
    supervisor.request_timeout().saturating_mul(2)
}
