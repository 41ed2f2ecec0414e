//! [`Agreement`]: the entry that agrees on a cluster version, as a session request of a reserved
//! kind.
//!
//! The body of the `Sessions` entry is:
//!
//! ```text
//!  u32       length of the rest
//!  u8        4, in place of the kind of a `SessionOp`
//!  u32, u32  the version
//!  16 bytes  the cluster ID, if the version has cluster IDs
//!  4 bytes   `NEW_CLUSTER`, only in the first agreement after a bootstrap
//!  the rest  the agreed schema, if any; only after a cluster ID
//! ```
//!
//! A `Sessions` entry otherwise holds client commands, each prefixed with a `SessionOp`.

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::{ClusterId, Entry, EntryKind, Wire};

use crate::cluster_version::ClusterVersion;

/// The first byte of an agreement command. No `SessionOp` begins with this byte.
const KIND: u8 = 4;
/// The offset of [`KIND`] in the entry's body.
const KIND_AT: usize = size_of::<u32>();
/// Marks the agreement of a new cluster. A schema begins with its version, which is never as high.
const NEW_CLUSTER: &[u8; 4] = b"\xff\xff\xff\xff";

/// The content of an entry that agrees on a cluster version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Agreement {
    pub(crate) version: ClusterVersion,
    /// The ID that a cluster without an ID adopts. `None` if the version has no cluster IDs.
    pub(crate) cluster_id: Option<ClusterId>,
    /// The encoded schema of the program that all members run, or no bytes. Release 0.1.3 ignores
    /// it.
    pub(crate) schema: Bytes,
    /// Whether the proposer has bootstrapped the cluster, which so has no data of release 0.1.3.
    pub(crate) is_cluster_new: bool,
}

impl Agreement {
    /// Returns the agreement on `version`, without a schema.
    pub(crate) fn new(version: ClusterVersion, id: ClusterId) -> Self {
        Self {
            version,
            cluster_id: version.has_cluster_ids().then_some(id),
            schema: Bytes::new(),
            is_cluster_new: false,
        }
    }

    /// Returns the body of the `Sessions` entry.
    pub(crate) fn entry_body(self) -> Bytes {
        let mut command = BytesMut::new();
        KIND.put(&mut command);
        self.version.put(&mut command);
        if let Some(id) = self.cluster_id {
            id.put(&mut command);
            if self.is_cluster_new {
                command.extend_from_slice(NEW_CLUSTER);
            }
            command.extend_from_slice(&self.schema);
        }
        let mut body = BytesMut::new();
        command.freeze().put(&mut body);
        body.freeze()
    }

    /// Returns the agreement in `entry`, or `None` for any other entry.
    #[inline]
    pub(crate) fn in_entry(entry: &Entry) -> Option<Self> {
        if entry.kind != EntryKind::Sessions || entry.body.get(KIND_AT) != Some(&KIND) {
            return None;
        }
        let mut fields = entry.body.slice(KIND_AT + 1..);
        let version = ClusterVersion::take(&mut fields).ok()?;
        let cluster_id = ClusterId::take(&mut fields).ok();
        let is_cluster_new = cluster_id.is_some() && fields.starts_with(NEW_CLUSTER);
        if is_cluster_new {
            fields.advance(NEW_CLUSTER.len());
        }
        Some(Self {
            is_cluster_new,
            version,
            cluster_id,
            schema: cluster_id.map_or_default(|_| fields),
        })
    }
}

/// Returns whether `entry` agrees on a cluster version.
pub fn is_agreement(entry: &Entry) -> bool {
    Agreement::in_entry(entry).is_some()
}

impl ClusterVersion {
    /// Returns the body of the `Sessions` entry that agrees on this version. A cluster without an
    /// ID adopts the `id` in its first agreement entry.
    pub(crate) fn agreement(self, id: ClusterId) -> Bytes {
        Agreement::new(self, id).entry_body()
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Commands, LogTime, ProposalId, SessionOp};

    use super::*;
    use crate::fixtures::hex;

    const ID: ClusterId = ClusterId([3; 16]);

    fn version(core: u32, machine: u32) -> ClusterVersion {
        ClusterVersion { core, machine }
    }

    fn entry(body: Bytes) -> Entry {
        Entry::new(
            EntryKind::Sessions,
            1,
            ProposalId::default(),
            LogTime::ZERO,
            body,
        )
    }

    #[test]
    fn agreement_matches_golden_bytes() {
        for (version, cluster_id, digits) in [
            (version(0, 7), None, "09000000 04 00000000 07000000"),
            (
                version(1, 7),
                Some(ID),
                "19000000 04 01000000 07000000 03030303030303030303030303030303",
            ),
        ] {
            assert_eq!(version.agreement(ID), hex(digits));
            assert_eq!(
                Agreement::in_entry(&entry(hex(digits))),
                Some(Agreement {
                    version,
                    cluster_id,
                    schema: Bytes::new(),
                    is_cluster_new: false,
                })
            );
        }
    }

    #[test]
    fn schema_follows_cluster_id() {
        let id = "03030303030303030303030303030303";
        for (is_cluster_new, digits) in [
            (false, format!("1b000000 04 01000000 07000000 {id} abcd")),
            (
                true,
                format!("1f000000 04 01000000 07000000 {id} ffffffff abcd"),
            ),
        ] {
            let agreement = Agreement {
                schema: hex("abcd"),
                is_cluster_new,
                ..Agreement::new(version(1, 7), ID)
            };
            assert_eq!(agreement.clone().entry_body(), hex(&digits));
            assert_eq!(Agreement::in_entry(&entry(hex(&digits))), Some(agreement));
        }
    }

    #[test]
    fn agreement_is_no_session_request() {
        let agreement = entry(version(1, 7).agreement(ID));
        let mut command = agreement.commands().next().unwrap().unwrap();
        let error = SessionOp::decode(&mut command).expect_err("the kind is reserved");
        assert!(error.0.contains("unknown kind"), "{error}");
    }

    #[test]
    fn session_request_or_truncated_entry_is_no_agreement() {
        let mut body = BytesMut::new();
        Commands::push_in_session(&mut body, &SessionOp::Open { idle_max_ms: 5 }, &[]).unwrap();
        assert_eq!(Agreement::in_entry(&entry(body.freeze())), None);
        assert_eq!(
            Agreement::in_entry(&entry(version(1, 7).agreement(ID).slice(..9))),
            None
        );
    }
}
