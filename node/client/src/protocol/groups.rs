//! [`GroupStatus`]: an entry in the list of a host's groups, and its encoding.
//!
//! ```text
//! list of groups   u32 group   text role, empty if none   u8 0, or u8 1 and u64 leader   u64 term   u64 applied   u8 has stopped
//! ```

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Flag, Optional};
use quorate_consensus_api::{GroupId, Index, NodeId, Role, Wire, wire};
use quorate_node::Status;

use crate::protocol::status::RoleName;
use crate::protocol::wire::WireError;

/// Summary of a group's replica on a host. Returned by
/// [`AdminClient::groups`](crate::AdminClient::groups).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The ID of the group.
    pub group: GroupId,
    /// The role of the replica. `None` if the host has a log for the group but the listener does
    /// not serve it; the fields below are then unset.
    pub role: Option<Role>,
    /// The leader, as far as the replica knows.
    pub leader: Option<NodeId>,
    /// The term: the round of the replica's generation.
    pub term: u64,
    /// The index of the last applied entry.
    pub applied: Index,
    /// Whether the replica has stopped. Its [`Status`] has the cause.
    pub has_stopped: bool,
}

impl GroupStatus {
    /// Returns the status of a group that has a log on the host but is not served.
    pub(crate) const fn unserved(group: GroupId) -> Self {
        Self {
            group,
            role: None,
            leader: None,
            term: 0,
            applied: Index::ZERO,
            has_stopped: false,
        }
    }

    pub(crate) const fn of(group: GroupId, status: &Status) -> Self {
        let Status {
            role,
            leader,
            generation,
            applied,
            ..
        } = *status;
        Self {
            group,
            role: Some(role),
            leader,
            term: generation.round,
            applied,
            has_stopped: status.stopped.is_some(),
        }
    }
}

wire!(GroupStatus { group, role as RoleName, leader as Optional, term, applied, has_stopped as Flag });

/// Returns the response to a request for the groups.
pub(crate) fn encode(groups: &Vec<GroupStatus>) -> Bytes {
    let mut out = BytesMut::new();
    groups.put(&mut out);
    out.freeze()
}

/// Decodes the response to a request for the groups. Ignores further bytes.
pub(crate) fn decode(mut from: Bytes) -> Result<Vec<GroupStatus>, WireError> {
    Wire::take(&mut from)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn samples() -> Vec<GroupStatus> {
        let group = GroupId(u32::MAX - 1);
        let leader = Some(NodeId(3));
        let applied = Index(9);
        let served = GroupStatus {
            group,
            role: Some(Role::Learner),
            leader,
            term: 4,
            applied,
            has_stopped: true,
        };
        vec![GroupStatus::unserved(GroupId(7)), served]
    }

    #[test]
    fn group_list_round_trips_and_truncation_fails() {
        let bytes = encode(&samples());
        assert_eq!(decode(bytes.clone()), Ok(samples()));
        assert!((0..bytes.len()).all(|len| decode(bytes.slice(..len)).is_err()));
    }

    proptest! {
        #[test]
        fn decode_arbitrary_bytes_never_panics(at: prop::sample::Index, byte: u8, noise: Vec<u8>) {
            let mut bytes = encode(&samples()).to_vec();
            *at.get_mut(&mut bytes) = byte;
            let _ = decode(bytes.into());
            let _ = decode(noise.into());
        }
    }
}
