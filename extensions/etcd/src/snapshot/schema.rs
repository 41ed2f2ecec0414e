//! The buckets of etcd's database and their records. They are the same in etcd 3.4 to 3.6.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_coordination::Revision;

use crate::wire::{Permission, UserAddOptions};

/// Bucket with every change of a key: a [`KeyValue`](crate::wire::KeyValue) by [`RevisionKey`].
pub(super) const KEYS: &str = "key";
/// Bucket with each [`Lease`] by its big-endian ID.
pub(super) const LEASES: &str = "lease";
/// Bucket with each [`User`] by name.
pub(super) const USERS: &str = "authUsers";
/// Bucket with each [`Role`] by name.
pub(super) const ROLES: &str = "authRoles";
/// Bucket whose keys are the raised alarms, each as an [`AlarmMember`](crate::wire::AlarmMember).
pub(super) const ALARMS: &str = "alarm";
/// Buckets about the members of the old cluster. They are exported empty and not imported.
pub(super) const MEMBER_BUCKETS: [&str; 3] = [ALARMS, "members", "members_removed"];

pub(super) const META: &str = "meta";
/// Keys in [`META`] for the [`RevisionKey`] of the last finished and the last scheduled compaction.
pub(super) const COMPACTIONS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];
/// Key in [`META`] for the schema version, which etcd 3.6 writes. A file without it also opens in
/// etcd 3.4.
pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";

pub(super) const AUTH: &str = "auth";
/// Key in [`AUTH`] for a single byte, which is 1 if authentication is enabled.
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
/// Key in [`AUTH`] for the revision of the accounts, a big-endian `u64`.
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";

pub(super) const CLUSTER: &str = "cluster";
/// Key in [`CLUSTER`] for the cluster's name, from which a restore derives another name. etcd
/// ignores this key.
pub(super) const CLUSTER_NAME: &[u8] = b"quorateCluster";
/// Key in [`CLUSTER`] that exists only if no majority has confirmed the snapshot. Its value is `1`.
pub(super) const WITHOUT_MAJORITY: &[u8] = b"quorateWithoutMajority";

/// The position of a change in the history. Encoded as `revision: i64  '_'  sub_revision: i64`,
/// big-endian, plus `t` for a tombstone.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct RevisionKey {
    pub(super) revision: Revision,
    /// The index of the change within its revision.
    pub(super) sub_revision: u64,
    pub(super) is_delete: bool,
}

impl RevisionKey {
    pub(super) fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(18);
        out.put_u64(self.revision.0);
        out.put_u8(b'_');
        out.put_u64(self.sub_revision);
        out.extend(self.is_delete.then_some(b't'));
        out.into()
    }

    pub(super) fn decode(mut from: &[u8]) -> Option<Self> {
        let revision = Revision(from.try_get_i64().ok()?.try_into().ok()?);
        from = from.strip_prefix(b"_")?;
        let sub_revision = from.try_get_u64().ok()?;
        matches!(from, [] | [b't']).then_some(Self {
            revision,
            sub_revision,
            is_delete: !from.is_empty(),
        })
    }
}

/// A lease record. etcd may add the remaining TTL, which is ignored: a restored lease restarts its
/// TTL, so that it cannot expire early.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl_seconds: i64,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct User {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The bcrypt hash of the password.
    #[prost(string, tag = "2")]
    pub(super) password: String,
    /// The user's roles. Sorted, because etcd uses binary search.
    #[prost(string, repeated, tag = "3")]
    pub(super) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<UserAddOptions>,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The role's permissions. Sorted by key, because etcd uses binary search.
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<Permission>,
}
