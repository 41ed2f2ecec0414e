//! Tests of continuous archives, through the library and through the program.

mod archiver;
mod clocks;
mod program;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate::admin::{AdminClient, EngineKind};
use quorate::archive::{
    Archive, ArchiveSurvey, Archiver, ArchiverConfig, ArchiverError, ArchiverEvent,
};
use quorate::changes::ChangePosition;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::machine::Index;
use quorate::offline::{NewMember, Until, restore_until};
use quorate::{ClientListener, Node, NodeId, Queryable, Raft, StateMachine};
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::SECRET;
use crate::files::ANY_PORT;

/// Opens a client listener for each node. Returns the listeners and their addresses.
pub(crate) async fn listen<S: Queryable>(nodes: &[Node<S>]) -> (Vec<ClientListener>, Vec<String>) {
    let mut listeners = Vec::new();
    for node in nodes {
        let access = ClientAccess::default()
            .secret(Permission::Administer, Secret::new(SECRET).unwrap())
            .anonymous(Permission::Write);
        let config = ClientListenerConfig::default();
        let listener = config.serve(
            TcpListener::bind(ANY_PORT).await.unwrap(),
            node.clone(),
            access,
        );
        listeners.push(listener.unwrap());
    }
    let address = |listener: &ClientListener| listener.local_addr().to_string();
    let addresses = listeners.iter().map(address).collect();
    (listeners, addresses)
}

fn admin(addresses: &[String]) -> AdminClient {
    AdminClient::remote("", addresses, Some(Secret::new(SECRET).unwrap()))
}

/// An archiver on a task.
pub(crate) struct Running {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), ArchiverError>>,
    events: Arc<Mutex<Vec<ArchiverEvent>>>,
}

impl Running {
    /// Starts an archiver with the default options.
    pub(crate) async fn start(directory: &Path, addresses: &[String]) -> Self {
        Self::with(directory, admin(addresses), ArchiverConfig::default()).await
    }

    async fn with(directory: &Path, admin: AdminClient, config: ArchiverConfig) -> Self {
        let archiver = Archiver::open(directory, admin, config).await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let events = Arc::<Mutex<Vec<_>>>::default();
        let recorded = events.clone();
        let record = move |event| {
            println!("{event}");
            recorded.lock().unwrap().push(event);
        };
        let task = tokio::spawn(archiver.run(async { stopped.await.unwrap_or(()) }, record));
        Self { stop, task, events }
    }

    fn count(&self, is_wanted: impl Fn(&ArchiverEvent) -> bool) -> usize {
        let events = self.events.lock().unwrap();
        events.iter().filter(|event| is_wanted(event)).count()
    }

    async fn wait_for(&self, what: &str, is_wanted: impl Fn(&ArchiverEvent) -> bool) {
        eventually(what, async || self.count(&is_wanted) > 0).await;
    }

    /// Waits until the state after the entry `wanted`, or a later state, can be restored.
    pub(crate) async fn reach(&self, wanted: Index) {
        let has_reached = |event: &ArchiverEvent| match event {
            ArchiverEvent::Archived { index, .. } | ArchiverEvent::BaseTaken { index, .. } => {
                *index >= wanted
            }
            _ => false,
        };
        self.wait_for("the archived entry", has_reached).await;
    }

    pub(crate) async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap().unwrap();
    }

    async fn error(self) -> ArchiverError {
        eventually("the archiver's end", async || self.task.is_finished()).await;
        self.task.await.unwrap().unwrap_err()
    }
}

/// Adds 1, and returns the index of the write with the sum after it.
async fn write(node: &Node<Sum>) -> (Index, u64) {
    eventually("a write", async || node.propose_indexed(1).await).await
}

pub(crate) fn after(index: Index) -> Until {
    Until::Position(ChangePosition::after_entry(index))
}

/// Restores `machine` from the archive in `directory`, into a temporary log.
pub(crate) async fn restored<S: StateMachine>(directory: &Path, until: Until, machine: S) -> S {
    let log = tempfile::tempdir().unwrap();
    let member = NewMember::new("restored", NodeId(1), [], log.path());
    let archive = Archive::open(directory).unwrap();
    let engine = EngineKind::of::<Raft>();
    let restoring = restore_until(archive, until, engine, &member, machine);
    restoring.await.unwrap()
}

async fn assert_restores(directory: &Path, writes: &[(Index, u64)]) {
    for (index, sum) in writes {
        let state = restored(directory, after(*index), Sum::default()).await;
        assert_eq!(state.0, *sum, "after entry {index}");
    }
}

/// Verifies the archive, and returns its survey.
fn checked(directory: &Path) -> ArchiveSurvey {
    let survey = Archive::open(directory).unwrap().check(|_| ()).unwrap();
    assert_eq!(survey.faults, [""; 0]);
    survey
}

/// Returns the paths of all files below `directory`, sorted.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for file in std::fs::read_dir(directory).unwrap() {
        match file.unwrap().path() {
            path if path.is_dir() => found.extend(files(&path)),
            path => found.push(path),
        }
    }
    found.sort();
    found
}
