//! In which order a leader's entry goes to its followers and to its own log.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use quorate::{
    ApplyContext, Arrival, Batch, Engine, FileLog, Frame, Identity, Lane, LocalNetwork, LogStorage, Node,
    NodeId, Recovered, SendError, SnapshotStorage, StateMachine, StorageError, Transport, TransportError,
    WriteSeq, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};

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

/// A log or a transport that notes what happens to commands. The transport sends from a task of its own, as that over TCP does.
struct Noting<T>(T, Arc<Mutex<Vec<&'static str>>>);

impl<L: LogStorage> LogStorage for Noting<L> {
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.0.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.1.lock().unwrap().extend((batch.entry_bytes() > COMMAND_BYTES).then_some("submitted"));
        self.0.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        self.0.poll_durable(cx)
    }

    fn reader(&self) -> L::Reader {
        self.0.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.0.snapshots()
    }
}

impl<T: Transport> Transport for Noting<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.0.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let (notes, has_command) = (self.1.clone(), frame.len() > COMMAND_BYTES);
        tokio::spawn(async move { notes.lock().unwrap().extend(has_command.then_some("sent")) });
        self.0.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<Arrival> {
        self.0.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }
}

pub(crate) async fn entries_are_sent_before_the_thread_of_the_log_is_woken<E: Engine>() {
    let (folder, network) = (tempfile::tempdir().unwrap(), LocalNetwork::new());
    let members = [1, 2].map(|id| {
        let notes = Arc::<Mutex<Vec<_>>>::default();
        let node = Node::builder("order", id, [1, 2], Sink)
            .storage(Noting(FileLog::open(folder.path().join(id.to_string())).unwrap(), notes.clone()))
            .transport(Noting(network.transport(id), notes.clone()));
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
    for (node, _) in &members {
        node.shutdown().await;
    }
}
