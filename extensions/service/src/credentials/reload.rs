//! [`Reloader`]: reloads the files of all secrets, passwords and certificates on SIGHUP.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use quorate::NodeId;
use quorate::client::Permission;
use quorate::health::{Condition, Findings, ProblemKind};
use quorate_lock::lock;
use quorate_net::internal::{Fingerprints, PasswordList, Ranking};
use quorate_net::{Secret, printable};
use quorate_program::{Explanation, signals};

/// The reloadable credentials of a member. Clones share them.
///
/// Each credential is reloaded independently. A failure is a health problem until the next
/// successful reload, because the next start would read the same file.
#[derive(Clone)]
pub struct Reloader(Arc<Shared>);

struct Shared {
    /// Tells the operator about a successful reload.
    announce: fn(&str),
    /// Unset while discovery has not assigned an ID.
    node: OnceLock<NodeId>,
    credentials: Mutex<Vec<(&'static str, Box<Reload>)>>,
    /// The failures of the last reload. Separate from `credentials`, so that a health check never
    /// waits for a disk.
    failures: Mutex<Vec<Condition>>,
    /// The secrets and the passwords of all ports.
    ranking: Mutex<Ranking<Permission>>,
}

/// Reloads a credential. Returns the message for the operator.
type Reload = dyn Fn() -> Result<String, String> + Send;

/// Logs successful reloads.
impl Default for Reloader {
    fn default() -> Self {
        Self::announcing(|message| tracing::info!("{message}"))
    }
}

impl Reloader {
    /// Creates a reloader that passes the message about each successful reload to `announce`.
    pub fn announcing(announce: fn(&str)) -> Self {
        Self(Arc::new(Shared {
            announce,
            node: OnceLock::new(),
            credentials: Mutex::default(),
            failures: Mutex::default(),
            ranking: Mutex::default(),
        }))
    }

    /// Adds a credential. `subject` names it in the message about a failure. `reload` returns the
    /// message for the operator, and must keep the previous credential if it fails.
    pub fn add(
        &self,
        subject: &'static str,
        reload: impl Fn() -> Result<String, String> + Send + 'static,
    ) {
        lock(&self.0.credentials).push((subject, Box::new(reload)));
    }

    /// Reads the secret of the command-line `option` from the file at `path`, and adds it. An error
    /// names the file and the fault.
    pub fn load_secret(&self, option: &'static str, path: &Path) -> Result<Secret, Explanation> {
        let loaded = Secret::from_file(path).map_err(Explanation::new)?;
        let secret = loaded.clone();
        self.add(option, move || {
            secret.reload().map_err(|error| error.to_string())?;
            Ok(format!(
                "{option} was read again; accepted secrets: {}",
                secret.accepted_count()
            ))
        });
        Ok(loaded)
    }

    /// Keeps reloads from giving a secret of `credential` to another permission, on any port.
    pub(crate) fn rank(&self, permission: Permission, credential: Fingerprints) {
        lock(&self.0.ranking).add(permission, credential);
    }

    /// Sets the node ID for later messages.
    pub(crate) fn set_node(&self, node: NodeId) {
        self.0.node.get_or_init(|| node);
    }

    /// Adds the failures of the last reload, and any secret with two permissions, to a health check.
    pub(crate) fn check_health(&self, findings: &mut Findings) {
        findings
            .conditions
            .extend_from_slice(&lock(&self.0.failures));
        lock(&self.0.ranking).check_health(findings);
    }

    /// Spawns a task that reloads all credentials on every SIGHUP. Fails if the signal handler
    /// cannot be installed.
    pub fn reload_on_sighup(&self) -> Result<(), Explanation> {
        let mut hangups = signals::hangups()?;
        let reloader = self.clone();
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                reloader.reload();
            }
        });
        Ok(())
    }

    fn reload(&self) {
        let node = self
            .0
            .node
            .get()
            .map_or_default(|id| format!("node {id}: "));
        let announce = self.0.announce;
        let credentials = lock(&self.0.credentials);
        if credentials.is_empty() {
            announce(&format!(
                "{node}there are no certificates, secrets or password files to reload"
            ));
        }
        let mut failures = Vec::new();
        for (subject, reload) in credentials.iter() {
            match reload().map_err(|error| printable(&error)) {
                Ok(message) => announce(&format!("{node}{message}")),
                Err(error) => {
                    tracing::warn!(
                        "{node}for {subject}: {error}; it keeps the previous credentials"
                    );
                    let cause = format!("the reload for {subject} failed: {error}");
                    let remedy =
                        "correct the file, and send SIGHUP again before the member restarts";
                    failures.push(
                        Condition::warning(ProblemKind::Other, cause, remedy).subject(*subject),
                    );
                }
            }
        }
        *lock(&self.0.failures) = failures;
    }
}

/// Keeps reloads from giving a password of a program's own port to another permission.
pub fn rank_passwords(reloader: &Reloader, permission: Permission, passwords: &PasswordList) {
    reloader.rank(permission, passwords.fingerprints());
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reloader")
    }
}
