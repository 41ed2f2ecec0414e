//! [`Reports`]: the exchange of impairments between the voters.
//!
//! A report goes to all voters, so that a new leader knows the impairments from its first moment.

use std::collections::BTreeMap;

use quorate_consensus_api::{Membership, NodeId};

use crate::context::{Activity, Context};
use crate::message::impairment::Impairment;
use crate::message::peer_message::PeerMessage;

/// Number of rounds for which a report counts.
pub(crate) const REPORT_ROUNDS: u32 = 3;

/// The reports that this member has sent and received.
#[derive(Default, Debug)]
pub(crate) struct Reports {
    /// The impairment that this member has reported in the current round.
    sent: Option<Impairment>,
    /// The last report of each other member.
    received: BTreeMap<NodeId, Report>,
}

/// A report of another member.
#[derive(Debug)]
struct Report {
    impairment: Impairment,
    /// Number of rounds for which `impairment` still counts. Rounds are counted instead of time, so
    /// that a report is kept while the group is quiescent.
    rounds_left: u32,
}

impl Reports {
    /// Returns the impairment that `node` has reported recently.
    pub(super) fn of(&self, node: NodeId) -> Option<Impairment> {
        Some(self.received.get(&node)?.impairment)
    }

    /// Ages the received reports, drops former members, and makes this member's report due.
    pub(super) fn begin_round(&mut self, members: &Membership) {
        self.sent = None;
        self.received.retain(|node, report| {
            report.rounds_left -= 1;
            report.rounds_left > 0 && members.contains(*node)
        });
    }

    /// Records the report of `from`.
    pub(crate) fn record(&mut self, from: NodeId, impairment: Impairment) {
        let report = Report {
            impairment,
            rounds_left: REPORT_ROUNDS,
        };
        self.received.insert(from, report);
    }

    /// Sends this voter's impairment to the other voters, unless it was sent in this round.
    pub(super) fn send(&mut self, impairment: Impairment, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        if self.sent >= Some(impairment) || cx.activity != Activity::Awake || !members.is_voter(me)
        {
            return;
        }
        self.sent = Some(impairment);
        for &voter in members.voters().iter().filter(|voter| **voter != me) {
            cx.send(voter, PeerMessage::Impaired(impairment));
        }
    }
}
