//! [`Sequences`]: numbers a remote client's commands, so that a partition recognizes a command that
//! is sent again.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use quorate_consensus_api::LogTime;
use quorate_lock::lock;

use crate::mutation::mutated;
use crate::shard::once::RequestId;

/// The sequence numbers of a client.
pub(crate) struct Sequences {
    /// The random ID of the client.
    client: u128,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next: u64,
    /// The commands whose callers still wait. A partition may forget the responses to all lower
    /// numbers.
    in_flight: BTreeSet<u64>,
    /// The time of the partitions minus the client's time, in milliseconds. Zero until a partition
    /// has rejected the time of a command.
    offset_ms: i64,
}

/// A command in flight. Dropping it acknowledges the command.
pub(crate) struct InFlight<'a> {
    sequences: &'a Sequences,
    pub(crate) id: RequestId,
}

impl Sequences {
    pub(crate) fn new(client: u128) -> Self {
        Self {
            client,
            state: Mutex::default(),
        }
    }

    /// Numbers a new command, which is issued at `wall`.
    pub(crate) fn begin(&self, wall: LogTime) -> InFlight<'_> {
        let mut state = self.state();
        let sequence = state.next;
        state.next += 1;
        state.in_flight.insert(sequence);
        let mut acknowledged = state.in_flight.first().copied().unwrap_or(sequence);
        if mutated("remote/acknowledged-too-early") {
            acknowledged = sequence;
        }
        let issued_ms = wall.0.saturating_add_signed(state.offset_ms);
        InFlight {
            sequences: self,
            id: RequestId {
                client: self.client,
                sequence,
                acknowledged,
                issued_ms,
            },
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl InFlight<'_> {
    /// Adopts the time of a partition that has rejected this command. Allowed only if no attempt
    /// can have been applied.
    pub(crate) fn reissue(&mut self, partition_ms: u64, wall: LogTime) {
        self.id.issued_ms = partition_ms;
        self.sequences.state().offset_ms = partition_ms.wrapping_sub(wall.0).cast_signed();
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.sequences.state().in_flight.remove(&self.id.sequence);
    }
}
