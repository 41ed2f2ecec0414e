//! [`declare_outbox!`](crate::declare_outbox): connects a state machine with its outbox.

/// Tells the node that the state machine implements [`Outbox`](crate::Outbox). Write it inside the
/// implementation of `StateMachine` or of `DiskStateMachine`.
/// [`snapshot_with_serde!`](crate::snapshot_with_serde) includes it.
///
/// A restored cluster then finds the events of its backup before it applies any command, and
/// delivers them with their old idempotency keys. A node also refuses the outbox's acknowledgement
/// from its clients. `Node::deliver_outbox` does not compile without this macro.
#[macro_export]
macro_rules! declare_outbox {
    () => {
        const OUTBOX: ::core::option::Option<$crate::internal::OutboxHooks<Self, Self::Command>> = {
            #[allow(unused_imports)]
            use $crate::internal::WithoutOutbox as _;
            <$crate::internal::OutboxOf<Self, Self::Command>>::HOOKS
        };
    };
}
