//! Batching of proposals into entries.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use quorate::engine::Engine;
use quorate_tests::ClusterSetup;
use quorate_tests::sum::Sum;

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
