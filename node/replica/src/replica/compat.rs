//! Released names of the replica's interface.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use consensus_api::{Engine, Identity, Membership, Recovered, SnapshotMark, StartError, Time};

use crate::options::compat::Options;
use crate::replica::{Replica, ReplicaSetup};

#[doc(hidden)]
#[deprecated(note = "use `ReplicaSetup`")]
#[derive(Debug)]
pub struct Start<O> {
    pub identity: Identity,
    pub founders: Membership,
    pub snapshot: Option<SnapshotMark>,
    pub now: Time,
    pub seed: u64,
    pub options: Options,
    pub engine: O,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    #[doc(hidden)]
    #[deprecated(note = "use `new`")]
    pub fn recover(start: Start<E::Options>, recovered: Recovered) -> Result<Self, StartError> {
        let Start { identity, founders: initial_members, snapshot, now, seed, options, engine } = start;
        let (config, is_hosted) = (options.into(), false);
        Self::new(
            ReplicaSetup { identity, initial_members, snapshot, now, seed, config, engine, is_hosted },
            recovered,
        )
    }
}
