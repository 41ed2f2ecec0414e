//! [`Database`]: converts the state into etcd's buckets.

use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_coordination::{Event, Export, Revision, Store};

use super::bolt::Bucket;
use super::schema::{self, Lease, RevisionKey, Role, User};
use crate::accounts::{Access, AccountList, Accounts, ListedUser};
use crate::grpc::to_i64;
use crate::wire::permission::Type;
use crate::wire::{KeyValue, Permission, UserAddOptions};

/// A key of a bucket, and its value.
type Entry = (Bytes, Bytes);

/// The state as etcd's buckets. Keys and values are encoded lazily, as the writer consumes them.
pub(super) struct Database {
    /// The history of the keys, in the order of the revisions.
    pub(super) changes: Export,
    revision: Revision,
    /// All buckets except the keys. They are comparatively small.
    small_buckets: Vec<(&'static str, Arc<[Entry]>)>,
}

impl Database {
    pub(super) fn new(
        store: &Store,
        accounts: &Accounts,
        cluster: &str,
        has_majority: bool,
    ) -> Self {
        let contents = store.contents();
        let account_list = accounts.account_list();
        let compacted = RevisionKey {
            revision: contents.compacted(),
            ..RevisionKey::default()
        };
        let mut meta = Vec::new();
        if compacted.revision > Revision::ZERO {
            meta.extend(schema::COMPACTIONS.map(|key| entry(key, compacted.encode())));
        }
        let auth = vec![
            entry(schema::AUTH_ENABLED, vec![u8::from(accounts.is_enabled())]),
            entry(
                schema::AUTH_REVISION,
                accounts.revision().to_be_bytes().to_vec(),
            ),
        ];
        let mut source = vec![entry(schema::CLUSTER_NAME, cluster.to_owned())];
        if !has_majority {
            source.push(entry(schema::WITHOUT_MAJORITY, "1"));
        }
        let mut small_buckets = vec![
            (schema::META, meta),
            (schema::LEASES, leases(store)),
            (schema::AUTH, auth),
            (schema::USERS, users(&account_list)),
            (schema::ROLES, roles(&account_list)),
            (schema::CLUSTER, source),
        ];
        small_buckets.extend(schema::MEMBER_BUCKETS.map(|name| (name, Vec::new())));
        let small_buckets = small_buckets
            .into_iter()
            .map(|(name, entries)| (name, entries.into()))
            .collect();
        Self {
            changes: contents.export(),
            revision: contents.revision(),
            small_buckets,
        }
    }

    pub(super) fn buckets(&self) -> Vec<Bucket> {
        let small_buckets = self.small_buckets.iter().cloned().map(|(name, entries)| {
            Bucket::new(name, (0..entries.len()).map(move |at| entries[at].clone()))
        });
        small_buckets
            .chain([Bucket::new(
                schema::KEYS,
                keys(self.changes.clone(), self.revision),
            )])
            .collect()
    }
}

fn entry(key: &[u8], value: impl Into<Bytes>) -> Entry {
    (Bytes::copy_from_slice(key), value.into())
}

/// Returns the entries of the bucket `key`. etcd's tools take the store's revision from the last
/// entry. If an imported store has no change at its newest revision, a tombstone with an empty key
/// is added there.
fn keys(mut changes: Export, newest: Revision) -> impl Iterator<Item = Entry> + Send {
    let mut last = RevisionKey {
        revision: Revision::FIRST,
        ..RevisionKey::default()
    };
    iter::from_fn(move || {
        let (revision, is_delete, pair) = match changes.next() {
            Some(event) => (event.now.mod_revision, event.is_delete, record(&event)),
            None if last.revision < newest => (newest, true, KeyValue::default()),
            None => return None,
        };
        let sub_revision = if revision == last.revision {
            last.sub_revision + 1
        } else {
            0
        };
        last = RevisionKey {
            revision,
            sub_revision,
            is_delete,
        };
        Some((last.encode(), pair.encode_to_vec().into()))
    })
}

/// Returns the record that etcd stores for a change. The record of a delete has only the key.
fn record(event: &Event) -> KeyValue {
    let pair = &event.now;
    let key = event.now.key.clone();
    if event.is_delete {
        return KeyValue {
            key,
            ..KeyValue::default()
        };
    }
    KeyValue {
        key,
        create_revision: to_i64(pair.create_revision.0),
        mod_revision: to_i64(pair.mod_revision.0),
        version: to_i64(pair.version),
        value: pair.value.clone(),
        lease: pair.lease.map_or(0, |lease| lease.0),
    }
}

fn leases(store: &Store) -> Vec<Entry> {
    let leases = store.leases().filter_map(|id| {
        let lease = Lease {
            id: id.0,
            ttl_seconds: to_i64(store.lease(id)?.ttl_seconds),
        };
        Some(entry(&id.0.to_be_bytes(), lease.encode_to_vec()))
    });
    let mut leases: Vec<_> = leases.collect();
    leases.sort(); // in byte order, the negative IDs that etcd permits come last
    leases
}

fn users(account_list: &AccountList) -> Vec<Entry> {
    let users = account_list.users.iter().map(|(name, listed)| {
        let ListedUser { password, roles } = listed;
        let user = User {
            name: name.clone(),
            password: password.clone().map_or_default(|hash| hash.0),
            roles: roles.iter().cloned().collect(),
            options: Some(UserAddOptions {
                no_password: password.is_none(),
            }),
        };
        entry(name.as_bytes(), user.encode_to_vec())
    });
    users.collect()
}

fn roles(account_list: &AccountList) -> Vec<Entry> {
    let roles = account_list.roles.iter().map(|(name, permitted)| {
        let permissions = permitted.iter().map(|((key, range_end), access)| {
            let kind = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            Permission {
                perm_type: kind.into(),
                key: key.clone(),
                range_end: range_end.clone(),
            }
        });
        let role = Role {
            name: name.clone(),
            permissions: permissions.collect(),
        };
        entry(name.as_bytes(), role.encode_to_vec())
    });
    roles.collect()
}
