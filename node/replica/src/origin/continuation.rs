//! [`ClusterContinuation`]: the cluster that a log continues after a change of engine.
//!
//! It is the hard state of the new log until the member stores the origin. A voter does that when
//! the bootstrap ends.

use quorate_consensus_api::{ClusterId, Index, LogTime, wire};
use sha2::{Digest, Sha256};

use crate::origin::age::{ClusterAge, TrailingAge};
use crate::origin::initial_state::InitialState;
use crate::origin::{Origin, truncated};

/// The ID that a cluster keeps through a change of engine, and the history that it continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterContinuation {
    /// The ID of the cluster.
    pub id: ClusterId,
    /// The index of the last entry of the old engine.
    pub last: Index,
    /// The digest of the old logs from which the history was merged. The voters compare it.
    pub fingerprint: [u8; 16],
    /// The digest of the entries that this member's old log did not know to be committed.
    pub tail_digest: [u8; 16],
    /// The age that the old log records.
    pub age: ClusterAge,
}

wire!(ClusterContinuation {
    id,
    last,
    fingerprint,
    tail_digest,
    age as TrailingAge
});

impl ClusterContinuation {
    /// Returns the continuation of the cluster `id` from its snapshot of entry `last`, whose log
    /// time is `time`. A cluster has only one state at that index, so all its members get the same
    /// fingerprint.
    pub fn of_snapshot(id: Option<ClusterId>, last: Index, time: LogTime, age: ClusterAge) -> Self {
        let fingerprint = truncated(
            Sha256::new_with_prefix(id.map_or_default(|id| id.0))
                .chain_update(last.0.to_le_bytes())
                .chain_update(time.0.to_le_bytes()),
        );
        Self {
            id: id.unwrap_or(ClusterId(fingerprint)),
            last,
            fingerprint,
            tail_digest: [0; 16],
            age,
        }
    }

    /// Returns the origin of the cluster on the new engine.
    pub(crate) const fn origin(&self) -> Origin {
        Origin {
            id: self.id,
            initial: Some(self.initial_state()),
        }
    }

    /// Returns the value that the voters compare. Equal histories give equal states, whereas the
    /// digest of a state on disk does not cover its database.
    pub(crate) const fn initial_state(&self) -> InitialState {
        InitialState {
            index: self.last,
            content: self.fingerprint,
            stored: self.fingerprint,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_after_change_of_engine_differs_from_every_earlier_origin() {
        let id = ClusterId([7; 16]);
        let continuation = ClusterContinuation {
            id,
            last: Index(5),
            fingerprint: [8; 16],
            tail_digest: [9; 16],
            age: ClusterAge::Mixed,
        };
        let [upgraded, bootstrapped] =
            [None, Some(InitialState::BLANK)].map(|initial| Origin { id, initial });
        assert!(upgraded.is_same(&bootstrapped));
        assert!(continuation.origin().is_same(&continuation.origin()));
        assert!(!continuation.origin().is_same(&upgraded));
        assert!(!bootstrapped.is_same(&continuation.origin()));
    }
}
