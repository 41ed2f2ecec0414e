//! [`History`]: the requests of clients, and their responses.

use std::collections::BTreeMap;

use quorate_consensus_api::{Error, NodeId, Time};
use quorate_node::ReadLevel;

use super::machine::KEYS;
use super::member::{Answer, OpId};

/// All operations of all clients, for the checkers.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: BTreeMap<OpId, Operation>,
    open: u64,
    /// The response of the acknowledged write with the highest log position.
    last_answered: Option<Answer>,
}

/// One read or write of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The node that received the request, and that node's incarnation.
    pub asked: (NodeId, u64),
    /// Time of the invocation.
    pub invoked: Time,
    /// Time of the response, or `None` while the operation is open.
    pub answered: Option<Time>,
    /// Whether the operation is a read or a write.
    pub kind: Kind,
    /// The key that is read or written.
    pub key: u64,
    /// The result.
    pub result: Result,
}

/// The kind of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A write.
    Write,
    /// A read.
    Read {
        /// The consistency level.
        level: ReadLevel,
        /// Minimum number of commands that the read must see. Used only with
        /// [`ReadLevel::AtLeast`].
        floor: u64,
    },
}

impl Kind {
    /// A linearizable read.
    pub const READ: Self = Self::Read {
        level: ReadLevel::Linearizable,
        floor: 0,
    };

    /// Returns whether this is a read that must be linearizable: at level `Linearizable` or
    /// `Lease`.
    pub const fn is_linearizable_read(self) -> bool {
        matches!(
            self,
            Self::Read {
                level: ReadLevel::Linearizable | ReadLevel::Lease,
                ..
            }
        )
    }
}

/// The result of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Result {
    /// The operation has no response yet.
    Open,
    /// The response to a write: the entry's index, the offset in the entry, and the number of
    /// earlier commands.
    Wrote(Answer),
    /// The response to a read.
    Read {
        /// Number of commands in the state that was read.
        seen: u64,
        /// The last command that was applied to the key.
        value: Option<u64>,
    },
    /// The operation certainly had no effect.
    Failed,
    /// The outcome is unknown.
    Unknown,
}

impl History {
    pub(crate) fn begin(&mut self, asked: (NodeId, u64), invoked: Time, kind: Kind) -> OpId {
        let op = self.operations.len() as u64 + 1;
        let key = op % KEYS;
        let operation = Operation {
            asked,
            invoked,
            answered: None,
            kind,
            key,
            result: Result::Open,
        };
        self.operations.insert(op, operation);
        self.open += 1;
        op
    }

    pub(crate) fn end(&mut self, op: OpId, now: Time, result: Result) {
        if let Some(operation) = self
            .operations
            .get_mut(&op)
            .filter(|operation| operation.result == Result::Open)
        {
            if let Result::Wrote(answer) = result {
                let newer = |known: &Answer| (known.0, known.1) < (answer.0, answer.1);
                self.last_answered = self
                    .last_answered
                    .filter(|known| !newer(known))
                    .or(Some(answer));
            }
            operation.answered = Some(now);
            operation.result = result;
            self.open -= 1;
        }
    }

    /// Records the response to a read, and returns its coverage mark. `is_sole_quorum` says whether
    /// the node is a quorum by itself.
    pub(crate) fn end_read(
        &mut self,
        op: OpId,
        now: Time,
        seen: u64,
        value: Option<u64>,
        is_sole_quorum: bool,
    ) -> &'static str {
        let asked = self
            .operations
            .get(&op)
            .map(|operation| (operation.kind, operation.invoked == now && !is_sole_quorum));
        self.end(op, now, Result::Read { seen, value });
        match asked {
            Some((
                Kind::Read {
                    level: ReadLevel::Lease,
                    ..
                },
                true,
            )) => "reads served under a lease",
            Some((
                Kind::Read {
                    level: ReadLevel::Lease,
                    ..
                },
                false,
            )) => "lease reads confirmed by a quorum",
            Some((
                Kind::Read {
                    level: ReadLevel::AtLeast(_),
                    ..
                },
                _,
            )) => "reads of the client's own writes",
            Some((
                Kind::Read {
                    level: ReadLevel::Stale { .. },
                    ..
                },
                true,
            )) => "stale reads served locally",
            Some((
                Kind::Read {
                    level: ReadLevel::Stale { .. },
                    ..
                },
                false,
            )) => "stale reads that needed a read index",
            _ => "reads answered",
        }
    }

    pub(crate) fn fail(&mut self, op: OpId, now: Time, error: &Error) {
        let result = if error.may_have_happened() {
            Result::Unknown
        } else {
            Result::Failed
        };
        self.end(op, now, result);
    }

    pub(crate) fn get(&self, op: OpId) -> Option<&Operation> {
        self.operations.get(&op)
    }

    /// Returns the node that received the operation.
    pub(crate) fn receiver_of(&self, op: OpId) -> Option<NodeId> {
        self.operations.get(&op).map(|operation| operation.asked.0)
    }

    /// Ends the open operations of a crashed incarnation with an unknown outcome.
    pub(crate) fn abandon_open(&mut self, asked: (NodeId, u64), now: Time) {
        let lost = self
            .operations
            .iter()
            .filter(|(_, it)| it.asked == asked && it.result == Result::Open);
        for op in lost.map(|(op, _)| *op).collect::<Vec<_>>() {
            self.end(op, now, Result::Unknown);
        }
    }

    /// Returns the response of the acknowledged write with the highest log position.
    pub(crate) const fn last_answered(&self) -> Option<Answer> {
        self.last_answered
    }

    /// Returns whether operation `op` has no response yet.
    pub fn is_open(&self, op: u64) -> bool {
        self.operations
            .get(&op)
            .is_some_and(|operation| operation.result == Result::Open)
    }

    /// Returns the number of operations without a response.
    pub const fn open(&self) -> u64 {
        self.open
    }

    /// Returns the operations with their numbers, in the order of invocation.
    pub fn operations(&self) -> impl Iterator<Item = (u64, &Operation)> {
        self.operations
            .iter()
            .map(|(op, operation)| (*op, operation))
    }
}
