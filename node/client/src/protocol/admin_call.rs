//! [`AdminCall`]: administrative requests and their encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Padded, Rest, Unused};
use quorate_consensus_api::{ClusterId, Membership, NodeId, Wire, wire};
use quorate_node::internal::{ArchiveProgress, ArchiveReport, ArchiveTail};

use crate::protocol::permission::Permission;
use crate::protocol::wire::WireError;

/// An administrative request to a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum AdminCall {
    Status,
    /// Requests the member's [`ClientSchema`](crate::ClientSchema). The call is a `Status` with a
    /// further field, so release 0.1.3 responds with its status.
    Schema,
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
    /// Starts a restore. After the first reply the client sends the chunks of a backup, and then
    /// gets a second reply.
    Restore,
    /// Asks whether the node waits for a backup.
    AwaitsBackup,
    /// Lists the groups of a host. Valid only on a connection to the listener itself.
    Groups,
    /// Proposes a write that the state machine does not see.
    NoopWrite {
        padding: Bytes,
    },
    /// Runs a linearizable read without a query. The reply has its index, except from release 0.1.3.
    NoopRead,
    /// Runs a health check.
    Health,
    /// Requests a health check that the member may share among clients. The call is a `Health` with
    /// a further field.
    RecentHealth,
    /// Lists the names of the extensions that a listener serves. Valid only on a connection to the
    /// listener itself.
    Extensions,
    /// Requests the digest of the state after the no-op write with `marker`. The member sends a
    /// chunk once it expects that write.
    Digest {
        marker: [u8; 16],
    },
    /// Raises the agreed version of the state machine.
    FinalizeUpgrade {
        version: u32,
    },
    /// Requests the committed entries after the end of an archive.
    ReadEntries {
        tail: Option<ArchiveTail>,
    },
    /// Reports the lag and the progress of an archive of `cluster`.
    ReportArchive {
        cluster: ClusterId,
        report: ArchiveReport,
        progress: ArchiveProgress,
    },
    /// Ends the monitoring of the archives.
    ForgetArchives,
    /// Begins a round of the continuous comparison.
    BeginComparison,
    /// Declares the member's state to be right. The reply is a Boolean: whether replicas differed.
    TrustState,
}

impl AdminCall {
    /// Returns the permission that this call requires.
    pub(crate) const fn permission(&self) -> Permission {
        if self.is_read_only() {
            Permission::Read
        } else {
            Permission::Administer
        }
    }

    /// Returns the address in this call, or an empty string.
    pub(crate) fn address(&self) -> &str {
        match self {
            Self::AddLearner { address, .. } | Self::SetAddress { address, .. } => address,
            _ => "",
        }
    }

    /// Returns whether the leader executes this call, whichever member receives it.
    pub(crate) const fn is_for_leader(&self) -> bool {
        matches!(
            self,
            Self::Members
                | Self::AddLearner { .. }
                | Self::Promote { .. }
                | Self::Remove { .. }
                | Self::SetAddress { .. }
                | Self::TransferLeadership { .. }
                | Self::FinalizeUpgrade { .. }
        )
    }

    /// Returns whether this call is read-only, and therefore safe to retry.
    pub(crate) const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Status
                | Self::Schema
                | Self::Members
                | Self::Groups
                | Self::NoopRead
                | Self::Health
                | Self::RecentHealth
                | Self::Extensions
        )
    }
}

// After its kind, every call has an optional node of a fixed size.
wire!(enum AdminCall {
    2 + NoNode => Members {},
    3 => AddLearner { node as RequiredNode, address as Address },
    4 => Promote { node as RequiredNode },
    7 => SetAddress { node as RequiredNode, address as Address },
    8 => TransferLeadership { to as Padded },
    9 + NoNode => TakeSnapshot {},
    12 + NoNode => Restore {},
    13 + NoNode => AwaitsBackup {},
    14 + NoNode => Groups {},
    15 + NoNode => NoopWrite { padding as Rest },
    16 + NoNode => NoopRead {},
    18 + NoNode => Extensions {},
    19 + NoNode => Digest { marker as Marker },
    20 + NoNode => FinalizeUpgrade { version },
    21 + NoNode => ReadEntries { tail },
    22 + NoNode => ReportArchive { cluster, report, progress as Progress },
    23 + NoNode => ForgetArchives {},
    24 + NoNode => BeginComparison {},
    25 + NoNode => TrustState {},
} put(out) {
    Self::Status => {
        NoNode::put(&(), out);
        1
    }
    Self::Schema => {
        NoNode::put(&(), out);
        SCHEMA.put(out);
        1
    }
    Self::Remove { node, forced } => {
        RequiredNode::put(node, out);
        if *forced { 6 } else { 5 }
    }
    Self::Backup { is_local } => {
        NoNode::put(&(), out);
        if *is_local { 11 } else { 10 }
    }
    Self::Health => {
        NoNode::put(&(), out);
        17
    }
    Self::RecentHealth => {
        NoNode::put(&(), out);
        true.put(out);
        17
    }
} take(from) {
    1 => {
        NoNode::take(from)?;
        if u8::take(from) == Ok(SCHEMA) { Self::Schema } else { Self::Status }
    },
    kind @ (5 | 6) => Self::Remove { node: RequiredNode::take(from)?, forced: kind == 6 },
    kind @ (10 | 11) => {
        NoNode::take(from)?;
        Self::Backup { is_local: kind == 11 }
    }
    17 => {
        NoNode::take(from)?;
        if bool::take(from) == Ok(true) { Self::RecentHealth } else { Self::Health }
    }
});

/// The further field that turns a status call into a request for the schema.
const SCHEMA: u8 = 12;

/// The flag and the ID of the optional node, in a call that does not use them.
type NoNode = Unused<9>;

/// The optional node, in a call that requires it.
struct RequiredNode;

impl Encoding<NodeId> for RequiredNode {
    fn put(node: &NodeId, out: &mut BytesMut) {
        Padded::put(&Some(*node), out);
    }

    fn take(from: &mut Bytes) -> Result<NodeId, WireError> {
        let node: Option<NodeId> = Padded::take(from)?;
        node.ok_or(WireError("an admin call names no node"))
    }
}

/// A member's address, which takes up the rest of the call.
struct Address;

impl Encoding<String> for Address {
    fn put(address: &String, out: &mut BytesMut) {
        Rest::put(address, out);
    }

    fn take(from: &mut Bytes) -> Result<String, WireError> {
        let bytes: Bytes = Rest::take(from)?;
        match std::str::from_utf8(&bytes) {
            Ok(address) if address.len() <= Membership::ADDRESS_BYTES_MAX => Ok(address.to_owned()),
            _ => Err(WireError("an admin call has no valid address")),
        }
    }
}

/// The progress of an archiver. Release 0.1.3 sends none, and ignores it.
struct Progress;

impl Encoding<ArchiveProgress> for Progress {
    fn put(progress: &ArchiveProgress, out: &mut BytesMut) {
        progress.put(out);
    }

    fn take(from: &mut Bytes) -> Result<ArchiveProgress, WireError> {
        if from.is_empty() {
            return Ok(ArchiveProgress::default());
        }
        ArchiveProgress::take(from)
    }
}

/// The marker of a comparison, which takes up the rest of the call.
struct Marker;

impl Encoding<[u8; 16]> for Marker {
    fn put(marker: &[u8; 16], out: &mut BytesMut) {
        marker.put(out);
    }

    fn take(from: &mut Bytes) -> Result<[u8; 16], WireError> {
        Wire::take_all(Rest::take(from)?)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(call: &AdminCall) -> Bytes {
        let mut out = BytesMut::new();
        call.put(&mut out);
        out.freeze()
    }

    #[test]
    fn admin_call_round_trips() {
        let node = NodeId(7);
        let address = || "node-7.example:7000".to_owned();
        for call in [
            AdminCall::Status,
            AdminCall::Schema,
            AdminCall::Members,
            AdminCall::AddLearner {
                node,
                address: address(),
            },
            AdminCall::Promote { node },
            AdminCall::Remove {
                node,
                forced: false,
            },
            AdminCall::Remove { node, forced: true },
            AdminCall::SetAddress {
                node,
                address: address(),
            },
            AdminCall::TransferLeadership { to: None },
            AdminCall::TransferLeadership { to: Some(node) },
            AdminCall::TakeSnapshot,
            AdminCall::Backup { is_local: false },
            AdminCall::Backup { is_local: true },
            AdminCall::Restore,
            AdminCall::AwaitsBackup,
            AdminCall::Groups,
            AdminCall::NoopWrite {
                padding: Bytes::from_static(&[0, 255]),
            },
            AdminCall::NoopRead,
            AdminCall::Health,
            AdminCall::RecentHealth,
            AdminCall::Extensions,
            AdminCall::Digest { marker: [7; 16] },
            AdminCall::FinalizeUpgrade { version: 7 },
        ] {
            assert_eq!(AdminCall::take_all(encoded(&call)), Ok(call));
        }
    }

    #[test]
    fn decode_oversized_address_fails() {
        let address = "x".repeat(Membership::ADDRESS_BYTES_MAX + 1);
        let call = AdminCall::SetAddress {
            node: NodeId(1),
            address,
        };
        assert!(AdminCall::take_all(encoded(&call)).is_err());
    }

    proptest! {
        #[test]
        fn decode_arbitrary_bytes_never_panics(kind in 0..25_u8, noise: Vec<u8>) {
            let _ = AdminCall::take_all([&[kind], &noise[..]].concat().into());
        }
    }
}
