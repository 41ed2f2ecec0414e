//! What had another name in 0.1.0.

use crate::{
    ApplyContext, CatchUp, Effects, Generation, Index, LogSummary, Membership, MembershipError, NodeId,
    Refusal, TransferRequest,
};

// A type alias would break `use Room::*` and `Laws(0)`, and a re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::{ConnectionState as Reach, DiskSpace as Room, Invariants as Laws, TransportEvent as Arrival};

#[doc(hidden)]
#[deprecated(note = "use `EngineStatus`")]
pub type Standing = crate::EngineStatus;

#[doc(hidden)]
#[deprecated(note = "use `IncomingSnapshot`")]
pub type Delivery = crate::IncomingSnapshot;

/// The former name of [`ApplyContext`].
#[deprecated(note = "it is called `ApplyContext`")]
pub type Applied = ApplyContext;

/// The former name of [`LogSummary`].
#[deprecated(note = "it is called `LogSummary`")]
pub type Outline = LogSummary;

/// The former name of [`TransferRequest`].
#[deprecated(note = "it is called `TransferRequest`")]
pub type Succession = TransferRequest;

/// The former name of [`CatchUp`].
#[deprecated(note = "it is called `CatchUp`")]
pub type Newcomers = CatchUp;

impl TransferRequest {
    /// The former name of [`transfer_target`](Self::transfer_target).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `transfer_target`")]
    pub fn heir(
        self,
        is_voter: impl FnOnce(NodeId) -> bool,
        best_placed: impl FnOnce() -> Option<NodeId>,
    ) -> Result<NodeId, Refusal> {
        self.transfer_target(is_voter, best_placed)
    }
}

impl Membership {
    /// The former name of [`with_effect_from`](Self::with_effect_from).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `with_effect_from`")]
    pub fn succeeding(
        self,
        outgoing: impl IntoIterator<Item = NodeId>,
        begins_at: Index,
    ) -> Result<Self, MembershipError> {
        self.with_effect_from(outgoing, begins_at)
    }

    /// The former name of [`effective_from`](Self::effective_from).
    #[deprecated(note = "it is called `effective_from`")]
    pub const fn begins_at(&self) -> Option<Index> {
        self.effective_from()
    }

    /// The former name of [`with_member_info_of`](Self::with_member_info_of).
    #[deprecated(note = "it is called `with_member_info_of`")]
    #[must_use]
    pub fn with_particulars_of(self, other: &Self) -> Self {
        self.with_member_info_of(other)
    }
}

impl<M> Effects<M> {
    /// The former name of [`abort_below`](Self::abort_below).
    #[deprecated(note = "it is called `abort_below`")]
    pub fn settle(&mut self, generation: Generation) {
        self.abort_below(generation);
    }

    /// The former name of [`forget_below`](Self::forget_below).
    #[deprecated(note = "it is called `forget_below`")]
    pub fn give_up(&mut self, generation: Generation) {
        self.forget_below(generation);
    }

    /// The former name of [`aborted_below`](Self::aborted_below).
    #[deprecated(note = "it is called `aborted_below`")]
    pub const fn settled(&self) -> Generation {
        self.aborted_below()
    }

    /// The former name of [`forgotten_below`](Self::forgotten_below).
    #[deprecated(note = "it is called `forgotten_below`")]
    pub const fn given_up(&self) -> Generation {
        self.forgotten_below()
    }
}
