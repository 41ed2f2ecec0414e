//! [`Site`]: a stopped cluster, and the directories on which an operator carries out a procedure.

use std::fs;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::{FileLog, Host, MultiPaxos, Node, NodeConfig, Queryable, Raft, StartError};
use quorate_storage_file::SharedFileLog;
use quorate_tests::copy_directory;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use tempfile::TempDir;

use crate::archive::{Running, listen};
use crate::json::json_output;
use crate::quorate;
use crate::until::{Service, expect, numbers};

/// A documented procedure that replaces a cluster's logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Procedure {
    RestoreBackup,
    RestoreArchiveUntil,
    Recover,
    RecoverUntil,
    ReplaceInHost,
    ChangeEngine,
}

impl Procedure {
    /// Returns whether the procedure changes the members' own directories.
    pub(super) const fn is_in_place(self) -> bool {
        matches!(self, Self::ReplaceInHost | Self::ChangeEngine)
    }

    /// Returns the numbers of the right result. The old cluster had 1, 2 and 3.
    pub(super) const fn numbers(self) -> &'static [u64] {
        match self {
            Self::Recover | Self::ChangeEngine => &[1, 2, 3],
            _ => &[1, 2],
        }
    }
}

/// The running members of a cluster.
pub(super) struct Members<S: Service> {
    pub(super) nodes: Vec<Node<S>>,
    /// Each host with its group 8, which has the number 8 and is never replaced.
    hosts: Vec<(Host<Raft>, Node<Jobs>)>,
}

impl<S: Service> Members<S> {
    /// Returns the numbers, which all members must agree on.
    pub(super) async fn numbers(&self) -> Vec<u64> {
        let first = numbers(&self.nodes[0]).await;
        for node in &self.nodes {
            assert_eq!(numbers(node).await, first);
            assert_eq!(node.cluster_id(), self.nodes[0].cluster_id());
        }
        for other in self.other_groups() {
            assert_eq!(numbers(other).await, [8]);
        }
        first
    }

    fn other_groups(&self) -> impl Iterator<Item = &Node<Jobs>> {
        self.hosts.iter().map(|(_, other)| other)
    }

    pub(super) async fn stop(self) {
        for (host, _) in self.hosts {
            host.shutdown().await;
        }
        quorate_tests::stop(self.nodes).await;
    }
}

/// The stopped cluster `old` in the directories `old-ID`, with the source that `procedure` needs.
/// The procedure fills or changes the directories `data-ID`.
pub(super) struct Site<S> {
    root: TempDir,
    pub(super) procedure: Procedure,
    pub(super) members: &'static [u64],
    /// The entry with the third number.
    mistake: Index,
    store: String,
    state: PhantomData<S>,
}

impl<S: Service + Queryable> Site<S> {
    /// Runs a cluster that gets the three numbers from `first` on, and stops it.
    pub(super) async fn new(procedure: Procedure, members: &'static [u64], first: u64) -> Self {
        let mut site = Self {
            root: tempfile::tempdir().unwrap(),
            procedure,
            members,
            mistake: Index::ZERO,
            store: String::new(),
            state: PhantomData,
        };
        let old = site.start_in("old").await.unwrap();
        for other in old.other_groups() {
            numbers(other).await;
            other.propose(Command::Add(8)).await.unwrap();
        }
        old.numbers().await;
        let node = &old.nodes[0];
        node.propose(Command::Add(first)).await.unwrap();
        let mut archiving = None;
        match procedure {
            Procedure::RestoreArchiveUntil => {
                let (listeners, addresses) = listen(&old.nodes).await;
                let archiver = Running::start(&site.path("archive"), &addresses).await;
                archiver.reach(Index(1)).await;
                archiving = Some((archiver, listeners));
            }
            // After a checkpoint, a state on disk needs its database, which cannot go back.
            Procedure::Recover | Procedure::ChangeEngine => drop(node.take_snapshot().await),
            _ => {}
        }
        node.propose(Command::Add(first + 1)).await.unwrap();
        if matches!(
            procedure,
            Procedure::RestoreBackup | Procedure::ReplaceInHost
        ) {
            let mut backup = Vec::new();
            node.backup(&mut backup).await.unwrap();
            fs::write(site.path("backup"), backup).unwrap();
        }
        (site.mistake, _) = node.propose_indexed(Command::Add(first + 2)).await.unwrap();
        old.numbers().await;
        if let Some((archiver, _listeners)) = archiving {
            archiver.reach(site.mistake).await;
            archiver.stop().await;
        }
        old.stop().await;
        if matches!(procedure, Procedure::Recover | Procedure::RecoverUntil) {
            let shown = json_output("", &format!("recover {}", site.source().display())).await;
            shown["store"].as_str().unwrap().clone_into(&mut site.store);
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().canonicalize().unwrap().join(name)
    }

    pub(super) fn data(&self, id: u64) -> PathBuf {
        self.path(&format!("data-{id}"))
    }

    /// Returns the source of a restore or a recovery.
    pub(super) fn source(&self) -> PathBuf {
        self.path(match self.procedure {
            Procedure::RestoreBackup | Procedure::ReplaceInHost => "backup",
            Procedure::RestoreArchiveUntil => "archive",
            _ => "old-1",
        })
    }

    /// Returns the arguments that carry out the procedure from this site's source, for the member
    /// `id` of `members` in the directory `data`.
    pub(super) fn command(&self, id: u64, members: &[u64], data: &Path) -> String {
        let source = self.source();
        let (source, data) = (source.display(), data.display());
        let ids: Vec<_> = members.iter().map(u64::to_string).collect();
        let listed = format!("--initial-members {}", ids.join(","));
        let new = format!("--new-cluster new --id {id} {listed} --into {data}");
        let until = format!("--until {}", self.mistake);
        let accept = format!("--accept-loss-of {}", self.store);
        match self.procedure {
            Procedure::RestoreBackup => format!("restore {source} {new}/log"),
            Procedure::RestoreArchiveUntil => format!("restore {source} {until} {new}/log"),
            Procedure::Recover => format!("recover {source} {accept} {new}"),
            Procedure::RecoverUntil => format!("recover {source} {until} {accept} {new}"),
            Procedure::ReplaceInHost => {
                format!("--yes --group 7 restore {source} {listed} --replace-in-host {data}")
            }
            Procedure::ChangeEngine => {
                let others = members.iter().filter(|other| **other != id);
                let copy = |other| format!(" {}", self.path(&format!("old-{other}")).display());
                let copies = others.map(copy).collect::<Vec<_>>().concat();
                format!("change-engine {data}{copies} --engine multi-paxos")
            }
        }
    }

    /// Returns the right arguments for the member `id`.
    pub(super) fn right_command(&self, id: u64) -> String {
        self.command(id, self.members, &self.data(id))
    }

    /// Runs `command` for the member `id`, and follows the printed steps up to the start. Returns
    /// the output of a refusal.
    pub(super) async fn run(&self, id: u64, command: &str) -> Result<(), String> {
        let (code, output) = quorate("", command).await;
        if code == 1 {
            return Err(output);
        }
        assert!(
            code == 0 && output.contains("Done: "),
            "{command}: {output}"
        );
        if self.procedure == Procedure::ReplaceInHost {
            remove(&self.data(id).join("state"));
        }
        Ok(())
    }

    /// Puts the directories into the condition in which the procedure begins.
    pub(super) async fn reset(&self) {
        for id in self.members {
            let data = self.data(*id);
            remove(&data);
            if self.procedure.is_in_place() {
                copy_directory(&self.path(&format!("old-{id}")), &data);
                expect(&format!("log accept-moved {}", data.display()), 0, "").await;
            }
        }
    }

    /// Starts all members as the procedure says. Returns the error of a member that refuses.
    pub(super) async fn start(&self) -> Result<Members<S>, String> {
        self.start_in("data").await
    }

    async fn start_in(&self, prefix: &str) -> Result<Members<S>, String> {
        let network = LocalNetwork::new();
        let mut started = Members {
            nodes: Vec::new(),
            hosts: Vec::new(),
        };
        for id in self.members {
            match self.start_member(prefix, *id, &network, &mut started) {
                Ok(node) => started.nodes.push(node),
                Err(error) => {
                    started.stop().await;
                    return Err(error.to_string());
                }
            }
        }
        Ok(started)
    }

    /// Starts one member. Like a service, it opens its state before its log.
    fn start_member(
        &self,
        prefix: &str,
        id: u64,
        network: &LocalNetwork,
        started: &mut Members<S>,
    ) -> Result<Node<S>, StartError> {
        let data = self.path(&format!("{prefix}-{id}"));
        let is_new = prefix != "old";
        let is_renamed = is_new && !self.procedure.is_in_place();
        let name = if is_renamed { "new" } else { "old" };
        let machine = S::open(&data);
        let mut config = NodeConfig::default();
        if is_new {
            // Most of a cell's time is spent in elections, and its requests are retried.
            config = config
                .election_timeout_min(Duration::from_millis(250))
                .election_timeout_max(Duration::from_millis(500));
        }
        if self.procedure == Procedure::ReplaceInHost {
            let host = Host::builder(name, id)
                .engine::<Raft>()
                .group_config(config)
                .storage(SharedFileLog::open(data.join("log"))?)
                .transport(network.transport(id))
                .start()?;
            let other = host.group(8, [id], <Jobs>::default()).start();
            let node = host.group(7, self.members.to_vec(), machine).start();
            started.hosts.push((host, other.unwrap()));
            return node;
        }
        let builder = Node::builder(name, id, self.members.to_vec(), machine)
            .config(config)
            .storage(FileLog::open(data.join("log"))?)
            .transport(network.transport(id));
        if is_new && self.procedure == Procedure::ChangeEngine {
            builder.engine::<MultiPaxos>().start()
        } else {
            builder.engine::<Raft>().start()
        }
    }

    /// Asserts that a member refuses to start with `text`, or that the first member has a problem
    /// with `text` while no member has a leader.
    pub(super) async fn assert_refused(&self, text: &str) {
        let members = match self.start().await {
            Ok(members) => members,
            Err(error) => return assert!(error.contains(text), "{text:?} is not in: {error}"),
        };
        eventually(text, async || {
            for node in &members.nodes {
                assert_eq!(node.known_leader(), None, "{text}");
            }
            let problems = members.nodes[0].health().await.problems;
            let is_named = problems.iter().any(|it| it.to_string().contains(text));
            is_named.then_some(()).ok_or(problems)
        })
        .await;
        let cause = members.nodes[0].status().why_no_leader().unwrap();
        assert!(!cause.contains("about to elect"), "{cause}");
        members.stop().await;
    }

    /// Asserts that the members serve the right state.
    pub(super) async fn assert_right(&self) {
        let members = self.start().await.unwrap();
        assert_eq!(members.numbers().await, self.procedure.numbers());
        members.stop().await;
    }
}

/// Removes a directory, if it exists.
pub(super) fn remove(directory: &Path) {
    if directory.exists() {
        fs::remove_dir_all(directory).unwrap();
    }
}
