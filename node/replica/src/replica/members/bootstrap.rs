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

pub(crate) mod beginning;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{
    Generation, Identity, Index, LogSummary, Membership, NodeId, Op, Setup, SnapshotMark, StoreId, Time,
};

use self::beginning::Beginning;
use crate::message::given_state::GivenState;
use crate::message::hello::Hello;
use crate::message::peer_message::{PeerMessage, StoreVerdict};
use crate::origin::Origin;
use crate::origin::initial_state::InitialState;
use crate::replica::context::Context;
use crate::replica::members::handshake::other_cluster;
use crate::replica::members::{Members, names};

/// An initial member that does not know all the others yet.
#[derive(Debug)]
pub(crate) struct Bootstrap<O> {
    setup: Setup<O>,
    /// The log, with the initial membership.
    outline: LogSummary,
    /// The state that this node begins with.
    pub(crate) state: InitialState,
    /// The other initial members that have answered this disk.
    met: BTreeMap<NodeId, Met>,
    /// The checksums that members of version 0.1.1 have reported of their states.
    pub(crate) checksums: BTreeMap<NodeId, GivenState>,
    /// All other initial members have answered with a hello and with the same state.
    pub(crate) is_ready: bool,
    /// Set while the snapshot of the initial state is written.
    pub(crate) saving: Option<Beginning>,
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

/// The answer of an initial member.
#[derive(Debug)]
struct Met {
    store: StoreId,
    /// `None` from a version before 0.1.2.
    hello: Option<Hello>,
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
        let (mut outline, state) =
            (outline.clone(), InitialState { index: begins.index, ..InitialState::BLANK });
        outline.snapshot = Some(begins);
        let complain_at = setup.now + setup.timing.election_timeout_max;
        let (setup, every) = (setup.clone(), setup.timing.heartbeat);
        Some(Self {
            ask_at: setup.now,
            setup,
            outline,
            state,
            met: BTreeMap::new(),
            checksums: BTreeMap::new(),
            is_ready: false,
            saving: None,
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

    /// What the engine begins with, now that this disk can vote among these members, and the writes that record it. The log begins behind
    /// the snapshot at `index`.
    pub(crate) fn into_setup(
        self,
        members: &Membership,
        index: Index,
        now: Time,
    ) -> (Setup<O>, LogSummary, Vec<Op>) {
        let Self { setup, mut outline, .. } = self;
        let generation = outline.snapshot.as_ref().map_or(Generation::ZERO, |mark| mark.generation);
        let mut writes =
            vec![Op::SnapshotMark(SnapshotMark { index, generation, membership: members.clone() })];
        writes.extend((index > Index::ZERO).then_some(Op::Compact { upto: index, generation }));
        writes.iter().for_each(|op| outline.replay(op));
        (Setup { founders: members.clone(), now, ..setup }, outline, writes)
    }

    fn initial(&self) -> Membership {
        self.outline.snapshot.as_ref().map(|mark| mark.membership.clone()).unwrap_or_default()
    }

    pub(crate) fn missing(&self) -> Vec<NodeId> {
        let me = self.setup.node;
        let unmet = |member: &NodeId| *member != me && !self.met.contains_key(member);
        self.initial().voters().iter().copied().filter(unmet).collect()
    }

    /// The members that have not answered or, once all have, those that are not ready.
    fn waits_for(&self) -> Vec<NodeId> {
        if self.is_ready { self.unready().collect() } else { self.missing() }
    }

    /// Why this disk cannot vote yet, and the remedy. `odd` were given another state.
    fn complaint(&self, odd: &[NodeId]) -> String {
        let given = names(self.initial().voters());
        if let others @ [_, ..] = odd {
            return format!(
                "the cluster is not bootstrapped: this node was given another state than the initial members {}; give all the same \
                state or restore the same backup on all, or let the member with the right state bootstrap the cluster alone and add the \
                others; if equal states have different snapshots, implement `Snapshot::write_canonical`",
                names(others)
            );
        }
        if self.is_ready {
            let unready = names(&self.waits_for());
            return format!(
                "the cluster is not bootstrapped yet: the initial members {unready} have not heard from all others; their status says which \
                members they wait for"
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
        if let Some(other) = self.bootstrapped_by.or_else(|| self.ready_member()) {
            return format!(
                "node {other} has heard from all its initial members, and {missing} not answered this node, which was given the \
                members {given}: if the others were given another list, start this node with theirs; else start {them}"
            );
        }
        format!(
            "the cluster is not bootstrapped yet: all initial members must have connected once, and {missing} not answered; start \
            {them}, or bootstrap with fewer members and add the rest later"
        )
    }

    pub(crate) fn deadline(&self) -> Time {
        if self.saving.is_some() { Time::MAX } else { self.ask_at.min(self.complain_at) }
    }

    /// A node has answered this disk. Only initial members count, not those added later.
    fn meets(&mut self, member: NodeId, store: StoreId, hello: Option<Hello>) {
        if self.initial().is_voter(member) {
            self.differs = self.differs.filter(|other| *other != member); // it was restarted
            // An answer from before the member's upgrade may arrive late.
            let earlier = self.met.get(&member).filter(|met| met.store == store).and_then(|met| met.hello);
            self.met.insert(member, Met { store, hello: hello.or(earlier) });
        }
    }

    /// The initial members with their disks, once all are known.
    fn complete(&self, own: StoreId) -> Option<Membership> {
        let mut knows_all = self.missing().is_empty();
        knows_all |= mutated("node/founded-without-all") && !self.met.is_empty();
        if !knows_all {
            return None;
        }
        let known = self.met.iter().map(|(node, met)| (*node, met.store)).chain([(self.setup.node, own)]);
        known
            .into_iter()
            .try_fold(self.initial(), |initial, (node, store)| initial.with_store(node, store).ok())
    }
}

impl<O: Clone> Members<O> {
    /// Continues to bootstrap the cluster, if this node is doing that. Returns how the cluster begins, once that is decided.
    pub(crate) fn continue_bootstrap(&mut self, cx: &mut Context) -> Option<Beginning> {
        let bootstrap = self.bootstrap.as_mut().filter(|bootstrap| bootstrap.saving.is_none())?;
        let odd = bootstrap.with_other_state(self.before_log.checksum());
        // A host does not know which groups its damaged log had. A substitute answers nobody, so those that have answered are new disks.
        let are_all_new = !bootstrap.met.is_empty() && bootstrap.bootstrapped_by.is_none();
        if cx.is_hosted && are_all_new && bootstrap.missing().is_empty() {
            self.stores.begin_anew();
        }
        let is_substitute = self.stores.is_substitute();
        let initial = bootstrap.complete(cx.identity.store).filter(|_| odd.is_empty() && !is_substitute);
        let was_ready = bootstrap.is_ready;
        bootstrap.is_ready = initial.is_some() && bootstrap.all_know_cluster_ids();
        let beginning = initial.and_then(|members| bootstrap.beginning(&cx.identity, members));
        if bootstrap.is_ready && !was_ready {
            let met: Vec<_> = bootstrap.met.iter().map(|(member, met)| (*member, met.store)).collect();
            for (member, asked) in met {
                self.send_hello(
                    member,
                    &PeerMessage::StoreVerdict { asked, verdict: StoreVerdict::Bootstrapping },
                    cx,
                );
            }
        }
        if beginning.is_none() {
            self.retry_bootstrap(&odd, cx);
        }
        beginning
    }

    /// Asks the other initial members again, and tells the operator why the node waits. `odd` have another state.
    fn retry_bootstrap(&mut self, odd: &[NodeId], cx: &mut Context) {
        let (Some(bootstrap), is_substitute) = (&mut self.bootstrap, self.stores.is_substitute()) else {
            return;
        };
        let mut asked = Vec::new();
        if bootstrap.ask_at <= cx.now {
            bootstrap.ask_at = cx.now + bootstrap.every;
            asked = bootstrap.waits_for();
        }
        if bootstrap.complain_at <= cx.now {
            bootstrap.complain_at = cx.now + bootstrap.setup.timing.election_timeout_max;
            // Members that have answered may have bootstrapped the cluster by now, and report that when asked.
            asked.extend(bootstrap.met.keys());
            let complaint = bootstrap.complaint(odd);
            if bootstrap.complained != complaint && self.stores.own_refusal().is_none() {
                bootstrap.complained.clone_from(&complaint);
                cx.note(if is_substitute { damaged(&bootstrap.missing()) } else { complaint });
            }
        }
        asked.into_iter().for_each(|member| self.query_store(member, cx));
    }

    /// Asks a node which disk it has recorded for this node.
    pub(crate) fn query_store(&self, member: NodeId, cx: &mut Context) {
        if self.bootstrap.is_some() {
            self.before_log.send_checksum(member, cx);
        }
        self.send_hello(member, &PeerMessage::StoreQuery, cx);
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
                if bootstrap.met.get(&from).is_some_and(|met| met.store != store) {
                    bootstrap.met.remove(&from); // it is another disk by now, and has to answer again
                    bootstrap.checksums.remove(&from);
                }
                asks_back = !bootstrap.met.contains_key(&from);
                StoreVerdict::Bootstrapping
            }
            Some(bootstrap) => {
                bootstrap.differs = Some(from);
                StoreVerdict::Unknown { as_of: Index::ZERO }
            }
            // This node waits to be added itself, and knows no members.
            None if in_force.members().next().is_none() => {
                return self.send_hello(from, &PeerMessage::Hello, cx);
            }
            None => match in_force.store(from) {
                Some(known) => StoreVerdict::KnownBy(known),
                None if in_force.is_voter(from) => StoreVerdict::KnownBy(StoreId::default()),
                None if in_force.contains(from) => StoreVerdict::Awaited,
                // The removal may never be committed, and this node must not guess which disk is the member's.
                None if self.removal.knows(from) => return self.send_hello(from, &PeerMessage::Hello, cx),
                None => StoreVerdict::Unknown { as_of },
            },
        };
        self.before_log.send_checksum(from, cx);
        // Before the answer, so that the other node answers this one before it can vote. Otherwise it could decide an entry with a third
        // member and stop, and this node could never take its place in the quorum.
        if asks_back {
            self.send_hello(from, &PeerMessage::StoreQuery, cx);
        }
        self.send_hello(from, &PeerMessage::StoreVerdict { asked: store, verdict }, cx);
    }

    /// A node reports what it knows of this disk, which cannot vote yet. Returns whether this disk is one that waits to be added.
    pub(crate) fn verdict_in_bootstrap(
        &mut self,
        (from, store): (NodeId, StoreId),
        (verdict, hello): (StoreVerdict, Option<Hello>),
        in_force: &Membership,
        cx: &mut Context,
    ) -> bool {
        let Some(bootstrap) = self.bootstrap.as_mut().filter(|bootstrap| bootstrap.saving.is_none()) else {
            return false;
        };
        let (own, is_known) = (cx.identity.store, verdict.accepts(cx.identity.store));
        // A restored log may continue only the cluster that began with the same state.
        let is_foreign = |origin: &Origin| {
            let is_restored = bootstrap.outline.snapshot_index() > Index::ZERO;
            is_restored && origin.initial.is_none_or(|initial| !initial.matches(&bootstrap.state))
        };
        let foreign = hello.and_then(|hello| hello.origin).filter(is_foreign);
        match verdict {
            StoreVerdict::Bootstrapping => bootstrap.meets(from, store, hello),
            StoreVerdict::Awaited if foreign.is_some() => {
                cx.note(other_cluster(from, None, foreign.map(|origin| origin.id)));
            }
            StoreVerdict::KnownBy(known) if known == own && self.stores.is_substitute() => return true,
            StoreVerdict::KnownBy(_) if is_known => {
                bootstrap.bootstrapped_by = Some(from);
                bootstrap.meets(from, store, hello);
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
