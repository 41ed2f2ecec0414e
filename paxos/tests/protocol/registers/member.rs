//! [`Member`]: a simulated register node. The model checker and the scenario tests share it.

use std::collections::BTreeMap;

use quorate_consensus_api::{
    After, Batch, Effects, Entry, Index, LogSummary, Membership, NodeId, Op, Outgoing, StoreId,
    Time, WriteSeq,
};
use quorate_paxos::register::{Message, Registers, Timeouts};

/// A [`Registers`] state machine with a simulated disk, on which a write becomes durable only when
/// the test completes it.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) core: Registers,
    pub(crate) effects: Effects<Message>,
    /// Writes that are not durable yet, oldest first.
    pub(crate) pending: Vec<(WriteSeq, Batch)>,
    /// Durable journal entries.
    pub(crate) disk: BTreeMap<Index, Entry>,
    /// Summary of the durable journal, including the hard state.
    pub(crate) summary: LogSummary,
    pub(crate) store: StoreId,
    pub(crate) now: Time,
    /// Messages that wait for a write to become durable.
    held: Vec<(WriteSeq, Outgoing<Message>)>,
    node: NodeId,
    cluster_size: usize,
    timeouts: Timeouts,
}

fn voters(count: usize) -> Membership {
    Membership::of_voters((1..=count as u64).map(NodeId)).expect("the cluster is small")
}

impl Member {
    /// Starts node `index + 1` of `cluster_size` nodes on an empty disk.
    pub(crate) fn new(
        index: usize,
        cluster_size: usize,
        store: StoreId,
        timeouts: Timeouts,
        seed: u64,
    ) -> Self {
        let node = NodeId(index as u64 + 1);
        let summary = LogSummary::default();
        let now = Time(0);
        let core = Registers::recover(
            (node, store),
            voters(cluster_size),
            (&summary, &[]),
            (timeouts, now, seed),
        );
        Self {
            core: core.expect("an empty journal is valid"),
            effects: Effects::new(),
            pending: Vec::new(),
            disk: BTreeMap::new(),
            summary,
            store,
            now,
            held: Vec::new(),
            node,
            cluster_size,
            timeouts,
        }
    }

    /// Crashes the node and restarts it from its disk. Pending writes and held messages are lost.
    pub(crate) fn restart(&mut self, seed: u64) {
        (self.held, self.pending, self.effects) = (Vec::new(), Vec::new(), Effects::new());
        let entries: Vec<Entry> = self.disk.values().cloned().collect();
        let journal = (&self.summary, &entries[..]);
        let start = (self.timeouts, self.now, seed);
        self.core = Registers::recover(
            (self.node, self.store),
            voters(self.cluster_size),
            journal,
            start,
        )
        .expect("the journal is valid");
    }

    /// Makes the oldest pending write durable, and reports that to the state machine. Returns
    /// `false` if no write is pending.
    pub(crate) fn complete_write(&mut self) -> bool {
        if self.pending.is_empty() {
            return false;
        }
        let (seq, batch) = self.pending.remove(0);
        for op in batch.into_ops() {
            self.summary.replay(&op);
            match op {
                Op::Put(entry) => drop(self.disk.insert(entry.index, entry)),
                Op::Compact { upto, .. } => self.disk = self.disk.split_off(&upto.next()),
                Op::SnapshotMark(_) | Op::HardState(_) => {}
                other => panic!("a journal has no {other:?}"),
            }
        }
        self.core.durable(self.now, seq, &mut self.effects);
        true
    }

    /// Queues the writes in `effects`, and returns the messages that may be sent now. As in the
    /// real driver, a message that had to wait for a write is dropped if [`Registers::still_true`]
    /// rejects it.
    pub(crate) fn execute_effects(&mut self) -> Vec<Outgoing<Message>> {
        self.pending.extend(self.effects.take_batch());
        let first_pending = self
            .pending
            .first()
            .map_or(WriteSeq(u64::MAX), |(seq, _)| *seq);
        let mut sends = Vec::new();
        let mut already_durable = Vec::new();
        for outgoing in self.effects.sends.drain(..) {
            match outgoing.after {
                After::Now => sends.push(outgoing),
                After::Durable(seq) if seq < first_pending => already_durable.push(outgoing),
                After::Durable(seq) => self.held.push((seq, outgoing)),
            }
        }
        self.effects.clear();
        let released = self
            .held
            .extract_if(.., |(seq, _)| *seq < first_pending)
            .map(|(_, outgoing)| outgoing);
        sends.extend(released.filter(|outgoing| self.core.still_true(&outgoing.message)));
        sends.append(&mut already_durable);
        sends
    }
}
