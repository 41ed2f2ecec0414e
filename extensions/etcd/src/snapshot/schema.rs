//! The buckets of etcd's database, and the records in them. etcd 3.4 to 3.6 agree on these.

use bytes::{Buf, BufMut, Bytes};
use coordination::Revision;
use prost::Message;

use crate::wire::{Permission, UserAddOptions};

/// Each change of a key: a [`KeyValue`](crate::wire::KeyValue) at its [`Place`].
pub(super) const KEYS: &str = "key";
/// Each [`Lease`] by its id, big-endian.
pub(super) const LEASES: &str = "lease";
/// Each [`User`] by its name.
pub(super) const USERS: &str = "authUsers";
/// Each [`Role`] by its name.
pub(super) const ROLES: &str = "authRoles";
/// These concern the members of the old cluster, so nothing is written into them or read from them.
pub(super) const OF_MEMBERS: [&str; 3] = ["alarm", "members", "members_removed"];

pub(super) const META: &str = "meta";
/// The [`Place`] of the last compaction that was asked for, and of the last one that etcd has carried out.
pub(super) const COMPACTIONS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];
/// etcd 3.6 states the version of its schema. Without one, 3.4 opens the file too.
pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";

pub(super) const AUTH: &str = "auth";
/// One byte: 1 if requests need a user.
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
/// A `u64`, big-endian.
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";

pub(super) const CLUSTER: &str = "cluster";
/// The name of the cluster, by which a restore refuses to give it to the new one. etcd ignores this key.
pub(super) const CLUSTER_NAME: &[u8] = b"quorateCluster";

/// The position of a change in the history: `revision: i64  '_'  step: i64`, big-endian, and a `t` behind that of a delete (a tombstone).
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Place {
    pub(super) revision: Revision,
    /// How many changes of the revision come before it.
    pub(super) step: u64,
    pub(super) is_delete: bool,
}

impl Place {
    pub(super) fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(18);
        out.put_u64(self.revision.0);
        out.put_u8(b'_');
        out.put_u64(self.step);
        out.extend(self.is_delete.then_some(b't'));
        out.into()
    }

    pub(super) fn decode(mut from: &[u8]) -> Option<Self> {
        let revision = Revision(from.try_get_i64().ok()?.try_into().ok()?);
        from = from.strip_prefix(b"_")?;
        let step = from.try_get_u64().ok()?;
        matches!(from, [] | [b't']).then_some(Self { revision, step, is_delete: !from.is_empty() })
    }
}

/// etcd may add how much is left of it. Here a restored lease begins anew, so that none ends early.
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
    /// Its hash, of bcrypt.
    #[prost(string, tag = "2")]
    pub(super) password: String,
    /// Sorted: etcd searches them by halves.
    #[prost(string, repeated, tag = "3")]
    pub(super) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<UserAddOptions>,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// Sorted by their keys, for the same reason.
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<Permission>,
}
