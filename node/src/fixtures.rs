//! Fixtures for the unit tests of several modules.

use quorate_consensus_api::{
    ApplyContext, ClusterName, EngineName, Generation, Identity, Incarnation, Index, Membership,
    NodeId, Role, StateMachine, StoreId, snapshot_with_serde,
};
use quorate_replica::Status;

/// A state machine without a state.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Idle;

impl StateMachine for Idle {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    snapshot_with_serde!();
}

/// Returns the identity of node 1.
pub(crate) fn identity() -> Identity {
    let cluster = ClusterName::new("x").expect("a valid name");
    let engine = EngineName("x");
    Identity {
        cluster,
        node: NodeId(1),
        engine,
        store: StoreId(1),
        incarnation: Incarnation(1),
    }
}

/// Returns the status of node 1 before it has a leader.
pub(crate) fn follower() -> Status {
    Status {
        node: NodeId(1),
        engine: EngineName("x"),
        role: Role::Follower,
        generation: Generation::ZERO,
        leader: None,
        last: Index::ZERO,
        commit: Index::ZERO,
        applied: Index::ZERO,
        snapshot: Index::ZERO,
        membership: Membership::default(),
        peers: Vec::new(),
        connections: Vec::new(),
        refused_stores: Vec::new(),
        removed: None,
        warnings: Vec::new(),
        snapshot_failure: None,
        stopped: None,
    }
}
