//! [`Backlog`]: everything that waits for its first proposal, and the order of the proposals.
//!
//! An engine may take only one entry at a time, and under load a queue may never become empty. So
//! the sources of entries take turns: each source gets at most one entry in a round.
//!
//! An *internal command* is a command of quorate's own work, such as a step of a partition's split.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::{EntryKind, Time};
use quorate_mutation::mutated;

use crate::requests::queue::{ProposalBatch, Queue};

/// The kind of a proposal that no caller waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum InternalProposal {
    /// The command of a timer.
    Timer,
    /// An announcement of this node's labels.
    Labels,
    /// An agreement on a cluster version.
    Agreement,
    /// A time tick, which advances log time.
    TimeTick,
    /// A step of a comparison of replicas.
    Comparison,
}

/// A source of entries.
#[derive(Clone, Copy)]
enum Source {
    Proposal(InternalProposal),
    InternalCommands,
    ClientCommands,
}

/// The turns of a round.
const ROUND: [Source; 7] = [
    Source::Proposal(InternalProposal::Timer),
    Source::Proposal(InternalProposal::Labels),
    Source::Proposal(InternalProposal::Agreement),
    Source::Proposal(InternalProposal::TimeTick),
    Source::Proposal(InternalProposal::Comparison),
    Source::InternalCommands,
    Source::ClientCommands,
];

/// The queued commands and internal proposals. `P` is the *ticket* of a command: a value of the
/// driver, such as a response channel, that is returned with the result.
#[derive(Debug)]
pub(super) struct Backlog<P> {
    /// The deadline and the body of each internal proposal. A newer proposal replaces an older
    /// proposal of the same kind.
    pub(super) proposals: BTreeMap<InternalProposal, (Time, Bytes)>,
    pub(super) internal_commands: Queue<P>,
    pub(super) client_commands: Queue<P>,
    /// Whether the members are about to agree on idempotency keys.
    pub(super) awaits_keys: bool,
    /// The position of the next turn in [`ROUND`].
    turn: usize,
}

impl<P> Backlog<P> {
    pub(super) fn new() -> Self {
        Self {
            proposals: BTreeMap::new(),
            internal_commands: Queue::new(),
            client_commands: Queue::new(),
            awaits_keys: false,
            turn: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.client_commands.is_empty() && !self.has_internal_work()
    }

    /// Returns whether a command of either queue waits.
    pub(super) fn has_commands(&self) -> bool {
        !self.client_commands.is_empty() || !self.internal_commands.is_empty()
    }

    fn has_internal_work(&self) -> bool {
        !self.proposals.is_empty() || !self.internal_commands.is_empty()
    }

    /// Returns both queues of commands.
    pub(super) const fn queues(&mut self) -> [&mut Queue<P>; 2] {
        [&mut self.internal_commands, &mut self.client_commands]
    }

    /// Removes the batch of the next source that has work. Commands fill up to `bytes_max` bytes.
    pub(super) fn next(&mut self, bytes_max: usize) -> Option<ProposalBatch<P>> {
        if mutated("node/clients-go-first") {
            self.turn = ROUND.len() - 1;
        }
        if !self.has_internal_work() {
            self.turn = 0;
            return self.next_of_clients(bytes_max);
        }
        let batch = (0..ROUND.len()).find_map(|_| self.take_turn(bytes_max));
        if self.is_empty() {
            self.turn = 0;
        }
        batch
    }

    /// Removes the next batch of clients' commands. While a command waits for the agreement on its
    /// key, all of them wait, so that they keep their order.
    fn next_of_clients(&mut self, bytes_max: usize) -> Option<ProposalBatch<P>> {
        if self.awaits_keys && self.client_commands.has_keyed() {
            return None;
        }
        self.client_commands.next(bytes_max)
    }

    /// Removes the batch of the source whose turn it is, and passes the turn on.
    fn take_turn(&mut self, bytes_max: usize) -> Option<ProposalBatch<P>> {
        let source = ROUND[self.turn];
        self.turn = (self.turn + 1) % ROUND.len();
        match source {
            Source::Proposal(proposal) => {
                let (deadline, body) = self.proposals.remove(&proposal)?;
                let kind = EntryKind::Sessions;
                Some(ProposalBatch::new(kind, 1, body, Vec::new(), deadline))
            }
            Source::InternalCommands => self.internal_commands.next(bytes_max),
            Source::ClientCommands => self.next_of_clients(bytes_max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::InternalProposal::{Agreement, Comparison, Labels, TimeTick, Timer};
    use super::*;
    use crate::requests::queue::QueuedCommand;

    #[test]
    fn sources_that_always_have_work_take_turns() {
        let mut backlog = Backlog::new();
        let mut taken = Vec::new();
        // The deadline identifies the source of a batch.
        for _ in 0..21 {
            for (number, kind) in (0..).zip([Timer, Labels, Agreement, TimeTick, Comparison]) {
                backlog.proposals.insert(kind, (Time(number), Bytes::new()));
            }
            for (number, queue) in (5..).zip(backlog.queues()) {
                queue.push(QueuedCommand::Command(Bytes::new()), (), Time(number));
            }
            taken.push(backlog.next(0).unwrap().deadline.0);
        }
        assert_eq!(taken, [0, 1, 2, 3, 4, 5, 6].repeat(3));
    }
}
