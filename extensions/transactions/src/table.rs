//! [`Table`]: the public handle for transactions and reads.

use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use consensus_api::{Clock, Payload, StartError, Time};
use quorate_partitions::Partitions;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::config::TableConfig;
use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::TransactionName;
use crate::protocol::Commit;
use crate::route::{Freshness, Route, Router};
use crate::tablet::Tablet;
use crate::time::HybridTime;
use crate::transaction::{AccessSet, Transaction, check_key};
use crate::view::View;

/// A key-value table over many partitions, with serializable transactions. Cheap to clone.
///
/// Keep a `Table` on every host, including hosts that run no transactions. It resolves abandoned locks and collects garbage in the
/// partitions that its host leads, until the last clone is dropped.
#[derive(Clone)]
pub struct Table {
    coordinator: Arc<Coordinator>,
    /// The flush task and the sweeper. Dropping the set aborts them.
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
    /// [`StartError::NoRuntime`] outside a tokio runtime; [`StartError::Options`] for invalid options.
    pub fn with_config(partitions: Partitions<Tablet>, config: TableConfig) -> Result<Self, StartError> {
        let clock = partitions.clock();
        Self::start(Box::new(Router::new(partitions)), clock, config)
    }

    pub(crate) fn start(
        route: Box<dyn Route>,
        clock: Arc<dyn Clock>,
        config: TableConfig,
    ) -> Result<Self, StartError> {
        config.check()?;
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let problem =
            "cannot be drawn: the system gives no random numbers; allow this process the call getrandom";
        let seed = config.seed.map_or_else(getrandom::u64, Ok);
        let seed = seed.map_err(|_| StartError::Options { field: "seed", problem })?;
        let coordinator = Arc::new(Coordinator::new(route, clock, config, seed));
        let mut tasks = JoinSet::new();
        tasks.spawn_on(coordinator.clone().run_flush_task(), &runtime);
        tasks.spawn_on(coordinator.clone().sweep(), &runtime);
        Ok(Self { coordinator, _tasks: Arc::new(tasks) })
    }

    pub(crate) fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Runs `work` as a serializable transaction: either all its writes are applied or none. If `work` returns an error, none are.
    ///
    /// `work` runs again after each conflict, and only its last run counts, so it should have no side effects. An earlier run may read an
    /// inconsistent state; its result is discarded, even if it is an error.
    ///
    /// Dropping the future leaves the outcome unknown, with no name to look it up by: see [`transact_as`](Self::transact_as).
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

    /// Runs `work` like [`transact`](Self::transact), but at most once per name. If a transaction has committed under `name` on any host,
    /// returns its result and changes nothing. A client that got no response retries with the same name.
    ///
    /// If `work` returns an error, exceeds a limit or has a value that cannot be encoded, the name is withdrawn, so that no earlier call
    /// can commit afterwards.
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

    /// Returns a new name for [`transact_as`](Self::transact_as). The partition of the key `primary` decides the outcome. Pass a key that
    /// the transaction uses; any other key may involve an additional partition.
    pub fn name(&self, primary: impl AsRef<[u8]>) -> TransactionName {
        self.coordinator.name(Bytes::copy_from_slice(primary.as_ref()))
    }

    /// Returns the result of the transaction that has committed under `name`. `None` is final: the call withdraws the name, so nothing can
    /// commit under it later.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the primary partition does not respond; [`Error::Forgotten`] if the name has expired.
    pub async fn outcome<T: Payload>(&self, name: &TransactionName) -> Result<Option<T>, Error> {
        self.validate_name(name).await?;
        self.coordinator.withdraw(name, self.coordinator.deadline()).await?.map(decode_result).transpose()
    }

    /// Reads a consistent snapshot of `keys`. The snapshot includes every commit to them that was acknowledged before this call, on any
    /// host. The read takes no locks, and concurrent writers do not restart it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition does not respond.
    pub async fn read(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<View, Error> {
        self.coordinator.read(&checked_keys(keys)?, self.coordinator.deadline()).await
    }

    /// Reads `keys` at `timestamp`. The result is the same on every host and at any time.
    ///
    /// The nearest replicas serve the read locally if their clocks have passed `timestamp`. Otherwise the read appends an entry in each
    /// partition, after which nothing commits at or before `timestamp`. With the clock-bound wait, a future `timestamp` is awaited first.
    ///
    /// # Errors
    /// As [`read`](Self::read); [`Error::Collected`] if `timestamp` is too old, [`Error::ClockAhead`] if it is too far in the future.
    pub async fn read_at(
        &self,
        timestamp: HybridTime,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<View, Error> {
        self.coordinator.read_at(timestamp, &checked_keys(keys)?, self.coordinator.deadline()).await
    }

    /// Returns this host's hybrid time, which is at least the timestamp of every commit that this table has made or seen. Send it with a
    /// message, and a read at that timestamp includes those commits.
    pub fn now(&self) -> HybridTime {
        self.coordinator.now()
    }

    /// Validates a name that may come from a client. The primary observes the name's timestamp, so with the clock-bound wait this
    /// function waits for that timestamp.
    async fn validate_name(&self, name: &TransactionName) -> Result<(), Error> {
        check_key(&name.primary)?;
        self.coordinator.wait_for(name.created_at, self.coordinator.deadline()).await
    }

    /// Runs `work` and retries it. Clones the closure for each run: with `AsyncFnMut` the compiler cannot prove that a caller's future is `Send`.
    async fn run<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<Result<T, E>, Error> {
        let (deadline, mut tries) = (self.coordinator.deadline(), 0);
        loop {
            let earlier_commit = match name {
                Some(name) => self.coordinator.find_commit(name, deadline).await,
                None => Ok(None),
            };
            let outcome = match earlier_commit {
                Ok(Some(commit)) => decode_result(commit).map(Ok),
                Ok(None) => {
                    // The nearest replica is usually current. After a failure, it may be the lagging replica that caused the failure.
                    let freshness = if tries == 0 { Freshness::Any } else { Freshness::Linearizable };
                    let mut transaction = Transaction::new(self.coordinator.clone(), freshness, deadline);
                    let result = work.clone()(&mut transaction).await;
                    self.commit_or_validate(name, transaction, result, deadline).await
                }
                Err(error) => Err(error),
            };
            match outcome {
                Ok(result) => return Ok(result),
                Err(error) => self.coordinator.before_retry(error, &mut tries, deadline).await?,
            }
        }
    }

    /// Commits one run of the closure, or validates its reads if there is nothing to commit.
    async fn commit_or_validate<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        transaction: Transaction,
        result: Result<T, E>,
        deadline: Time,
    ) -> Result<Result<T, E>, Error> {
        let (access_set, failure) = transaction.into_access_set();
        let mut name = name;
        if mutated("table/name-ignored") {
            name = None;
        }
        let refusal = match (failure, result) {
            (Some(error @ (Error::TooLarge { .. } | Error::Encoding { .. })), _) => Err(error),
            (Some(error), _) => return Err(error),
            (None, Ok(result)) if name.is_some() || access_set.has_writes() => {
                match encode_result(&result, &access_set) {
                    Ok(encoded_result) => {
                        return self.commit(name, access_set, result, encoded_result, deadline).await.map(Ok);
                    }
                    Err(error) => Err(error),
                }
            }
            (None, result) => Ok(result),
        };
        // The run writes nothing, but it may have read an inconsistent state, or the commit of an earlier call under the same name.
        self.validate_reads(&access_set, deadline).await?;
        if mutated("table/excess-keeps-name") {
            name = name.filter(|_| refusal.is_ok());
        }
        let Some(name) = name else { return refusal };
        let earlier = self.coordinator.withdraw(name, deadline).await?;
        earlier.map_or(refusal, |commit| decode_result(commit).map(Ok))
    }

    async fn commit<T: Payload>(
        &self,
        given: Option<&TransactionName>,
        access_set: AccessSet,
        result: T,
        encoded_result: Bytes,
        deadline: Time,
    ) -> Result<T, Error> {
        let name = given.cloned().unwrap_or_else(|| self.coordinator.name(access_set.first_key()));
        match self.coordinator.commit(name, access_set.accesses, encoded_result.clone(), deadline).await {
            Ok(commit) if commit.encoded_result == encoded_result => Ok(result),
            Ok(commit) => decode_result(commit),
            // This host's clock was behind. The response has advanced the clock, and the retry gets a new name.
            Err(Error::Forgotten { .. }) if given.is_none() => {
                Err(Error::unavailable("this host's clock is behind"))
            }
            // This host's clock was ahead. The retry has an earlier timestamp, unless the timestamp came from the given name.
            Err(Error::ClockAhead(refused))
                if given.is_none_or(|name| name.created_at < refused.time)
                    && self.coordinator.has_gone_back(refused) =>
            {
                Err(Error::unavailable(refused))
            }
            Err(error) => Err(error),
        }
    }

    /// Checks that the reads of a run without writes match a current, consistent snapshot.
    async fn validate_reads(&self, access_set: &AccessSet, deadline: Time) -> Result<(), Error> {
        let reads = || access_set.accesses.iter().filter_map(|access| Some((&access.key, access.read?)));
        let mut keys: Vec<Bytes> = reads().map(|(key, _)| key.clone()).collect();
        if mutated("table/refusal-unconfirmed") {
            keys.clear();
        }
        if keys.is_empty() {
            return Ok(());
        }
        let view = self.coordinator.read(&keys, deadline).await?;
        if reads().all(|(key, time)| view.has_version(key, time)) { Ok(()) } else { Err(Error::Conflict) }
    }
}

/// Encodes the result for the primary's commit record, and checks the size limit.
fn encode_result(result: &impl Payload, access_set: &AccessSet) -> Result<Bytes, Error> {
    let mut encoded_result = BytesMut::new();
    result.encode(&mut encoded_result).map_err(Error::of_result)?;
    access_set.check_size_with(&encoded_result)?;
    Ok(encoded_result.into())
}

fn decode_result<T: Payload>(commit: Commit) -> Result<T, Error> {
    T::decode(commit.encoded_result).map_err(Error::of_result)
}

fn checked_keys(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Vec<Bytes>, Error> {
    let copy_key = |key: &[u8]| check_key(key).map(|()| Bytes::copy_from_slice(key));
    keys.into_iter().map(|key| copy_key(key.as_ref())).collect()
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("now", &self.now()).finish_non_exhaustive()
    }
}
