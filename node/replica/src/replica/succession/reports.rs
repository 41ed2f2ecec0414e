//! [`Reports`]: the exchange of impairments between the voters.
//!
//! A report goes to all voters, so that a new leader knows the impairments from its first moment.
//! Earlier releases cannot decode a report, so a voter is asked for its version first.
//!
//! An *impairment* is a reason why a voter would be a poor leader. A *round* is half an election
//! timeout. A *quiescent* group is idle, and has no rounds.

use std::collections::BTreeMap;

use consensus_api::{Engine, Membership, NodeId};

use crate::message::impairment::Impairment;
use crate::message::peer_message::PeerMessage;
use crate::replica::Replica;
use crate::replica::quiescence::Activity;

/// Number of rounds for which a report counts.
pub(crate) const REPORT_ROUNDS: u32 = 3;

/// The reports that this member has sent and received.
#[derive(Default, Debug)]
pub(crate) struct Reports {
    /// The impairment that this member has reported in the current round.
    sent: Option<Impairment>,
    /// The members that this member has reported to, or has received a report from.
    peers: BTreeMap<NodeId, Peer>,
}

/// The state of the exchange with another member.
#[derive(Default, Debug)]
struct Peer {
    /// Whether the member can decode a report. `None` until it has sent its version on the current
    /// connection.
    is_supported: Option<bool>,
    /// The member's last report.
    impairment: Option<Impairment>,
    /// Number of rounds for which `impairment` still counts. Rounds are counted instead of time, so
    /// that a report is kept while the group is quiescent.
    rounds_left: u32,
}

impl Reports {
    /// Returns the impairment that `node` has reported recently.
    pub(super) fn of(&self, node: NodeId) -> Option<Impairment> {
        let peer = self.peers.get(&node)?;
        peer.impairment.filter(|_| peer.rounds_left > 0)
    }

    /// Ages the received reports, drops former members, and makes this member's report due.
    pub(super) fn begin_round(&mut self, members: &Membership) {
        self.sent = None;
        self.peers.retain(|node, peer| {
            peer.rounds_left = peer.rounds_left.saturating_sub(1);
            members.contains(*node)
        });
    }

    /// Records the report of `from`.
    pub(crate) fn record(&mut self, from: NodeId, impairment: Impairment) {
        let peer = self.peers.entry(from).or_default();
        peer.impairment = Some(impairment);
        peer.rounds_left = REPORT_ROUNDS;
    }

    /// Records whether `node` can decode a report. `None` stands for a member that may restart with
    /// another version.
    pub(crate) fn set_supported(&mut self, node: NodeId, is_supported: Option<bool>) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        if is_supported == Some(true) && peer.is_supported != is_supported {
            self.sent = None;
        }
        peer.is_supported = is_supported;
    }

    /// Forgets the versions of all members, which are then asked again when needed.
    pub(crate) fn forget_versions(&mut self) {
        for peer in self.peers.values_mut() {
            peer.is_supported = None;
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Sends this voter's impairment to the other voters, unless it was sent in this round.
    pub(super) fn report_impairment(&mut self) {
        let Some(impairment) = self.impairment() else {
            return;
        };
        let reports = &mut self.succession.reports;
        let cx = &mut self.cx;
        let members = self.engine.membership();
        let me = cx.identity.node;
        if reports.sent >= Some(impairment)
            || cx.activity != Activity::Awake
            || !members.is_voter(me)
        {
            return;
        }
        reports.sent = Some(impairment);
        for &voter in members.voters().iter().filter(|voter| **voter != me) {
            match reports.peers.entry(voter).or_default().is_supported {
                Some(true) => cx.send(voter, PeerMessage::Impaired(impairment)),
                Some(false) => {}
                None => self.members.versions.send_version(voter, true, cx),
            }
        }
    }
}
