//! The archive of a state on disk.

use quorate::Raft;
use quorate::disk::OnDisk;
use quorate::machine::Index;
use quorate_tests::ClusterSetup;
use quorate_tests::jobs::Command;
use quorate_tests::wait::eventually;

use super::service::{Database, Operation, State};
use crate::archive::{Running, after, listen, restored};

#[tokio::test]
async fn archive_of_state_on_disk_restores_earlier_state() {
    let setup = ClusterSetup::<Raft>::new("jobs", [1]).on_files();
    let directory = setup.directory("archive");
    let open = |name| <OnDisk<Database> as State>::open(&setup.directory(name), 1);
    let nodes = [setup.start_node(1, open("state"))];
    let (_listeners, addresses) = listen(&nodes).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    let add = async |number| {
        let propose = async || {
            let command = Operation::Job(Command::Add(number));
            nodes[0].propose_indexed(command).await
        };
        eventually("a write", propose).await.0
    };
    let kept = add(7).await;
    archiver.reach(add(8).await).await;
    archiver.stop().await;
    let state = restored(&directory, after(kept), open("restored")).await;
    let numbers = quorate::Queryable::query(&state, ()).numbers;
    assert!(numbers.contains(&7) && !numbers.contains(&8), "{numbers:?}");
}
