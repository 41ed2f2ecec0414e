//! [`InputCharge`]: a connection's share of the memory budget for the commands of all clients.
//!
//! A connection reads and starts further commands only while its charge covers what it holds, so
//! excess input waits in the socket. A command does not announce its size. So a connection that
//! receives a large command holds the size of the largest command, and needs nothing more to
//! finish.

use std::collections::VecDeque;
use std::mem::take;

use bytes::Bytes;
use quorate_net::internal::{RequestBudget, RequestCharge};

use crate::server::close_reason::CloseReason;

/// Number of bytes of unparsed input that need no charge.
const UNCHARGED_INPUT_BYTES: usize = 32 << 10;
/// The unit of a charge. The last partial unit is not charged, so most commands change nothing.
const UNIT_BYTES: usize = 16 << 10;
/// Estimated memory of a command and of a word, in addition to the bytes of the words.
const COMMAND_BYTES: usize = 256;
const WORD_BYTES: usize = 48;

/// The memory that a connection holds for its client's commands, and the charge for that memory.
pub(crate) struct InputCharge {
    charge: RequestCharge,
    /// The size of the budget's half for large charges.
    budget_bytes: usize,
    /// The charge for receiving a large command.
    receiving_bytes: usize,
    /// The memory of each command in flight, in order, and the sum.
    in_flight: VecDeque<usize>,
    in_flight_bytes: usize,
    /// The memory of the commands that are queued since MULTI.
    queued_bytes: usize,
    /// The charge that the connection needs.
    wanted_bytes: usize,
}

/// The effect of a command on the connection's transaction.
#[derive(Clone, Copy)]
pub(crate) enum QueueChange {
    /// The transaction has queued the command.
    Grown,
    /// The transaction is open, and has not queued the command.
    Kept,
    /// No transaction is open. The command has taken any queued commands.
    Closed,
}

impl InputCharge {
    /// Creates the charge of a connection whose commands have up to `command_bytes_max` bytes.
    pub(crate) fn new(budget: RequestBudget, command_bytes_max: usize) -> Self {
        Self {
            budget_bytes: budget.half_bytes(),
            receiving_bytes: command_bytes_max
                .min(budget.half_bytes() / 2)
                .next_multiple_of(UNIT_BYTES),
            charge: RequestCharge::new(budget),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            queued_bytes: 0,
            wanted_bytes: 0,
        }
    }

    /// Returns whether `input_bytes` of unparsed input are part of a large command.
    pub(crate) const fn is_large(input_bytes: usize) -> bool {
        input_bytes > UNCHARGED_INPUT_BYTES
    }

    /// Counts a command that was parsed from `words`.
    pub(crate) fn add_command(&mut self, words: &[Bytes], change: QueueChange) {
        let words = words.iter().map(|word| WORD_BYTES + word.len());
        let bytes = COMMAND_BYTES + words.sum::<usize>();
        let bytes = match change {
            QueueChange::Grown => {
                self.queued_bytes += bytes;
                COMMAND_BYTES
            }
            QueueChange::Kept => bytes,
            QueueChange::Closed => bytes + take(&mut self.queued_bytes),
        };
        self.in_flight.push_back(bytes);
        self.in_flight_bytes += bytes;
    }

    /// Stops counting the commands in flight, except for the newest `count`.
    pub(crate) fn keep_commands(&mut self, count: usize) {
        let finished = self.in_flight.len().saturating_sub(count);
        self.in_flight_bytes -= self.in_flight.drain(..finished).sum::<usize>();
    }

    /// Adjusts the charge as far as the budget has room. `input_bytes` are not parsed yet, and
    /// `session_bytes` are for settings such as the watched keys.
    pub(crate) fn update(&mut self, input_bytes: usize, session_bytes: usize) {
        let lasting_bytes = self.queued_bytes + session_bytes;
        let held_bytes = lasting_bytes + self.in_flight_bytes;
        let mut bytes = held_bytes;
        if Self::is_large(input_bytes) {
            bytes += self.receiving_bytes;
        }
        // A single command must be able to run, even if its estimate exceeds the budget.
        let bytes = bytes.min(self.budget_bytes).max(lasting_bytes);
        self.wanted_bytes = whole_units(bytes);
        if !self.charge.try_resize(self.wanted_bytes) && self.charge.bytes() < self.receiving_bytes
        {
            // A connection that waits to receive a large command must not keep the charge of
            // finished commands, for which other connections may wait.
            self.charge.try_resize(whole_units(held_bytes));
        }
    }

    /// Returns whether the charge covers the memory of the last [`update`](Self::update).
    pub(crate) fn is_covered(&self) -> bool {
        self.charge.bytes() >= self.wanted_bytes
    }

    /// Returns whether the commands in flight have a quarter of the budget, which is the share of a
    /// single connection.
    pub(crate) const fn is_share_used(&self) -> bool {
        self.in_flight_bytes >= self.budget_bytes / 4
    }

    /// Records that the client has sent or read `bytes`.
    pub(crate) fn record_progress(&mut self, bytes: usize) {
        if self.charge.bytes() > 0 {
            self.charge.record_progress(bytes);
        }
    }

    /// Completes when a charge that is not covered has grown. `depends_on_client` means that the
    /// node has nothing to do that would release a part of the charge. Cancel safe.
    ///
    /// # Errors
    /// If the connection holds memory that other clients need, and makes no progress. This also
    /// ends the wait of connections that each need the memory of the other.
    pub(crate) async fn wait(&mut self, depends_on_client: bool) -> Result<(), CloseReason> {
        if !depends_on_client && self.charge.bytes() > 0 {
            self.charge.restart_timeout();
        }
        let stalled = self.charge.stalled();
        let must_grow = !self.is_covered();
        tokio::select! {
            biased;
            () = self.charge.resize(self.wanted_bytes), if must_grow => Ok(()),
            () = stalled, if depends_on_client => Err(CloseReason::HoldsMemory),
            else => std::future::pending().await,
        }
    }
}

const fn whole_units(bytes: usize) -> usize {
    bytes - bytes % UNIT_BYTES
}
