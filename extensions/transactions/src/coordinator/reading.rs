//! Reads within a transaction, snapshot reads at a timestamp, and reads of the current state.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_api::Time;
use futures::future::try_join_all;

use crate::coordinator::lock_resolution::LockOutcome;
use crate::coordinator::{ByGroup, Coordinator};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Answer, HeldKey, Query, Reply, Row, Step, Verdict, Version};
use crate::route::Freshness;
use crate::time::HybridTime;
use crate::view::View;

/// Maximum number of keys in one query. A read blocks its partition while it runs, and its response may have to fit into a frame of
/// 16 MiB: each key may have a value and a prepared write of 512 KiB.
const QUERY_KEYS_MAX: usize = 15;

impl Coordinator {
    /// Returns the newest version of `key` on a replica. The version may be stale; the commit validates it.
    pub(crate) async fn newest(
        &self,
        key: &Bytes,
        mut freshness: Freshness,
        deadline: Time,
    ) -> Result<Version, Error> {
        loop {
            let (closed, mut rows) = self.newest_rows(vec![key.clone()], freshness, deadline).await?;
            self.check_closed(closed)?;
            let Row { key, version, intent } = rows.pop().ok_or_else(Error::unexpected)?;
            let Some((holder, write)) = intent else { return Ok(version) };
            match self.clear(HeldKey { key, holder }, deadline).await? {
                LockOutcome::Committed(time) => return Ok(Version::written(write, time)),
                LockOutcome::Aborted => return Ok(version),
                LockOutcome::Gone(_) if self.clock.now() >= deadline => return Err(Error::Conflict),
                LockOutcome::Gone(needed) => freshness = freshness.max(needed),
            }
        }
    }

    async fn newest_rows(
        &self,
        keys: Vec<Bytes>,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<(HybridTime, Vec<Row>), Error> {
        match self.query(Query::Read { keys, moment: None }, freshness, deadline).await? {
            Answer::Rows { closed, rows } => Ok((closed, rows)),
            _ => Err(Error::unexpected()),
        }
    }

    /// Splits `keys` into batches that each fit one query.
    fn batches(&self, keys: &[Bytes]) -> Result<Vec<Vec<Bytes>>, Error> {
        let groups: ByGroup<Vec<_>> = self.by_group(keys.iter().cloned(), |key| key)?;
        Ok(groups.iter().flat_map(|(_, keys)| keys.chunks(QUERY_KEYS_MAX)).map(<[Bytes]>::to_vec).collect())
    }

    /// Reads `keys` at a timestamp that includes every commit to them that was acknowledged before this call.
    pub(crate) async fn read(&self, keys: &[Bytes], deadline: Time) -> Result<View, Error> {
        let view = self.retry(deadline, || self.try_read(keys, deadline)).await?;
        if mutated("coordinator/reader-does-not-wait") {
            return Ok(view);
        }
        // The view may include a commit whose clock-bound wait has not ended. Every later read must include that commit too.
        let is_past = self.wait_past(view.moment(), deadline).await;
        is_past.then_some(view).ok_or(Error::NoClockBound)
    }

    async fn try_read(&self, keys: &[Bytes], deadline: Time) -> Result<View, Error> {
        let moment = if let Some(latest) = self.latest()? {
            latest
        } else {
            let asked = self.batches(keys)?.into_iter();
            let asked = asked.map(|keys| self.newest_rows(keys, Freshness::Linearizable, deadline));
            let answers = try_join_all(asked).await?;
            if let [(closed, rows)] = answers.as_slice()
                && rows.iter().all(|row| row.intent.is_none())
            {
                return Ok(View::new(
                    *closed,
                    rows.iter().map(|row| (row.key.clone(), row.version.clone())).collect(),
                ));
            }
            self.present(answers, deadline).await?
        };
        self.try_read_at(moment, keys, deadline).await.map_err(|error| match error {
            Error::Collected { .. } => Error::Conflict,
            other => other,
        })
    }

    /// Returns the highest of the partitions' closed timestamps and the timestamps of commits that they have prepared but not yet finished.
    async fn present(
        &self,
        answers: Vec<(HybridTime, Vec<Row>)>,
        deadline: Time,
    ) -> Result<HybridTime, Error> {
        let closed = answers.iter().map(|(closed, _)| *closed).max().unwrap_or_default();
        let rows = answers.into_iter().flat_map(|(_, rows)| rows);
        let mut holders: BTreeMap<_, _> = rows.filter_map(|row| Some((row.intent?.0, row.key))).collect();
        if mutated("coordinator/unfinished-commit-missed") {
            holders.clear();
        }
        let asked =
            holders.into_iter().map(|(holder, key)| self.commit_time(HeldKey { key, holder }, deadline));
        Ok(try_join_all(asked).await?.into_iter().flatten().fold(closed, HybridTime::max))
    }

    /// Returns the commit timestamp of the lock's holder, or `None` if the holder has not committed.
    async fn commit_time(&self, held: HeldKey, deadline: Time) -> Result<Option<HybridTime>, Error> {
        match self.verdict(&held.holder, Freshness::Linearizable, deadline).await? {
            // The primary's record has expired. Retry the read of the lock's partition once the lock is gone.
            Some(Verdict::Forgotten { .. }) => self.resolve(&held, deadline).await.and(Err(Error::Conflict)),
            verdict => Ok(verdict.and_then(|verdict| verdict.time_of(&held.holder))),
        }
    }

    pub(crate) async fn read_at(
        &self,
        moment: HybridTime,
        keys: &[Bytes],
        deadline: Time,
    ) -> Result<View, Error> {
        self.retry(deadline, || self.try_read_at(moment, keys, deadline)).await
    }

    async fn try_read_at(&self, moment: HybridTime, keys: &[Bytes], deadline: Time) -> Result<View, Error> {
        let asked = self.batches(keys)?.into_iter().map(|keys| self.batch_at(moment, keys, deadline));
        Ok(View::new(moment, try_join_all(asked).await?.into_iter().flatten().collect()))
    }

    /// Reads keys of one partition at `moment`. Waits only for locks that existed when `moment` was closed, so writers cannot starve the read.
    async fn batch_at(
        &self,
        moment: HybridTime,
        mut keys: Vec<Bytes>,
        deadline: Time,
    ) -> Result<Vec<(Bytes, Version)>, Error> {
        let mut versions = Vec::with_capacity(keys.len());
        let (mut freshness, mut is_closed) = (Freshness::Any, false);
        while let Some(first) = keys.first().cloned() {
            if self.clock.now() >= deadline {
                return Err(Error::unavailable("it did not answer in time"));
            }
            let query = Query::Read { keys: keys.clone(), moment: Some(moment) };
            match self.query(query, freshness, deadline).await? {
                Answer::Rows { rows, .. } => {
                    keys.clear();
                    let decided =
                        try_join_all(rows.into_iter().map(|row| self.row_at(moment, row, deadline)));
                    for (key, version) in decided.await? {
                        match version {
                            Ok(version) => versions.push((key, version)),
                            Err(needed) => {
                                keys.push(key);
                                freshness = freshness.max(needed);
                            }
                        }
                    }
                }
                // The response came from a lagging replica that has not applied the `Close` yet.
                Answer::Open if is_closed => freshness = Freshness::Linearizable,
                Answer::Open => {
                    self.close(first, moment, deadline).await?;
                    is_closed = true;
                }
                Answer::Collected(oldest) => return Err(Error::Collected { moment, oldest }),
                _ => return Err(Error::unexpected()),
            }
        }
        Ok(versions)
    }

    async fn close(&self, key: Bytes, moment: HybridTime, deadline: Time) -> Result<(), Error> {
        self.wait_for(moment, deadline).await?;
        match self.send(Step::Close { key, moment }, deadline).await.map_err(Error::of_route)? {
            Reply::Done => Ok(()),
            Reply::ClockAhead(refused) => Err(self.clock_error(refused)),
            _ => Err(Error::unexpected()),
        }
    }

    /// Returns the row's key with its version at `moment`, or with the freshness at which the key must be read again.
    async fn row_at(
        &self,
        moment: HybridTime,
        row: Row,
        deadline: Time,
    ) -> Result<(Bytes, Result<Version, Freshness>), Error> {
        let Row { key, version, intent } = row;
        let Some((holder, write)) = intent else { return Ok((key, Ok(version))) };
        let held = HeldKey { key, holder };
        let version = match self.resolve(&held, deadline).await? {
            LockOutcome::Committed(time) if time <= moment => Ok(Version::written(write, time)),
            LockOutcome::Committed(_) | LockOutcome::Aborted => Ok(version),
            LockOutcome::Gone(needed) => Err(needed),
        };
        Ok((held.key, version))
    }
}
