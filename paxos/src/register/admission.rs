//! [`Admission`]: decides when a member's disk may vote.
//!
//! A member is identified by its node id and the store id of its disk. A process that starts under
//! that node id with an empty disk has lost the member's promises and acceptances. So each member
//! records the store ids of all other members, and rejects messages from any other disk.
//!
//! ```text
//!   Discovering ── all others respond ──► Confirming ── all others have recorded it ──► Member ── they record another disk ──► Replaced
//!        └──── others have recorded another disk ──► Rejoining ── state transfer from all ──┘
//! ```
//!
//! [`bootstrap`](super::bootstrap) implements the first line, and [`rejoin`](super::rejoin) the
//! second.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{
    After, Effects, Generation, Index, LogSummary, MessageError, NodeId, StoreId, Time,
};
use quorate_mutation::mutated;

use super::rejoin::TransferProgress;
use super::{Body, Message, Registers};

/// The progress of this member's disk towards voting.
#[derive(Clone, Debug)]
pub(super) struct Admission {
    pub(super) store: StoreId,
    pub(super) stage: Stage,
    /// The sequence number of the newest rejoin that this member knows of, which may be its own.
    pub(super) rejoin_number: u64,
    /// Set while a member may run release 0.1.3. Holds the members that are known to be upgraded.
    pub(super) upgraded: Option<BTreeSet<NodeId>>,
    /// Time of the next retry to the members that have not responded.
    pub(super) retry_at: Time,
    /// Time at which to warn about members that have not responded.
    warn_at: Time,
    /// The last rejected disk of each member, so that each disk causes only one warning.
    refused: BTreeMap<NodeId, StoreId>,
    /// The operator warnings that the caller has not taken yet.
    pub(super) warnings: Vec<String>,
}

/// The stage of a disk's admission.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// Bootstrap, step 1: no other member is known to vote yet. Holds the members that have
    /// responded, with their disks.
    Discovering(BTreeMap<NodeId, StoreId>),
    /// Bootstrap, step 2: this member has recorded all other disks. Holds the members that have
    /// recorded this disk.
    Confirming(BTreeSet<NodeId>),
    /// This disk replaces a lost disk. Holds the progress of the state transfer from each other
    /// member.
    Rejoining(BTreeMap<NodeId, TransferProgress>),
    /// This disk can vote.
    Member,
    /// This disk could vote, until the other members recorded the given disk for this node.
    Replaced(StoreId),
}

// The first byte of the hard state, which encodes the stage.
const REJOINING: u8 = 1;
const MEMBER: u8 = 2;
const CONFIRMING: u8 = 3;
/// Size of the stage and the rejoin number, which is all that release 0.1.3 writes and reads.
const STAGE_BYTES: usize = 9;
/// The byte after them, if no member runs that release.
const NO_OLD_MEMBERS: u8 = 1;

impl Admission {
    /// Restores the admission state from the hard state. A disk without an id is never recorded,
    /// and votes at once.
    pub(super) fn of(
        store: StoreId,
        summary: &LogSummary,
        now: Time,
        warn_at: Time,
    ) -> Result<Self, MessageError> {
        let hard_state = summary.hard_state.as_ref();
        let (stage, rejoin_number) = match hard_state.cloned() {
            None if store == StoreId::default() => (Stage::Member, 0),
            None => (Stage::Discovering(BTreeMap::new()), 0),
            Some(mut bytes) => match (bytes.try_get_u8()?, bytes.try_get_u64_le()?) {
                (REJOINING, rejoin_number) => (Stage::Rejoining(BTreeMap::new()), rejoin_number),
                (CONFIRMING, rejoin_number) => (Stage::Confirming(BTreeSet::new()), rejoin_number),
                (MEMBER, rejoin_number) => (Stage::Member, rejoin_number),
                _ => return Err(MessageError("the admission of this disk cannot be read")),
            },
        };
        let is_old = match hard_state {
            Some(state) => state.get(STAGE_BYTES) != Some(&NO_OLD_MEMBERS),
            // Release 0.1.3 writes no hard state to a disk without an id.
            None => store == StoreId::default() && summary.last() > Index::ZERO,
        };
        let refused = BTreeMap::new();
        let warnings = Vec::new();
        Ok(Self {
            store,
            stage,
            rejoin_number,
            upgraded: is_old.then(BTreeSet::new),
            retry_at: now,
            warn_at,
            refused,
            warnings,
        })
    }

    /// Returns true if this member responds to phase 1 and phase 2 requests.
    pub(super) const fn can_vote(&self) -> bool {
        matches!(self.stage, Stage::Member | Stage::Replaced(_))
    }

    /// Returns true if this member has recorded the disks of all other members.
    pub(super) const fn knows_others(&self) -> bool {
        self.can_vote() || matches!(self.stage, Stage::Confirming(_))
    }

    /// Returns the time of the next retry, or `Time::MAX` once this disk can vote.
    pub(super) const fn deadline(&self) -> Time {
        if self.can_vote() {
            Time::MAX
        } else {
            self.retry_at
        }
    }

    /// Returns the hard state: the stage, the rejoin number, and the mark of a finished upgrade.
    fn encoded_stage(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(STAGE_BYTES + 1);
        out.put_u8(match self.stage {
            // `Discovering` is never written: there is nothing to persist until the other members
            // have responded.
            Stage::Discovering(_) | Stage::Rejoining(_) => REJOINING,
            Stage::Confirming(_) => CONFIRMING,
            Stage::Member | Stage::Replaced(_) => MEMBER,
        });
        out.put_u64_le(self.rejoin_number);
        if self.upgraded.is_none() {
            out.put_u8(NO_OLD_MEMBERS);
        }
        out.freeze()
    }
}

impl Registers {
    /// Returns the reason why this member cannot vote, with the remedy, or `None` if the member can
    /// vote.
    pub fn non_voting_reason(&self) -> Option<String> {
        let node = self.node;
        let own_store = self.admission.store;
        let missing = || {
            self.missing_members()
                .iter()
                .map(NodeId::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        match &self.admission.stage {
            Stage::Member => None,
            Stage::Discovering(_) | Stage::Confirming(_) => Some(format!(
                "the registers are not bootstrapped yet: all members must have connected once, and node {} has not answered; start it",
                missing()
            )),
            Stage::Rejoining(_) => Some(format!(
                "node {node} has a new disk (store {own_store}); it can vote once every other member has transferred its registers, \
                 and node {} has not; start it (if that node has lost its disk too, neither can rejoin: copy the values to a \
                 new cluster)",
                missing()
            )),
            Stage::Replaced(by) => Some(format!(
                "the other members have recorded store {by} as the disk of node {node}, but it runs on store {own_store}, so its \
                 messages are rejected; stop it if another process runs under its id; otherwise empty its directory and \
                 restart it, and it restores its registers from the other members"
            )),
        }
    }

    /// Returns the other members whose response the current stage still needs.
    fn missing_members(&self) -> Vec<NodeId> {
        let has_responded = |member: &NodeId| match &self.admission.stage {
            Stage::Discovering(discovered) => discovered.contains_key(member),
            Stage::Confirming(known_by) => known_by.contains(member),
            Stage::Rejoining(transfers) => {
                transfers.get(member).is_some_and(TransferProgress::is_done)
            }
            Stage::Member | Stage::Replaced(_) => true,
        };
        self.others()
            .filter(|member| !has_responded(member))
            .collect()
    }

    /// Returns true unless a disk other than `store` is recorded for member `from`. A rejected disk
    /// is sent the recorded store id.
    pub(super) fn admits(
        &mut self,
        from: NodeId,
        store: StoreId,
        effects: &mut Effects<Message>,
    ) -> bool {
        if mutated("paxos/register-any-disk-is-believed") {
            return true;
        }
        let known = match self.membership.store(from) {
            Some(known) if known != store => known,
            _ => return true,
        };
        self.send_known(from, store, effects);
        if self.admission.refused.insert(from, store) != Some(store) {
            self.admission.warnings.push(format!(
                "store {known} is recorded as the disk of node {from}, but it runs on store {store}, so its messages are \
                 rejected; stop it if another process runs under its id; otherwise empty its directory and restart it, and \
                 it restores its registers from the other members"
            ));
        }
        false
    }

    /// Retries the members that have not responded, while this disk cannot vote.
    pub(super) fn retry_admission(&mut self, effects: &mut Effects<Message>) {
        if self.admission.deadline() > self.now || self.advance_stage(effects) {
            return;
        }
        self.admission.retry_at = self.now + self.timeouts.retry_after;
        for member in self.missing_members() {
            self.send_admission_request(member, effects);
        }
        if self.admission.warn_at <= self.now {
            self.admission.warn_at = Time::MAX;
            self.admission.warnings.extend(self.non_voting_reason());
        }
    }

    /// Asks `member` for the next part of its registers during a rejoin, and otherwise for the
    /// store id that it has recorded for this node.
    pub(super) fn send_admission_request(&self, member: NodeId, effects: &mut Effects<Message>) {
        let (key, body) = match &self.admission.stage {
            Stage::Rejoining(transfers) => {
                (TransferProgress::next(transfers.get(&member)), Body::Return)
            }
            _ => (Bytes::new(), Body::Introduce),
        };
        // The rejoin stage must be durable first. Otherwise the others could record this disk, and
        // it would bootstrap again after a crash.
        self.send(member, key, body, effects);
    }

    /// Sends an admission message once all earlier writes are durable.
    pub(super) fn send(&self, to: NodeId, key: Bytes, body: Body, effects: &mut Effects<Message>) {
        let ballot = Generation::new(self.admission.rejoin_number, self.node);
        effects.send(
            to,
            After::Durable(effects.newest_write()),
            Message { key, ballot, body },
        );
    }

    /// Responds to disk `asked` with the store id that is recorded for member `to`.
    pub(super) fn send_known(&self, to: NodeId, asked: StoreId, effects: &mut Effects<Message>) {
        let known = self.membership.store(to).unwrap_or_default();
        self.send(to, Bytes::new(), Body::KnownBy { asked, known }, effects);
    }

    /// Responds to disk `asked` that this member has not recorded the other disks yet.
    pub(super) fn send_new(&self, to: NodeId, asked: StoreId, effects: &mut Effects<Message>) {
        self.send(to, Bytes::new(), Body::New { asked }, effects);
    }

    /// Advances to the next stage if all other members have responded. Returns true if this disk
    /// can vote now.
    pub(super) fn advance_stage(&mut self, effects: &mut Effects<Message>) -> bool {
        while !self.admission.can_vote() && self.missing_members().is_empty() {
            let next = match &self.admission.stage {
                Stage::Discovering(_) => Stage::Confirming(BTreeSet::new()),
                _ => Stage::Member,
            };
            if !self.record_stores() {
                return false;
            }
            if matches!(self.admission.stage, Stage::Rejoining(_)) {
                self.admission.warnings.push(format!(
                    "node {} has restored its registers and can vote again",
                    self.node
                ));
            }
            self.admission.stage = next;
            self.admission.retry_at = self.now;
            self.write_members(effects);
            if self.admission.can_vote() {
                self.restart_attempts(effects);
            }
        }
        self.admission.can_vote()
    }

    /// Records this disk and the reported store ids of the other members. Returns `false` if the
    /// membership rejects a store id.
    fn record_stores(&mut self) -> bool {
        let stores: Vec<(NodeId, StoreId)> = match &self.admission.stage {
            Stage::Discovering(discovered) => discovered
                .iter()
                .map(|(node, store)| (*node, *store))
                .collect(),
            Stage::Rejoining(transfers) => transfers
                .values()
                .flat_map(TransferProgress::stores)
                .collect(),
            Stage::Confirming(_) | Stage::Member | Stage::Replaced(_) => Vec::new(),
        };
        let mut members = self.membership.clone();
        for (node, store) in stores
            .into_iter()
            .chain([(self.node, self.admission.store)])
        {
            let Ok(known) = members.with_store(node, store) else {
                return false;
            };
            members = known;
        }
        self.membership = members;
        true
    }

    /// Persists the store ids of all members, and the stage of this disk.
    pub(super) fn write_members(&self, effects: &mut Effects<Message>) {
        self.journal.write_membership(&self.membership, effects);
        effects.write_hard_state(self.admission.encoded_stage());
    }

    /// Persists the stage of this disk.
    pub(super) fn write_stage(&self, effects: &mut Effects<Message>) {
        effects.write_hard_state(self.admission.encoded_stage());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_without_id_is_old_only_if_its_journal_has_no_mark() {
        let of = |summary: &LogSummary| {
            Admission::of(StoreId::default(), summary, Time::ZERO, Time::ZERO).unwrap()
        };
        let mut summary = LogSummary::default();
        let empty = of(&summary);
        assert!(empty.upgraded.is_none());
        summary.compacted = Index(1);
        assert!(of(&summary).upgraded.is_some());
        summary.hard_state = Some(empty.encoded_stage());
        assert!(of(&summary).upgraded.is_none() && of(&summary).can_vote());
    }
}
