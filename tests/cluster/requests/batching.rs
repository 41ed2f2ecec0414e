//! Batching of proposals into entries.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use quorate::engine::Engine;
use quorate_tests::ClusterSetup;
use quorate_tests::sum::Sum;
use tokio::runtime::Builder;
use tokio::task::{JoinSet, spawn_blocking};

pub(crate) async fn writes_across_several_polls_share_an_entry<E: Engine>() {
    let setup = ClusterSetup::<E>::new("batching", [1]).on_files();
    let node = setup.start_node(1, Sum(0));
    // Writes are not batched if the log syncs before the node polls it, or if a poll is slow. So
    // try repeatedly.
    let mut fewest = usize::MAX;
    for _ in 0..1000 {
        node.propose(0).await.unwrap();
        let mut written = Vec::new();
        for _poll in 0..8 {
            written.extend((0..10).map(|_| node.propose_indexed(0)));
            tokio::task::yield_now().await;
        }
        let entries = BTreeSet::from_iter(try_join_all(written).await.unwrap());
        fewest = fewest.min(entries.len());
        if fewest == 1 {
            break;
        }
    }
    assert_eq!(fewest, 1);
    node.shutdown().await;
}

/// Returns the number of entries that `callers` tasks need for `writes` writes each.
async fn entries_of_callers<E: Engine>(callers: usize, writes: usize) -> usize {
    let setup = ClusterSetup::<E>::new("batching", 1..=3);
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, Sum(0)));
    let node = &nodes[0];
    node.propose(0).await.unwrap();
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        let node = node.clone();
        tasks.spawn(async move {
            let mut indexes = Vec::new();
            for _ in 0..writes {
                indexes.push(node.propose_indexed(0).await.unwrap());
            }
            indexes
        });
    }
    let entries = BTreeSet::from_iter(tasks.join_all().await.concat());
    quorate_tests::stop(nodes).await;
    entries.len()
}

/// This scheduler runs the driver right after the caller that wakes it.
pub(crate) async fn callers_on_multi_thread_runtime_share_entries<E: Engine>() {
    let count = || {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        runtime.block_on(entries_of_callers::<E>(64, 20))
    };
    // A stall of this process ends a wait early. So try repeatedly.
    let mut tried = Vec::new();
    for _ in 0..20 {
        let commands_per_entry = 64 * 20 / spawn_blocking(count).await.unwrap();
        if commands_per_entry >= 16 {
            return;
        }
        tried.push(commands_per_entry);
    }
    panic!("commands per entry: {tried:?}");
}
