//! [`Bootstrap`]: the initial members of a cluster learn each other's disks before anything is decided.
//!
//! A member is a number and a disk. A node that comes back with another disk has forgotten its votes and acknowledgements: it must not be
//! trusted. So the first membership records each initial member's disk. Until a disk knows all, it cannot vote: its engine gets no events.
//!
//! **The law.** A new disk can vote only when *every* other initial member has answered *this disk*, and none knows its number by another.
//!
//! Why that is enough: let a quorum acknowledge an entry, and let A, one of that quorum, lose its disk. Any other of it, B, can vote and
//! knows A by that disk. The new disk of A cannot vote without an answer of B, given after it was created; and B names the lost disk.
//!
//! Why less is not: a majority that bootstraps without the third member looks the same as a lost disk and a member that was away all the
//! time.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{Identity, Index, LogSummary, Membership, NodeId, Setup, SnapshotMark, StoreId, Time};

use crate::message::peer_message::{PeerMessage, StoreVerdict};
use crate::replica::context::Context;
use crate::replica::members::{Members, names};

/// An initial member that does not know all the others yet.
#[derive(Debug)]
pub(crate) struct Bootstrap<O> {
    setup: Setup<O>,
    /// The log, with the initial membership.
    outline: LogSummary,
    /// The other initial members that have answered this disk, and their disks.
    met: BTreeMap<NodeId, StoreId>,
    /// A member that reports the cluster as bootstrapped already.
    bootstrapped_by: Option<NodeId>,
    /// A node with other initial members: this node is not among them, or that one is not among this node's.
    differs: Option<NodeId>,
    ask_at: Time,
    every: Duration,
    /// When to report to the operator which members are missing, and the last report.
    complain_at: Time,
    complained: String,
}

impl<O: Clone> Bootstrap<O> {
    /// `Some` if the other initial members have to answer this disk first: it is empty, and does not know all their disks.
    pub(crate) fn of(
        identity: &Identity,
        setup: &Setup<O>,
        outline: &LogSummary,
        snapshot: Option<&SnapshotMark>,
    ) -> Option<Self> {
        let begins = outline.snapshot.clone().unwrap_or_else(|| SnapshotMark {
            membership: setup.founders.clone(),
            ..SnapshotMark::default()
        });
        let is_new = outline.hard_state.is_none()
            && outline.runs().is_empty()
            && snapshot.is_none_or(|snapshot| snapshot.index == begins.index);
        let initial = &begins.membership;
        let knows_all = initial.voters().iter().all(|member| initial.store(*member).is_some());
        if !is_new || knows_all || !initial.is_voter(identity.node) {
            return None;
        }
        let mut outline = outline.clone();
        outline.snapshot = Some(begins);
        let complain_at = setup.now + setup.timing.election_timeout_max;
        let (setup, every) = (setup.clone(), setup.timing.heartbeat);
        Some(Self {
            ask_at: setup.now,
            setup,
            outline,
            met: BTreeMap::new(),
            bootstrapped_by: None,
            differs: None,
            every,
            complain_at,
            complained: String::new(),
        })
    }

    pub(crate) const fn outline(&self) -> &LogSummary {
        &self.outline
    }

    /// What the engine begins with, now that this disk can vote among these members.
    pub(crate) fn into_setup(self, members: &Membership, now: Time) -> (Setup<O>, LogSummary) {
        let Self { setup, mut outline, .. } = self;
        outline.snapshot.get_or_insert_default().membership = members.clone();
        (Setup { founders: members.clone(), now, ..setup }, outline)
    }

    fn initial(&self) -> Membership {
        self.outline.snapshot.as_ref().map(|mark| mark.membership.clone()).unwrap_or_default()
    }

    pub(crate) fn missing(&self) -> Vec<NodeId> {
        let me = self.setup.node;
        let unmet = |member: &NodeId| *member != me && !self.met.contains_key(member);
        self.initial().voters().iter().copied().filter(unmet).collect()
    }

    /// The other initial members that have answered.
    fn met(&self) -> impl Iterator<Item = NodeId> {
        self.met.keys().copied().filter(|member| self.initial().is_voter(*member))
    }

    /// Why this disk cannot vote yet, and the remedy. `odd` were given another state.
    fn complaint(&self, odd: &[NodeId]) -> String {
        let given = names(self.initial().voters());
        if let others @ [_, ..] = odd {
            return format!(
                "the cluster is not bootstrapped: this node was given another state than the initial members {}; give all the same, or let the \
                one with the right state bootstrap the cluster alone, and add the others",
                names(others)
            );
        }
        let (missing, them) = match &self.missing()[..] {
            [one] => (format!("node {one} has"), "it"),
            several => (format!("nodes {} have", names(several)), "them"),
        };
        if let Some(other) = self.differs {
            return format!(
                "node {other} was given other initial members than this node ({given}): start all of them with the same list, or, if \
                the others have bootstrapped the cluster without this one, add it there"
            );
        }
        if let Some(other) = self.bootstrapped_by {
            return format!(
                "node {other} reports that the cluster is bootstrapped, and {missing} not answered this node, which was given the \
                members {given}: if the others were given another list, start this node with theirs; else start {them}"
            );
        }
        format!(
            "the cluster is not bootstrapped yet: all initial members must have connected once, and {missing} not answered; start \
            {them}, or bootstrap with fewer members and add the rest later"
        )
    }

    pub(crate) fn deadline(&self) -> Time {
        self.ask_at.min(self.complain_at)
    }

    /// A node has answered this disk. Only initial members count, not those added later.
    fn meets(&mut self, member: NodeId, store: StoreId) {
        if self.initial().is_voter(member) {
            self.differs = self.differs.filter(|other| *other != member); // it was restarted
            self.met.insert(member, store);
        }
    }

    /// The initial members with their disks, once all are known.
    fn complete(&self, own: StoreId) -> Option<Membership> {
        let mut knows_all = self.missing().is_empty();
        knows_all |= mutated("node/founded-without-all") && !self.met.is_empty();
        if !knows_all {
            return None;
        }
        let known = self.met.iter().map(|(node, store)| (*node, *store)).chain([(self.setup.node, own)]);
        known
            .into_iter()
            .try_fold(self.initial(), |initial, (node, store)| initial.with_store(node, store).ok())
    }
}

impl<O: Clone> Members<O> {
    /// Continues to bootstrap the cluster, if this node is doing that. Returns the initial members with their disks once all are known.
    pub(crate) fn continue_bootstrap(&mut self, cx: &mut Context) -> Option<Membership> {
        let bootstrap = self.bootstrap.as_mut()?;
        let odd = self.initial_state.given_another(bootstrap.met());
        // A host does not know which groups its damaged log had. A substitute answers nobody, so those that have answered are new disks.
        let are_all_new = !bootstrap.met.is_empty() && bootstrap.bootstrapped_by.is_none();
        if cx.is_hosted && are_all_new && bootstrap.missing().is_empty() {
            self.stores.begin_anew();
        }
        let is_substitute = self.stores.is_substitute();
        let initial = bootstrap.complete(cx.identity.store).filter(|_| odd.is_empty() && !is_substitute);
        if initial.is_some() {
            return initial;
        }
        let mut asked = Vec::new();
        if bootstrap.ask_at <= cx.now {
            bootstrap.ask_at = cx.now + bootstrap.every;
            asked = bootstrap.missing();
        }
        if bootstrap.complain_at <= cx.now {
            bootstrap.complain_at = cx.now + bootstrap.setup.timing.election_timeout_max;
            // Members that have answered may have bootstrapped the cluster by now, and report that when asked.
            asked.extend(bootstrap.met.keys());
            let complaint = bootstrap.complaint(&odd);
            if bootstrap.complained != complaint && self.stores.own_refusal().is_none() {
                bootstrap.complained.clone_from(&complaint);
                cx.note(if is_substitute { damaged(&bootstrap.missing()) } else { complaint });
            }
        }
        asked.into_iter().for_each(|member| self.query_store(member, cx));
        None
    }

    /// Asks an initial member which disk it has recorded for this node.
    pub(crate) fn query_store(&self, member: NodeId, cx: &mut Context) {
        self.send_given_state(member, cx);
        cx.send(member, PeerMessage::StoreQuery);
    }

    /// A disk that sends as `from` asks which disk this node has recorded for that member. `as_of` is the last entry that this node has
    /// reached.
    pub(crate) fn store_queried(
        &mut self,
        (from, store): (NodeId, StoreId),
        (in_force, as_of): (&Membership, Index),
        cx: &mut Context,
    ) {
        let mut asks_back = false;
        let verdict = match &mut self.bootstrap {
            // A cluster existed, so a node that is to bootstrap one has lost its data.
            Some(_) if self.stores.is_substitute() => return,
            Some(bootstrap) if bootstrap.initial().is_voter(from) => {
                if bootstrap.met.get(&from).is_some_and(|met| *met != store) {
                    bootstrap.met.remove(&from); // it is another disk by now, and has to answer again
                    self.initial_state.forget(from);
                }
                asks_back = !bootstrap.met.contains_key(&from);
                StoreVerdict::Bootstrapping
            }
            Some(bootstrap) => {
                bootstrap.differs = Some(from);
                StoreVerdict::Unknown { as_of: Index::ZERO }
            }
            // This node waits to be added itself, and knows no members.
            None if in_force.members().next().is_none() => return,
            None => match in_force.store(from) {
                Some(known) => StoreVerdict::KnownBy(known),
                None if in_force.is_voter(from) => StoreVerdict::KnownBy(StoreId::default()),
                None if in_force.contains(from) => StoreVerdict::Awaited,
                // The removal may never be committed, and this node must not guess which disk is the member's.
                None if self.removal.knows(from) => return,
                None => StoreVerdict::Unknown { as_of },
            },
        };
        self.send_given_state(from, cx);
        // Before the answer, so that the other node answers this one before it can vote. Otherwise it could decide an entry with a third
        // member and stop, and this node could never take its place in the quorum.
        if asks_back {
            cx.send(from, PeerMessage::StoreQuery);
        }
        cx.send(from, PeerMessage::StoreVerdict { asked: store, verdict });
    }

    /// A node reports what it knows of a disk that sends as this one. Returns whether this disk is one that waits to be added.
    pub(crate) fn store_verdict(
        &mut self,
        (from, store): (NodeId, StoreId),
        (asked, verdict): (StoreId, StoreVerdict),
        in_force: &Membership,
        cx: &mut Context,
    ) -> bool {
        let own = cx.identity.store;
        if asked != own {
            return false; // meant for an earlier disk, or for a copy of this node
        }
        let mut is_known =
            matches!(verdict, StoreVerdict::KnownBy(known) if known == own || known == StoreId::default());
        is_known |= mutated("node/another-disk-takes-part");
        let Some(bootstrap) = &mut self.bootstrap else {
            match verdict {
                StoreVerdict::KnownBy(known) if !is_known => {
                    self.is_refused((from, store), known, in_force, cx);
                }
                StoreVerdict::KnownSince { as_of } => {
                    self.store_recorded_since((from, store), as_of, in_force, cx);
                }
                StoreVerdict::Unknown { as_of } => self.removal.reported_unknown(from, as_of, cx),
                _ => {}
            }
            return false;
        };
        match verdict {
            StoreVerdict::Bootstrapping => bootstrap.meets(from, store),
            StoreVerdict::KnownBy(known) if known == own && self.stores.is_substitute() => return true,
            StoreVerdict::KnownBy(_) if is_known => {
                bootstrap.bootstrapped_by = Some(from);
                bootstrap.meets(from, store);
            }
            StoreVerdict::KnownBy(known) => self.is_refused((from, store), known, in_force, cx),
            StoreVerdict::Awaited => return true,
            // That node is to bootstrap a cluster, too, or knows of nothing that was decided in the one it has.
            StoreVerdict::Unknown { as_of: Index::ZERO } => bootstrap.differs = Some(from),
            StoreVerdict::Unknown { .. } => self.is_refused((from, store), StoreId::default(), in_force, cx),
            StoreVerdict::KnownSince { .. } => {} // meant for a node that refuses others, which a bootstrapping one never does
        }
        false
    }
}

/// What the operator of a node can do whose log was damaged. `missing` are the members that could supply it, and have not answered.
fn damaged(missing: &[NodeId]) -> String {
    if missing.is_empty() {
        "the log of this node was damaged, and there is no other member that could supply what it held; the \
         files were set aside: keep them, for what precedes the damage can be saved"
            .to_owned()
    } else {
        format!(
            "the log of this node was damaged, and node {}, which could readmit it, has not \
             answered; start it",
            names(missing)
        )
    }
}
