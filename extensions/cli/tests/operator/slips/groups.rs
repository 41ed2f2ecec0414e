//! Slips with `--replace-in-host`.

use std::fs;

use quorate::{Host, Node, Raft};
use quorate_storage_file::SharedFileLog;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::{ClusterSetup, stop};

use crate::until::{accept, expect, numbers, start};

type Setup = ClusterSetup<Raft, SharedFileLog>;

fn start_host(setup: &Setup) -> (Host<Raft>, [Node<Jobs>; 2]) {
    let host = setup.start_host(1);
    let groups = [7, 8].map(|group| host.group(group, [1], Jobs::default()).start().unwrap());
    (host, groups)
}

/// Returns a stopped host with the groups 7 and 8. The backup `backup-N` has only the number N, and
/// the group also has 10 times N.
async fn stopped_host() -> Setup {
    let setup = ClusterSetup::<Raft>::new("tenants", [1]).for_hosts_on_files();
    let (host, groups) = start_host(&setup);
    for (group, node) in (7..).zip(&groups) {
        node.propose(Command::Add(group)).await.unwrap();
        let mut backup = Vec::new();
        node.backup(&mut backup).await.unwrap();
        fs::write(setup.directory(format!("backup-{group}")), backup).unwrap();
        node.propose(Command::Add(10 * group)).await.unwrap();
    }
    host.shutdown().await;
    setup
}

/// Returns the numbers of both groups.
async fn contents(setup: &Setup) -> [Vec<u64>; 2] {
    let (host, [first, second]) = start_host(setup);
    let contents = [numbers(&first).await, numbers(&second).await];
    host.shutdown().await;
    contents
}

/// Returns the arguments that replace group 7 in the directory `host` with `backup`.
fn replace(setup: &Setup, backup: &str, host: &str) -> String {
    format!(
        "--yes --group 7 restore {} --replace-in-host {} --initial-members 1",
        setup.directory(backup).display(),
        setup.directory(host).display()
    )
}

#[tokio::test]
async fn backup_of_other_group_is_refused_and_replaced_log_is_kept() {
    let setup = stopped_host().await;
    let mistaken = replace(&setup, "backup-8", "1");
    expect(&mistaken, 1, "is of group 8, not of 7").await;
    assert_eq!(contents(&setup).await, [[7, 70], [8, 80]]);

    let done = expect(&format!("{mistaken} --source-group 8"), 0, "Done: ").await;
    assert_eq!(contents(&setup).await, [vec![8], vec![8, 80]]);
    let (_, old_log) = done.split_once("The old log is in ").unwrap();
    let (old_log, _) = old_log.split_once(';').unwrap();
    accept(
        &format!("--group 7 recover {old_log}"),
        &setup.directory(1),
        "",
    )
    .await;
    assert_eq!(contents(&setup).await, [[7, 70], [8, 80]]);
}

#[tokio::test]
async fn directory_of_single_node_is_refused_as_host() {
    let setup = stopped_host().await;
    let single = setup.directory("single");
    let start_single = || start("tenants", &single, <Jobs>::default()).unwrap();
    let node = start_single();
    node.propose(Command::Add(1)).await.unwrap();
    stop([node]).await;
    expect(
        &replace(&setup, "backup-7", "single"),
        1,
        "holds a single node",
    )
    .await;
    assert_eq!(numbers(&start_single()).await, [1]);
}
