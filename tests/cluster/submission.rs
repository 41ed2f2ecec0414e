//! When writes become an entry, and in which order that goes to the followers and to the leader's own log.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::try_join_all;
use quorate::{
    ApplyContext, ApplyOn, Batch, Engine, FileLog, Frame, LocalNetwork, MemoryLog, Node, NodeConfig,
    StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};
use tests::imagined::Imagined;
use tests::nodes::lone_node;
use tests::watched::Watched;

/// Longer than any message or batch without a command.
const COMMAND_BYTES: usize = 4096;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sink;

impl StateMachine for Sink {
    type Command = Vec<u8>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Vec<u8>) {}

    snapshot_with_serde!();
}

pub(crate) async fn entries_are_sent_before_the_thread_of_the_log_is_woken<E: Engine>() {
    let (folder, network) = (tempfile::tempdir().unwrap(), LocalNetwork::new());
    let members = [1, 2].map(|id| {
        let notes = Arc::<Mutex<Vec<_>>>::default();
        let (writes, frames) = (notes.clone(), notes.clone());
        let note_write = move |batch: &Batch| {
            writes.lock().unwrap().extend((batch.entry_bytes() > COMMAND_BYTES).then_some("submitted"));
            Ok(())
        };
        // From a task of its own, as the transport over TCP sends.
        let note_frame = move |_, frame: &Frame| {
            let (frames, has_command) = (frames.clone(), frame.len() > COMMAND_BYTES);
            tokio::spawn(async move { frames.lock().unwrap().extend(has_command.then_some("sent")) });
        };
        let node = Node::builder("order", id, [1, 2], Sink)
            .storage(Watched(FileLog::open(folder.path().join(id.to_string())).unwrap(), note_write))
            .transport(Watched(network.transport(id), note_frame));
        (node.engine::<E>().start().unwrap(), notes)
    });
    let leader = members[0].0.wait_for_leader().await.unwrap();
    let (leader, notes) = members.iter().find(|(node, _)| node.id() == leader).unwrap();
    let mut orders = Vec::new();
    // A log may have synced before the node looks. Then the next batch does not wait.
    while orders.len() < 1000 && orders.last().is_none_or(|order| *order != ["sent", "submitted"]) {
        leader.propose(vec![0; COMMAND_BYTES]).await.unwrap();
        orders.push(std::mem::take(&mut *notes.lock().unwrap()));
    }
    assert_eq!(orders.pop().unwrap(), ["sent", "submitted"]);
    tests::stop(members.map(|(node, _)| node)).await;
}

/// The logs are in memory, where writes have no syncs to save.
pub(crate) async fn quick_reads_take_fewer_frames_unless_thrift_is_turned_off<E: Engine>() {
    tokio::time::pause(); // however slow the machine is, the requests are quick
    for thrifty in [true, false] {
        let (network, clock, frames) =
            (LocalNetwork::new(), Imagined::begin(), Arc::new(AtomicUsize::new(0)));
        let nodes = [1, 2, 3].map(|id| {
            let frames = frames.clone();
            let count = move |_, _: &Frame| {
                frames.fetch_add(1, Relaxed);
            };
            let node = Node::builder("thrift", id, [1, 2, 3], Sink).storage(MemoryLog::new());
            let config = NodeConfig::default().apply_on(Some(ApplyOn::Inline)).thrifty(thrifty);
            let node = node.transport(Watched(network.transport(id), count)).clock(clock.clone());
            node.config(config).engine::<E>().start().unwrap()
        });
        let leader = nodes[0].wait_for_leader().await.unwrap();
        let leader = nodes.iter().find(|node| node.id() == leader).unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await; // the members agree on a version meanwhile
        frames.store(0, Relaxed);
        for _ in 0..200 {
            leader.propose(Vec::new()).await.unwrap();
        }
        let of_writes = frames.swap(0, Relaxed);
        for _ in 0..200 {
            leader.read(|_| ()).await.unwrap();
        }
        let of_reads = frames.load(Relaxed);
        assert!(of_writes > 750, "{}: each follower gets each entry, and answers: {of_writes}", E::NAME);
        assert!(if thrifty { of_reads < 500 } else { of_reads > 750 }, "{}: {of_reads}", E::NAME);
        tests::stop(nodes).await;
    }
}

pub(crate) async fn writes_of_several_turns_share_an_entry<E: Engine>() {
    let folder = tempfile::tempdir().unwrap();
    let node = lone_node("gathering", Sink).storage(FileLog::open(folder.path()).unwrap());
    let node = node.engine::<E>().start().unwrap();
    // A log may have synced before the node looks, and a turn may take long. Then writes do not wait.
    let mut fewest = usize::MAX;
    for _ in 0..1000 {
        node.propose(Vec::new()).await.unwrap();
        let mut written = Vec::new();
        for _turn in 0..8 {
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
