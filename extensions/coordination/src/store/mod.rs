//! [`Store`]: the replicated state machine.

pub(crate) mod export;
mod format;
pub(crate) mod import;
pub(crate) mod lease_timer;
pub(crate) mod leases;
mod plan;
#[cfg(test)]
mod tests;
mod write_txn;

use std::io::Read;
use std::time::Duration;

use quorate_consensus_api::{ApplyContext, Failure, Index, LogTime, StateMachine};

use crate::command::{Answer, Command, Done};
use crate::contents::Contents;
use crate::history::Gap;
use crate::lease_id::LeaseId;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::size::{EVENT_BYTES, LEASE_BYTES};
pub use crate::store::format::StoreSnapshot;
use crate::store::leases::{LeaseClock, Leases, TTL_SECONDS_MAX, TTL_SECONDS_MIN};
use crate::store::plan::{Plan, ReadLimits};
use crate::store::write_txn::WriteTxn;
use crate::transaction::limits::OPERATIONS_MAX;
use crate::transaction::{Transaction, TransactionAnswer};
use crate::watch::Watches;

/// Number of compacted events that each command reclaims, in addition to twice the number of events
/// that it creates.
const RECLAIMED_MIN: usize = 32;
/// Maximum number of leases that expire per command. The store's timer expires the remaining
/// leases.
const EXPIRATIONS_MAX: usize = 100;
/// The state machine version that added deletes of any size, and read limits that grow with the
/// store.
const LARGE_TRANSACTIONS: u32 = 1;
/// The state machine version that added grants of negative lease IDs.
const NEGATIVE_LEASE_IDS: u32 = 1;

/// The replicated [`StateMachine`]: keys with their history, and leases.
///
/// To read, clone the [`contents`](Self::contents), which is cheap, and search the clone:
///
/// ```no_run
/// # use quorate_coordination::{RangeQuery, Store};
/// # fn read(store: &Store) {
/// let contents = store.contents().clone(); // within `Node::read`
/// let response = contents.range(&RangeQuery::new("leader")); // outside
/// # }
/// ```
///
/// A state machine that contains a store must map its own agreed version to a version of the store,
/// and pass that to [`version_agreed`](StateMachine::version_agreed). Version 1 adds deletes of any
/// size, higher read limits, and negative lease IDs. It must also pass on
/// [`cluster_restored`](StateMachine::cluster_restored).
#[derive(Clone, Default, Debug)]
pub struct Store {
    contents: Contents,
    leases: Leases,
    /// The version that the members have agreed on. The node sets it again after each restore.
    version: u32,
    /// Not replicated.
    watches: Watches,
}

impl StateMachine for Store {
    type Command = Command;
    type Response = Answer;
    type Snapshot = StoreSnapshot;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Answer {
        self.apply_with_limit(at, command, OPERATIONS_MAX)
    }

    /// Returns a timer that is due at once while more leases have expired than the last command
    /// could end.
    ///
    /// The timer never advances the lease clock, so [`keep_time`](crate::keep_time) is still
    /// needed. A timer counts log time, which follows wall clocks and may jump, so a lease could
    /// end early. Only a member can measure the time that has really passed, and the command of a
    /// timer cannot carry a measurement.
    fn next_timer(&self) -> Option<(LogTime, Command)> {
        // A tick would advance a lease clock that still follows log time.
        let has_backlog = self.leases.is_monotonic() && self.leases.first_expired().is_some();
        has_backlog.then_some((LogTime::ZERO, Command::Tick))
    }

    /// Returns true for the commands that advance time, with which a client could end the leases
    /// of other clients early.
    fn is_internal_command(command: &Command) -> bool {
        matches!(
            command,
            Command::Tick | Command::Elapsed { .. } | Command::Expire { .. }
        )
    }

    fn snapshot(&self) -> StoreSnapshot {
        StoreSnapshot(self.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let watches = self.watches.clone();
        let next_serial = self.leases.next_serial;
        // Free the old keys and their history first, so that the node never holds two states.
        watches.suspend();
        self.contents = Contents::default();
        self.leases = Leases::default();
        *self = Self {
            watches,
            ..format::read(from, next_serial)?
        };
        self.watches.reset(&self.contents);
        Ok(())
    }

    fn machine_version(&self) -> u32 {
        LARGE_TRANSACTIONS
    }

    fn version_needed(command: &Command) -> u32 {
        match command {
            Command::Grant {
                lease: Some(lease), ..
            } if lease.0 < 0 => NEGATIVE_LEASE_IDS,
            _ => 0,
        }
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
    }

    /// Moves the revision above every revision of the old cluster, so that no fencing token
    /// repeats. The skipped revisions count as compacted, so a watcher that has seen a lost change
    /// fails. The earlier history stays readable.
    fn cluster_restored(&mut self, start: Index) {
        let last = self.contents.revision();
        let start = Revision(Index(last.next().0).skip_issued(start).0);
        self.contents.skip(Gap { last, start });
        self.watches.reset(&self.contents);
    }

    fn proofread(_version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        format::read(from, 0).map(drop)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.contents.digest().wrapping_add(self.leases.digest()))
    }
}

impl Store {
    /// Returns the keys at every revision since the last compaction.
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Returns an estimate of the memory that the keys, the uncompacted history and the leases
    /// take, in bytes.
    ///
    /// All replicas have the same size after the same command, so a state machine may reject
    /// commands by it. A compaction lowers the size at once. Later commands free the compacted
    /// memory at least as fast as they add data.
    pub fn size_bytes(&self) -> u64 {
        self.contents.size_bytes() + self.leases.len() as u64 * LEASE_BYTES
    }

    /// Returns a handle for watching the changes of this store.
    pub fn watches(&self) -> Watches {
        self.watches.clone()
    }

    /// Returns the response that `transaction` would get now, without changing the store. A
    /// read-only transaction thus needs no log entry.
    ///
    /// # Errors
    /// The [`Refusal`] that the transaction would get if it were proposed.
    pub fn preview(&self, transaction: &Transaction) -> Result<TransactionAnswer, Refusal> {
        self.preview_with_limit(transaction, OPERATIONS_MAX)
    }

    /// Returns the response like [`preview`](Self::preview), for a transaction of up to
    /// `operations_max` operations instead of 128.
    ///
    /// # Errors
    /// The [`Refusal`] that [`apply_with_limit`](Self::apply_with_limit) would return.
    pub fn preview_with_limit(
        &self,
        transaction: &Transaction,
        operations_max: usize,
    ) -> Result<TransactionAnswer, Refusal> {
        let mut contents = self.contents.clone();
        let mut leases = self.leases.clone();
        let plan = self.plan(transaction, operations_max)?;
        Ok(WriteTxn::new(&mut contents, &mut leases).transact(transaction, plan))
    }

    /// Applies a command whose transaction may have `operations_max` operations instead of 128. All
    /// replicas must pass the same limit.
    ///
    /// # Errors
    /// The reason why the command was rejected.
    pub fn apply_with_limit(
        &mut self,
        at: ApplyContext,
        command: Command,
        operations_max: usize,
    ) -> Answer {
        let before = self.contents.revision();
        let added_bytes = command.added_bytes_max();
        let response = self.execute(at, command, operations_max);
        let created: usize = self
            .contents
            .changes_from(before.next())
            .map(|(_, events)| events.len())
            .sum();
        // Reclaim faster than the history grows, so that the compacted part is eventually freed.
        // Free at least as many bytes as the command adds, so that large values do not pile up on
        // top of many small compacted events.
        let long_lists = self
            .contents
            .reclaim(RECLAIMED_MIN + 2 * created + (added_bytes / EVENT_BYTES) as usize);
        self.watches.dispatch(&self.contents);
        // Freeing a large delete takes long, so it must not happen under the lock of the watches.
        drop(long_lists);
        response
    }

    /// Frees the pairs that the compaction revision has deleted. Its events remain, without
    /// [`Event::before`](crate::Event::before). All replicas must call this method after the same
    /// command.
    ///
    /// A state machine with a quota calls this method after each compaction. Otherwise a large
    /// delete would keep the store full until a later revision is compacted, and a full store may
    /// be unable to create that revision.
    pub fn free_compacted_deletes(&mut self) {
        if let Some(events) = self.contents.free_compacted_deletes() {
            self.watches
                .replace_events(self.contents.compacted(), events);
        }
    }

    /// Validates `transaction` by the rules of the agreed version, and chooses its branches.
    fn plan(&self, transaction: &Transaction, operations_max: usize) -> Result<Plan, Refusal> {
        let limits = if self.version >= LARGE_TRANSACTIONS {
            ReadLimits::growing_with(&self.contents)
        } else {
            ReadLimits::FIXED
        };
        Plan::new(
            transaction,
            &self.contents,
            &self.leases,
            operations_max,
            limits,
        )
    }

    /// Advances the lease clock, ends the expired leases, and then executes `command`.
    fn execute(&mut self, at: ApplyContext, command: Command, operations_max: usize) -> Answer {
        match command {
            Command::Elapsed {
                since_ms,
                waited_ms,
            } => self.leases.elapse(since_ms, waited_ms),
            _ => self.leases.advance(at.time),
        }
        let newest = self.contents.revision();
        self.expire_leases();
        match command {
            Command::Transaction(transaction) => {
                let plan = self.plan(&transaction, operations_max)?;
                let txn = WriteTxn::new(&mut self.contents, &mut self.leases);
                Ok(Done::Transaction(txn.transact(&transaction, plan)))
            }
            // The client cannot know the revisions that `expire_leases` has just created.
            Command::Compact(revision) if revision > newest => Err(Refusal::Future {
                asked: revision,
                newest,
            }),
            Command::Compact(revision) => {
                self.contents.compact(revision)?;
                Ok(Done::Revision(self.contents.revision()))
            }
            Command::Grant { lease, ttl_seconds } => self.grant(at, lease, ttl_seconds),
            Command::Revoke(lease) => self.revoke(lease),
            Command::Renew(leases) => {
                let revision = self.contents.revision();
                let ttls_seconds = leases
                    .into_iter()
                    .map(|lease| self.leases.renew(lease))
                    .collect();
                Ok(Done::Renewed {
                    revision,
                    ttls_seconds,
                })
            }
            Command::Expire { read_at_ms, leases } => {
                for lease in leases {
                    if self.leases.is_renewed_before(lease, read_at_ms) {
                        self.end_lease(lease);
                    }
                }
                Ok(Done::Revision(self.contents.revision()))
            }
            Command::Tick | Command::Elapsed { .. } => Ok(Done::Revision(self.contents.revision())),
        }
    }
}

/// Leases.
impl Store {
    /// Returns the TTL, remaining TTL and keys of a lease, or `None` if the lease has ended.
    pub fn lease(&self, lease: LeaseId) -> Option<LeaseStatus> {
        let found = self.leases.get(lease)?;
        Some(LeaseStatus {
            ttl_seconds: found.ttl_seconds,
            left_seconds: self.leases.left_seconds(found),
            keys: found.keys.iter().cloned().collect(),
        })
    }

    /// Returns all leases with their remaining TTLs, starting with the lease that expires first.
    /// The order of leases with equal remaining TTLs may differ between replicas.
    pub fn leases_by_expiry(&self) -> Vec<(LeaseId, Duration)> {
        self.leases.by_expiry()
    }

    /// Restarts the TTL of a lease for the new leader of `term`, so that the holder has time to
    /// reach another member. Does nothing if the leader of another term has extended the lease since
    /// its last renewal, because repeated failovers would keep an abandoned lease alive.
    ///
    /// All replicas must call this method after the same command. Releases before 0.1.4 cannot read
    /// a snapshot with an extended lease, so that command needs a new version of the state machine.
    pub fn extend_lease(&mut self, lease: LeaseId, term: u64) {
        if self.lease_extended_in(lease).is_none_or(|it| it == term) {
            self.leases.renew(lease);
            self.leases.mark_extended(lease, term);
        }
    }

    /// Returns the term that has [extended](Self::extend_lease) a lease since its last renewal.
    pub fn lease_extended_in(&self, lease: LeaseId) -> Option<u64> {
        self.leases.get(lease)?.extended_in
    }

    /// Returns a reading of the clock by which leases expire, or `None` if there are no leases.
    pub fn lease_clock(&self) -> Option<LeaseClock> {
        self.leases.clock()
    }

    /// Returns true if the lease clock uses monotonic time instead of log time.
    pub(crate) fn uses_monotonic_time(&self) -> bool {
        self.leases.is_monotonic()
    }

    /// Returns the IDs of all leases that have not ended.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.iter().map(|(id, _)| id)
    }

    /// Grants the lease `lease`, or a lease with an unused ID if that is `None`.
    fn grant(&mut self, at: ApplyContext, lease: Option<LeaseId>, ttl_seconds: u64) -> Answer {
        if ttl_seconds > TTL_SECONDS_MAX {
            return Err(Refusal::LeaseTooLong {
                max_seconds: TTL_SECONDS_MAX,
            });
        }
        let lease = match lease {
            Some(lease) if lease.0 == 0 || (lease.0 < 0 && self.version < NEGATIVE_LEASE_IDS) => {
                return Err(Refusal::NoLease(lease));
            }
            Some(lease) if self.leases.get(lease).is_some() => {
                return Err(Refusal::LeaseExists(lease));
            }
            Some(lease) => lease,
            None => self.unused_lease_id(at),
        };
        let ttl_seconds = ttl_seconds.max(TTL_SECONDS_MIN);
        self.leases.grant(lease, ttl_seconds);
        Ok(Done::Granted {
            revision: self.contents.revision(),
            lease,
            ttl_seconds,
        })
    }

    /// Returns an unused lease ID. The ID also depends on the revision, because log indexes
    /// restart in a cluster that begins with an imported state, and the ID of an earlier lease must
    /// not be reused.
    fn unused_lease_id(&self, at: ApplyContext) -> LeaseId {
        let parts = [
            at.index.0,
            at.offset.into(),
            self.contents.revision().0,
            self.leases.clock_ms,
        ];
        let mix = |mixed: u64, part: &u64| {
            (mixed.rotate_left(23) ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        // Chosen IDs are positive, as in etcd, so the sign bit stays clear.
        let mut id = parts.iter().fold(0, mix) >> 1;
        while id == 0 || self.leases.get(LeaseId(id.cast_signed())).is_some() {
            id = (id + 1) & i64::MAX.cast_unsigned();
        }
        LeaseId(id.cast_signed())
    }

    fn revoke(&mut self, lease: LeaseId) -> Answer {
        if self.leases.get(lease).is_none() {
            return Err(Refusal::NoLease(lease));
        }
        self.end_lease(lease);
        Ok(Done::Revision(self.contents.revision()))
    }

    /// Removes expired leases and their keys, each lease in its own revision.
    fn expire_leases(&mut self) {
        for _ in 0..EXPIRATIONS_MAX {
            let Some(lease) = self.leases.first_expired() else {
                return;
            };
            self.end_lease(lease);
        }
    }

    /// Removes a lease and deletes its keys, in a single revision.
    fn end_lease(&mut self, lease: LeaseId) {
        let mut txn = WriteTxn::new(&mut self.contents, &mut self.leases);
        txn.end_lease(lease);
        txn.commit();
    }
}

/// The state of a lease that has not ended.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeaseStatus {
    /// The TTL, in seconds, counted from the last renewal.
    pub ttl_seconds: u64,
    /// The remaining TTL, in seconds.
    pub left_seconds: u64,
    /// The keys that are attached to the lease.
    pub keys: Vec<bytes::Bytes>,
}
