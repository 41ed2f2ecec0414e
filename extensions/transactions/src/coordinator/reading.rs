//! Reads within a transaction, snapshot reads at a timestamp, and reads of the current state.
//!
//! Only transactions that already hold locks there can still commit at or before a closed
//! timestamp.
//!
//! The transaction of a prepared write may have committed, so a read that finds such a write asks
//! the transaction's primary partition for the decision, the `Verdict`. The protocol calls a read
//! timestamp a `moment`.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_consensus_api::Time;

use crate::coordinator::lock_resolution::LockOutcome;
use crate::coordinator::{ByGroup, Coordinator};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Answer, HeldKey, Query, Reply, Row, Step, Verdict, Version};
use crate::route::Freshness;
use crate::time::HybridTime;
use crate::view::View;

/// Maximum number of keys in one query. A read blocks its partition while it runs, and its response
/// may have to fit into a frame of 16 MiB: each key may have a value and a prepared write of 512
/// KiB.
const QUERY_KEYS_MAX: usize = 15;

/// The newest versions of some keys of one partition.
pub(super) struct NewestRows {
    /// The partition's closed timestamp at the time of the read.
    pub(super) closed: HybridTime,
    pub(super) rows: Vec<Row>,
}

/// A row whose intent, if it had one, has been resolved.
enum ResolvedRow {
    /// The key has this version at the read timestamp.
    Visible { key: Bytes, version: Version },
    /// The lock was released after the read. The key must be read again, with at least the
    /// freshness `needed`.
    Stale { key: Bytes, needed: Freshness },
}

impl Coordinator {
    /// Returns the newest version of each of `keys`, from all their partitions concurrently. The
    /// versions may be stale; the commit validates them.
    pub(crate) async fn read_newest(
        &self,
        keys: &[Bytes],
        freshness: Freshness,
        deadline: Time,
    ) -> Result<BTreeMap<Bytes, Version>, Error> {
        // Without a map, each key gets its own query, for which the route waits for the map.
        let single_keys = |_| keys.iter().map(|key| vec![key.clone()]).collect();
        loop {
            let batches = self.batches(keys).unwrap_or_else(single_keys);
            let reads = batches
                .iter()
                .map(|keys| self.read_batch(None, keys.clone(), freshness, deadline));
            let error = match try_join_all(reads).await {
                Ok(versions) => return Ok(versions.into_iter().flatten().collect()),
                Err(error) => error,
            };
            // A split may have separated the keys of a batch. That must not restart the closure,
            // which would lose its turns.
            let is_regrouped = self.batches(keys).is_ok_and(|current| current != batches);
            if !error.is_transient() || !is_regrouped || self.clock.now() >= deadline {
                return Err(error);
            }
        }
    }

    async fn read_newest_rows(
        &self,
        keys: Vec<Bytes>,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<NewestRows, Error> {
        match self
            .query(Query::Read { keys, moment: None }, freshness, deadline)
            .await?
        {
            Answer::Rows { closed, rows } => Ok(NewestRows { closed, rows }),
            _ => Err(Error::unexpected()),
        }
    }

    /// Splits `keys` into batches that each fit one query.
    fn batches(&self, keys: &[Bytes]) -> Result<Vec<Vec<Bytes>>, Error> {
        let groups: ByGroup<Vec<_>> = self.by_group(keys.iter().cloned(), |key| key)?;
        Ok(groups
            .iter()
            .flat_map(|(_, keys)| keys.chunks(QUERY_KEYS_MAX))
            .map(<[Bytes]>::to_vec)
            .collect())
    }

    /// Reads `keys` at a timestamp that includes every commit to them that was acknowledged before
    /// this call.
    pub(crate) async fn read(&self, keys: &[Bytes], deadline: Time) -> Result<View, Error> {
        let view = self
            .retry(deadline, || self.try_read(keys, deadline))
            .await?;
        if mutated("coordinator/reader-does-not-wait") {
            return Ok(view);
        }
        // The view may include a commit whose clock-bound wait has not ended. Every later read must
        // include that commit too.
        if !self.wait_past(view.moment(), deadline).await {
            return Err(Error::NoClockBound);
        }
        Ok(view)
    }

    /// Chooses a current timestamp, and reads `keys` at it. With the clock-bound wait, the
    /// timestamp is the upper bound of the true time. Otherwise it comes from the partitions.
    async fn try_read(&self, keys: &[Bytes], deadline: Time) -> Result<View, Error> {
        let timestamp = if let Some(upper_bound) = self.time_upper_bound()? {
            upper_bound
        } else {
            let queries = self.batches(keys)?.into_iter();
            let queries =
                queries.map(|keys| self.read_newest_rows(keys, Freshness::Linearizable, deadline));
            let responses = try_join_all(queries).await?;
            // A single response without intents is already a consistent snapshot.
            if let [NewestRows { closed, rows }] = responses.as_slice()
                && rows.iter().all(|row| row.intent.is_none())
            {
                let versions = rows
                    .iter()
                    .map(|row| (row.key.clone(), row.version.clone()));
                return Ok(View::new(*closed, versions.collect()));
            }
            self.current_timestamp(responses, deadline).await?
        };
        self.try_read_at(timestamp, keys, deadline)
            .await
            .map_err(|error| match error {
                // The versions at the chosen timestamp were garbage-collected. A retry chooses a
                // newer timestamp.
                Error::Collected { .. } => Error::Conflict,
                other => other,
            })
    }

    /// Returns the highest of the partitions' closed timestamps and the timestamps of commits that
    /// they have prepared but not yet finished.
    pub(super) async fn current_timestamp(
        &self,
        responses: Vec<NewestRows>,
        deadline: Time,
    ) -> Result<HybridTime, Error> {
        let closed = responses
            .iter()
            .map(|response| response.closed)
            .max()
            .unwrap_or_default();
        // One locked key for each attempt that has an intent.
        let mut holders = BTreeMap::new();
        for row in responses.into_iter().flat_map(|response| response.rows) {
            if let Some((holder, _)) = row.intent {
                holders.insert(holder, row.key);
            }
        }
        if mutated("coordinator/unfinished-commit-missed") {
            holders.clear();
        }
        let queries = holders
            .into_iter()
            .map(|(holder, key)| self.commit_time(HeldKey { key, holder }, deadline));
        let commit_times = try_join_all(queries).await?.into_iter().flatten();
        Ok(commit_times.fold(closed, HybridTime::max))
    }

    /// Returns the commit timestamp of the lock's holder, or `None` if the holder has not
    /// committed.
    async fn commit_time(
        &self,
        held_key: HeldKey,
        deadline: Time,
    ) -> Result<Option<HybridTime>, Error> {
        match self
            .query_decision(&held_key.holder, Freshness::Linearizable, deadline)
            .await?
        {
            // The primary's record has expired. Retry the read of the lock's partition once the
            // lock is gone.
            Some(Verdict::Forgotten { .. }) => {
                self.resolve(&held_key, deadline).await?;
                Err(Error::Conflict)
            }
            verdict => Ok(verdict.and_then(|verdict| verdict.time_of(&held_key.holder))),
        }
    }

    /// Reads `keys` at `timestamp`, and retries after transient errors.
    pub(crate) async fn read_at(
        &self,
        timestamp: HybridTime,
        keys: &[Bytes],
        deadline: Time,
    ) -> Result<View, Error> {
        self.retry(deadline, || self.try_read_at(timestamp, keys, deadline))
            .await
    }

    /// Reads `keys` at `timestamp`, in all their partitions concurrently.
    pub(super) async fn try_read_at(
        &self,
        timestamp: HybridTime,
        keys: &[Bytes],
        deadline: Time,
    ) -> Result<View, Error> {
        let queries = self
            .batches(keys)?
            .into_iter()
            .map(|keys| self.read_batch(Some(timestamp), keys, Freshness::Any, deadline));
        Ok(View::new(
            timestamp,
            try_join_all(queries).await?.into_iter().flatten().collect(),
        ))
    }

    /// Reads keys of one partition at `timestamp`, or their newest versions if that is `None`. A
    /// read at a timestamp waits only for locks that existed when the timestamp was closed, so
    /// writers cannot starve the read.
    async fn read_batch(
        &self,
        timestamp: Option<HybridTime>,
        mut keys: Vec<Bytes>,
        mut freshness: Freshness,
        deadline: Time,
    ) -> Result<Vec<(Bytes, Version)>, Error> {
        let mut versions = Vec::with_capacity(keys.len());
        loop {
            let rows = self
                .read_rows(timestamp, std::mem::take(&mut keys), freshness, deadline)
                .await?;
            let decided = rows
                .into_iter()
                .map(|row| self.resolve_row(timestamp, row, deadline));
            for row in try_join_all(decided).await? {
                match row {
                    ResolvedRow::Visible { key, version } => versions.push((key, version)),
                    ResolvedRow::Stale { key, needed } => {
                        keys.push(key);
                        freshness = freshness.max(needed);
                    }
                }
            }
            if keys.is_empty() {
                return Ok(versions);
            }
            if self.clock.now() >= deadline {
                return Err(Error::Conflict);
            }
        }
    }

    /// Returns the rows of keys of one partition at `timestamp`, or their newest rows if that is
    /// `None`.
    async fn read_rows(
        &self,
        timestamp: Option<HybridTime>,
        keys: Vec<Bytes>,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Vec<Row>, Error> {
        let Some(timestamp) = timestamp else {
            let newest = self.read_newest_rows(keys, freshness, deadline).await?;
            self.check_closed(newest.closed)?;
            return Ok(newest.rows);
        };
        let query = Query::Read {
            keys,
            moment: Some(timestamp),
        };
        match self.query_at(timestamp, query, freshness, deadline).await? {
            Answer::Rows { rows, .. } => Ok(rows),
            _ => Err(Error::unexpected()),
        }
    }

    /// Runs a query that reads at `timestamp`. Closes `timestamp` first if new writes could still
    /// change the result.
    pub(super) async fn query_at(
        &self,
        timestamp: HybridTime,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Answer, Error> {
        let mut answer = self.query(query.clone(), freshness, deadline).await?;
        // `Open` means that the replica has not closed `timestamp` yet.
        if answer == Answer::Open {
            let key = query.keys().next().cloned().unwrap_or_default();
            self.close(key, timestamp, deadline).await?;
            answer = self.query(query.clone(), freshness, deadline).await?;
        }
        // The response came from a lagging replica that has not applied the `Close` yet.
        if answer == Answer::Open {
            answer = self.query(query, Freshness::Linearizable, deadline).await?;
        }
        match answer {
            // The `Close` reached only one half of a partition that was split meanwhile.
            Answer::Open => Err(Error::unavailable("the partition was split")),
            Answer::Collected(oldest) => Err(Error::Collected {
                moment: timestamp,
                oldest,
            }),
            answer => Ok(answer),
        }
    }

    /// Closes `timestamp` in the partition of `key`.
    async fn close(&self, key: Bytes, timestamp: HybridTime, deadline: Time) -> Result<(), Error> {
        self.wait_for(timestamp, deadline).await?;
        let step = Step::Close {
            key,
            moment: timestamp,
        };
        match self.send(step, deadline).await.map_err(Error::of_route)? {
            Reply::Done => Ok(()),
            Reply::ClockAhead(refused) => Err(self.clock_error(refused)),
            _ => Err(Error::unexpected()),
        }
    }

    /// Determines the version of a row at `timestamp`, or its newest version if that is `None`. If
    /// the row has an intent, waits for the decision about that intent.
    async fn resolve_row(
        &self,
        timestamp: Option<HybridTime>,
        row: Row,
        deadline: Time,
    ) -> Result<ResolvedRow, Error> {
        let Row {
            key,
            version,
            intent,
        } = row;
        let Some((holder, write)) = intent else {
            return Ok(ResolvedRow::Visible { key, version });
        };
        let held_key = HeldKey {
            key: key.clone(),
            holder,
        };
        // Only transactions read the newest versions, and the lock would reject their commit.
        let outcome = match timestamp {
            Some(_) => self.resolve(&held_key, deadline).await?,
            None => self.resolve_and_release(held_key, deadline).await?,
        };
        let is_visible = |time| timestamp.is_none_or(|timestamp| time <= timestamp);
        let version = match outcome {
            LockOutcome::Committed(time) if is_visible(time) => Version::written(write, time),
            LockOutcome::Committed(_) | LockOutcome::Aborted => version,
            LockOutcome::Released(needed) => return Ok(ResolvedRow::Stale { key, needed }),
        };
        Ok(ResolvedRow::Visible { key, version })
    }
}
