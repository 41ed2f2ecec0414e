//! [`MemberArchiver`]: the archiver of `--archive`, which runs in the member's process.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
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
use tokio::time::timeout;

/// The address under which the archiver reaches its member. Log lines show it.
const OWN_MEMBER: &str = "this process";
/// The buffer of a connection between the archiver and its member, in bytes.
const BUFFER_BYTES: usize = 256 << 10;
/// Time for which a stop waits until the archive has the entries that the member has applied.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of each read with which a stop finds the last acknowledged write.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// A running archiver. It reads from its own member through a listener in memory, so it needs none
/// of the operator's secrets or certificates.
pub(crate) struct MemberArchiver {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    /// The last entry that the archiver has written since its start.
    archived: watch::Receiver<Index>,
    listener: ClientListener,
    /// Outlives the listener, which would log the end of its connections as an error.
    _connections: IncomingSender,
    _health_check: HealthCheckGuard,
}

impl MemberArchiver {
    /// Locks the archive in `directory`, and starts to follow `node`.
    ///
    /// A later failure does not stop the member, whose clients do not depend on the archive. It is
    /// a health problem instead.
    pub(crate) async fn start<S: Queryable>(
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
        let admin =
            AdminClient::with_credentials(node.cluster().as_str(), [OWN_MEMBER], credentials);
        let archiver = Archiver::open(directory, admin, config).await;
        let archiver = archiver.map_err(|error| error.explain().with_context("--archive"))?;
        let archiver = archiver.without_other_members();

        let failure = Arc::new(OnceLock::new());
        let reported = failure.clone();
        let health_check = node
            .add_health_check(move |findings| findings.conditions.extend(reported.get().cloned()));
        let (stop, stopped) = oneshot::channel();
        let (progress, archived) = watch::channel(Index::ZERO);
        let task = tokio::spawn(async move {
            let stopped = async { drop(stopped.await) };
            if let Err(error) = archiver.run(stopped, observer(progress)).await {
                tracing::error!("the archiver has stopped: {error}");
                failure.get_or_init(|| condition(error.explain()));
            }
        });
        Ok(Self {
            stop,
            task,
            archived,
            listener,
            _connections: connections,
            _health_check: health_check,
        })
    }

    /// Waits until the archive has every acknowledged write that `node` can learn of. A stop of the
    /// whole cluster would otherwise leave the last commands out of the archive.
    pub(crate) async fn drain<S: StateMachine>(&mut self, node: &Node<S>) {
        let Some(applied) = last_acknowledged(node).await else {
            return tracing::warn!("archiver: the archive may lack the last entries");
        };
        let has_entry = self.archived.wait_for(|archived| *archived >= applied);
        if !matches!(timeout(DRAIN_TIMEOUT, has_entry).await, Ok(Ok(_))) {
            tracing::warn!("archiver: the archive may end before entry {applied}");
        }
    }

    /// Writes the entries that the archiver has read, and unlocks the archive.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
        self.listener.close().await;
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

fn condition(error: Explanation) -> Condition {
    Condition::warning(
        ProblemKind::Other,
        format!("the archiver has stopped: {}", error.cause),
        "correct --archive, and restart the member. A restored or recovered cluster needs a new directory",
    )
    .subject("--archive")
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
        let mut archiver = starting.await.unwrap();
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
