//! [`StartingMachine`]: the state machine of a starting node, without its type.

use quorate_consensus_api::{Failure, Membership, StateMachine};
use quorate_replica::Applier;
use quorate_replica::internal::{AnyApplier, AnyMachine};

/// A state machine of any type that has no applier yet.
pub(crate) trait StartingMachine: AnyMachine {
    /// Calls [`Applier::open`].
    fn open(self: Box<Self>, members: Membership) -> Result<Box<dyn OpenedMachine>, Failure>;
}

/// An applier that can give its state machine back. A deferred replay needs that, because the node
/// then opens the state machine again.
pub(crate) trait OpenedMachine {
    fn applier(&mut self) -> &mut AnyApplier;

    fn into_applier(self: Box<Self>) -> Box<AnyApplier>;

    /// Drops the applier, and returns its state machine.
    fn close(self: Box<Self>) -> Box<dyn StartingMachine>;
}

impl<S: StateMachine> StartingMachine for S {
    fn open(self: Box<Self>, members: Membership) -> Result<Box<dyn OpenedMachine>, Failure> {
        Ok(Box::new(Applier::open(*self, members)?))
    }
}

impl<S: StateMachine> OpenedMachine for Applier<S> {
    fn applier(&mut self) -> &mut AnyApplier {
        self.erased_mut()
    }

    fn into_applier(self: Box<Self>) -> Box<AnyApplier> {
        self.into_erased()
    }

    fn close(self: Box<Self>) -> Box<dyn StartingMachine> {
        Box::new(self.into_machine())
    }
}
