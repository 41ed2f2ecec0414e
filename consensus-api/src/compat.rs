//! The former names and paths of items, kept so that programs written against earlier releases
//! still compile.

use crate::{
    ApplyContext, CatchUp, Effects, ElectionTimers, Generation, Handover, Index, LogSummary,
    Membership, MembershipChange, MembershipError, NodeId, Refusal, Time, TransferRequest,
};

// Released paths of the items in `internal`. A re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::internal::{Amount, PayloadSchema, Reads, StateFormat, check_amount, database};

// A type alias would break `use Room::*` and `Laws(0)`, and a re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::{
    ConnectionState as Reach, DiskSpace as Room, Invariants as Laws, Prng as Dice,
    TransportEvent as Arrival, UnhashedTime as Moment,
};

#[doc(hidden)]
#[deprecated(note = "use `EngineStatus`")]
pub type Standing = crate::EngineStatus;

#[doc(hidden)]
#[deprecated(note = "use `IncomingSnapshot`")]
pub type Delivery = crate::IncomingSnapshot;

#[doc(hidden)]
#[deprecated(note = "use `ApplyContext`")]
pub type Applied = ApplyContext;

#[doc(hidden)]
#[deprecated(note = "use `LogSummary`")]
pub type Outline = LogSummary;

#[doc(hidden)]
#[deprecated(note = "use `TransferRequest`")]
pub type Succession = TransferRequest;

#[doc(hidden)]
#[deprecated(note = "use `CatchUp`")]
pub type Newcomers = CatchUp;

impl TransferRequest {
    #[doc(hidden)]
    #[deprecated(note = "use `IN_PROGRESS`")]
    pub const UNDER_WAY: Refusal = Self::IN_PROGRESS;

    #[doc(hidden)]
    #[deprecated(note = "use `transfer_target`")]
    pub fn heir(
        self,
        is_voter: impl FnOnce(NodeId) -> bool,
        best_placed: impl FnOnce() -> Option<NodeId>,
    ) -> Result<NodeId, Refusal> {
        self.transfer_target(is_voter, best_placed)
    }
}

impl Membership {
    #[doc(hidden)]
    #[deprecated(note = "use `with_effect_from`")]
    pub fn succeeding(
        self,
        outgoing: impl IntoIterator<Item = NodeId>,
        begins_at: Index,
    ) -> Result<Self, MembershipError> {
        self.with_effect_from(outgoing, begins_at)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `effective_from`")]
    pub const fn begins_at(&self) -> Option<Index> {
        self.effective_from()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_member_info_of`")]
    #[must_use]
    pub fn with_particulars_of(self, other: &Self) -> Self {
        self.with_member_info_of(other)
    }
}

impl<M> Effects<M> {
    #[doc(hidden)]
    #[deprecated(note = "use `abort_below`")]
    pub fn settle(&mut self, generation: Generation) {
        self.abort_below(generation);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `forget_below`")]
    pub fn give_up(&mut self, generation: Generation) {
        self.forget_below(generation);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `aborted_below`")]
    pub const fn settled(&self) -> Generation {
        self.aborted_below()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `forgotten_below`")]
    pub const fn given_up(&self) -> Generation {
        self.forgotten_below()
    }
}

impl MembershipChange {
    #[doc(hidden)]
    #[deprecated(note = "use `IN_PROGRESS`")]
    pub const UNDER_WAY: Refusal = Self::IN_PROGRESS;

    #[doc(hidden)]
    #[deprecated(note = "use `is_in_progress`")]
    pub const fn is_under_way(&self) -> bool {
        self.is_in_progress()
    }
}

impl Handover {
    #[doc(hidden)]
    #[deprecated(note = "use `is_in_progress`")]
    pub const fn is_under_way(&self) -> bool {
        self.is_in_progress()
    }
}

impl ElectionTimers {
    #[doc(hidden)]
    #[deprecated(note = "use `campaign_early`")]
    pub fn hasten(&mut self, place: usize) {
        self.campaign_early(place);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `campaign_early_if_first`")]
    pub fn hasten_only_first(&mut self, now: Time, is_first: bool) {
        self.campaign_early_if_first(now, is_first);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `record_leader_contact`")]
    pub fn hear_leader(&mut self) {
        self.record_leader_contact();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `record_host_heartbeat`")]
    pub fn hear_pulse(&mut self, at: Time, nodes: (NodeId, NodeId), members: &Membership) {
        self.record_host_heartbeat(at, nodes, members);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_reachable`")]
    pub fn hears(&self, contact: Time) -> Option<bool> {
        self.is_reachable(contact)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_replica_reachable`")]
    pub fn hears_replica(&self, answered: Time, contact: Time) -> Option<bool> {
        self.is_replica_reachable(answered, contact)
    }
}

#[doc(hidden)]
#[deprecated(note = "use `PayloadSchema`")]
pub type Form = PayloadSchema;
