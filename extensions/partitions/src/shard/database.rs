//! [`ShardDatabase`]: a shard whose state is on disk. It commits its own records in the
//! transactions of the user's database, so a crash never separates them from the user's data.
//!
//! ```text
//!  key u32::MAX            the head record, see `shard::format`
//!  key u32::MAX - 1 - n    bucket n of the responses
//!  key 0x6000_0000..       the pages of the idempotency keys and of their responses
//! ```
//!
//! The node's own records count up from key 0.

use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::database::{
    Database, DigestFn, ExportFn, FIRST_RECORD_KEY, LastError, Records, Transaction,
};
use quorate_consensus_api::{Failure, Index, LogTime};
use quorate_lock::lock;
use quorate_node::internal::{Keys, StoredKeys};

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::{Applying, UserState};
use crate::shard::backend::Disk;
use crate::shard::format::{Head, decode_head, encode_head};
use crate::shard::metadata::Metadata;
use crate::shard::request::ShardCommand;
use crate::shard::responses::{BUCKETS, Responses, damaged};
use crate::shard::usage::Usage;
use crate::shard::{Shard, Storage};

/// The key of the head record.
const HEAD_KEY: u32 = u32::MAX;
/// The distance between the records of the shard's idempotency keys and those of the node's keys.
const KEYS_OFFSET: u32 = 0x2000_0000;

/// The user's database, with the shard's own state.
struct ShardDatabase<S> {
    user: Arc<dyn Database<S>>,
    disk: Arc<dyn Disk<S>>,
    usage: Arc<Usage>,
    /// Locked during each call of a `DiskStateMachine` method, so it matches the database whenever
    /// it is unlocked, unless a change has failed.
    own: Mutex<OwnState>,
    /// The metadata of the last commit. Readers use it, so that they do not wait for a transaction.
    published: Mutex<Published>,
    /// Number of transactions that may have withdrawn or migrated keys. It rises before such a
    /// transaction is committed.
    changes: AtomicU64,
}

/// The shard's own replicated state.
#[derive(Default)]
pub(super) struct OwnState {
    pub(super) version: u32,
    pub(super) metadata: Metadata,
    pub(super) responses: Responses,
    pub(super) keys: Keys,
    /// The part of `keys` that the database holds.
    stored_keys: StoredKeys,
    /// Set during a change of the database, and after a change that has failed. The other fields
    /// may then differ from the database.
    is_changing: bool,
}

/// The shard's own state as readers see it.
#[derive(Clone, Default)]
struct Published {
    version: u32,
    metadata: Metadata,
    changes: u64,
}

/// A reader's link to the database of a shard.
pub(super) struct DiskView<S> {
    database: Arc<ShardDatabase<S>>,
    /// The number of changes that the reader's metadata includes.
    changes: u64,
}

/// Returns the user's database.
pub(crate) fn of<S: Partition>(state: &S) -> Result<Arc<dyn Database<S>>, Failure> {
    state
        .database()
        .ok_or_else(|| Failure("the state is not on disk".to_owned()))
}

/// Returns the shard whose database is that of `state`.
pub(crate) fn open<S: Partition>(state: S, disk: Arc<dyn Disk<S>>) -> Result<Shard<S>, Failure> {
    let user = of(&state)?;
    let own = OwnState::load(&*user)?.unwrap_or_default();
    let published = Mutex::new(own.published(0));
    let database = ShardDatabase {
        user,
        disk,
        usage: Arc::default(),
        own: Mutex::new(own),
        published,
        changes: AtomicU64::new(0),
    };
    Ok(Handle(Arc::new(database)).view())
}

/// Returns true if the database of `state` has never been written. The transaction of a shard's
/// first step stores the head record. The node's first record marks the database of any other
/// group.
pub(crate) fn is_unused<S: Partition>(state: &S) -> bool {
    let lacks = |key| {
        state
            .database()
            .is_some_and(|user| matches!(user.record(key), Ok(None)))
    };
    lacks(HEAD_KEY) && lacks(FIRST_RECORD_KEY)
}

impl<S: Partition> DiskView<S> {
    /// Returns false if a transaction may have withdrawn or migrated keys since this view was
    /// taken.
    pub(super) fn is_current(&self) -> bool {
        let mut is_current = self.database.changes.load(Ordering::SeqCst) == self.changes;
        is_current |= mutated("shard/read-during-release");
        is_current
    }

    pub(super) fn disk(&self) -> &dyn Disk<S> {
        &*self.database.disk
    }

    pub(super) fn shared_disk(&self) -> Arc<dyn Disk<S>> {
        self.database.disk.clone()
    }

    pub(super) fn database(&self) -> Arc<dyn Database<Shard<S>>> {
        Arc::new(Handle(self.database.clone()))
    }

    /// Runs `read` between two transactions. Fails after a failed transaction, because the reader
    /// may run before the node has stopped.
    pub(super) fn between_commits<T>(
        &self,
        read: impl FnOnce(&OwnState, &dyn Database<S>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let own = lock(&self.database.own);
        if own.is_changing {
            return Err(Failure("the replica's database has failed".to_owned()));
        }
        read(&own, &*self.database.user)
    }
}

impl OwnState {
    /// Reads the records, or returns `None` if the database has none.
    fn load<S: Partition>(user: &dyn Database<S>) -> Result<Option<Self>, Failure> {
        let Some(head) = user.record(HEAD_KEY)? else {
            return Ok(None);
        };
        let Head {
            version,
            metadata,
            times,
            keys: stored_keys,
        } = decode_head(&head)?;
        let mut keys = Keys::default();
        let page = |key| {
            let record = user.record(key + KEYS_OFFSET)?;
            record.map(Bytes::from).ok_or_else(damaged)
        };
        keys.load(&stored_keys, page, |_| damaged())?;
        let mut responses = Responses::with_times(times);
        if !times.is_unused() {
            for bucket in 0..BUCKETS {
                if let Some(bytes) = user.record(bucket_key(bucket))? {
                    responses.insert_bucket(&bytes)?;
                }
            }
        }
        // The loaded buckets are stored already, so they do not count as changed.
        drop(responses.take_changed_buckets());
        Ok(Some(Self {
            version,
            metadata,
            responses,
            keys,
            stored_keys,
            is_changing: false,
        }))
    }

    /// Returns the head record with the `stored_keys`, and the records of `buckets`.
    fn records(&self, buckets: impl Iterator<Item = u32>, stored_keys: &StoredKeys) -> Records {
        let head = encode_head(
            self.version,
            &self.metadata,
            self.responses.times(),
            stored_keys,
        );
        let buckets =
            buckets.map(|bucket| (bucket_key(bucket), self.responses.encode_bucket(bucket)));
        buckets.chain([(HEAD_KEY, head)]).collect()
    }

    fn published(&self, changes: u64) -> Published {
        Published {
            version: self.version,
            metadata: self.metadata.clone(),
            changes,
        }
    }
}

/// Returns the pages of `keys` that have changed since `stored`, and updates `stored`.
fn key_records(keys: &Keys, stored: &mut StoredKeys) -> Records {
    let pages = keys.changed_records(stored).into_iter();
    pages.map(|(key, page)| (key + KEYS_OFFSET, page)).collect()
}

const fn bucket_key(bucket: u32) -> u32 {
    HEAD_KEY - 1 - bucket
}

/// The node's access to a [`ShardDatabase`].
struct Handle<S>(Arc<ShardDatabase<S>>);

impl<S: Partition> Handle<S> {
    fn publish(&self, own: &OwnState) {
        *lock(&self.0.published) = own.published(self.0.changes.load(Ordering::SeqCst));
    }

    /// Calls the user's database, which expects one call at a time.
    fn call<T>(&self, call: impl FnOnce(&OwnState, &dyn Database<S>) -> T) -> T {
        call(&lock(&self.0.own), &*self.0.user)
    }
}

impl<S: Partition> Database<Shard<S>> for Handle<S> {
    fn view(&self) -> Shard<S> {
        // Read the metadata first, so that the database is at least as new.
        let Published {
            version,
            metadata,
            changes,
        } = lock(&self.0.published).clone();
        let storage = Storage::Disk(DiskView {
            database: self.0.clone(),
            changes,
        });
        Shard {
            metadata,
            state: self.0.user.view(),
            version,
            usage: self.0.usage.clone(),
            storage,
        }
    }

    fn initial_digest(&self) -> Option<[u8; 16]> {
        self.0.user.initial_digest()
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure> {
        self.call(|_, user| user.record(key))
    }

    fn commit(&self, version: u32, transaction: Transaction<'_, Shard<S>>) -> Result<(), Failure> {
        let ShardDatabase {
            user,
            disk,
            usage,
            own,
            changes,
            ..
        } = &*self.0;
        let own = &mut *lock(own);
        let old_version = own.version;
        let old_metadata = own.metadata.clone();
        let old_times = own.responses.times();
        let old_keys = own.stored_keys.clone();
        own.is_changing = true;
        own.version = version;
        user.commit(version, &mut |execute| {
            let OwnState {
                metadata,
                responses,
                keys,
                ..
            } = own;
            let mut withdraws_keys = false;
            let mut records = transaction(&mut |at, command: ShardCommand<S::Command>| {
                withdraws_keys |= command.withdraws_keys();
                let user = UserState::Disk {
                    execute: &mut *execute,
                    disk: &**disk,
                };
                Applying {
                    at,
                    metadata,
                    responses,
                    keys,
                    usage,
                    user,
                }
                .apply(command)
            })?;
            let outdates_views = withdraws_keys || version != old_version;
            changes.fetch_add(outdates_views.into(), Ordering::SeqCst);
            let mut buckets: Vec<u32> = own.responses.take_changed_buckets().collect();
            if mutated("shard/buckets-not-stored") {
                buckets.clear();
            }
            records.extend(key_records(&own.keys, &mut own.stored_keys));
            if !buckets.is_empty()
                || own.stored_keys != old_keys
                || own.version != old_version
                || own.metadata != old_metadata
                || own.responses.times() != old_times
            {
                records.extend(own.records(buckets.into_iter(), &own.stored_keys));
            }
            Ok(records)
        })?;
        own.is_changing = false;
        self.publish(own);
        Ok(())
    }

    fn flush(&self, applied: Index) -> Result<(), Failure> {
        self.call(|_, user| user.flush(applied))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, ShardCommand<S::Command>)>, Failure> {
        self.call(|own, user| {
            Ok(user
                .next_timer()?
                .and_then(|timer| own.metadata.served_timer::<S>(timer)))
        })
    }

    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure> {
        let own = &mut *lock(&self.0.own);
        own.is_changing = true;
        self.0.changes.fetch_add(1, Ordering::SeqCst);
        self.0.user.replace(index, version, from, records)?;
        let in_memory = || {
            Failure(
                "the snapshot belongs to a partition in memory, which cannot move to disk"
                    .to_owned(),
            )
        };
        *own = OwnState::load(&*self.0.user)?.ok_or_else(in_memory)?;
        self.0.usage.count_replacement();
        self.publish(own);
        Ok(())
    }

    fn export(&self) -> Result<ExportFn, Failure> {
        self.call(|own, user| {
            let buckets = (0..BUCKETS).filter(|_| !own.responses.times().is_unused());
            // The copy may place the pages in other records than this database does.
            let mut stored_keys = StoredKeys::default();
            let pages = key_records(&own.keys, &mut stored_keys);
            let mut records = own.records(buckets, &stored_keys);
            records.extend(pages);
            self.0.disk.export_with(&user.view(), own.version, records)
        })
    }

    fn export_bytes(&self, database_bytes: u64) -> u64 {
        self.0.user.export_bytes(database_bytes)
    }

    fn digest_view(&self) -> Result<DigestFn, Failure> {
        self.call(|_, user| user.digest_view())
    }

    fn directory(&self) -> &Path {
        self.0.user.directory()
    }

    fn last_error(&self) -> LastError {
        self.0.user.last_error()
    }

    fn cancellation(&self) -> Cancellation {
        self.0.user.cancellation()
    }
}
