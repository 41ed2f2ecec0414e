//! [`Table`]: the public handle for transactions and reads.

use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Clock, GroupId, Payload, StartError, Time};
use quorate_memory::memory_limit_bytes;
use quorate_partitions::{KeyRange, Partitions, Span};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::access_set::{AccessSet, Probes, check_key};
use crate::bulk_load::BulkLoad;
use crate::config::TableConfig;
use crate::coordinator::{Coordinator, Turns};
use crate::error::Error;
use crate::hold::HistoryHold;
use crate::lock_report::{LockList, LockPlan};
use crate::mutation::mutated;
use crate::name::TransactionName;
use crate::protocol::HoldScope;
use crate::protocol::{Commit, TabletStatus};
use crate::range::shorten_bounds;
use crate::route::{Route, Router};
use crate::scan::Scan;
use crate::tablet::Tablet;
use crate::time::HybridTime;
use crate::transaction::Transaction;
use crate::view::{View, decode_stored};

/// A key-value table over many partitions, with serializable transactions. Cheap to clone.
///
/// Keep a `Table` on every host, including hosts that run no transactions. It resolves abandoned
/// locks, collects garbage and enforces the host's memory limits, until the last clone is dropped.
///
/// A partition with more than 65,536 keys or 80 MiB of history applies its commands on the host's
/// thread pool, which adds a thread switch to each commit.
///
/// # Hot keys
///
/// After its second conflict, a transaction waits in a queue for each contended key. The
/// partition's log orders the hosts that wait for a key. The first host runs its waiting
/// transactions, oldest first, and then goes to the end of the queue. A queue only decides who
/// tries next: every commit is still validated.
///
/// Up to 16 consecutive commits of a host share a round of consensus. For a named transaction, this
/// requires that the name's key is in the partition of the hot key.
///
/// A dead host loses its place within about twice `lock_timeout`. A closure that hangs loses its
/// turn after `lock_timeout` plus twice its longest earlier run, and so does a remote client that
/// has died. A dead client that is still waiting loses its place within a quarter of
/// `lock_timeout`.
///
/// A transaction queues for at most 64 keys. A partition has at most 1,024 queues, each with at
/// most 1,024 hosts. Beyond these limits, transactions retry with a backoff.
#[derive(Clone)]
pub struct Table {
    coordinator: Arc<Coordinator>,
    /// The flush task, the sweeper, and the task that serves the queues of contended keys. Dropping
    /// the set aborts them.
    _tasks: Arc<JoinSet<()>>,
}

impl Table {
    /// Opens the table in `partitions`, with the default options.
    ///
    /// # Errors
    /// [`StartError::NoRuntime`] outside a tokio runtime.
    pub fn new(partitions: Partitions<Tablet>) -> Result<Self, StartError> {
        Self::with_config(partitions, TableConfig::default())
    }

    /// Opens the table in `partitions`, with the given options.
    ///
    /// # Errors
    /// [`StartError::NoRuntime`] outside a tokio runtime; [`StartError::Options`] for invalid
    /// options.
    pub fn with_config(
        partitions: Partitions<Tablet>,
        config: TableConfig,
    ) -> Result<Self, StartError> {
        let clock = partitions.clock();
        let config = config.within_memory(memory_limit_bytes());
        Self::start(Box::new(Router::new(partitions)), clock, config)
    }

    pub(crate) fn start(
        route: Box<dyn Route>,
        clock: Arc<dyn Clock>,
        config: TableConfig,
    ) -> Result<Self, StartError> {
        config.check()?;
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let problem = "cannot be drawn: the system gives no random numbers; allow this process the call getrandom";
        let seed = config.seed.map_or_else(getrandom::u64, Ok);
        let seed = seed.map_err(|_| StartError::Options {
            field: "seed",
            problem: problem.into(),
        })?;
        let coordinator = Arc::new(Coordinator::new(
            route,
            clock,
            config,
            seed,
            runtime.clone(),
        ));
        let mut tasks = JoinSet::new();
        tasks.spawn_on(coordinator.clone().run_flush_task(), &runtime);
        tasks.spawn_on(coordinator.clone().sweep(), &runtime);
        tasks.spawn_on(coordinator.clone().serve_queues(), &runtime);
        Ok(Self {
            coordinator,
            _tasks: Arc::new(tasks),
        })
    }

    pub(crate) const fn coordinator(&self) -> &Arc<Coordinator> {
        &self.coordinator
    }

    /// Runs `work` as a serializable transaction: either all its writes are applied or none. If
    /// `work` returns an error, none are.
    ///
    /// `work` runs again after each conflict, and only its last run counts, so it should have no
    /// side effects. An earlier run may read an inconsistent state; its result is discarded, even
    /// if it is an error. Transactions that keep conflicting on a key take turns, oldest first.
    ///
    /// Dropping the future leaves the outcome unknown, with no name to look it up by: see
    /// [`transact_as`](Self::transact_as).
    ///
    /// # Errors
    /// The error of `work`, or an [`Error`].
    pub async fn transact<T, E>(
        &self,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E>
    where
        T: Payload,
        E: From<Error>,
    {
        self.run(None, work).await?
    }

    /// Runs `work` like [`transact`](Self::transact), but at most once per name. If a transaction
    /// has committed under `name` on any host, returns its result and changes nothing. A client
    /// that got no response retries with the same name.
    ///
    /// If `work` returns an error, exceeds a limit or has a value that cannot be encoded, the name
    /// is withdrawn, so that no earlier call can commit afterwards.
    ///
    /// The call first asks the nearest replica for an earlier commit, which is one more round trip
    /// in a remote table.
    ///
    /// # Errors
    /// As [`transact`](Self::transact), and [`Error::Withdrawn`] or [`Error::Forgotten`].
    pub async fn transact_as<T, E>(
        &self,
        name: &TransactionName,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E>
    where
        T: Payload,
        E: From<Error>,
    {
        self.validate_name(name).await?;
        self.run(Some(name), work).await?
    }

    /// Returns a new name for [`transact_as`](Self::transact_as). The partition of the key
    /// `primary` decides the outcome. Pass a key that the transaction uses; any other key may
    /// involve an additional partition.
    pub fn name(&self, primary: impl AsRef<[u8]>) -> TransactionName {
        self.coordinator
            .name(Bytes::copy_from_slice(primary.as_ref()))
    }

    /// Returns the result of the transaction that has committed under `name`. `None` is final: the
    /// call withdraws the name, so nothing can commit under it later.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the primary partition does not respond; [`Error::Forgotten`] if
    /// the name has expired.
    pub async fn outcome<T: Payload>(&self, name: &TransactionName) -> Result<Option<T>, Error> {
        self.validate_name(name).await?;
        self.coordinator
            .withdraw(name, self.coordinator.deadline())
            .await?
            .map(decode_result)
            .transpose()
    }

    /// Reads a consistent snapshot of `keys`. The snapshot includes every commit to them that was
    /// acknowledged before this call, on any host. The read takes no locks, and concurrent writers
    /// do not restart it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition does not respond.
    pub async fn read(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<View, Error> {
        self.coordinator
            .read(&checked_keys(keys)?, self.coordinator.deadline())
            .await
    }

    /// Reads `keys` at `timestamp`. The result is the same on every host and at any time.
    ///
    /// The nearest replicas serve the read locally if their clocks have passed `timestamp`.
    /// Otherwise the read appends an entry in each partition, after which nothing commits at or
    /// before `timestamp`. With the clock-bound wait, a future `timestamp` is awaited first.
    ///
    /// # Errors
    /// As [`read`](Self::read); [`Error::Collected`] if `timestamp` is too old,
    /// [`Error::ClockAhead`] if it is too far in the future.
    pub async fn read_at(
        &self,
        timestamp: HybridTime,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<View, Error> {
        self.coordinator
            .read_at(timestamp, &checked_keys(keys)?, self.coordinator.deadline())
            .await
    }

    /// Starts a scan of `range` at a timestamp that includes every commit in the range that was
    /// acknowledged before this call, on any host.
    ///
    /// The scan must end before the history at its timestamp is collected. For a long scan, use
    /// [`hold`](Self::hold).
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition of the range does not respond.
    pub async fn scan(&self, range: KeyRange) -> Result<Scan, Error> {
        let timestamp = self
            .coordinator
            .timestamp_of(&range, self.coordinator.deadline())
            .await?;
        Ok(self.scan_at(timestamp, range))
    }

    /// Returns a scan of `range` at `timestamp`. Its pages are read as by
    /// [`read_at`](Self::read_at).
    pub fn scan_at(&self, timestamp: HybridTime, range: KeyRange) -> Scan {
        Scan::new(self.coordinator.clone(), timestamp, range)
    }

    /// Chooses a timestamp as [`scan`](Self::scan) does, and keeps `range` readable at that
    /// timestamp until the hold is dropped.
    ///
    /// # Errors
    /// As [`scan`](Self::scan); [`Error::Refused`] if a partition already has 16 holds, or its
    /// replicas have not agreed on their version.
    pub async fn hold(&self, range: KeyRange) -> Result<HistoryHold, Error> {
        HistoryHold::acquire(
            &self.coordinator,
            HoldScope {
                range: shorten_bounds(range),
                is_backup: false,
            },
        )
        .await
    }

    /// Returns the handle of the bulk load `id`. The ID must identify the loaded data, because a
    /// partition that has finished a load ignores later calls with the same ID.
    pub fn bulk_load(&self, id: u64) -> BulkLoad {
        BulkLoad::new(self.coordinator.clone(), id)
    }

    /// Returns the memory and the lock counts of the partition in which `span` begins. The nearest
    /// replica responds, even without a leader.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no replica responds.
    pub async fn tablet_status(&self, span: &Span) -> Result<TabletStatus, Error> {
        Ok(self
            .coordinator
            .usage(self.coordinator.key_in(span), self.coordinator.deadline())
            .await?
            .status)
    }

    /// Lists the oldest locks of the table. A partition without a quorum lists its locks from a
    /// surviving replica.
    ///
    /// The call waits one `lock_timeout` for every 64 partitions without a quorum, and twice as
    /// long if they have no replica left.
    ///
    /// # Errors
    /// [`Error::Stopped`] if this host has stopped; [`Error::Unavailable`] before it knows the map.
    pub async fn locks(&self) -> Result<LockList, Error> {
        self.coordinator.list_locks().await
    }

    /// Returns what [`resolve_locks`](Self::resolve_locks) would do with each stuck lock, and which
    /// transactions may lose atomicity. Changes nothing. `rebuilt` names the groups that were
    /// rebuilt from a replica that may have been stale.
    ///
    /// Call it before you rebuild a lost partition: once that partition serves again, its undecided
    /// transactions are aborted within seconds.
    ///
    /// The plan covers only transactions that still hold locks. A rebuilt partition can also lack
    /// its part of transactions that have finished everywhere else. The plan names the timestamp
    /// after which that is possible.
    ///
    /// # Errors
    /// As [`locks`](Self::locks).
    pub async fn plan_lock_resolution(&self, rebuilt: &[GroupId]) -> Result<LockPlan, Error> {
        self.coordinator.plan_lock_resolution(rebuilt).await
    }

    /// Releases the locks of `plan`, and returns their number. Each lock follows the decision of
    /// its primary, if any replica has one. [Stale](crate::LockInfo#structfield.is_stale) locks are
    /// skipped, because their partitions accept no writes.
    ///
    /// **A lock that is planned as [`Unknown`](crate::LockDecision::Unknown) is otherwise rolled
    /// back without a decision.** Its transaction may then have taken effect in only some
    /// partitions. Resolve such locks only if the primary's quorum is permanently lost.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition that responded to the plan no longer responds. The
    /// other locks are released; plan again. [`Error::Refused`] if a remote table may not
    /// administer.
    pub async fn resolve_locks(&self, plan: &LockPlan) -> Result<usize, Error> {
        self.coordinator.resolve_locks(plan).await
    }

    /// Returns this host's hybrid time, which is at least the timestamp of every commit that this
    /// table has made or seen. Send it with a message, and a read at that timestamp includes those
    /// commits.
    pub fn now(&self) -> HybridTime {
        self.coordinator.now()
    }

    /// Validates a name that may come from a client. The primary observes the name's timestamp, so
    /// with the clock-bound wait this function waits for that timestamp.
    async fn validate_name(&self, name: &TransactionName) -> Result<(), Error> {
        check_key(&name.primary)?;
        self.coordinator
            .wait_for(name.created_at, self.coordinator.deadline())
            .await
    }

    /// Runs `work` and retries it. The inner result is that of the closure, and the outer error is
    /// a failure of the transaction.
    ///
    /// Clones the closure for each run: with `AsyncFnMut` the compiler cannot prove that a caller's
    /// future is `Send`.
    async fn run<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<Result<T, E>, Error> {
        let coordinator = &self.coordinator;
        let deadline = self.coordinator.deadline();
        let mut turns = Turns::default();
        let mut tries = 0;
        let mut earlier_error = None;
        loop {
            let deadline_of_run = turns.extend_deadline(deadline);
            let mut probes = Probes::new();
            let earlier_commit = match name {
                Some(name) => coordinator.find_commit(name, deadline_of_run).await,
                None => Ok(None),
            };
            let outcome = match earlier_commit {
                Ok(Some(commit)) => decode_result(commit).map(Ok),
                Ok(None) => {
                    let inheritance = turns.inheritance();
                    let freshness = turns.freshness(tries);
                    let mut transaction = Transaction::new(
                        coordinator.clone(),
                        inheritance,
                        freshness,
                        deadline_of_run,
                    );
                    let started = coordinator.monotonic();
                    let result = work.clone()(&mut transaction).await;
                    turns.record_run_time(coordinator.monotonic().since(started));
                    let (access_set, failure) = transaction.into_access_set();
                    probes = access_set.probes();
                    // A failed read or write counts even if the closure has ignored the error.
                    let result = failure.map_or(Ok(result), Err);
                    self.commit_or_validate(name, access_set, result, &mut turns, deadline_of_run)
                        .await
                }
                Err(error) => Err(error),
            };
            let error = match outcome {
                Ok(result) => return Ok(result),
                // Without the earlier failure, the closure would have had more time.
                Err(Error::TimedOut) => return Err(earlier_error.unwrap_or(Error::TimedOut)),
                Err(error) => error,
            };
            earlier_error = Some(error.clone());
            if error == Error::Conflict {
                Box::pin(coordinator.after_conflict(&mut turns, &probes, &mut tries, deadline))
                    .await?;
            } else {
                turns.release();
                coordinator
                    .before_retry(error, &mut tries, deadline)
                    .await?;
            }
        }
    }

    /// Commits one run of the closure, or validates its reads if there is nothing to commit.
    /// `result` is an error if a read or a write of the run has failed, and otherwise holds the
    /// closure's result.
    async fn commit_or_validate<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        access_set: AccessSet,
        result: Result<Result<T, E>, Error>,
        turns: &mut Turns,
        deadline: Time,
    ) -> Result<Result<T, E>, Error> {
        let mut name = name;
        if mutated("table/name-ignored") {
            name = None;
        }
        // The value to return if the run commits nothing, and its reads are valid.
        let uncommitted = match result {
            Err(error @ (Error::TooLarge { .. } | Error::Encoding { .. })) => Err(error),
            Err(error) => return Err(error),
            Ok(Ok(result)) if name.is_some() || access_set.has_writes() => {
                match encode_result(&result, &access_set) {
                    Ok(encoded_result) => {
                        return self
                            .commit(name, access_set, result, encoded_result, turns, deadline)
                            .await
                            .map(Ok);
                    }
                    Err(error) => Err(error),
                }
            }
            Ok(result) => Ok(result),
        };
        // The run writes nothing, but it may have read an inconsistent state, or the commit of an
        // earlier call under the same name.
        self.coordinator.await_previous_turns(turns).await;
        Box::pin(self.coordinator.validate_reads(&access_set, deadline)).await?;
        turns.release();
        if mutated("table/excess-keeps-name") {
            name = name.filter(|_| uncommitted.is_ok());
        }
        let Some(name) = name else { return uncommitted };
        match self.coordinator.withdraw(name, deadline).await? {
            Some(earlier) => decode_result(earlier).map(Ok),
            None => uncommitted,
        }
    }

    /// Commits a run under the `given` name, or under a new name. Returns `result`, or the result
    /// of an earlier call that has committed under the same name.
    async fn commit<T: Payload>(
        &self,
        given: Option<&TransactionName>,
        access_set: AccessSet,
        result: T,
        encoded_result: Bytes,
        turns: &mut Turns,
        deadline: Time,
    ) -> Result<T, Error> {
        if self.coordinator.monotonic() >= deadline {
            return Err(Error::TimedOut);
        }
        self.coordinator.check_queues(turns, &access_set.accesses)?;
        let primary = || turns.first_key().unwrap_or_else(|| access_set.first_key());
        let name = given
            .cloned()
            .unwrap_or_else(|| self.coordinator.name(primary()));
        match self
            .coordinator
            .commit(name, access_set, encoded_result.clone(), turns, deadline)
            .await
        {
            Ok(commit) if commit.encoded_result == encoded_result => Ok(result),
            Ok(commit) => decode_result(commit),
            // This host's clock was behind. The response has advanced the clock, and the retry gets
            // a new name.
            Err(Error::Forgotten { .. }) if given.is_none() => {
                Err(Error::unavailable("this host's clock is behind"))
            }
            // This host's clock was ahead. The retry has an earlier timestamp, unless the timestamp
            // came from the given name.
            Err(Error::ClockAhead(refused))
                if given.is_none_or(|name| name.created_at < refused.time)
                    && self.coordinator.has_gone_back(refused) =>
            {
                Err(Error::unavailable(refused))
            }
            Err(error) => Err(error),
        }
    }
}

/// Encodes the result for the primary's commit record, and checks the size limit.
fn encode_result(result: &impl Payload, access_set: &AccessSet) -> Result<Bytes, Error> {
    let mut encoded_result = BytesMut::new();
    result
        .encode(&mut encoded_result)
        .map_err(Error::of_result)?;
    access_set.check_size_with(encoded_result.len())?;
    Ok(encoded_result.into())
}

fn decode_result<T: Payload>(commit: Commit) -> Result<T, Error> {
    decode_stored(commit.encoded_result).map_err(Error::of_result)
}

/// Copies `keys`, and checks their lengths.
fn checked_keys(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Vec<Bytes>, Error> {
    let copy_key = |key: &[u8]| check_key(key).map(|()| Bytes::copy_from_slice(key));
    keys.into_iter().map(|key| copy_key(key.as_ref())).collect()
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table")
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}
