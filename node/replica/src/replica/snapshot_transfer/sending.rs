//! [`Transfers`]: snapshots on their way to peers that lack entries which the log no longer holds.
//!
//! Each peer gets one piece at a time: it is read, sent and acknowledged, and only then the next. So a transfer costs one piece of memory,
//! and a receiver that comes back says where to continue. The timeout of a piece follows the time that pieces take: a transport that is
//! configured to be slow in this lane is no reason to send them twice.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{Index, NodeId, Time};

use crate::replica::apply::retention::NOWHERE;
use crate::replica::outputs::{Chunk, ChunkRead};

#[derive(Debug)]
pub(crate) struct Transfers {
    retry_after: Duration,
    sending: BTreeMap<NodeId, Sending>,
}

#[derive(Debug)]
struct Sending {
    /// Known once the first piece has been read.
    index: Option<Index>,
    total: u64,
    offset: u64,
    attempts: u32,
    /// When the piece under way was sent, and the timeout for its answer.
    sent_at: Time,
    patience: Duration,
    /// When to send the piece under way again; [`Time::MAX`] while it is being read.
    retry_at: Time,
    /// Since when the transport has reported the peer as unreachable, if it has.
    lost_since: Option<Time>,
    on_behalf_of: Option<OnBehalfOf>,
}

/// On whose behalf a snapshot is sent.
#[derive(Clone, Copy, Debug)]
struct OnBehalfOf {
    leader: NodeId,
    /// When to report progress to it again.
    report_at: Time,
}

/// A transfer that is over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    /// The leader on whose behalf it was, unless it was this node's own.
    pub(crate) leader: Option<NodeId>,
}

/// After so many pieces in a row without an answer the transfer ends. The engine may ask for another.
const ATTEMPTS_MAX: u32 = 10;
/// After so many the leader gets no more reports of progress.
const UNANSWERED_MAX: u32 = 2;
/// The timeout doubles with each retry, up to so many times the first one.
const PATIENCE_FACTOR_MAX: u32 = 16;
/// A transfer ends if its peer is unreachable for so many times the first timeout, so that its snapshot does not stay open for nothing. If
/// the peer comes back later, the engine asks for another transfer, and the peer says where to continue.
const ABSENCE_FACTOR_MAX: u32 = 8;

impl Transfers {
    pub(crate) fn new(retry_after: Duration) -> Self {
        Self { retry_after, sending: BTreeMap::new() }
    }

    /// A peer needs a snapshot. Returns the first piece to read, unless a transfer is under way already. That one becomes this node's own,
    /// even if it was begun on behalf of a leader.
    pub(crate) fn begin(&mut self, to: NodeId) -> Option<ChunkRead> {
        if let Some(sending) = self.sending.get_mut(&to) {
            if !mutated("node/relay-not-made-ones-own") {
                sending.on_behalf_of = None;
            }
            return None;
        }
        let (patience, sent_at) = (self.retry_after, Time::ZERO);
        let (offset, attempts, retry_at) = (0, 0, Time::MAX);
        let (index, total, lost_since, on_behalf_of) = (None, 0, None, None);
        let sending =
            Sending { index, total, offset, attempts, sent_at, patience, retry_at, lost_since, on_behalf_of };
        self.sending.insert(to, sending);
        Some(ChunkRead { to, index: None, offset: 0 })
    }

    /// A leader asks this node to send a snapshot on its behalf. Returns the first piece to read, unless such a transfer is under way
    /// already, which then is for this leader.
    pub(crate) fn begin_for(&mut self, now: Time, to: NodeId, leader: NodeId) -> Option<ChunkRead> {
        let first = self.begin(to);
        if let Some(sending) = self.sending.get_mut(&to) {
            sending.on_behalf_of = Some(OnBehalfOf { leader, report_at: now + self.retry_after / 2 });
        }
        first
    }

    /// A leader that should get a report of progress, and the peer. None while the peer does not answer: it may answer the leader.
    pub(crate) fn progress_report_due(&mut self, now: Time) -> Option<(NodeId, NodeId)> {
        let pause = self.retry_after / 2;
        self.sending.iter_mut().find_map(|(to, sending)| {
            let due = sending.on_behalf_of.as_mut().filter(|it| it.report_at <= now)?;
            due.report_at = now + pause;
            (sending.attempts < UNANSWERED_MAX).then_some((due.leader, *to))
        })
    }

    /// Whether a transfer of this node's own is under way, and not one on behalf of a leader.
    pub(crate) fn is_sending_itself(&self, to: NodeId) -> bool {
        self.sending.get(&to).is_some_and(|sending| sending.on_behalf_of.is_none())
    }

    pub(crate) fn is_sending(&self, to: NodeId) -> bool {
        self.sending.contains_key(&to)
    }

    /// A piece was read and is sent now. Returns `false` if it is no longer wanted.
    pub(crate) fn sent(&mut self, now: Time, to: NodeId, chunk: &Chunk) -> bool {
        let Some(sending) = self.sending.get_mut(&to) else { return false };
        let index = chunk.mark.index;
        if sending.offset != chunk.offset || sending.index.is_some_and(|known| known != index) {
            return false;
        }
        sending.index = Some(index);
        sending.total = chunk.total;
        sending.sent_at = now;
        sending.retry_at = now + sending.patience;
        true
    }

    /// Whether that offset is the end of the snapshot being sent to this peer.
    pub(crate) fn is_complete(&self, to: NodeId, index: Index, offset: u64) -> bool {
        let sending = self.sending.get(&to);
        sending.is_some_and(|sending| sending.index == Some(index) && sending.total == offset)
    }

    /// The peer has that snapshot up to `offset`. Returns the next piece to read; `None` if that is under way already. Then the answer was
    /// to a duplicate, and another copy would cause a third.
    pub(crate) fn taken(&mut self, now: Time, to: NodeId, index: Index, offset: u64) -> Option<ChunkRead> {
        let sending = self.sending.get_mut(&to).filter(|sending| sending.index == Some(index))?;
        if sending.retry_at == Time::MAX || offset == sending.offset {
            return None;
        }
        // Only for a piece that was sent once is it known which copy was answered (Karn and Partridge 1987).
        if sending.attempts == 0 {
            let usual = now.since(sending.sent_at) * 2;
            sending.patience = usual.clamp(self.retry_after, self.retry_after * PATIENCE_FACTOR_MAX);
        }
        sending.attempts = if offset > sending.offset { 0 } else { sending.attempts + 1 };
        sending.offset = offset;
        sending.retry_at = Time::MAX;
        // Some transports report only losses, so a peer that answers is reachable.
        sending.lost_since = None;
        Some(ChunkRead { to, index: sending.index, offset })
    }

    /// Ends a transfer, if there is one of that snapshot.
    pub(crate) fn end(&mut self, to: NodeId, index: Option<Index>) -> Option<Ended> {
        let sending = self.sending.get(&to).filter(|sending| index.is_none() || sending.index == index)?;
        let leader = sending.on_behalf_of.map(|it| it.leader);
        self.sending.remove(&to);
        Some(Ended { leader })
    }

    /// The transport reports that a peer is unreachable, or reachable again.
    pub(crate) fn is_within_reach(&mut self, now: Time, to: NodeId, is_within_reach: bool) {
        if let Some(sending) = self.sending.get_mut(&to) {
            sending.lost_since = (!is_within_reach).then(|| sending.lost_since.unwrap_or(now));
        }
    }

    /// Ends all transfers of this node's own: it lost leadership.
    pub(crate) fn clear(&mut self) {
        self.sending.retain(|_, sending| sending.on_behalf_of.is_some());
    }

    /// The first entry that a peer will need after its snapshot. Which snapshot that is, is known once a piece of it has been read.
    pub(crate) fn needed(&self) -> Index {
        let after = self.sending.values().map(|sending| sending.index.unwrap_or_default().next());
        after.min().unwrap_or(NOWHERE)
    }

    pub(crate) fn are_none(&self) -> bool {
        self.sending.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let report_at = |sending: &Sending| sending.on_behalf_of.map_or(Time::MAX, |it| it.report_at);
        let given_up_at = |sending: &Sending| self.given_up_at(sending);
        let due = self.sending.values().map(|it| it.retry_at.min(report_at(it)).min(given_up_at(it)));
        due.min().unwrap_or(Time::MAX)
    }

    fn given_up_at(&self, sending: &Sending) -> Time {
        sending.lost_since.map_or(Time::MAX, |since| since + self.retry_after * ABSENCE_FACTOR_MAX)
    }

    /// A piece without an answer, to be read again. After too many of them, or too long an absence, the peer whose transfer has to end.
    pub(crate) fn overdue(&mut self, now: Time) -> Option<Result<ChunkRead, NodeId>> {
        if let Some((to, _)) = self.sending.iter().find(|(_, sending)| self.given_up_at(sending) <= now) {
            return Some(Err(*to));
        }
        let (to, sending) = self.sending.iter_mut().find(|(_, sending)| sending.retry_at <= now)?;
        sending.attempts += 1;
        if sending.attempts > ATTEMPTS_MAX {
            return Some(Err(*to));
        }
        sending.retry_at = Time::MAX;
        sending.patience = (sending.patience * 2).min(self.retry_after * PATIENCE_FACTOR_MAX);
        Some(Ok(ChunkRead { to: *to, index: sending.index, offset: sending.offset }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus_api::{Generation, Membership, SnapshotMark};

    use super::*;

    const PEER: NodeId = NodeId(2);
    const TOTAL: u64 = 8;
    const RETRY_AFTER: Duration = Duration::from_secs(2);

    fn chunk(offset: u64) -> Chunk {
        let (generation, membership) = (Generation::ZERO, Membership::default());
        let mark = SnapshotMark { index: Index(9), generation, membership };
        Chunk { mark, total: TOTAL, offset, bytes: Bytes::from_static(b"x") }
    }

    /// A transfer whose first piece is sent.
    fn begun() -> Transfers {
        let mut transfers = Transfers::new(RETRY_AFTER);
        let first = transfers.begin(PEER).expect("it is new");
        assert!(transfers.sent(Time::ZERO, PEER, &chunk(first.offset)));
        transfers
    }

    /// Sends a snapshot of eight pieces over a lane that takes `piece_takes` for each. Returns how many were sent, and when it ended.
    fn send(piece_takes: Duration) -> (u64, Time) {
        let mut transfers = Transfers::new(RETRY_AFTER);
        let (mut now, mut free_at, mut sent) = (Time::ZERO, Time::ZERO, 0);
        let mut answers: Vec<(Time, u64)> = Vec::new();
        let mut next = transfers.begin(PEER);
        loop {
            if let Some(read) = next.take() {
                assert!(transfers.sent(now, PEER, &chunk(read.offset)));
                free_at = free_at.max(now) + piece_takes;
                answers.push((free_at, read.offset + 1));
                sent += 1;
            }
            let answered = answers.first().map_or(Time::MAX, |(at, _)| *at);
            now = answered.min(transfers.next_deadline());
            if now == answered {
                let (_, offset) = answers.remove(0);
                if transfers.is_complete(PEER, Index(9), offset) || offset == TOTAL {
                    return (sent, now);
                }
                next = transfers.taken(now, PEER, Index(9), offset);
            } else {
                next = transfers.overdue(now).and_then(Result::ok);
                assert!(next.is_some(), "given up");
            }
        }
    }

    #[test]
    fn a_quick_lane_is_sent_each_piece_once() {
        assert_eq!(send(Duration::from_millis(10)).0, TOTAL);
        assert_eq!(send(RETRY_AFTER * 9 / 10).0, TOTAL);
    }

    /// As with a rate of 64 KiB a second: a piece of 1 MiB takes 16 s.
    #[test]
    fn a_slow_lane_is_sent_few_pieces_twice() {
        let (sent, ended) = send(Duration::from_secs(16));
        assert!(sent <= TOTAL + 6, "{sent} pieces went out instead of {TOTAL}");
        assert!(ended <= Time::ZERO + Duration::from_secs(16 * (TOTAL + 6)));
    }

    #[test]
    fn a_piece_without_an_answer_is_sent_again_and_given_up_in_the_end() {
        let mut transfers = begun();
        for _ in 0..ATTEMPTS_MAX {
            let now = transfers.next_deadline();
            let again = transfers.overdue(now).expect("it is overdue").expect("it is sent again");
            assert!(transfers.sent(now, PEER, &chunk(again.offset)));
        }
        let now = transfers.next_deadline();
        assert_eq!(transfers.overdue(now).expect("it is overdue").err(), Some(PEER));
        assert!(now < Time::ZERO + RETRY_AFTER * PATIENCE_FACTOR_MAX * ATTEMPTS_MAX);
    }

    #[test]
    fn a_peer_that_is_gone_is_given_up_sooner() {
        let mut transfers = begun();
        transfers.is_within_reach(Time(1), PEER, false);
        transfers.is_within_reach(Time(2), PEER, true);
        transfers.is_within_reach(Time(3), PEER, false);
        transfers.is_within_reach(Time(4), PEER, false);
        let ended = loop {
            let now = transfers.next_deadline();
            match transfers.overdue(now).expect("it is overdue") {
                Ok(again) => assert!(transfers.sent(now, PEER, &chunk(again.offset))),
                Err(gone) => break (gone, now),
            }
        };
        assert_eq!(ended, (PEER, Time(3) + RETRY_AFTER * ABSENCE_FACTOR_MAX));
    }

    /// Not every transport reports that a peer is back.
    #[test]
    fn a_peer_that_was_gone_and_answers_is_not_given_up() {
        let mut transfers = begun();
        transfers.is_within_reach(Time(1), PEER, false);
        transfers.taken(Time(2), PEER, chunk(0).mark.index, 5).expect("the next piece");
        assert_eq!(transfers.next_deadline(), Time::MAX, "it is being read");
    }

    /// A node that sent for a leader and is elected itself has an engine of its own that waits for the end.
    #[test]
    fn a_transfer_on_behalf_of_a_leader_becomes_ones_own() {
        let mut transfers = Transfers::new(RETRY_AFTER);
        assert!(transfers.begin_for(Time::ZERO, PEER, NodeId(1)).is_some());
        assert!(!transfers.is_sending_itself(PEER));
        assert_eq!(transfers.progress_report_due(transfers.next_deadline()), Some((NodeId(1), PEER)));
        assert!(transfers.begin(PEER).is_none(), "it is under way");
        assert!(transfers.is_sending_itself(PEER));
        assert_eq!(transfers.end(PEER, None), Some(Ended { leader: None }));
    }

    #[test]
    fn a_receiver_that_begins_anew_says_where_to_go_on() {
        let mut transfers = begun();
        assert_eq!(transfers.taken(Time(1), PEER, Index(9), 3).map(|read| read.offset), Some(3));
        assert!(transfers.sent(Time(2), PEER, &chunk(3)));
        assert_eq!(transfers.taken(Time(3), PEER, Index(9), 0).map(|read| read.offset), Some(0));
    }
}
