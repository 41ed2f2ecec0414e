//! [`PeerSupport`]: the optional messages that each peer can decode.
//!
//! A peer lists them in its version message. It may restart with another release, so its list
//! counts only until the connection is lost. A *quiescent* group is idle, and gets no connection
//! events.

use consensus_api::{Membership, NodeId};

/// The groups of optional messages that a peer supports.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Features {
    /// The messages of leader placement.
    pub(crate) placement: bool,
    /// Health queries.
    pub(crate) health: bool,
    /// The messages about slow members and slow links.
    pub(crate) slow: bool,
}

/// The features that the peers have reported.
#[derive(Default, Debug)]
pub(crate) struct PeerSupport(Vec<Report>);

/// The last report of a peer.
#[derive(Debug)]
struct Report {
    peer: NodeId,
    features: Features,
    /// Whether this node would have noticed a restart of the peer since the report.
    is_current: bool,
}

impl PeerSupport {
    /// Returns the features of `peer`, or `None` if the peer has to be asked for its version.
    pub(crate) fn of(&self, peer: NodeId) -> Option<Features> {
        let report = self.report(peer)?;
        report.is_current.then_some(report.features)
    }

    /// Like [`of`](Self::of), but includes an [outdated](Self::mark_outdated) report.
    pub(crate) fn last_reported(&self, peer: NodeId) -> Option<Features> {
        Some(self.report(peer)?.features)
    }

    /// Records the report of `peer`, and drops the reports of other nodes that are not among
    /// `members`. Returns whether [`of`](Self::of) has changed.
    pub(crate) fn record(
        &mut self,
        peer: NodeId,
        features: Features,
        members: &Membership,
    ) -> bool {
        let is_new = self.of(peer) != Some(features);
        self.0
            .retain(|report| report.peer != peer && members.contains(report.peer));
        self.0.push(Report {
            peer,
            features,
            is_current: true,
        });
        is_new
    }

    /// Drops the report of a peer whose connection is lost.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.0.retain(|report| report.peer != peer);
    }

    /// Marks all reports as outdated, because a quiescent group misses the restarts of its peers.
    /// It is `const` because its caller was released as `const`.
    pub(crate) const fn mark_outdated(&mut self) {
        let mut reports = self.0.as_mut_slice();
        while let [report, rest @ ..] = reports {
            report.is_current = false;
            reports = rest;
        }
    }

    fn report(&self, peer: NodeId) -> Option<&Report> {
        self.0.iter().find(|report| report.peer == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_counts_until_peer_may_have_restarted_or_left() {
        let members = Membership::default();
        let [first, second] = [NodeId(2), NodeId(3)];
        let features = Features::default();
        let mut support = PeerSupport::default();
        assert!(support.record(first, features, &members));
        assert!(!support.record(first, features, &members));
        support.mark_outdated();
        assert_eq!(support.of(first), None);
        assert_eq!(support.last_reported(first), Some(features));
        assert!(support.record(first, features, &members));
        assert!(support.record(second, features, &members));
        assert_eq!(support.last_reported(first), None, "it is no member");
        support.forget(second);
        assert_eq!(support.last_reported(second), None);
    }
}
