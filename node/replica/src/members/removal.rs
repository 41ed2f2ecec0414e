//! [`RemovalDetector`]: detects that this node was removed from its cluster.
//!
//! There are two sources of evidence. The first is **the node's own log**: a committed membership
//! without this node follows a membership with it. That does not count if a leader keeps sending,
//! because then the node was added again. The second is **another member** that does not know this
//! node, and has reached at least the entry that made this node a member. A lagging member or an
//! uncommitted removal proves nothing.
//!
//! With a leaderless engine, the removed node may be the only one to know that its removal is
//! committed, and the members may need this node to learn that. So the evidence of its own log
//! counts only once a member agrees.

use std::time::Duration;

use quorate_consensus_api::{Index, LogSummary, Membership, NodeId, SnapshotMark, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::message::peer_message::PeerMessage;
use crate::status::Removal;

/// Tracks the committed membership, and the evidence that this node was removed.
#[derive(Debug)]
pub(crate) struct RemovalDetector {
    me: NodeId,
    /// The newest committed membership that was dispatched to the state machine.
    members: Membership,
    /// The index of the entry that holds `members`.
    at: Index,
    /// Whether this node is an initial member, or any committed membership has listed it.
    was_member: bool,
    /// Whether this node is a learner that lost its vote with its store.
    returns: bool,
    /// The time of the next promotion request.
    promotion_at: Time,
    /// The evidence of a removal, and the time at which it was found.
    removed: Option<(Removal, Time)>,
    /// Whether `removed` has held for long enough to be reported.
    is_confirmed: bool,
    /// A member that has reported that it does not know this node as of `members`.
    witness: Option<NodeId>,
    /// The time of the next query whether the other members know this node. Set while this node has
    /// no leader.
    query_at: Option<Time>,
    /// The earliest time at which the detector has work, or [`Time::MAX`].
    deadline: Time,
}

impl RemovalDetector {
    /// Returns a detector that starts from the membership `members` at index `at`. `is_initial`
    /// says whether this node is an initial member.
    fn new(me: NodeId, at: Index, members: Membership, is_initial: bool) -> Self {
        let was_member = is_initial || members.contains(me);
        let returns = members.returns(me);
        Self {
            me,
            members,
            at,
            was_member,
            returns,
            promotion_at: Time::ZERO,
            removed: None,
            is_confirmed: false,
            witness: None,
            query_at: None,
            deadline: Time::MAX,
        }
    }

    /// Returns a detector that starts from the membership in the storage.
    pub(crate) fn recover(
        me: NodeId,
        initial: &Membership,
        snapshot: Option<&SnapshotMark>,
        summary: &LogSummary,
    ) -> Self {
        let first_mark = snapshot
            .or(summary.snapshot.as_ref())
            .cloned()
            .unwrap_or_default();
        Self::new(
            me,
            first_mark.index,
            first_mark.membership,
            initial.contains(me),
        )
    }

    pub(crate) const fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// Returns whether there is no evidence of a removal, no timer and no pending change. That
    /// stays true while this node has a leader.
    pub(crate) fn is_steady(&self) -> bool {
        self.removed.is_none()
            && !self.is_confirmed
            && !self.returns
            && self.query_at.is_none()
            && self.deadline == Time::MAX
            && self.members.effective_from().is_none()
    }

    /// Resets the detector after the bootstrap. With an empty membership, the node waits to be
    /// added, and does not count as removed.
    pub(crate) fn begin(&mut self, members: Membership) {
        *self = Self::new(self.me, Index::ZERO, members, false);
    }

    /// Records the membership that entry `at` commits.
    pub(crate) fn record_membership(&mut self, now: Time, at: Index, members: Membership) {
        let is_effective = members.effective_from().is_some_and(|first| first <= at);
        let members = if is_effective {
            members.without_outgoing()
        } else {
            members
        };
        let is_member = members.contains(self.me);
        let mut is_removed = self.was_member && !is_member;
        is_removed |= mutated("node/removed-before-it-was-added");
        let mut is_back = is_member;
        is_back &= !mutated("node/removed-for-ever");
        if is_back {
            self.removed = None;
            self.witness = None;
        } else if is_removed && self.removed.is_none() {
            self.removed = Some((Removal { at, told_by: None }, now));
        }
        self.was_member |= is_member;
        self.returns = members.returns(self.me);
        self.members = members;
        self.at = at;
    }

    /// Records that all entries up to `index` are committed. Outgoing members of a change with an
    /// effective index stay until that index.
    pub(crate) fn record_committed(&mut self, now: Time, index: Index) {
        if self
            .members
            .effective_from()
            .is_some_and(|first| first <= index)
        {
            let members = std::mem::take(&mut self.members).without_outgoing();
            self.record_membership(now, self.at, members);
        }
    }

    /// Records that node `by`, which has reached entry `as_of`, does not know this node.
    fn reported_by(&mut self, now: Time, by: NodeId, as_of: Index) {
        let is_informed = self.members.contains(by) && as_of >= self.at;
        if is_informed && self.removed.is_some() {
            self.witness = Some(by);
        }
        let mut may_know = is_informed && self.members.contains(self.me);
        may_know |= mutated("node/removal-from-any-sender");
        if may_know {
            self.removed = Some((
                Removal {
                    at: as_of,
                    told_by: Some(by),
                },
                now,
            ));
        }
    }

    /// Returns the newest committed membership that was dispatched to the state machine.
    pub(crate) const fn committed_membership(&self) -> &Membership {
        &self.members
    }

    /// Returns the index of the entry that holds the committed membership.
    pub(crate) const fn committed_membership_index(&self) -> Index {
        self.at
    }

    /// Returns whether this node should request its promotion now. A returning learner does so once
    /// per `interval`.
    pub(crate) fn is_promotion_due(&mut self, now: Time, interval: Duration) -> bool {
        let is_due = self.returns && self.promotion_at <= now;
        if is_due {
            self.promotion_at = now + interval;
        }
        if self.returns {
            self.deadline = self.deadline.min(self.promotion_at);
        }
        is_due
    }

    /// Returns whether the committed membership lists `node`.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.members.contains(node)
    }

    /// Returns the evidence of this node's removal, once it is confirmed.
    pub(crate) fn removal(&self) -> Option<Removal> {
        if !self.is_confirmed {
            return None;
        }
        self.removed.map(|(removal, _)| removal)
    }
}

impl RemovalDetector {
    /// Handles a report that node `by` does not know this node. The report is ignored while this
    /// node has a leader.
    pub(crate) fn reported_unknown(&mut self, by: NodeId, as_of: Index, cx: &Context) {
        if !cx.has_leader() {
            self.reported_by(cx.now, by, as_of);
        }
    }

    /// Checks whether this node was removed. If so, returns the index of the removal, and requests
    /// should not wait for a leader.
    #[inline]
    pub(crate) fn check(&mut self, effective: &Membership, cx: &mut Context) -> Option<Index> {
        if cx.has_leader() && self.removed.is_none() && !self.is_confirmed {
            self.query_at = None;
            self.deadline = Time::MAX;
            return None; // the common case
        }
        self.check_evidence(effective, cx)
    }

    /// The slow path of [`check`](Self::check), for a node that has no leader or has evidence of a
    /// removal.
    #[cold]
    fn check_evidence(&mut self, effective: &Membership, cx: &mut Context) -> Option<Index> {
        let timeout = cx.config.election_timeout_max;
        let has_leader = cx.has_leader();
        let is_listed = effective.contains(self.me);
        self.deadline = Time::MAX;
        let was_confirmed = self.is_confirmed;
        self.is_confirmed = false;
        let mut removed_at = None;
        let mut needs_report = false;
        if let Some((removal, found_at)) = self.removed {
            let is_reported = removal.told_by.is_some();
            let still_holds = if is_reported { !has_leader } else { !is_listed };
            // Evidence from the node's own log has to last for an election timeout, because the
            // node may have been added again.
            let confirmed_at = if is_reported {
                cx.now
            } else {
                found_at + timeout
            };
            if still_holds {
                // Requests fail before the removal is confirmed. If this node is being added again,
                // its clients merely retry on another member.
                removed_at = Some(removal.at);
                needs_report = !(cx.capabilities.leader || is_reported || self.witness.is_some());
                if confirmed_at <= cx.now {
                    self.is_confirmed = !needs_report;
                } else {
                    self.deadline = confirmed_at;
                }
            } else if has_leader {
                // A leader sends to this node, so it was added again.
                self.removed = None;
            }
        }
        if self.is_confirmed != was_confirmed {
            cx.warn(match self.removal() {
                Some(removal) => removal.to_string(),
                None => "this node is a member of the cluster again".to_owned(),
            });
        }
        if needs_report {
            self.ask_whether_known(Duration::ZERO, cx.config.election_timeout_min, cx);
        } else if !has_leader && self.members.contains(self.me) {
            self.ask_whether_known(timeout * 2, timeout, cx);
        } else {
            self.query_at = None;
        }
        removed_at
    }

    /// Asks the other members whether they know this node, first after `delay` and then once per
    /// `interval`.
    fn ask_whether_known(&mut self, delay: Duration, interval: Duration, cx: &mut Context) {
        let mut next = self.query_at.unwrap_or(cx.now + delay);
        if next <= cx.now {
            next = cx.now + interval;
            for node in self.members.members().filter(|node| *node != self.me) {
                cx.send(node, PeerMessage::StoreQuery);
            }
        }
        self.query_at = Some(next);
        self.deadline = self.deadline.min(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::voters;

    fn third() -> RemovalDetector {
        RemovalDetector::new(NodeId(3), Index(10), voters(&[1, 2, 3]), true)
    }

    #[test]
    fn committed_membership_removes_and_readds_node() {
        let mut detector = third();
        detector.record_membership(Time(1), Index(20), voters(&[1, 2]));
        assert_eq!(
            detector.removed,
            Some((
                Removal {
                    at: Index(20),
                    told_by: None
                },
                Time(1)
            ))
        );
        detector.record_membership(Time(2), Index(21), voters(&[1, 2, 4]));
        assert_eq!(
            detector.removed,
            Some((
                Removal {
                    at: Index(20),
                    told_by: None
                },
                Time(1)
            )),
            "the first removal stays the evidence"
        );
        detector.record_membership(Time(3), Index(30), voters(&[1, 2, 3]));
        assert_eq!(detector.removed, None);
    }

    #[test]
    fn removal_with_effective_index_applies_at_that_index() {
        let mut detector = third();
        let with_effect_from = voters(&[1, 2]).with_effect_from([1, 2, 3].map(NodeId), Index(24));
        detector.record_membership(Time(1), Index(20), with_effect_from.expect("a few members"));
        detector.record_committed(Time(2), Index(23));
        assert_eq!(
            detector.removed, None,
            "the node votes until the effective index"
        );
        detector.record_committed(Time(3), Index(24));
        assert_eq!(
            detector.removed,
            Some((
                Removal {
                    at: Index(20),
                    told_by: None
                },
                Time(3)
            ))
        );
        assert!(
            !detector.knows(NodeId(3)),
            "the node is no longer in its own membership"
        );
    }

    #[test]
    fn node_never_member_is_not_removed() {
        let mut detector = RemovalDetector::new(NodeId(4), Index(0), Membership::default(), false);
        detector.record_membership(Time(1), Index(10), voters(&[1, 2, 3]));
        assert_eq!(
            detector.removed, None,
            "the node has not reached the entry that adds it"
        );
    }

    #[test]
    fn initial_member_with_new_store_is_not_removed() {
        let mut detector = third();
        detector.begin(Membership::default());
        detector.record_membership(Time(1), Index(10), voters(&[1, 2]));
        assert_eq!(detector.removed, None);
    }

    #[test]
    fn returning_learner_requests_promotion_periodically() {
        let interval = Duration::from_nanos(10);
        let mut detector = third();
        assert!(
            !detector.is_promotion_due(Time(1), interval),
            "a voter needs no promotion"
        );
        detector.record_membership(
            Time(1),
            Index(20),
            voters(&[1, 2, 3])
                .with_return_of(NodeId(3))
                .expect("a voter"),
        );
        let asked = [1, 2, 10, 11, 12].map(|now| detector.is_promotion_due(Time(now), interval));
        assert_eq!(asked, [true, false, false, true, false]);
        assert_eq!(detector.next_deadline(), Time(11));
    }

    #[test]
    fn removal_report_from_lagging_or_unknown_node_is_ignored() {
        let mut detector = third();
        detector.reported_by(Time(1), NodeId(2), Index(9));
        assert_eq!(
            detector.removed, None,
            "node 2 has not reached the entry that adds this node"
        );
        detector.reported_by(Time(1), NodeId(7), Index(50));
        assert_eq!(detector.removed, None, "node 7 is not a member");
        detector.reported_by(Time(1), NodeId(2), Index(12));
        assert_eq!(
            detector.removed,
            Some((
                Removal {
                    at: Index(12),
                    told_by: Some(NodeId(2))
                },
                Time(1)
            ))
        );
    }
}
