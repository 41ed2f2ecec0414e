//! [`MemberArchiver`]: the archiver of `--archive`, which runs in the member's process.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use quorate::admin::AdminClient;
use quorate::archive::{Archiver, ArchiverConfig, ArchiverEvent};
use quorate::client::{ClientAccess, ClientCredentials, Permission};
use quorate::config::ClientListenerConfig;
use quorate::health::{Condition, HealthCheckGuard, ProblemKind};
use quorate::machine::Index;
use quorate::transport::{Incoming, IncomingSender};
use quorate::{ClientListener, Node, Queryable, ReadLevel, StateMachine};
use quorate_program::{Explain, Explanation};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The address under which the archiver reaches its member. Log lines show it.
const OWN_MEMBER: &str = "this process";
/// The buffer of a connection between the archiver and its member, in bytes.
const BUFFER_BYTES: usize = 256 << 10;
/// Time for which a stop waits until the archive has the entries that the member has applied.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a stop waits until the archiver has written the entries that it has read.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which an archive that is still opening is a health problem.
const OPEN_TIME_MAX: Duration = Duration::from_secs(5);
/// Delay before another attempt to open the archive.
const OPEN_BACKOFF: Duration = Duration::from_secs(2);
/// Timeout of each read with which a stop finds the last acknowledged write.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// A running archiver. It reads from its own member through a listener in memory, so it needs none
/// of the operator's secrets or certificates.
pub(crate) struct MemberArchiver {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    /// The last entry that the archiver has written since its start.
    archived: watch::Receiver<Index>,
    stage: watch::Receiver<Stage>,
    listener: ClientListener,
    /// Outlives the listener, which would log the end of its connections as an error.
    _connections: IncomingSender,
    _health_check: HealthCheckGuard,
}

/// The progress of an archiver.
enum Stage {
    /// The first attempt to open the archive began at this time.
    Opening(Instant),
    Following,
    Failed(Condition),
}

impl Stage {
    fn failed(cause: String, remedy: &str) -> Self {
        Self::Failed(condition(cause, remedy))
    }

    fn problem(&self) -> Option<Condition> {
        match self {
            Self::Opening(since) if since.elapsed() >= OPEN_TIME_MAX => Some(condition(
                format!("the archive has not opened within {OPEN_TIME_MAX:?}"),
                "check the disk of --archive",
            )),
            Self::Opening(_) | Self::Following => None,
            Self::Failed(condition) => Some(condition.clone()),
        }
    }
}

impl MemberArchiver {
    /// Opens and locks the archive in `directory` in the background, and then follows `node`.
    ///
    /// A failure does not stop the member, whose clients do not depend on the archive. It is a
    /// health problem instead.
    pub(crate) fn start<S: Queryable>(
        directory: &Path,
        node: &Node<S>,
        config: ArchiverConfig,
    ) -> Result<Self, Explanation> {
        let (connections, incoming) = Incoming::channel();
        let access = ClientAccess::default().anonymous(Permission::Administer);
        let listener =
            ClientListenerConfig::default().serve(incoming.trusted(), node.clone(), access);
        let listener = listener.map_err(Explanation::new)?;
        let sender = connections.clone();
        let dial = move |address: String| {
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            let sent = if address == OWN_MEMBER {
                sender.send(far)
            } else {
                Err(io::Error::other("--archive reads only from its own member"))
            };
            async move { sent.map(|()| near) }
        };
        let credentials = ClientCredentials::default().dialer(dial);
        let cluster = node.cluster().clone();
        let admin = move || {
            AdminClient::with_credentials(cluster.as_str(), [OWN_MEMBER], credentials.clone())
        };

        let (stage, reported) = watch::channel(Stage::Opening(Instant::now()));
        let checked = reported.clone();
        let health_check = node.add_health_check(move |findings| {
            findings.conditions.extend(checked.borrow().problem());
        });
        let (stop, stopped) = oneshot::channel();
        let (progress, archived) = watch::channel(Index::ZERO);
        let directory = directory.to_owned();
        let task = tokio::spawn(async move {
            let mut stopped = pin!(async { drop(stopped.await) });
            let archiver = tokio::select! {
                archiver = open(directory, admin, config, &stage) => archiver,
                () = &mut stopped => return,
            };
            stage.send_replace(Stage::Following);
            if let Err(error) = archiver.run(stopped, observer(progress)).await {
                tracing::error!("the archiver has stopped: {error}");
                stage.send_replace(Stage::failed(
                    format!("the archiver has stopped: {}", error.explain().cause),
                    "correct --archive, and restart the member. A restored or recovered cluster needs a new directory",
                ));
            }
        });
        Ok(Self {
            stop,
            task,
            archived,
            stage: reported,
            listener,
            _connections: connections,
            _health_check: health_check,
        })
    }

    /// Waits until the archive has every acknowledged write that `node` can learn of. A stop of the
    /// whole cluster would otherwise leave the last commands out of the archive.
    pub(crate) async fn drain<S: StateMachine>(&mut self, node: &Node<S>) {
        if matches!(*self.stage.borrow(), Stage::Failed(_)) {
            return tracing::warn!("archiver: the archive lacks the last entries");
        }
        let Some(applied) = last_acknowledged(node).await else {
            return tracing::warn!("archiver: the archive may lack the last entries");
        };
        let has_entry = self.archived.wait_for(|archived| *archived >= applied);
        if !matches!(timeout(DRAIN_TIMEOUT, has_entry).await, Ok(Ok(_))) {
            tracing::warn!("archiver: the archive may end before entry {applied}");
        }
    }

    /// Writes the entries that the archiver has read, and unlocks the archive.
    pub(crate) async fn stop(mut self) {
        drop(self.stop);
        if timeout(STOP_TIMEOUT, &mut self.task).await.is_err() {
            // The archive survives that as it survives a crash.
            self.task.abort();
            tracing::warn!("archiver: the disk does not respond, so the archive is left open");
        }
        self.listener.close().await;
    }
}

/// Opens the archive, and retries until that succeeds.
async fn open(
    directory: PathBuf,
    admin: impl Fn() -> AdminClient,
    config: ArchiverConfig,
    stage: &watch::Sender<Stage>,
) -> Archiver {
    let mut logged = None;
    loop {
        let error = match Archiver::open(&directory, admin(), config.clone()).await {
            Ok(archiver) => return archiver.without_other_members(),
            Err(error) => error,
        };
        let cause = format!("the archive cannot be opened: {error}");
        if logged.replace(error.clone()) != Some(error) {
            tracing::error!("{cause}; the member serves without it, and retries");
        }
        let remedy = "repair the disk of --archive, or correct the flag and restart the member";
        stage.send_replace(Stage::failed(cause, remedy));
        sleep(OPEN_BACKOFF).await;
    }
}

/// Returns an index that covers every acknowledged write or, without a leader, every write that
/// `node` has applied. The published status lags, so it cannot tell.
async fn last_acknowledged<S: StateMachine>(node: &Node<S>) -> Option<Index> {
    for level in [ReadLevel::Linearizable, ReadLevel::AtLeast(Index::ZERO)] {
        if let Ok(Ok(index)) = timeout(BARRIER_TIMEOUT, node.read_barrier(level)).await {
            return Some(index);
        }
    }
    None
}

/// Returns the function that logs the archiver's events, and sends its `progress`.
fn observer(progress: watch::Sender<Index>) -> impl FnMut(ArchiverEvent) + Send {
    let mut is_starting = true;
    move |event| match event {
        // A member that has just started is not ready. A lasting fault is reported again.
        ArchiverEvent::Retrying { .. } | ArchiverEvent::Refused { .. } if is_starting => {
            is_starting = false;
            tracing::debug!("archiver: {event}");
        }
        ArchiverEvent::Archived { index, .. } | ArchiverEvent::BaseTaken { index, .. } => {
            is_starting = false;
            progress.send_modify(|archived| *archived = index.max(*archived));
            event.log();
        }
        _ => event.log(),
    }
}

fn condition(cause: String, remedy: &str) -> Condition {
    Condition::warning(ProblemKind::Other, cause, remedy).subject("--archive")
}

#[cfg(test)]
mod tests {
    use quorate::archive::Archive;
    use quorate::offline::History;
    use quorate_tests::sum::Sum;

    use super::*;

    /// The runtime has one thread, so the published status still lacks the write at the stop.
    #[tokio::test]
    async fn drain_archives_write_that_was_just_acknowledged() {
        let directory = tempfile::tempdir().unwrap();
        let [node] = quorate::local::cluster(Sum::default).unwrap();
        node.propose(1).await.unwrap();
        let starting = MemberArchiver::start(directory.path(), &node, ArchiverConfig::default());
        let mut archiver = starting.unwrap();
        let has_base = archiver.archived.wait_for(|index| *index > Index::ZERO);
        drop(has_base.await.unwrap());
        node.propose(2).await.unwrap();
        archiver.drain(&node).await;
        let (last, _) = node.propose_indexed(3).await.unwrap();
        archiver.drain(&node).await;
        archiver.stop().await;
        assert_eq!(Archive::open(directory.path()).unwrap().info().last, last);
    }
}
