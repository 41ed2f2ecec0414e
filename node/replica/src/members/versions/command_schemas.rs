//! [`CommandSchemas`]: checks that members can decode each other's commands, by comparing their
//! command schemas.
//!
//! A committed command that a member cannot decode stops that member permanently. So members
//! exchange their command schemas, and a node rejects its own clients' commands if other members
//! cannot decode them. This also covers a developer who declares no
//! [`ClusterVersion`](crate::ClusterVersion) for a new command.
//!
//! * A program with more enum **variants** than another member's program may use the variants that
//!   both know.
//! * If the common parts differ, the larger side continues. If both sides are equal in size,
//!   neither continues, because the commands of either side would break the quorum. Only members of
//!   different versions may differ in the fields of JSON.
//! * An unknown schema counts as able to decode everything. This covers types
//!   whose schema cannot be determined.
//!
//! Members send a digest first, and the full schema only if the digests differ. Commands wait until
//! the schema arrives. A command that is forwarded too early is rejected, and the sender knows the
//! schema before it retries.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_consensus_api::{Entry, Error, Membership, NodeId, Time};
use quorate_serde_check::{EditKind, PayloadSchema, Reads};

use crate::context::Context;
use crate::requests::proposals::Proposals;
use crate::requests::queue::client_commands;
use crate::service_schema::ProgramSchema;

/// The command schemas of this node and of its peers.
///
/// A *command schema* describes the encoding of a program's commands.
#[derive(Debug, Default)]
pub(crate) struct CommandSchemas {
    own: Arc<ProgramSchema>,
    own_digests: Digests,
    /// The members whose digests are comparable with this node's digests.
    peers: BTreeMap<NodeId, PeerSchema>,
    /// Whether this node's digest was sent to all members.
    pub(crate) is_digest_sent: bool,
    /// Whether the members have agreed on any schema.
    pub(super) has_agreement: bool,
    /// The time since which a member with a different schema has been known.
    mixed_since: Option<Time>,
    /// The time until which commands wait for the schemas of other members.
    undecided_until: Option<Time>,
    /// The last warning about a schema mismatch.
    last_warning: Option<String>,
}

/// The checksums of a program's schemas. A checksum is 0 if its schema is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Digests {
    /// The digest of the commands' grammar, which is all that release 0.1.3 reports.
    pub(crate) grammar: u32,
    /// The digest of the service schema, which includes the commands with their names.
    pub(crate) service: u32,
}

impl Digests {
    /// Returns whether the digests that both sides have are equal, or `None` if there are none.
    fn matches(self, other: Self, is_same_version: bool) -> Option<bool> {
        if self.service != 0 && other.service != 0 {
            return Some(self == other);
        }
        let is_comparable = is_same_version && self.grammar != 0 && other.grammar != 0;
        is_comparable.then_some(self.grammar == other.grammar)
    }
}

/// The command schema of another member.
#[derive(Default, Debug)]
struct PeerSchema {
    digests: Digests,
    relation: Relation,
    /// The member's schema if it differs, and how much of this node's commands it can decode.
    /// `None` until the full schema arrives.
    other: Option<(PayloadSchema, Reads)>,
    /// Whether `other` is newer than `digests`. A member sends its schema before its digests.
    is_schema_newer: bool,
    /// Whether the member is unreachable. It may restart with another program.
    is_unreachable: bool,
}

/// How a member's program relates to this node's program.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Relation {
    /// The digests match.
    Equal,
    /// The digests differ, although the version of the state machine is the same.
    #[default]
    SameVersion,
    OtherVersion,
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

impl PeerSchema {
    /// Stores the member's `schema`, and compares it with this node's schema `own`.
    fn set_schema(&mut self, schema: PayloadSchema, own: &PayloadSchema) {
        let edits = own.named().edits_since(schema.named());
        let has_other_fields = edits
            .iter()
            .any(|edit| matches!(edit.kind, EditKind::AddedField | EditKind::RemovedField));
        let reads = if has_other_fields && self.relation != Relation::OtherVersion {
            Reads::Nothing
        } else {
            schema.reads(own)
        };
        self.other = Some((schema, reads));
    }

    /// Returns how much of this node's commands the member can decode, if that is known.
    fn reads(&self) -> Option<Reads> {
        if self.relation == Relation::Equal {
            return Some(Reads::All);
        }
        self.differing().map(|(_, reads)| *reads)
    }

    /// Returns `other`, once the digests have told the member's version.
    fn differing(&self) -> Option<&(PayloadSchema, Reads)> {
        let has_digests = self.digests != Digests::default();
        self.other.as_ref().filter(|_| has_digests)
    }
}

impl CommandSchemas {
    pub(crate) fn own(&self) -> &ProgramSchema {
        &self.own
    }

    pub(crate) const fn own_digests(&self) -> Digests {
        self.own_digests
    }

    /// Returns whether a member with a different schema is known.
    pub(crate) const fn are_mixed(&self) -> bool {
        self.mixed_since.is_some()
    }

    /// Records the digests of a member. Returns whether they differ from this node's digests, so
    /// that the member needs this node's schema.
    pub(crate) fn record_digests(
        &mut self,
        now: Time,
        from: NodeId,
        digests: Digests,
        is_same_version: bool,
    ) -> bool {
        let matches = self.own_digests.matches(digests, is_same_version);
        if let Some(is_equal) = matches {
            let peer = self.peers.entry(from).or_default();
            let is_new = peer.digests != digests;
            let is_outdated = is_equal || (is_new && !peer.is_schema_newer);
            peer.digests = digests;
            peer.relation = match (is_equal, is_same_version) {
                (true, _) => Relation::Equal,
                (false, true) => Relation::SameVersion,
                (false, false) => Relation::OtherVersion,
            };
            peer.is_schema_newer = false;
            peer.is_unreachable = false;
            if is_outdated {
                peer.other = None;
            } else if let Some((schema, _)) = peer.other.take_if(|_| is_new) {
                peer.set_schema(schema, &self.own.commands);
            }
        } else {
            self.peers.remove(&from);
        }
        self.update_mixed(now);
        matches == Some(false)
    }

    /// Records the full schema of a member.
    pub(crate) fn record_schema(&mut self, now: Time, from: NodeId, schema: PayloadSchema) {
        let peer = self.peers.entry(from).or_default();
        if peer.relation == Relation::Equal {
            peer.relation = Relation::SameVersion;
        }
        peer.is_schema_newer = true;
        peer.is_unreachable = false;
        peer.set_schema(schema, &self.own.commands);
        self.update_mixed(now);
    }

    /// Recomputes whether any member may be unable to decode some of this node's commands.
    fn update_mixed(&mut self, now: Time) {
        let is_mixed = self
            .peers
            .values()
            .any(|peer| peer.reads() != Some(Reads::All));
        if is_mixed {
            self.mixed_since.get_or_insert(now);
        } else {
            self.mixed_since = None;
        }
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
            peer.is_schema_newer = false;
        }
    }

    /// Returns the reachable members that know fewer variants than this node.
    fn behind(&self, members: &Membership) -> Vec<(NodeId, &PayloadSchema)> {
        let reachable = self
            .peers
            .iter()
            .filter(|(node, peer)| !peer.is_unreachable && members.contains(**node));
        let behind = reachable.filter_map(|(node, peer)| match peer.differing() {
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
            match self.peers.get(voter).and_then(PeerSchema::reads) {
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
            .any(|peer| !peer.is_unreachable && peer.reads().is_none())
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
    /// Sets this node's schema, which is unknown until then.
    pub(crate) fn set_own(&mut self, schema: Arc<ProgramSchema>) {
        self.own_digests = Digests {
            grammar: schema.commands.digest(),
            service: schema.digest,
        };
        self.own = schema;
    }

    /// Returns whether a program with `schema` knows each variant in `command`.
    fn is_known_to(&self, schema: &PayloadSchema, command: &[u8]) -> bool {
        (self.own.is_known_to)(schema, command)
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
                    let is_unknown = |command: &[u8]| !self.is_known_to(schema, command);
                    proposals.refuse_where(is_unknown, &Error::Refused { reason });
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
        match peer.reads() {
            Some(Reads::All) if peer.relation == Relation::Equal => false,
            Some(Reads::All | Reads::KnownVariants) => {
                commands.any(|command| !self.is_known_to(&self.own.commands, &command))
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
                .all(|(_, schema)| self.is_known_to(schema, command))
    }
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Payload;

    use super::*;

    fn schemas_of<T: Payload>() -> CommandSchemas {
        let mut schemas = CommandSchemas::default();
        schemas.set_own(ProgramSchema::of_commands::<T>().into());
        schemas
    }

    /// Returns the decisions of member 1, before and after the wait. Its commands are numbers.
    /// `None` in `others` is a member without a report.
    fn decisions_among(others: &[Option<CommandSchemas>]) -> [SchemaDecision; 2] {
        let mut schemas = schemas_of::<u64>();
        for (node, other) in (2..).map(NodeId).zip(others) {
            let Some(other) = other else { continue };
            if schemas.record_digests(Time::ZERO, node, other.own_digests, true) {
                schemas.record_schema(Time::ZERO, node, other.own().commands.clone());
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
        let digest = schemas_of::<String>().own_digests;
        assert!(
            !schemas.record_digests(Time::ZERO, peer, schemas_of::<u64>().own_digests, true)
                && schemas.mixed_since.is_none()
        );
        assert!(schemas.record_digests(Time(5), peer, digest, true));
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
            schemas.record_digests(Time(7), peer, digest, true),
            "the peer may have missed the response"
        );
        assert!(!schemas.is_awaited(), "nothing has changed");
        // The peer is restarted with the matching program.
        schemas.peer_unreachable(peer);
        assert!(
            !schemas.record_digests(Time(8), peer, schemas_of::<u64>().own_digests, true)
                && schemas.mixed_since.is_none()
        );
        assert_eq!(decision(&schemas), [SchemaDecision::Accepted; 2]);
    }
}
