//! The methods of [`Workbench`] that prepare disks, and take and transfer snapshots.
//!
//! The *hard state* is an engine's stored round with its vote or promise.

use quorate_consensus_api::{Engine, Entry, Generation, Index, NodeId, Op, SnapshotMark};

use super::Workbench;
use crate::protocol::{EngineDisk, Image};

impl<E: Engine> Workbench<E> {
    /// Restarts a member on a prepared disk. The disk has `hard_state`, a snapshot up to the index
    /// `snapshot` (none if that is 0), and then one no-op entry for each of `rounds`. A round has
    /// the same leader on all prepared disks.
    pub fn start_on(&mut self, node: NodeId, hard_state: Op, snapshot: Index, rounds: &[u64]) {
        let leader_of = |round: u64| NodeId(round % (self.nodes().len() as u64).max(1) + 1);
        let generation = |round| Generation::new(round, leader_of(round));
        let mut ops = vec![hard_state];
        if snapshot > Index::ZERO {
            let mark = SnapshotMark {
                index: snapshot,
                generation: generation(1),
                membership: self.cluster.initial_members.clone(),
            };
            ops.push(Op::Compact {
                upto: snapshot,
                generation: mark.generation,
            });
            ops.insert(1, Op::SnapshotMark(mark));
        }
        let entries = rounds.iter().zip(snapshot.0 + 1..);
        ops.extend(
            entries.map(|(round, index)| Op::Put(Entry::noop(generation(*round), Index(index)))),
        );
        let mut disk = Image::default();
        disk.write(ops.into_iter().collect());
        self.restart_on(node, disk);
    }

    /// Restarts a member on its own disk with another hard state, as if it had been in a round that
    /// no other member has seen.
    pub fn start_with(&mut self, node: NodeId, hard_state: Op) {
        let mut disk = self.member(node).disk.durable().clone();
        disk.write([hard_state].into_iter().collect());
        self.restart_on(node, disk);
    }

    fn restart_on(&mut self, node: NodeId, disk: Image) {
        self.cluster.member_mut(node.0).disk = EngineDisk::of(disk);
        self.cluster.restart(node.0);
    }

    /// Takes a snapshot at a member's applied index, and keeps the last `kept` entries that it
    /// covers. Returns false if nothing is applied.
    pub fn snapshot(&mut self, node: NodeId, kept: u64) -> bool {
        let any = self.member(node).applied > Index::ZERO;
        if any {
            self.cluster.snapshot(node.0, kept);
        }
        any
    }

    /// Delivers the newest snapshot of `from` to `to`. Returns false if the engine of `from` has
    /// not requested that transfer.
    pub fn carry_snapshot(&mut self, from: NodeId, to: NodeId) -> bool {
        let needed = &mut self.cluster.member_mut(from.0).snapshots_needed;
        let before = needed.len();
        needed.retain(|peer| *peer != to.0);
        let wants = needed.len() < before;
        if wants {
            self.cluster.carry_snapshot(from.0, to.0);
        }
        wants
    }
}
