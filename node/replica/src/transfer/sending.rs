//! [`OutgoingTransfers`]: the sending side of snapshot transfers.
//!
//! Each peer gets one chunk at a time: a chunk is read, sent and acknowledged before the next chunk
//! is read. So a transfer needs the memory of a single chunk, and a receiver that restarts reports
//! where to resume. The timeout adapts to the measured time per chunk, so a rate-limited lane
//! causes no retransmissions.
//!
//! After a snapshot could not be read, the next transfer waits for a backoff, because reading the
//! first chunk may copy a whole database.
//!
//! A transfer is *delegated* if this node makes it on behalf of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, Time};
use quorate_mutation::mutated;
use quorate_retry::Backoff;

use crate::apply::retention::NO_INDEX;
use crate::context::outputs::{Chunk, ChunkRead};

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
    /// The byte offset of the chunk in flight.
    offset: u64,
    /// Number of consecutive attempts without progress.
    attempts: u32,
    /// Number of times that the peer has lost chunks that it had acknowledged.
    rewinds: u32,
    /// The time at which the chunk in flight was sent.
    sent_at: Time,
    /// The current timeout for an acknowledgement.
    timeout: Duration,
    /// The time at which to resend the chunk in flight, or to read the first chunk of a postponed
    /// transfer. [`WHILE_READING`] while the chunk is being read.
    retry_at: Time,
    /// The time since which the transport has reported the peer as unreachable.
    lost_since: Option<Time>,
    /// Set if a leader has delegated the transfer to this node.
    on_behalf_of: Option<OnBehalfOf>,
}

impl OutgoingTransfer {
    /// Returns whether the transfer waits for the backoff after a failed read.
    fn is_postponed(&self) -> bool {
        self.index.is_none() && !self.is_reading()
    }

    /// Returns whether a chunk is being read from the snapshot.
    fn is_reading(&self) -> bool {
        self.retry_at == WHILE_READING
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

/// The retry time of a transfer whose chunk is being read. No retry is due then.
const WHILE_READING: Time = Time::MAX;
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
        self.sending.get_mut(&first.to)?.retry_at = self.readable_at;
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
            .is_some_and(OutgoingTransfer::is_reading)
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
            offset: 0,
            attempts: 0,
            rewinds: 0,
            sent_at: Time::ZERO,
            timeout: self.retry_after,
            retry_at: WHILE_READING,
            lost_since: None,
            on_behalf_of: None,
        };
        self.sending.insert(to, sending);
        Some(ChunkRead {
            to,
            index: None,
            offset: 0,
        })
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
        if sending.offset != chunk.offset || sending.index.is_some_and(|known| known != index) {
            return false;
        }
        sending.index = Some(index);
        sending.total = chunk.total;
        sending.sent_at = now;
        sending.retry_at = now + sending.timeout;
        true
    }

    /// Returns whether `offset` is the end of the snapshot that is being sent to `to`.
    pub(crate) fn is_complete(&self, to: NodeId, index: Index, offset: u64) -> bool {
        let sending = self.sending.get(&to);
        sending.is_some_and(|sending| sending.index == Some(index) && sending.total == offset)
    }

    /// Handles an acknowledgement up to `offset`, and returns the next chunk to read. Returns
    /// `None` if that chunk is already in flight. The acknowledgement then belongs to a duplicate,
    /// and sending again would perpetuate the duplication.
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
            .filter(|sending| sending.index == Some(index))?;
        if sending.is_reading() || offset == sending.offset {
            return None;
        }
        // Measure only chunks that were sent once, because otherwise it is unknown which copy was
        // acknowledged (Karn and Partridge 1987).
        if sending.attempts == 0 {
            let measured = now.since(sending.sent_at) * 2;
            sending.timeout =
                measured.clamp(self.retry_after, self.retry_after * TIMEOUT_FACTOR_MAX);
        }
        sending.attempts = if offset > sending.offset {
            0
        } else {
            sending.attempts + 1
        };
        sending.rewinds += u32::from(offset < sending.offset);
        sending.offset = offset;
        sending.retry_at = WHILE_READING;
        // Some transports report only lost connections, so an acknowledgement marks the peer as
        // reachable.
        sending.lost_since = None;
        Some(ChunkRead {
            to,
            index: sending.index,
            offset,
        })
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
        sending.retry_at = WHILE_READING;
        Some(Overdue::Resend(ChunkRead {
            to: *to,
            index: sending.index,
            offset: sending.offset,
        }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{Generation, Membership, SnapshotMark};

    use super::*;

    const PEER: NodeId = NodeId(2);
    const TOTAL: u64 = 8;
    const RETRY_AFTER: Duration = Duration::from_secs(2);

    fn chunk(offset: u64) -> Chunk {
        let generation = Generation::ZERO;
        let membership = Membership::default();
        let mark = SnapshotMark {
            index: Index(9),
            generation,
            membership,
        };
        Chunk {
            mark,
            total: TOTAL,
            offset,
            bytes: Bytes::from_static(b"x"),
        }
    }

    /// Returns a transfer whose first chunk has been sent.
    fn started_transfer() -> OutgoingTransfers {
        let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
        let first = transfers.begin(PEER).expect("no transfer is in flight");
        assert!(transfers.record_sent(Time::ZERO, PEER, &chunk(first.offset)));
        transfers
    }

    /// Sends a snapshot of eight chunks over a lane that takes `chunk_takes` per chunk. Returns the
    /// number of chunks sent, and the end time.
    fn send(chunk_takes: Duration) -> (u64, Time) {
        let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
        let mut now = Time::ZERO;
        let mut free_at = Time::ZERO;
        let mut sent = 0;
        let mut acks: Vec<(Time, u64)> = Vec::new();
        let mut next = transfers.begin(PEER);
        loop {
            if let Some(read) = next.take() {
                assert!(transfers.record_sent(now, PEER, &chunk(read.offset)));
                free_at = free_at.max(now) + chunk_takes;
                acks.push((free_at, read.offset + 1));
                sent += 1;
            }
            let acked_at = acks.first().map_or(Time::MAX, |(at, _)| *at);
            now = acked_at.min(transfers.next_deadline());
            if now == acked_at {
                let (_, offset) = acks.remove(0);
                if transfers.is_complete(PEER, Index(9), offset) || offset == TOTAL {
                    return (sent, now);
                }
                next = transfers.handle_ack(now, PEER, Index(9), offset);
            } else {
                let Some(Overdue::Resend(again)) = transfers.take_overdue(now) else {
                    panic!("the transfer failed");
                };
                next = Some(again);
            }
        }
    }

    #[test]
    fn fast_lane_sends_each_chunk_once() {
        assert_eq!(send(Duration::from_millis(10)).0, TOTAL);
        assert_eq!(send(RETRY_AFTER * 9 / 10).0, TOTAL);
    }

    /// At a rate limit of 64 KiB per second, a chunk of 1 MiB takes 16 s.
    #[test]
    fn slow_lane_resends_few_chunks() {
        let (sent, ended) = send(Duration::from_secs(16));
        assert!(
            sent <= TOTAL + 6,
            "{sent} chunks were sent instead of {TOTAL}"
        );
        assert!(ended <= Time::ZERO + Duration::from_secs(16 * (TOTAL + 6)));
    }

    #[test]
    fn unacknowledged_chunk_is_resent_until_attempts_run_out() {
        let mut transfers = started_transfer();
        for _ in 0..ATTEMPTS_MAX {
            let now = transfers.next_deadline();
            let Some(Overdue::Resend(again)) = transfers.take_overdue(now) else {
                panic!("the chunk is not resent");
            };
            assert!(transfers.record_sent(now, PEER, &chunk(again.offset)));
        }
        let now = transfers.next_deadline();
        assert_eq!(transfers.take_overdue(now), Some(Overdue::Failed(PEER)));
        assert!(now < Time::ZERO + RETRY_AFTER * TIMEOUT_FACTOR_MAX * ATTEMPTS_MAX);
    }

    #[test]
    fn unreachable_peer_fails_transfer_early() {
        let mut transfers = started_transfer();
        transfers.set_reachable(Time(1), PEER, false);
        transfers.set_reachable(Time(2), PEER, true);
        transfers.set_reachable(Time(3), PEER, false);
        transfers.set_reachable(Time(4), PEER, false);
        let ended = loop {
            let now = transfers.next_deadline();
            match transfers.take_overdue(now).expect("the chunk is overdue") {
                Overdue::Resend(again) => {
                    assert!(transfers.record_sent(now, PEER, &chunk(again.offset)));
                }
                Overdue::Failed(gone) => break (gone, now),
            }
        };
        assert_eq!(ended, (PEER, Time(3) + RETRY_AFTER * ABSENCE_FACTOR_MAX));
    }

    /// Some transports do not report that a peer is reachable again.
    #[test]
    fn acknowledgement_from_unreachable_peer_keeps_transfer() {
        let mut transfers = started_transfer();
        transfers.set_reachable(Time(1), PEER, false);
        transfers
            .handle_ack(Time(2), PEER, chunk(0).mark.index, 5)
            .expect("the next chunk");
        assert_eq!(
            transfers.next_deadline(),
            Time::MAX,
            "the next chunk is being read"
        );
    }

    /// A follower with a delegated transfer is elected. Its own engine now waits for the end of the
    /// transfer.
    #[test]
    fn delegated_transfer_requested_by_own_engine_becomes_own() {
        let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
        assert!(transfers.begin_for(Time::ZERO, PEER, NodeId(1)).is_some());
        assert!(!transfers.is_sending_itself(PEER));
        assert_eq!(
            transfers.progress_report_due(transfers.next_deadline()),
            Some((NodeId(1), PEER))
        );
        assert!(transfers.begin(PEER).is_none(), "the transfer is in flight");
        assert!(transfers.is_sending_itself(PEER));
        assert_eq!(
            transfers.end(PEER, None),
            Some(EndedTransfer { leader: None })
        );
    }

    #[test]
    fn restarted_receiver_sets_resume_offset() {
        let mut transfers = started_transfer();
        assert_eq!(
            transfers
                .handle_ack(Time(1), PEER, Index(9), 3)
                .map(|read| read.offset),
            Some(3)
        );
        assert!(transfers.record_sent(Time(2), PEER, &chunk(3)));
        assert_eq!(
            transfers
                .handle_ack(Time(3), PEER, Index(9), 0)
                .map(|read| read.offset),
            Some(0)
        );
    }
}
