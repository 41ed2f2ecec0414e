//! [`MemberArchiver`]: the archiver of `--archive`, which runs in the member's process.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use program::{Explain, Explanation};
use quorate::admin::AdminClient;
use quorate::archive::{Archiver, ArchiverConfig};
use quorate::client::{ClientAccess, ClientCredentials, Permission};
use quorate::config::ClientListenerConfig;
use quorate::health::{Condition, HealthCheckGuard, ProblemKind};
use quorate::transport::Incoming;
use quorate::{ClientListener, Node, Queryable};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The address under which the archiver reaches its member. Log lines show it.
const OWN_MEMBER: &str = "this process";
/// The buffer of a connection between the archiver and its member, in bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// A running archiver. It reads from its own member through a listener in memory, so it needs no
/// secret and no certificate.
pub(crate) struct MemberArchiver {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    _listener: ClientListener,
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
        let listener = ClientListenerConfig::default().serve(incoming, node.clone(), access);
        let listener = listener.map_err(Explanation::new)?;
        let dial = move |address: String| {
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            let sent = if address == OWN_MEMBER {
                connections.send(far)
            } else {
                Err(io::ErrorKind::AddrNotAvailable.into())
            };
            async move { sent.map(|()| near) }
        };
        let credentials = ClientCredentials::default().dialer(dial);
        let admin =
            AdminClient::with_credentials(node.cluster().as_str(), [OWN_MEMBER], credentials);
        let archiver = Archiver::open(directory, admin, config).await;
        let archiver = archiver.map_err(|error| error.explain().with_context("--archive"))?;

        let failure = Arc::new(OnceLock::new());
        let reported = failure.clone();
        let health_check = node
            .add_health_check(move |findings| findings.conditions.extend(reported.get().cloned()));
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            let stopped = async { drop(stopped.await) };
            if let Err(error) = archiver.run(stopped, |event| event.log()).await {
                tracing::error!("the archiver has stopped: {error}");
                failure.get_or_init(|| condition(error.explain()));
            }
        });
        Ok(Self {
            stop,
            task,
            _listener: listener,
            _health_check: health_check,
        })
    }

    /// Writes the entries that the archiver has read, and unlocks the archive.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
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
