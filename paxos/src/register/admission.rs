//! [`Admission`]: when a disk may vote.
//!
//! A keeper is a node id and a disk. A process that starts under that id with an empty disk has lost what the keeper promised and accepted.
//! So each keeper records the disks of all others, and refuses messages from any other disk.
//!
//! ```text
//!   Meeting ─── all others have met it ──► Met ── all others know it ──► Member ── they know another ──► Replaced
//!       └────────── others know its number by another disk ──► Returning ── all have supplied it ──┘
//! ```
//!
//! The first line is implemented in [`bootstrap`](super::bootstrap), the second in [`returning`](super::returning).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::mutation::mutated;
use consensus_api::{After, Effects, Generation, MessageError, NodeId, StoreId, Time};

use super::returning::Supplied;
use super::{Body, Message, Registers};

/// Whether the disk of this keeper may vote, and what it waits for.
#[derive(Clone, Debug)]
pub(super) struct Admission {
    pub(super) store: StoreId,
    pub(super) stage: Stage,
    /// The newest return that this keeper knows of, or its own.
    pub(super) number: u64,
    /// When the others are asked again.
    pub(super) ask_at: Time,
    /// When the operator gets a note about missing keepers.
    complain_at: Time,
    /// The disks that were refused, by keeper.
    refused: BTreeMap<NodeId, StoreId>,
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// No other keeper is known to vote yet: the keepers that have answered, and their disks.
    Meeting(BTreeMap<NodeId, StoreId>),
    /// It has recorded the disks of all others: the keepers that have recorded this one, too.
    Met(BTreeSet<NodeId>),
    /// It replaces a lost disk: what the others have supplied.
    Returning(BTreeMap<NodeId, Supplied>),
    /// It can vote.
    Member,
    /// It could, until the others recorded that disk for this keeper.
    Replaced(StoreId),
}

const RETURNING: u8 = 1;
const MEMBER: u8 = 2;
const MET: u8 = 3;

impl Admission {
    /// The stage of a disk with this hard state. A disk without an id is never recorded.
    pub(super) fn of(
        store: StoreId,
        hard_state: Option<&Bytes>,
        (now, complain_at): (Time, Time),
    ) -> Result<Self, MessageError> {
        let (stage, number) = match hard_state.cloned() {
            None if store == StoreId::default() => (Stage::Member, 0),
            None => (Stage::Meeting(BTreeMap::new()), 0),
            Some(mut bytes) => match (bytes.try_get_u8()?, bytes.try_get_u64_le()?) {
                (RETURNING, number) => (Stage::Returning(BTreeMap::new()), number),
                (MET, number) => (Stage::Met(BTreeSet::new()), number),
                (MEMBER, number) => (Stage::Member, number),
                _ => return Err(MessageError("the admission of this disk cannot be read")),
            },
        };
        let (refused, notes) = (BTreeMap::new(), Vec::new());
        Ok(Self { store, stage, number, ask_at: now, complain_at, refused, notes })
    }

    /// Whether it promises and accepts.
    pub(super) const fn can_vote(&self) -> bool {
        matches!(self.stage, Stage::Member | Stage::Replaced(_))
    }

    /// Whether it has recorded the disks of all others.
    pub(super) const fn knows_others(&self) -> bool {
        self.can_vote() || matches!(self.stage, Stage::Met(_))
    }

    pub(super) const fn deadline(&self) -> Time {
        if self.can_vote() { Time::MAX } else { self.ask_at }
    }

    /// The part that is written to disk.
    fn encoded_stage(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(9);
        out.put_u8(match self.stage {
            // Before the others have answered there is nothing to write.
            Stage::Meeting(_) | Stage::Returning(_) => RETURNING,
            Stage::Met(_) => MET,
            Stage::Member | Stage::Replaced(_) => MEMBER,
        });
        out.put_u64_le(self.number);
        out.freeze()
    }
}

impl Registers {
    /// Why this keeper cannot vote, and the remedy; `None` if it can.
    pub fn obstacle(&self) -> Option<String> {
        let (node, own) = (self.node, self.admission.store);
        let missing = || self.unheard().iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        match &self.admission.stage {
            Stage::Member => None,
            Stage::Meeting(_) | Stage::Met(_) => Some(format!(
                "the registers are not bootstrapped yet: all keepers must have connected once, and node {} has not answered; start it",
                missing()
            )),
            Stage::Returning(_) => Some(format!(
                "the others know node {node} by another disk than this one (store {own}), which is new; it can vote once \
                 every other keeper has supplied what it holds, and node {} has not; start it (if it has lost its disk, \
                 too, neither can come back: copy the values to new registers)",
                missing()
            )),
            Stage::Replaced(by) => Some(format!(
                "the others know node {node} by another disk (store {by}) than this one (store {own}), so its messages are \
                 refused; stop it if another process runs under its id; if none does, empty its folder and start it \
                 again: the others supply it"
            )),
        }
    }

    /// The others that this disk waits for.
    fn unheard(&self) -> Vec<NodeId> {
        let is_heard = |member: &NodeId| match &self.admission.stage {
            Stage::Meeting(met) => met.contains_key(member),
            Stage::Met(known_by) => known_by.contains(member),
            Stage::Returning(supplies) => supplies.get(member).is_some_and(Supplied::is_done),
            Stage::Member | Stage::Replaced(_) => true,
        };
        self.others().filter(|member| !is_heard(member)).collect()
    }

    /// Whether messages from this disk count as the keeper's. If not, answers with the disk that is recorded for it.
    pub(super) fn admits(&mut self, from: NodeId, store: StoreId, effects: &mut Effects<Message>) -> bool {
        if mutated("paxos/register-any-disk-is-believed") {
            return true;
        }
        let known = self.membership.store(from).filter(|known| *known != store);
        let Some(known) = known else { return true };
        self.send_known(from, store, effects);
        if self.admission.refused.insert(from, store) != Some(store) {
            self.admission.notes.push(format!(
                "node {from} is known by another disk (store {known}) than the one it runs on (store {store}), so \
                its messages are refused; stop it if another process runs under its id; if none does, empty its \
                 folder and start it again: the others supply it"
            ));
        }
        false
    }

    /// Asks the keepers that have not answered, as long as this disk cannot vote.
    pub(super) fn seek_admission(&mut self, effects: &mut Effects<Message>) {
        if self.admission.deadline() > self.now || self.continue_if_all_answered(effects) {
            return;
        }
        self.admission.ask_at = self.now + self.times.retry_after;
        self.unheard().into_iter().for_each(|member| self.ask(member, effects));
        if self.admission.complain_at <= self.now {
            self.admission.complain_at = Time::MAX;
            self.admission.notes.extend(self.obstacle());
        }
    }

    pub(super) fn ask(&self, member: NodeId, effects: &mut Effects<Message>) {
        let (key, body) = match &self.admission.stage {
            Stage::Returning(supplies) => (Supplied::next(supplies.get(&member)), Body::Return),
            _ => (Bytes::new(), Body::Introduce),
        };
        // That it is returning must be durable first: otherwise the others would have it recorded, and it would bootstrap again.
        self.send(member, key, body, effects);
    }

    /// Sends a message that depends on what this disk holds.
    fn send(&self, to: NodeId, key: Bytes, body: Body, effects: &mut Effects<Message>) {
        let ballot = Generation::new(self.admission.number, self.node);
        effects.send(to, After::Durable(effects.newest_write()), Message { key, ballot, body });
    }

    /// Answers a disk with the one that is recorded for its keeper.
    pub(super) fn send_known(&self, to: NodeId, asked: StoreId, effects: &mut Effects<Message>) {
        let known = self.membership.store(to).unwrap_or_default();
        self.send(to, Bytes::new(), Body::KnownBy { asked, known }, effects);
    }

    /// Answers a disk that this one has not recorded the others yet.
    pub(super) fn send_new(&self, to: NodeId, asked: StoreId, effects: &mut Effects<Message>) {
        self.send(to, Bytes::new(), Body::New { asked }, effects);
    }

    /// Takes the next step, if all others have answered. Returns whether this disk can vote now.
    pub(super) fn continue_if_all_answered(&mut self, effects: &mut Effects<Message>) -> bool {
        while !self.admission.can_vote() && self.unheard().is_empty() {
            let next = match &self.admission.stage {
                Stage::Meeting(_) => Stage::Met(BTreeSet::new()),
                _ => Stage::Member,
            };
            if !self.know_all() {
                return false;
            }
            if matches!(self.admission.stage, Stage::Returning(_)) {
                self.admission
                    .notes
                    .push(format!("node {} can vote again, with all that the others hold", self.node));
            }
            (self.admission.stage, self.admission.ask_at) = (next, self.now);
            self.write_members(effects);
            if self.admission.can_vote() {
                self.begin_anew(effects);
            }
        }
        self.admission.can_vote()
    }

    /// Records the disk of every keeper, as far as the others have reported them.
    fn know_all(&mut self) -> bool {
        let stores: Vec<(NodeId, StoreId)> = match &self.admission.stage {
            Stage::Meeting(met) => met.iter().map(|(node, store)| (*node, *store)).collect(),
            Stage::Returning(supplies) => supplies.values().flat_map(Supplied::keepers).collect(),
            Stage::Met(_) | Stage::Member | Stage::Replaced(_) => Vec::new(),
        };
        let mut members = self.membership.clone();
        for (node, store) in stores.into_iter().chain([(self.node, self.admission.store)]) {
            let Ok(known) = members.with_store(node, store) else { return false };
            members = known;
        }
        self.membership = members;
        true
    }

    /// Writes the disks of the keepers, and this one's stage.
    pub(super) fn write_members(&self, effects: &mut Effects<Message>) {
        self.journal.mark(&self.membership, effects);
        effects.write_hard_state(self.admission.encoded_stage());
    }

    /// Writes this disk's stage.
    pub(super) fn write_stage(&self, effects: &mut Effects<Message>) {
        effects.write_hard_state(self.admission.encoded_stage());
    }
}
