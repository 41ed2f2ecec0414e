//! [`OutgoingTransfers`]: the sending side of snapshot transfers.
//!
//! Chunks are read one at a time, and a window of them is in flight. A receiver that restarts
//! reports where to resume. The window, the size of the chunks and the timeout adapt to the measured
//! round trips, so a rate-limited lane causes no retransmissions.
//!
//! After a snapshot could not be read, the next transfer waits for a backoff, because reading the
//! first chunk may copy a whole database.
//!
//! A transfer is *delegated* if this node makes it on behalf of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, SNAPSHOT_CHUNK_BYTES_MAX, Time};
use quorate_mutation::mutated;
use quorate_retry::Backoff;

use crate::apply::retention::NO_INDEX;
use crate::context::outputs::{Chunk, ChunkRead};
use crate::transfer::in_flight::{Ack, ChunksInFlight};

/// The outgoing snapshot transfers, by receiver.
#[derive(Debug)]
pub(crate) struct OutgoingTransfers {
    /// The initial timeout for an acknowledgement.
    retry_after: Duration,
    sending: BTreeMap<NodeId, OutgoingTransfer>,
    /// Number of transfers that have failed at a read since the last complete transfer.
    failed_reads: u32,
    /// The end of the backoff after the last failed read.
    readable_at: Time,
}

/// The state of an outgoing transfer.
#[derive(Debug)]
struct OutgoingTransfer {
    /// The index of the snapshot. `None` until the first chunk has been read.
    index: Option<Index>,
    /// The length of the snapshot in bytes.
    total: u64,
    in_flight: ChunksInFlight,
    /// Whether the next chunk is being read.
    is_reading: bool,
    /// Maximum size of the next chunk in bytes.
    chunk_bytes_max: usize,
    /// Number of consecutive attempts without progress.
    attempts: u32,
    /// Number of times that the peer has lost chunks that it had acknowledged.
    rewinds: u32,
    /// The current timeout for an acknowledgement.
    timeout: Duration,
    /// The time at which to resend the first unacknowledged chunk, or to read the first chunk of a
    /// postponed transfer. [`WHILE_READING`] while the transfer only waits for a read.
    retry_at: Time,
    /// The time since which the transport has reported the peer as unreachable.
    lost_since: Option<Time>,
    /// Set if a leader has delegated the transfer to this node.
    on_behalf_of: Option<OnBehalfOf>,
}

impl OutgoingTransfer {
    /// Returns whether the transfer waits for the backoff after a failed read.
    fn is_postponed(&self) -> bool {
        self.index.is_none() && !self.is_reading
    }

    /// Begins the read of the next chunk.
    fn read(&mut self, to: NodeId) -> ChunkRead {
        self.is_reading = true;
        if self.in_flight.is_empty() {
            self.retry_at = WHILE_READING;
        }
        ChunkRead {
            to,
            index: self.index,
            offset: self.in_flight.next_offset(),
            bytes_max: self.chunk_bytes_max,
        }
    }

    /// Begins the read of the next chunk, if there is such a chunk and the window has room for it.
    fn read_ahead(&mut self, to: NodeId) -> Option<ChunkRead> {
        let has_more = self.in_flight.next_offset() < self.total;
        (has_more && !self.is_reading && self.in_flight.has_room()).then(|| self.read(to))
    }
}

/// The leader that has delegated a transfer to this node.
#[derive(Clone, Copy, Debug)]
struct OnBehalfOf {
    leader: NodeId,
    /// The time of the next progress report.
    report_at: Time,
}

/// A transfer that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EndedTransfer {
    /// The leader that delegated the transfer. `None` if this node's own engine requested it.
    pub(crate) leader: Option<NodeId>,
}

/// The next step for a transfer that has timed out.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Overdue {
    /// This chunk must be read and sent, after a timeout or a backoff.
    Resend(ChunkRead),
    /// The transfer to this peer must fail, after too many attempts or too long without a
    /// connection.
    Failed(NodeId),
}

/// The retry time of a transfer that only waits for a read. No retry is due then.
const WHILE_READING: Time = Time::MAX;
/// Size of a chunk in bytes on a link that is slow or not measured. Timeouts wait for whole chunks.
pub(super) const SMALL_CHUNK_BYTES: usize = SNAPSHOT_CHUNK_BYTES_MAX / 4;
/// Number of chunks that a link must carry within the initial timeout to get chunks of full size.
const FAST_LINK_CHUNKS: u32 = 8;
/// Number of consecutive unacknowledged attempts after which a transfer fails. The engine may
/// request another transfer.
const ATTEMPTS_MAX: u32 = 10;
/// Number of consecutive unacknowledged attempts after which progress reports to the leader stop.
const UNACKNOWLEDGED_MAX: u32 = 2;
/// Number of rewinds after which progress reports to the leader stop. A peer that has no room for the
/// snapshot begins again and again, and the leader retains its log as long as it gets reports.
const REWINDS_MAX: u32 = 3;
/// Upper limit of the timeout, which doubles with each retry, as a multiple of the initial timeout.
const TIMEOUT_FACTOR_MAX: u32 = 16;
/// Time for which a peer may be unreachable before its transfer fails, as a multiple of the initial
/// timeout. This closes the snapshot. If the peer returns, the engine requests another transfer,
/// and the peer reports where to resume.
const ABSENCE_FACTOR_MAX: u32 = 8;
/// Upper limit of the backoff after a failed read, as a multiple of the initial timeout.
const READ_FACTOR_MAX: u32 = 16;

impl OutgoingTransfers {
    pub(crate) fn new(retry_after: Duration) -> Self {
        Self {
            retry_after,
            sending: BTreeMap::new(),
            failed_reads: 0,
            readable_at: Time::ZERO,
        }
    }

    /// Returns whether a new transfer would have to wait for the backoff after a failed read.
    pub(crate) fn is_backing_off(&self, now: Time) -> bool {
        if mutated("node/copy-retried-without-backoff") {
            return false;
        }
        now < self.readable_at
    }

    /// Returns whether this node waits for the first chunk of a transfer, or for the backoff after
    /// a failed read.
    pub(crate) fn is_retrying(&self, now: Time) -> bool {
        self.is_backing_off(now) || self.sending.values().any(|sending| sending.index.is_none())
    }

    /// Postpones the `first` read of a transfer until the backoff ends, or returns it if it is due.
    pub(crate) fn after_backoff(&mut self, now: Time, first: ChunkRead) -> Option<ChunkRead> {
        if !self.is_backing_off(now) {
            return Some(first);
        }
        let sending = self.sending.get_mut(&first.to)?;
        sending.is_reading = false;
        sending.retry_at = self.readable_at;
        None
    }

    /// Removes the transfer to `to`, if it only waits for the backoff.
    pub(crate) fn cancel_postponed(&mut self, to: NodeId) {
        let transfer = self.sending.get(&to);
        if transfer.is_some_and(OutgoingTransfer::is_postponed) {
            self.sending.remove(&to);
        }
    }

    /// Updates the backoff for the transfer to `to`, which is about to end.
    pub(crate) fn record_outcome(&mut self, now: Time, to: NodeId, is_complete: bool) {
        if is_complete {
            self.failed_reads = 0;
        } else if self
            .sending
            .get(&to)
            .is_some_and(|sending| sending.is_reading)
        {
            let backoff = Backoff::new(self.retry_after / 4, self.retry_after * READ_FACTOR_MAX);
            self.readable_at = now + backoff.delay(self.failed_reads);
            self.failed_reads = self.failed_reads.saturating_add(1);
        }
    }

    /// Starts a transfer for this node's own engine, and returns the first chunk to read. If a
    /// transfer to `to` is in flight, returns `None`, and that transfer no longer counts as
    /// delegated.
    pub(crate) fn begin(&mut self, to: NodeId) -> Option<ChunkRead> {
        if let Some(sending) = self.sending.get_mut(&to) {
            if !mutated("node/relay-not-made-ones-own") {
                sending.on_behalf_of = None;
            }
            return None;
        }
        let sending = OutgoingTransfer {
            index: None,
            total: 0,
            in_flight: ChunksInFlight::default(),
            is_reading: false,
            chunk_bytes_max: SMALL_CHUNK_BYTES,
            attempts: 0,
            rewinds: 0,
            timeout: self.retry_after,
            retry_at: WHILE_READING,
            lost_since: None,
            on_behalf_of: None,
        };
        Some(self.sending.entry(to).or_insert(sending).read(to))
    }

    /// Starts a transfer that `leader` has delegated, and returns the first chunk to read. If a
    /// transfer to `to` is in flight, returns `None`, and that transfer reports to `leader` from
    /// now on.
    pub(crate) fn begin_for(&mut self, now: Time, to: NodeId, leader: NodeId) -> Option<ChunkRead> {
        let first = self.begin(to);
        if let Some(sending) = self.sending.get_mut(&to) {
            sending.on_behalf_of = Some(OnBehalfOf {
                leader,
                report_at: now + self.retry_after / 2,
            });
        }
        first
    }

    /// Returns the leader and the receiver of a transfer whose progress report is due. No report is
    /// sent while the receiver does not respond, because the leader may be able to reach it.
    pub(crate) fn progress_report_due(&mut self, now: Time) -> Option<(NodeId, NodeId)> {
        let interval = self.retry_after / 2;
        for (to, sending) in &mut self.sending {
            if let Some(delegation) = &mut sending.on_behalf_of
                && delegation.report_at <= now
            {
                delegation.report_at = now + interval;
                if sending.attempts < UNACKNOWLEDGED_MAX && sending.rewinds < REWINDS_MAX {
                    return Some((delegation.leader, *to));
                }
            }
        }
        None
    }

    /// Returns whether a transfer to `to` is in flight for this node's own engine.
    pub(crate) fn is_sending_itself(&self, to: NodeId) -> bool {
        self.sending
            .get(&to)
            .is_some_and(|sending| sending.on_behalf_of.is_none())
    }

    pub(crate) fn is_sending(&self, to: NodeId) -> bool {
        self.sending.contains_key(&to)
    }

    /// Records that a chunk was read and is being sent. Returns `false` if the chunk is no longer
    /// needed.
    pub(crate) fn record_sent(&mut self, now: Time, to: NodeId, chunk: &Chunk) -> bool {
        let Some(sending) = self.sending.get_mut(&to) else {
            return false;
        };
        let index = chunk.mark.index;
        let is_next = sending.is_reading && sending.in_flight.next_offset() == chunk.offset;
        if !is_next || sending.index.is_some_and(|known| known != index) {
            return false;
        }
        sending.index = Some(index);
        sending.total = chunk.total;
        sending.is_reading = false;
        if sending.in_flight.is_empty() {
            sending.retry_at = now + sending.timeout;
        }
        sending.in_flight.push(now, chunk.bytes.len() as u64);
        true
    }

    /// Returns the next chunk to read for `to`, if the window has room for it.
    pub(crate) fn read_ahead(&mut self, to: NodeId) -> Option<ChunkRead> {
        self.sending.get_mut(&to)?.read_ahead(to)
    }

    /// Records that the transport had no room for the last chunk for `to`. That chunk is read again
    /// after the next acknowledgement or the timeout.
    pub(crate) fn record_refused(&mut self, to: NodeId) {
        if let Some(sending) = self.sending.get_mut(&to)
            && !sending.in_flight.is_empty()
        {
            sending.in_flight.take_back();
            sending.is_reading = false;
        }
    }

    /// Returns whether `offset` is the end of the snapshot that is being sent to `to`.
    pub(crate) fn is_complete(&self, to: NodeId, index: Index, offset: u64) -> bool {
        let sending = self.sending.get(&to);
        sending.is_some_and(|sending| sending.index == Some(index) && sending.total == offset)
    }

    /// Handles an acknowledgement up to `offset`, and returns the next chunk to read, if any.
    pub(crate) fn handle_ack(
        &mut self,
        now: Time,
        to: NodeId,
        index: Index,
        offset: u64,
    ) -> Option<ChunkRead> {
        let sending = self
            .sending
            .get_mut(&to)
            .filter(|sending| sending.index == Some(index) && offset < sending.total)?;
        let next_offset = sending.in_flight.next_offset();
        let has_timed_out = sending.attempts > 0;
        match sending.in_flight.acknowledge(now, offset, has_timed_out) {
            Ack::Ignored => return None,
            Ack::Gap => {}
            Ack::Rewound => {
                sending.attempts += 1;
                sending.rewinds += 1;
            }
            Ack::Advanced(measured) => {
                sending.attempts = 0;
                if let Some(measured) = measured {
                    sending.timeout = (measured.round_trip * 2)
                        .clamp(self.retry_after, self.retry_after * TIMEOUT_FACTOR_MAX);
                    let is_fast = measured.per_chunk <= self.retry_after / FAST_LINK_CHUNKS;
                    sending.chunk_bytes_max = if is_fast {
                        SNAPSHOT_CHUNK_BYTES_MAX
                    } else {
                        SMALL_CHUNK_BYTES
                    };
                }
            }
        }
        // The result of a read at another offset is dropped.
        sending.is_reading &= sending.in_flight.next_offset() == next_offset;
        sending.retry_at = if sending.in_flight.is_empty() {
            WHILE_READING
        } else {
            now + sending.timeout
        };
        // Some transports report only lost connections, so an acknowledgement marks the peer as
        // reachable.
        sending.lost_since = None;
        sending.read_ahead(to)
    }

    /// Ends the transfer to `to`. If `index` is given, it must match the transfer's snapshot.
    pub(crate) fn end(&mut self, to: NodeId, index: Option<Index>) -> Option<EndedTransfer> {
        let sending = self
            .sending
            .get(&to)
            .filter(|sending| index.is_none() || sending.index == index)?;
        let leader = sending.on_behalf_of.map(|delegation| delegation.leader);
        self.sending.remove(&to);
        Some(EndedTransfer { leader })
    }

    /// Records whether the transport can reach `to`.
    pub(crate) fn set_reachable(&mut self, now: Time, to: NodeId, is_reachable: bool) {
        if let Some(sending) = self.sending.get_mut(&to) {
            if is_reachable {
                sending.lost_since = None;
            } else {
                sending.lost_since.get_or_insert(now);
            }
        }
    }

    /// Ends all transfers for this node's own engine, because the node has lost leadership.
    pub(crate) fn end_own_transfers(&mut self) {
        self.sending
            .retain(|_, sending| sending.on_behalf_of.is_some());
    }

    /// Returns the lowest index that a peer will need after its snapshot. A transfer whose first
    /// chunk is being read needs index 1. A postponed transfer needs no entry, because the disk may
    /// be short of space. From its first chunk on, a transfer counts only if `is_served` holds for
    /// its peer.
    pub(crate) fn lowest_needed_index(&self, is_served: impl Fn(NodeId) -> bool) -> Index {
        let after = self
            .sending
            .iter()
            .filter(|(_, sending)| !sending.is_postponed())
            .filter(|(to, sending)| sending.index.is_none() || is_served(**to))
            .map(|(_, sending)| sending.index.unwrap_or_default().next());
        after.min().unwrap_or(NO_INDEX)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sending.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let mut deadline = Time::MAX;
        for sending in self.sending.values() {
            deadline = deadline.min(sending.retry_at).min(self.fails_at(sending));
            if let Some(delegation) = sending.on_behalf_of {
                deadline = deadline.min(delegation.report_at);
            }
        }
        deadline
    }

    /// Returns the time at which `sending` fails because its peer is unreachable, or [`Time::MAX`].
    fn fails_at(&self, sending: &OutgoingTransfer) -> Time {
        sending.lost_since.map_or(Time::MAX, |since| {
            since + self.retry_after * ABSENCE_FACTOR_MAX
        })
    }

    /// Returns the next step for a transfer that has timed out, if there is such a transfer.
    pub(crate) fn take_overdue(&mut self, now: Time) -> Option<Overdue> {
        if let Some((to, _)) = self
            .sending
            .iter()
            .find(|(_, sending)| self.fails_at(sending) <= now)
        {
            return Some(Overdue::Failed(*to));
        }
        let (to, sending) = self
            .sending
            .iter_mut()
            .find(|(_, sending)| sending.retry_at <= now)?;
        if !sending.is_postponed() {
            sending.attempts += 1;
            if sending.attempts > ATTEMPTS_MAX {
                return Some(Overdue::Failed(*to));
            }
            let backoff = Backoff::new(self.retry_after, self.retry_after * TIMEOUT_FACTOR_MAX);
            sending.timeout = backoff.after(sending.timeout);
        }
        sending.in_flight.go_back();
        sending.chunk_bytes_max = SMALL_CHUNK_BYTES;
        Some(Overdue::Resend(sending.read(*to)))
    }
}

#[cfg(test)]
mod tests;
