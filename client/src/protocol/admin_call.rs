//! [`AdminCall`]: administrative requests and their encoding.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{Membership, NodeId};

use crate::protocol::permission::Permission;
use crate::protocol::wire::WireError;

/// An administrative request to a member. `decode` lists the wire number of each variant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum AdminCall {
    Status,
    Members,
    AddLearner {
        node: NodeId,
        address: String,
    },
    Promote {
        node: NodeId,
    },
    Remove {
        node: NodeId,
        forced: bool,
    },
    SetAddress {
        node: NodeId,
        address: String,
    },
    TransferLeadership {
        to: Option<NodeId>,
    },
    TakeSnapshot,
    /// Requests a backup. The member sends the chunks before its reply.
    Backup {
        is_local: bool,
    },
    /// Starts a restore. After the first reply the client sends the chunks of a backup, and then gets a second reply.
    Restore,
    /// Asks whether the node waits for a backup.
    AwaitsBackup,
    /// Lists the groups of a host. Valid only on a connection to `NO_GROUP`.
    Groups,
    /// Proposes a write that the state machine does not see.
    NoopWrite {
        padding: Bytes,
    },
    /// Runs a linearizable read without a query.
    NoopRead,
    /// Runs a health check.
    Health,
    /// Lists the names of the extensions that a listener serves. Valid only on a connection to `NO_GROUP`.
    Extensions,
    /// Requests the digest of the state after the no-op write with `marker`. The member sends a chunk once it expects that write.
    Digest {
        marker: [u8; 16],
    },
}

impl AdminCall {
    /// Returns the permission that this call requires.
    pub(crate) const fn permission(&self) -> Permission {
        if self.is_read_only() { Permission::Read } else { Permission::Administer }
    }

    /// Returns the address in this call, or an empty string.
    pub(crate) fn address(&self) -> &str {
        match self {
            Self::AddLearner { address, .. } | Self::SetAddress { address, .. } => address,
            _ => "",
        }
    }

    /// Returns whether this call is read-only, and therefore safe to retry.
    pub(crate) const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Status | Self::Members | Self::Groups | Self::NoopRead | Self::Health | Self::Extensions
        )
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let (kind, node, address) = match self {
            Self::Status => (1, None, ""),
            Self::Members => (2, None, ""),
            Self::AddLearner { node, address } => (3, Some(node), address.as_str()),
            Self::Promote { node } => (4, Some(node), ""),
            Self::Remove { node, forced: false } => (5, Some(node), ""),
            Self::Remove { node, forced: true } => (6, Some(node), ""),
            Self::SetAddress { node, address } => (7, Some(node), address.as_str()),
            Self::TransferLeadership { to } => (8, to.as_ref(), ""),
            Self::TakeSnapshot => (9, None, ""),
            Self::Backup { is_local: false } => (10, None, ""),
            Self::Backup { is_local: true } => (11, None, ""),
            Self::Restore => (12, None, ""),
            Self::AwaitsBackup => (13, None, ""),
            Self::Groups => (14, None, ""),
            Self::NoopWrite { .. } => (15, None, ""),
            Self::NoopRead => (16, None, ""),
            Self::Health => (17, None, ""),
            Self::Extensions => (18, None, ""),
            Self::Digest { .. } => (19, None, ""),
        };
        out.put_u8(kind);
        out.put_u8(u8::from(node.is_some()));
        out.put_u64_le(node.map_or(0, |node| node.0));
        out.put_slice(address.as_bytes());
        match self {
            Self::NoopWrite { padding } => out.put_slice(padding),
            Self::Digest { marker } => out.put_slice(marker),
            _ => {}
        }
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, WireError> {
        let (kind, names_node, id) = (from.try_get_u8()?, from.try_get_u8()? != 0, from.try_get_u64_le()?);
        let node = || if names_node { Ok(NodeId(id)) } else { Err(WireError("an admin call names no node")) };
        let address = || match std::str::from_utf8(&from) {
            Ok(address) if address.len() <= Membership::ADDRESS_BYTES_MAX => Ok(address.to_owned()),
            _ => Err(WireError("an admin call has no valid address")),
        };
        Ok(match kind {
            1 => Self::Status,
            2 => Self::Members,
            3 => Self::AddLearner { node: node()?, address: address()? },
            4 => Self::Promote { node: node()? },
            5 | 6 => Self::Remove { node: node()?, forced: kind == 6 },
            7 => Self::SetAddress { node: node()?, address: address()? },
            8 => Self::TransferLeadership { to: node().ok() },
            9 => Self::TakeSnapshot,
            10 | 11 => Self::Backup { is_local: kind == 11 },
            12 => Self::Restore,
            13 => Self::AwaitsBackup,
            14 => Self::Groups,
            15 => Self::NoopWrite { padding: from },
            16 => Self::NoopRead,
            17 => Self::Health,
            18 => Self::Extensions,
            19 => Self::Digest { marker: from[..].try_into().map_err(|_| WireError("an invalid marker"))? },
            _ => return Err(WireError("an unknown admin call")),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(call: &AdminCall) -> Bytes {
        let mut out = BytesMut::new();
        call.encode(&mut out);
        out.freeze()
    }

    #[test]
    fn admin_call_round_trips() {
        let (node, address) = (NodeId(7), || "node-7.example:7000".to_owned());
        for call in [
            AdminCall::Status,
            AdminCall::Members,
            AdminCall::AddLearner { node, address: address() },
            AdminCall::Promote { node },
            AdminCall::Remove { node, forced: false },
            AdminCall::Remove { node, forced: true },
            AdminCall::SetAddress { node, address: address() },
            AdminCall::TransferLeadership { to: None },
            AdminCall::TransferLeadership { to: Some(node) },
            AdminCall::TakeSnapshot,
            AdminCall::Backup { is_local: false },
            AdminCall::Backup { is_local: true },
            AdminCall::Restore,
            AdminCall::AwaitsBackup,
            AdminCall::Groups,
            AdminCall::NoopWrite { padding: Bytes::from_static(&[0, 255]) },
            AdminCall::NoopRead,
            AdminCall::Health,
            AdminCall::Extensions,
            AdminCall::Digest { marker: [7; 16] },
        ] {
            assert_eq!(AdminCall::decode(encoded(&call)), Ok(call));
        }
    }

    #[test]
    fn decode_oversized_address_fails() {
        let address = "x".repeat(Membership::ADDRESS_BYTES_MAX + 1);
        let call = AdminCall::SetAddress { node: NodeId(1), address };
        assert!(AdminCall::decode(encoded(&call)).is_err());
    }

    proptest! {
        #[test]
        fn decode_arbitrary_bytes_never_panics(kind in 0..21_u8, noise: Vec<u8>) {
            let _ = AdminCall::decode([&[kind], &noise[..]].concat().into());
        }
    }
}
