//! Batching of proposals into entries.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use quorate::engine::Engine;
use quorate::{ApplyContext, FileLog, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tests::nodes::lone_node;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sink;

impl StateMachine for Sink {
    type Command = Vec<u8>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Vec<u8>) {}

    snapshot_with_serde!();
}

pub(crate) async fn writes_across_several_polls_share_an_entry<E: Engine>() {
    let directory = tempfile::tempdir().unwrap();
    let node = lone_node("gathering", Sink).storage(FileLog::open(directory.path()).unwrap());
    let node = node.engine::<E>().start().unwrap();
    // Writes are not batched if the log syncs before the node polls it, or if a poll is slow. So try repeatedly.
    let mut fewest = usize::MAX;
    for _ in 0..1000 {
        node.propose(Vec::new()).await.unwrap();
        let mut written = Vec::new();
        for _poll in 0..8 {
            written.extend((0..10).map(|_| node.propose_indexed(Vec::new())));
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
