//! Tests of an operator's slips during a restore. Each ends with the right state, or with a refusal
//! whose remedy works.

mod groups;
mod interruptions;
mod other_clusters;
mod site;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use quorate::admin::EngineKind;
use quorate::disk::OnDisk;
use quorate::local::LocalNetwork;
use quorate::offline::{BackupHistory, NewMember, Until, restore_until};
use quorate::{FileLog, Node, Raft, StartError};
use quorate_tests::jobs::{Command, DiskJobs, Jobs};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::stop;
use quorate_tests::wait::eventually;
use tempfile::TempDir;

use crate::archive::{Running, listen};
use crate::run_until;
use crate::until::{Service, expect, numbers, start};

/// The numbers that each source has.
const NUMBERS: [u64; 4] = [1, 2, 3, 4];

/// A stopped cluster `old`, with a backup and an archive.
struct Sources {
    root: TempDir,
    /// The entry with the numbers 2 to 4, which is the last entry.
    last: u64,
}

impl Sources {
    async fn new<S: Service + quorate::Queryable>() -> Self {
        let root = tempfile::tempdir().unwrap();
        let old = root.path().join("old");
        let nodes = [start("old", &old, S::open(&old)).unwrap()];
        nodes[0].propose(Command::Add(1)).await.unwrap();
        let (listeners, addresses) = listen(&nodes).await;
        let archiver = Running::start(&root.path().join("archive"), &addresses).await;
        archiver.reach(quorate::machine::Index(1)).await;
        let adding = [2, 3, 4].map(|number| nodes[0].propose_indexed(Command::Add(number)));
        let (last, _) = join_all(adding).await.pop().unwrap().unwrap();
        let mut backup = Vec::new();
        nodes[0].backup(&mut backup).await.unwrap();
        fs::write(root.path().join("backup"), backup).unwrap();
        archiver.reach(last).await;
        archiver.stop().await;
        drop(listeners);
        stop(nodes).await;
        Self { root, last: last.0 }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().canonicalize().unwrap().join(name)
    }

    /// Returns the arguments of `restore` from the source `name`, into the data directory `data`.
    fn restore(&self, name: &str, data: &Path) -> String {
        format!(
            "restore {} --new-cluster new --into {}",
            self.path(name).display(),
            data.join("log").display()
        )
    }
}

/// Starts the member `id` of the cluster `new`. Like a service, it opens its state before its log.
fn start_member<S: Service>(
    id: u64,
    members: &[u64],
    data: &Path,
    network: &LocalNetwork,
) -> Result<Node<S>, StartError> {
    Node::builder("new", id, members.to_vec(), S::open(data))
        .engine::<Raft>()
        .storage(FileLog::open(data.join("log"))?)
        .transport(network.transport(id))
        .start()
}

#[tokio::test]
async fn restore_on_each_machine_without_initial_members_is_refused() {
    let sources = Sources::new::<Jobs>().await;
    let network = LocalNetwork::new();
    let data = |id: u64| sources.path(&format!("new-{id}"));
    for source in ["backup", "archive"] {
        let alone = sources.path(&format!("alone-{source}"));
        expect(&(sources.restore(source, &alone) + " --id 2"), 0, "Done: ").await;
        let refused = start_member::<Jobs>(2, &[1, 2, 3], &alone, &network).unwrap_err();
        let remedy = "with the initial members 1,2,3";
        assert!(refused.to_string().contains(remedy), "{refused}");
        let node = start_member::<Jobs>(2, &[2], &alone, &LocalNetwork::new()).unwrap();
        assert_eq!(numbers(&node).await, NUMBERS);
    }

    // The first restore prints the commands of the other machines.
    let first = sources.restore("archive", &data(1)) + " --initial-members 1,2,3";
    let output = expect(&first, 0, "Done: ").await;
    for id in [2, 3] {
        let prefix = format!("On the machine of node {id}: quorate ");
        let command = output.lines().find_map(|line| line.strip_prefix(&prefix));
        let command = command.unwrap().replace("new-1", &format!("new-{id}"));
        expect(&command, 0, "Done: ").await;
    }
    let nodes = [1, 2, 3].map(|id| start_member::<Jobs>(id, &[1, 2, 3], &data(id), &network));
    assert_eq!(numbers(nodes[2].as_ref().unwrap()).await, NUMBERS);
}

#[tokio::test]
async fn status_of_restored_cluster_shows_that_empty_member_lacks_all() {
    let sources = Sources::new::<Jobs>().await;
    let data = sources.path("new");
    expect(&sources.restore("backup", &data), 0, "Done: ").await;
    let nodes = [start_member::<Jobs>(1, &[1], &data, &LocalNetwork::new()).unwrap()];
    let (_listeners, addresses) = listen(&nodes).await;
    let add = async || nodes[0].add_learner(2, "127.0.0.1:7002").await;
    eventually("a learner", add).await;
    let (_, output) = run_until(&addresses[0], "status", "\n2 ").await;
    let row = output.lines().find(|line| line.starts_with("2 ")).unwrap();
    let cells: Vec<&str> = row.split_whitespace().collect();
    assert!(cells.ends_with(&["0", "all", "-", "-"]), "{output}");
}

#[tokio::test]
async fn members_on_disk_with_different_parts_of_entry_do_not_bootstrap() {
    let sources = Sources::new::<OnDisk<DiskJobs>>().await;
    let network = LocalNetwork::new();
    let mut nodes = Vec::new();
    for id in [1, 2] {
        let data = sources.path(&format!("new-{id}"));
        let flags = format!(
            " --initial-members 1,2 --id {id} --until {}.{id}",
            sources.last
        );
        expect(&(sources.restore("archive", &data) + &flags), 0, "Done: ").await;
        nodes.push(start_member::<OnDisk<DiskJobs>>(id, &[1, 2], &data, &network).unwrap());
    }
    wait_for_warning(&nodes[0], "was given another state").await;
    assert_eq!(nodes[0].known_leader(), None);
}

#[tokio::test]
async fn archive_without_its_newest_file_restores_only_a_named_position() {
    let sources = Sources::new::<Jobs>().await;
    let archive = sources.path("archive");
    let files = crate::archive::files(&archive);
    let newest = files
        .iter()
        .rfind(|file| file.extension().is_some_and(|it| it == "entries"));
    fs::remove_file(newest.unwrap()).unwrap();

    let lacks = "lacks its newest files";
    expect(&format!("archive {} --check", archive.display()), 3, lacks).await;
    let data = sources.path("new");
    let restore = sources.restore("archive", &data);
    expect(&format!("{restore} --until 2200-01-01T00:00:00Z"), 1, lacks).await;
    let refused = expect(&restore, 1, lacks).await;
    let (_, position) = refused.split_once("use the position ").unwrap();
    let position = position.split(',').next().unwrap();
    expect(&format!("{restore} --until {position}"), 0, "Done: ").await;
    let node = start_member::<Jobs>(1, &[1], &data, &LocalNetwork::new()).unwrap();
    assert_eq!(numbers(&node).await, [1]);
}

#[tokio::test]
async fn local_backup_is_restored_by_library_only_with_its_position() {
    let root = tempfile::tempdir().unwrap();
    let node = start("old", &root.path().join("old"), <Jobs>::default()).unwrap();
    let (last, _) = node.propose_indexed(Command::Add(1)).await.unwrap();
    let mut backup = Vec::new();
    let info = node.backup_local(&mut backup).await.unwrap();
    assert!(info.index >= last);
    let file = root.path().join("backup");
    fs::write(&file, backup).unwrap();

    let member = NewMember::new("new", 1.into(), [], root.path().join("new"));
    let restore = async |until| {
        let history = BackupHistory::open(&file).unwrap();
        let engine = EngineKind::of::<Raft>();
        restore_until(history, until, engine, &member, <Jobs>::default()).await
    };
    let refused = restore(Until::End).await.err().unwrap().to_string();
    let (_, position) = refused.split_once("use the position ").unwrap();
    let position = position.split(',').next().unwrap().parse().unwrap();
    assert_eq!(restore(position).await.unwrap().numbers, [1]);
}
