//! [`Imported`]: builds the state from etcd's buckets. The result depends only on the file, so
//! every member starts with the same state.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek};

use prost::Message;
use quorate_coordination::{Import, KeyValue, LeaseId, Revision, Store};
use sha2::{Digest, Sha256};

use super::bolt::Reader;
use super::schema::{self, Lease, RevisionKey, Role, User};
use super::warnings::dropped_alarm;
use super::{damaged, invalid_data, not_a_snapshot};
use crate::accounts::{Access, AccountList, Accounts, Hidden, ListedUser};
use crate::state::{Alarm, State};
use crate::wire;
use crate::wire::permission::Type;

/// The state read from an etcd database.
pub(super) struct Imported {
    pub(super) state: State,
    /// The cluster's name, if this server wrote the file.
    pub(super) cluster: Option<String>,
    /// Warnings for the operator.
    pub(super) warnings: Vec<String>,
}

impl Imported {
    /// Reads all buckets. `hash` is the hash of the whole database.
    pub(super) fn read(mut reader: Reader<impl Read + Seek>, hash: &[u8]) -> io::Result<Self> {
        if !reader.has(schema::KEYS) || !reader.has(schema::META) {
            return Err(not_a_snapshot());
        }
        let mut state = State::default();
        let mut warnings = Vec::new();
        let mut cluster = None;
        state.store = store(&mut reader, &mut warnings)?;
        state.accounts = accounts(&mut reader, hash)?.into();
        reader.read(schema::CLUSTER, |key, value| {
            if key == schema::CLUSTER_NAME {
                cluster = String::from_utf8(value.to_vec()).ok();
            }
            Ok(())
        })?;
        warn_of_rest(&mut reader, &mut warnings)?;
        Ok(Self {
            state,
            cluster,
            warnings,
        })
    }
}

/// Warns about the alarms, and about the buckets that remain after the import. The old members need
/// no warning, because every restore replaces them.
fn warn_of_rest(
    reader: &mut Reader<impl Read + Seek>,
    warnings: &mut Vec<String>,
) -> io::Result<()> {
    reader.read(schema::ALARMS, |record, _| {
        let raised: wire::AlarmMember = decode("an alarm", record)?;
        warnings.push(dropped_alarm(Alarm {
            member: raised.member_id,
            kind: raised.alarm,
        }));
        Ok(())
    })?;
    for name in reader.unread() {
        if !schema::MEMBER_BUCKETS.map(str::as_bytes).contains(&name) {
            warnings.push(format!(
                "its bucket \"{}\" is unknown, and is not carried over",
                name.escape_ascii()
            ));
        }
    }
    Ok(())
}

fn decode<M: Message + Default>(what: &str, record: &[u8]) -> io::Result<M> {
    M::decode(record).map_err(|error| damaged(format!("{what} cannot be read ({error})")))
}

fn revision_key(bytes: &[u8]) -> io::Result<RevisionKey> {
    RevisionKey::decode(bytes).ok_or_else(|| damaged("a revision cannot be read"))
}

/// Returns the oldest readable revision. A scheduled compaction counts too: etcd has acknowledged
/// it, and may have started it.
fn compacted(reader: &mut Reader<impl Read + Seek>) -> io::Result<Revision> {
    let mut compacted = Revision::ZERO;
    reader.read(schema::META, |key, value| {
        if schema::COMPACTIONS.contains(&key) {
            compacted = compacted.max(revision_key(value)?.revision);
        } else if key == schema::STORAGE_VERSION && !value.is_empty() && !value.starts_with(b"3.") {
            let version = value[..value.len().min(20)].escape_ascii();
            return Err(invalid_data(format!(
                "it is a snapshot of etcd {version}, and this program reads only snapshots of etcd 3"
            )));
        }
        Ok(())
    })?;
    Ok(compacted)
}

/// Builds the store from the buckets of the leases and the keys.
fn store(reader: &mut Reader<impl Read + Seek>, warnings: &mut Vec<String>) -> io::Result<Store> {
    let compacted = compacted(reader)?;
    let mut import = Import::new(compacted);
    let mut newest = Revision::ZERO;
    let mut ttls = BTreeMap::new();
    reader.read(schema::LEASES, |_, record| {
        let Lease { id, ttl_seconds } = decode("a lease", record)?;
        let ttl_seconds = u64::try_from(ttl_seconds).unwrap_or(0);
        import.lease(LeaseId(id), ttl_seconds);
        ttls.insert(id, ttl_seconds);
        Ok(())
    })?;
    reader.read(schema::KEYS, |at, record| {
        let RevisionKey {
            revision,
            is_delete,
            ..
        } = revision_key(at)?;
        let pair: wire::KeyValue = decode("a key", record)?;
        newest = revision;
        let imported = match (pair.key.is_empty(), is_delete) {
            // An empty key only advances the revision, as after
            // `etcdutl snapshot restore --bump-revision`.
            (true, _) => Ok(()),
            (false, true) => import.delete(pair.key, revision),
            (false, false) => import.put(put_at(revision, pair)?),
        };
        imported.map_err(|failure| damaged(failure.0))
    })?;
    let store = import.finish(newest);
    let oldest = store.contents().compacted();
    let missing_leases = store
        .leases()
        .filter(|id| !ttls.contains_key(&id.0))
        .count();
    let changed_leases = ttls
        .iter()
        .filter(|(id, ttl)| {
            store.lease(LeaseId(**id)).map(|lease| lease.ttl_seconds) != Some(**ttl)
        })
        .count();
    if oldest > compacted {
        warnings.push(format!(
            "its history has gaps, so it was compacted at revision {oldest}"
        ));
    }
    if missing_leases > 0 {
        warnings.push(format!(
            "its keys name {missing_leases} leases that it lacks; these now last until they are revoked"
        ));
    }
    if changed_leases > 0 {
        warnings.push(format!(
            "{changed_leases} of its leases have a TTL outside of this server's limits, and get the nearest valid TTL"
        ));
    }
    Ok(store)
}

/// Validates and converts the record of a put that the file has under `revision`.
fn put_at(revision: Revision, pair: wire::KeyValue) -> io::Result<KeyValue> {
    let numbers = [pair.create_revision, pair.mod_revision, pair.version];
    let [create, modified, version] = numbers.map(|number| u64::try_from(number).unwrap_or(0));
    if modified != revision.0 || !(1..=modified).contains(&create) || version == 0 {
        return Err(damaged(format!(
            "a key of revision {revision} has an invalid revision or version"
        )));
    }
    let create_revision = Revision(create);
    let lease = Some(LeaseId(pair.lease)).filter(|id| id.0 != 0);
    Ok(KeyValue {
        key: pair.key,
        value: pair.value,
        create_revision,
        mod_revision: revision,
        version,
        lease,
    })
}

/// Builds the users and roles. `hash` is the database's hash, from which the token signing key is
/// derived.
fn accounts(reader: &mut Reader<impl Read + Seek>, hash: &[u8]) -> io::Result<Accounts> {
    let mut is_enabled = false;
    let mut revision = 0;
    let mut account_list = AccountList::default();
    reader.read(schema::AUTH, |key, value| {
        let unreadable = || damaged("the state of authentication cannot be read");
        match (key, value) {
            (schema::AUTH_ENABLED, [flag @ (0 | 1)]) => is_enabled = *flag == 1,
            (schema::AUTH_ENABLED, _) => return Err(unreadable()),
            (schema::AUTH_REVISION, _) => {
                let number = value.try_into().ok().map(i64::from_be_bytes);
                revision = number
                    .and_then(|number| u64::try_from(number).ok())
                    .ok_or_else(unreadable)?;
            }
            _ => {}
        }
        Ok(())
    })?;
    // Derive the token signing key from the file, because all members must start with the same key.
    // That key verifies no token, and the first login replaces it: see
    // `services/auth/signing_key.rs`.
    let mut key = Sha256::new_with_prefix(b"quorate-etcd: the key of tokens").chain_update(hash);
    reader.read(schema::USERS, |_, record| {
        key.update(record);
        let User {
            name,
            password,
            roles,
            options,
        } = decode("a user", record)?;
        let has_password =
            !password.is_empty() && !options.is_some_and(|options| options.no_password);
        let user = ListedUser {
            password: has_password.then_some(Hidden(password)),
            roles: roles.into_iter().collect(),
        };
        account_list.users.insert(name, user);
        Ok(())
    })?;
    reader.read(schema::ROLES, |_, record| {
        let Role { name, permissions } = decode("a role", record)?;
        let mut permitted = BTreeMap::new();
        for permission in permissions {
            let access = match Type::try_from(permission.perm_type).map_err(damaged)? {
                Type::Read => Access::Read,
                Type::Write => Access::Write,
                Type::Readwrite => Access::ReadWrite,
            };
            // etcd may list a range twice, and then grants both kinds of access.
            let listed = permitted
                .entry((permission.key, permission.range_end))
                .or_insert(access);
            if *listed != access {
                *listed = Access::ReadWrite;
            }
        }
        account_list.roles.insert(name, permitted);
        Ok(())
    })?;
    let key = is_enabled.then(|| Hidden(<[u8; 32]>::from(key.finalize())));
    Accounts::from_list(account_list, revision, key).map_err(|_| {
        damaged("authentication is enabled, but there is no user root with the role root")
    })
}
