//! [`Table`]: what a service holds.

use std::fmt;
use std::sync::Arc;

use bytes::BytesMut;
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
use crate::small_bytes::SmallBytes;
use crate::tablet::Tablet;
use crate::time::HybridTime;
use crate::transaction::{Footprint, Transaction, check_key};
use crate::view::View;

/// Keys and values over many partitions, with serializable transactions. Cheap to clone.
///
/// Keep one on every host, also on those that run no transactions: it cleans up in the partitions that its host leads, until the last
/// clone is dropped.
#[derive(Clone)]
pub struct Table {
    coordinator: Arc<Coordinator>,
    /// The courier and the sweeper, which end when this is dropped.
    _tasks: Arc<JoinSet<()>>,
}

impl Table {
    /// The table in these partitions, with the default options.
    ///
    /// # Errors
    /// [`StartError::NoRuntime`] outside a tokio runtime.
    pub fn new(partitions: Partitions<Tablet>) -> Result<Self, StartError> {
        Self::with_config(partitions, TableConfig::default())
    }

    /// The table in these partitions.
    ///
    /// # Errors
    /// As [`new`](Self::new), and [`StartError::Options`].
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
        tasks.spawn_on(coordinator.clone().deliver(), &runtime);
        tasks.spawn_on(coordinator.clone().sweep(), &runtime);
        Ok(Self { coordinator, _tasks: Arc::new(tasks) })
    }

    /// Runs `work` as a transaction: all its writes happen, as if nothing else ran meanwhile, or none. If it returns an error, none.
    ///
    /// `work` runs again whenever another transaction was in its way, and only its last run counts. So it should have no other effects. An
    /// earlier run may see values that never stood together; what it returns is dropped, an error too.
    ///
    /// Dropping the future leaves the outcome unknown, without a name to ask by: see [`transact_as`](Self::transact_as).
    ///
    /// # Errors
    /// That of `work`, or an [`Error`].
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

    /// As [`transact`](Self::transact), at most once: if a transaction has committed under this name, on any host, its result is returned
    /// and nothing changes. A client that got no answer sends the same name again.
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
        self.admit(name).await?;
        self.run(Some(name), work).await?
    }

    /// A new name for [`transact_as`](Self::transact_as). The partition of `home` decides about the transaction: give one of its keys,
    /// or it takes one partition more.
    pub fn name(&self, home: impl AsRef<[u8]>) -> TransactionName {
        self.coordinator.name(SmallBytes::copy_from_slice(home.as_ref()))
    }

    /// The result of the transaction that has committed under this name. `None` is final: the name is withdrawn, and nothing commits
    /// under it any more.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if its home does not answer, [`Error::Forgotten`] if the name is too old.
    pub async fn outcome<T: Payload>(&self, name: &TransactionName) -> Result<Option<T>, Error> {
        self.admit(name).await?;
        self.coordinator.withdraw(name, self.coordinator.deadline()).await?.map(result_of).transpose()
    }

    /// Reads keys at one moment, at which all their commits are seen that were answered before this call, on any host. It locks nothing,
    /// and writers do not make it start again.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition does not answer.
    pub async fn read(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<View, Error> {
        self.coordinator.read(&owned(keys)?, self.coordinator.deadline()).await
    }

    /// Reads keys as they were at `moment`; every host answers the same, at any time. If the nearest replicas are past the moment, they
    /// answer by themselves. Otherwise it takes an entry in each partition, after which nothing more commits at or before the moment.
    /// With the clock-bound wait it first waits for a moment that is yet to come.
    ///
    /// # Errors
    /// As [`read`](Self::read); [`Error::Collected`] if the moment is too old, [`Error::ClockAhead`] if it is too far in the future.
    pub async fn read_at(
        &self,
        moment: HybridTime,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<View, Error> {
        self.coordinator.read_at(moment, &owned(keys)?, self.coordinator.deadline()).await
    }

    /// This host's hybrid clock: not before any commit that this table has made or seen. Pass it on with a message, and whoever reads at
    /// that moment sees them.
    pub fn now(&self) -> HybridTime {
        self.coordinator.now()
    }

    /// Checks a name that may come from a client. Its home takes its time in, so with the clock-bound wait that time has to come first.
    async fn admit(&self, name: &TransactionName) -> Result<(), Error> {
        check_key(&name.home)?;
        self.coordinator.wait_for(name.born, self.coordinator.deadline()).await
    }

    /// The closure is cloned for each run: with `AsyncFnMut` the compiler cannot prove that a caller's future is `Send`.
    async fn run<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<Result<T, E>, Error> {
        let (deadline, mut tries) = (self.coordinator.deadline(), 0);
        loop {
            let recalled = match name {
                Some(name) => self.coordinator.recall(name, deadline).await,
                None => Ok(None),
            };
            let ended = match recalled {
                Ok(Some(commit)) => result_of(commit).map(Ok),
                Ok(None) => {
                    // Mostly the nearest replica is up to date. After a failure it may be the one that is not.
                    let freshness = if tries == 0 { Freshness::Any } else { Freshness::Linearizable };
                    let mut transaction = Transaction::new(self.coordinator.clone(), freshness, deadline);
                    let result = work.clone()(&mut transaction).await;
                    self.conclude(name, transaction, result, deadline).await
                }
                Err(error) => Err(error),
            };
            match ended {
                Ok(result) => return Ok(result),
                Err(error) => self.coordinator.before_retry(error, &mut tries, deadline).await?,
            }
        }
    }

    /// Makes a run of the closure count, or says why it cannot.
    async fn conclude<T: Payload, E>(
        &self,
        name: Option<&TransactionName>,
        transaction: Transaction,
        result: Result<T, E>,
        deadline: Time,
    ) -> Result<Result<T, E>, Error> {
        let (footprint, failure) = transaction.into_footprint();
        let mut name = name;
        if mutated("table/name-ignored") {
            name = None;
        }
        let refusal = match (failure, result) {
            (Some(error @ (Error::TooLarge { .. } | Error::Encoding { .. })), _) => Err(error),
            (Some(error), _) => return Err(error),
            (None, Ok(result)) if name.is_some() || footprint.writes() => {
                match answer_of(&result, &footprint) {
                    Ok(answer) => {
                        return self.commit(name, footprint, result, answer, deadline).await.map(Ok);
                    }
                    Err(error) => Err(error),
                }
            }
            (None, result) => Ok(result),
        };
        // Nothing is written. That may rest on values that never stood together, or on what an earlier call has committed.
        self.confirm(&footprint, deadline).await?;
        if mutated("table/excess-keeps-name") {
            name = name.filter(|_| refusal.is_ok());
        }
        let Some(name) = name else { return refusal };
        let earlier = self.coordinator.withdraw(name, deadline).await?;
        earlier.map_or(refusal, |commit| result_of(commit).map(Ok))
    }

    async fn commit<T: Payload>(
        &self,
        given: Option<&TransactionName>,
        footprint: Footprint,
        result: T,
        answer: SmallBytes,
        deadline: Time,
    ) -> Result<T, Error> {
        let name = given.cloned().unwrap_or_else(|| self.coordinator.name(footprint.first_key()));
        match self.coordinator.commit(name, footprint.accesses, answer.clone(), deadline).await {
            Ok(commit) if commit.answer == answer => Ok(result),
            Ok(commit) => result_of(commit),
            // This host's clock was behind. It has heard the time now, and the next try has a new name.
            Err(Error::Forgotten { .. }) if given.is_none() => {
                Err(Error::unavailable("this host's clock is behind"))
            }
            // It was ahead. The next try has an earlier time, unless that came with the name.
            Err(Error::ClockAhead(refused))
                if given.is_none_or(|name| name.born < refused.time)
                    && self.coordinator.has_gone_back(refused) =>
            {
                Err(Error::unavailable(refused))
            }
            Err(error) => Err(error),
        }
    }

    /// Checks, for a run that writes nothing, that what it has read stood together at a moment of the present.
    async fn confirm(&self, footprint: &Footprint, deadline: Time) -> Result<(), Error> {
        let reads = || footprint.accesses.iter().filter_map(|access| Some((&access.key, access.read?)));
        let mut keys: Vec<SmallBytes> = reads().map(|(key, _)| key.clone()).collect();
        if mutated("table/refusal-unconfirmed") {
            keys.clear();
        }
        if keys.is_empty() {
            return Ok(());
        }
        let view = self.coordinator.read(&keys, deadline).await?;
        if reads().all(|(key, time)| view.shows(key, time)) { Ok(()) } else { Err(Error::Conflict) }
    }
}

/// The result as the home remembers it.
fn answer_of(result: &impl Payload, footprint: &Footprint) -> Result<SmallBytes, Error> {
    let mut answer = BytesMut::new();
    result.encode(&mut answer).map_err(Error::of_result)?;
    footprint.admit(&answer)?;
    Ok(answer.into())
}

fn result_of<T: Payload>(commit: Commit) -> Result<T, Error> {
    T::decode(commit.answer.into_shared()).map_err(Error::of_result)
}

fn owned(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Vec<SmallBytes>, Error> {
    let own = |key: &[u8]| check_key(key).map(|()| SmallBytes::copy_from_slice(key));
    keys.into_iter().map(|key| own(key.as_ref())).collect()
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("now", &self.now()).finish_non_exhaustive()
    }
}
