//! [`CommandSchemas`]: checks that members can decode each other's commands, by comparing their
//! command schemas.
//!
//! A state machine that declares a version is upgraded through
//! [`ClusterVersion`](crate::ClusterVersion). Many declare none, and a committed command that a
//! member cannot decode stops that member permanently. So members exchange their command schemas,
//! and a node rejects its own clients' commands if other members cannot decode them. Only members
//! with the same state machine version are compared.
//!
//! * A program with more enum **variants** than another member's program may use the variants that
//!   both know.
//! * If the common parts differ, the larger side continues. If both sides are equal in size,
//!   neither continues, because the commands of either side would break the quorum.
//! * An unknown schema counts as able to decode everything. This covers types
//!   whose schema cannot be determined.
//!
//! Members send a digest first, and the full schema only if the digests differ. Commands wait until
//! the schema arrives. A command that is forwarded too early is rejected, and the sender knows the
//! schema before it retries.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_consensus_api::{Entry, Error, Membership, NodeId, Time};
use quorate_serde_check::{PayloadSchema, Reads};

use crate::context::Context;
use crate::requests::proposals::Proposals;
use crate::requests::queue::client_commands;

/// The command schemas of this node and of its peers.
///
/// A *command schema* describes the encoding of a program's commands.
#[derive(Debug, Default)]
pub(crate) struct CommandSchemas {
    own: Arc<PayloadSchema>,
    own_digest: u32,
    /// The members that run the same state machine version and have reported a schema digest.
    peers: BTreeMap<NodeId, PeerSchema>,
    /// Whether this node's digest was sent to all members.
    pub(crate) is_digest_sent: bool,
    /// The time since which a member with a different schema has been known.
    mixed_since: Option<Time>,
    /// The time until which commands wait for the schemas of other members.
    undecided_until: Option<Time>,
    /// The last warning about a schema mismatch.
    last_warning: Option<String>,
}

/// The command schema of another member.
#[derive(Debug)]
struct PeerSchema {
    digest: u32,
    /// The member's schema if it differs, and how much of this node's commands it can decode.
    /// `None` until the full schema arrives.
    other: Option<(PayloadSchema, Reads)>,
    /// Whether the member is unreachable. It may restart with another program.
    is_unreachable: bool,
}

/// The decision about this node's commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SchemaDecision {
    Accepted,
    Refused,
    /// More schemas are expected shortly.
    Undecided,
}

/// The voters with a known schema, split by whether they can decode this node's commands.
struct Sides {
    /// Number of voters that can decode the commands, including this node.
    compatible: usize,
    /// The voters that cannot decode the commands.
    others: Vec<NodeId>,
}

impl CommandSchemas {
    pub(crate) fn own(&self) -> &PayloadSchema {
        &self.own
    }

    pub(crate) const fn own_digest(&self) -> u32 {
        self.own_digest
    }

    /// Returns whether a member with a different schema is known.
    pub(crate) const fn are_mixed(&self) -> bool {
        self.mixed_since.is_some()
    }

    /// Records the schema digest of a member, or 0 if it is not comparable. Returns whether it
    /// differs from this node's digest.
    pub(crate) fn record_digest(&mut self, now: Time, from: NodeId, digest: u32) -> bool {
        if digest == 0 || self.own_digest == 0 {
            self.peers.remove(&from);
        } else {
            let peer = self.peers.entry(from).or_insert(PeerSchema {
                digest,
                other: None,
                is_unreachable: false,
            });
            if peer.digest != digest {
                peer.other = None;
            }
            peer.digest = digest;
            peer.is_unreachable = false;
        }
        self.update_mixed(now);
        self.peers
            .get(&from)
            .is_some_and(|peer| peer.digest != self.own_digest)
    }

    /// Records the full schema of a member.
    pub(crate) fn record_schema(&mut self, now: Time, from: NodeId, schema: PayloadSchema) {
        let digest = schema.digest();
        let reads = schema.reads(&self.own);
        self.peers.insert(
            from,
            PeerSchema {
                digest,
                other: Some((schema, reads)),
                is_unreachable: false,
            },
        );
        self.update_mixed(now);
    }

    /// Recomputes whether any member may be unable to decode some of this node's commands.
    fn update_mixed(&mut self, now: Time) {
        let is_mixed = self
            .peers
            .values()
            .any(|peer| self.decodable_by(peer) != Some(Reads::All));
        if is_mixed {
            self.mixed_since.get_or_insert(now);
        } else {
            self.mixed_since = None;
        }
    }

    /// Returns how much of this node's commands `peer` can decode, if that is known.
    fn decodable_by(&self, peer: &PeerSchema) -> Option<Reads> {
        if peer.digest == self.own_digest {
            return Some(Reads::All);
        }
        peer.other.as_ref().map(|(_, reads)| *reads)
    }

    /// Schedules sending this node's digest again, because a member has connected.
    pub(crate) const fn resend_digest(&mut self) {
        self.is_digest_sent = false;
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.undecided_until.unwrap_or(Time::MAX)
    }

    /// Marks `node` as unreachable. It may restart with another program.
    pub(crate) fn peer_unreachable(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_unreachable = true;
        }
    }

    /// Returns the reachable members that know fewer variants than this node.
    fn behind(&self, members: &Membership) -> Vec<(NodeId, &PayloadSchema)> {
        let reachable = self
            .peers
            .iter()
            .filter(|(node, peer)| !peer.is_unreachable && members.contains(**node));
        let behind = reachable.filter_map(|(node, peer)| match &peer.other {
            Some((schema, Reads::KnownVariants)) => Some((*node, schema)),
            _ => None,
        });
        behind.collect()
    }

    /// Splits `voters` by whether they can decode this node's commands.
    fn split_voters(&self, me: NodeId, voters: &[NodeId]) -> Sides {
        let mut compatible = usize::from(voters.contains(&me));
        let mut others = Vec::new();
        for voter in voters {
            match self
                .peers
                .get(voter)
                .and_then(|peer| self.decodable_by(peer))
            {
                Some(Reads::All | Reads::KnownVariants) => compatible += 1,
                Some(Reads::Nothing) => others.push(*voter),
                None => {}
            }
        }
        Sides { compatible, others }
    }

    /// Returns whether a reachable member's full schema is outstanding.
    fn is_awaited(&self) -> bool {
        self.peers
            .values()
            .any(|peer| !peer.is_unreachable && self.decodable_by(peer).is_none())
    }

    /// Decides whether this node may propose commands. Once `has_waited` is set, only the voters
    /// with a known schema count.
    fn decide(&self, me: NodeId, voters: &[NodeId], has_waited: bool) -> SchemaDecision {
        let Sides { compatible, others } = self.split_voters(me, voters);
        let unknown = voters.len() - compatible - others.len();
        // The larger side continues. Voters with an unknown schema may belong to either side, so
        // wait if they could decide.
        match others.len() {
            _ if self.is_awaited() && !has_waited => SchemaDecision::Undecided,
            0 => SchemaDecision::Accepted,
            others if others >= compatible + unknown => SchemaDecision::Refused,
            others if others + unknown < compatible => SchemaDecision::Accepted,
            _ if !has_waited => SchemaDecision::Undecided,
            others if others >= compatible => SchemaDecision::Refused,
            _ => SchemaDecision::Accepted,
        }
    }
}

impl CommandSchemas {
    /// Sets this node's command schema, which is unknown until then.
    pub(crate) fn set_own(&mut self, schema: Arc<PayloadSchema>) {
        self.own_digest = schema.digest();
        self.own = schema;
    }

    /// Rejects the queued commands that other members could not decode. Returns `false` while that
    /// is undecided.
    pub(crate) fn refuse_unreadable<P>(
        &mut self,
        members: &Membership,
        proposals: &mut Proposals<P>,
        cx: &mut Context,
    ) -> bool {
        self.undecided_until = None;
        let Some(since) = self.mixed_since else {
            return true; // the common case
        };
        if proposals.is_idle() {
            return true;
        }
        let me = cx.identity.node;
        let known_at = since + cx.config.election_timeout_max;
        let decision = self.decide(me, members.voters(), cx.now >= known_at);
        match decision {
            SchemaDecision::Undecided => {
                self.undecided_until = Some(known_at);
                return false;
            }
            SchemaDecision::Refused => {
                let Sides { others, .. } = self.split_voters(me, members.voters());
                let reason = format!(
                    "this node's program has commands of another form than {}, which could not read them; start the same program \
                     here, or one whose commands they can read",
                    format_nodes(&others)
                );
                if self.last_warning.as_ref() != Some(&reason) {
                    self.last_warning = Some(reason.clone());
                    cx.warn(reason.clone());
                }
                proposals.refuse_where(|_| true, &Error::Refused { reason });
            }
            SchemaDecision::Accepted => {
                for (node, schema) in self.behind(members) {
                    let reason =
                        format!("node {node} does not know this command; upgrade it first");
                    proposals
                        .refuse_where(|command| !schema.knows(command), &Error::Refused { reason });
                }
            }
        }
        true
    }

    /// Returns whether an entry that `from` forwards would stop this node and the members with the
    /// same schema. The sender may not know this node's schema yet.
    pub(crate) fn is_unreadable(
        &self,
        from: NodeId,
        entry: &Entry,
        me: NodeId,
        members: &Membership,
    ) -> bool {
        let Some(peer) = self.peers.get(&from) else {
            return false;
        };
        let mut commands = client_commands(entry.kind, entry.commands());
        match self.decodable_by(peer) {
            Some(Reads::All) if peer.digest == self.own_digest => false,
            Some(Reads::All | Reads::KnownVariants) => {
                commands.any(|command| !self.own.knows(&command))
            }
            Some(Reads::Nothing) => {
                let Sides { compatible, others } = self.split_voters(me, members.voters());
                compatible >= others.len() && commands.next().is_some()
            }
            None => commands.next().is_some(),
        }
    }

    /// Returns whether all members are known to decode `command`.
    pub(crate) fn is_known_to_all(
        &self,
        command: &[u8],
        members: &Membership,
        cx: &Context,
    ) -> bool {
        let Some(since) = self.mixed_since else {
            return true;
        };
        let has_waited = cx.now >= since + cx.config.election_timeout_max;
        self.decide(cx.identity.node, members.voters(), has_waited) == SchemaDecision::Accepted
            && self
                .behind(members)
                .into_iter()
                .all(|(_, schema)| schema.knows(command))
    }
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schemas_of<T: serde::de::DeserializeOwned>() -> CommandSchemas {
        let own = PayloadSchema::of::<T>();
        CommandSchemas {
            own_digest: own.digest(),
            own: own.into(),
            ..CommandSchemas::default()
        }
    }

    /// Returns the decisions of member 1, before and after the wait. Its commands are numbers.
    /// `None` in `others` is a member without a report.
    fn decisions_among(others: &[Option<CommandSchemas>]) -> [SchemaDecision; 2] {
        let mut schemas = schemas_of::<u64>();
        for (node, other) in (2..).map(NodeId).zip(others) {
            let Some(other) = other else { continue };
            if schemas.record_digest(Time::ZERO, node, other.own_digest) {
                schemas.record_schema(Time::ZERO, node, other.own().clone());
            }
        }
        let voters: Vec<_> = (1..=others.len() as u64 + 1).map(NodeId).collect();
        [false, true].map(|has_waited| schemas.decide(NodeId(1), &voters, has_waited))
    }

    #[test]
    fn verdict_mixed_schemas_accepts_larger_side() {
        let compatible = || Some(schemas_of::<u64>());
        let other = || Some(schemas_of::<String>());
        let unknown = || Some(CommandSchemas::default());
        assert_eq!(
            decisions_among(&[None, None, None, None]),
            [SchemaDecision::Accepted, SchemaDecision::Accepted]
        );
        assert_eq!(
            decisions_among(&[unknown(), None, compatible(), None]),
            [SchemaDecision::Accepted, SchemaDecision::Accepted]
        );
        assert_eq!(
            decisions_among(&[other(), other()]),
            [SchemaDecision::Refused, SchemaDecision::Refused]
        );
        assert_eq!(
            decisions_among(&[compatible(), other()]),
            [SchemaDecision::Accepted, SchemaDecision::Accepted]
        );
        assert_eq!(
            decisions_among(&[other()]),
            [SchemaDecision::Refused, SchemaDecision::Refused]
        );
        // The last member may belong to either side.
        assert_eq!(
            decisions_among(&[other(), None]),
            [SchemaDecision::Undecided, SchemaDecision::Refused]
        );
        assert_eq!(
            decisions_among(&[compatible(), other(), None, None]),
            [SchemaDecision::Undecided, SchemaDecision::Accepted]
        );
    }

    #[test]
    fn verdict_differing_digest_waits_for_full_schema() {
        let mut schemas = schemas_of::<u64>();
        let peer = NodeId(2);
        let voters = [1, 2, 3].map(NodeId);
        let digest = PayloadSchema::of::<String>().digest();
        assert!(
            !schemas.record_digest(Time::ZERO, peer, schemas_of::<u64>().own_digest)
                && schemas.mixed_since.is_none()
        );
        assert!(schemas.record_digest(Time(5), peer, digest));
        let decision = |schemas: &CommandSchemas| {
            [false, true].map(|waited| schemas.decide(NodeId(1), &voters, waited))
        };
        assert_eq!(
            (decision(&schemas), schemas.mixed_since),
            (
                [SchemaDecision::Undecided, SchemaDecision::Accepted],
                Some(Time(5))
            )
        );
        schemas.record_schema(Time(6), peer, PayloadSchema::of::<String>());
        assert_eq!(
            decision(&schemas),
            [SchemaDecision::Undecided, SchemaDecision::Refused]
        );
        assert!(
            schemas.record_digest(Time(7), peer, digest),
            "the peer may have missed the response"
        );
        assert!(!schemas.is_awaited(), "nothing has changed");
        // The peer is restarted with the matching program.
        schemas.peer_unreachable(peer);
        assert!(
            !schemas.record_digest(Time(8), peer, schemas_of::<u64>().own_digest)
                && schemas.mixed_since.is_none()
        );
        assert_eq!(decision(&schemas), [SchemaDecision::Accepted; 2]);
    }
}
