//! Reads of key ranges, the holds that keep their timestamps readable, and the validation of a
//! transaction that only reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::join_all;
use quorate_consensus_api::Time;
use quorate_partitions::{KeyRange, Span};

use crate::access_set::AccessSet;
use crate::coordinator::Coordinator;
use crate::coordinator::reading::NewestRows;
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Answer, HoldScope, PAGE_ROWS_MAX, Page, Query, Row, ScanQuery, Step};
use crate::range::{Cursor, RangePart};
use crate::route::Freshness;
use crate::time::{HybridTime, millis, within};

/// Number of times that a hold is renewed within the duration of its lease.
const RENEWALS_PER_LEASE: u32 = 4;

impl Coordinator {
    /// Returns the keys of the partition of `key`, by the current map.
    pub(super) fn span_of(&self, key: &[u8]) -> Result<Span, Error> {
        self.route.span_of(key).ok_or_else(Error::no_map)
    }

    /// Returns the unvisited keys of the cursor's partition by the current map, or `None` at the
    /// end of the range.
    fn part_at(&self, cursor: &mut Cursor) -> Result<Option<RangePart>, Error> {
        let Some(position) = cursor.position() else {
            return Ok(None);
        };
        let span = self.span_of(&position.0)?;
        Ok(cursor.part(&span, &self.slot_keys))
    }

    /// Divides `range` among the partitions of the current map.
    pub(crate) fn parts(&self, range: &KeyRange) -> Result<Vec<RangePart>, Error> {
        let mut cursor = Cursor::new(range.clone());
        let mut parts = Vec::new();
        while let Some(part) = self.part_at(&mut cursor)? {
            cursor.advance(&part, None);
            parts.push(part);
        }
        Ok(parts)
    }

    /// Runs `work` concurrently for all parts of `range`, and retries the parts that fail. A part
    /// that was split is divided again.
    pub(super) async fn for_all_parts<T, F>(
        &self,
        range: &KeyRange,
        deadline: Time,
        work: impl Fn(RangePart) -> F,
    ) -> Result<Vec<T>, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut parts = self
            .retry(deadline, || std::future::ready(self.parts(range)))
            .await?;
        let mut results = Vec::new();
        let mut tries = 0;
        loop {
            let mut failed = Vec::new();
            let mut errors = Vec::new();
            let responses = join_all(parts.iter().cloned().map(&work)).await;
            for (result, part) in responses.into_iter().zip(parts) {
                match result {
                    Ok(result) => results.push(result),
                    Err(error) => {
                        errors.push(error);
                        if part.is_slot() {
                            failed.push(part);
                        } else {
                            failed.extend(self.parts(&part.range)?);
                        }
                    }
                }
            }
            // A permanent error sorts first, and ends the retries.
            let Some(error) = errors.into_iter().min_by_key(Error::is_transient) else {
                return Ok(results);
            };
            self.before_retry(error, &mut tries, deadline).await?;
            parts = failed;
        }
    }

    async fn query_page(
        &self,
        query: ScanQuery,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Page, Error> {
        match self.query(Query::Scan(query), freshness, deadline).await? {
            Answer::Page(page) => Ok(page),
            _ => Err(Error::unexpected()),
        }
    }

    /// Returns the next rows of the cursor in their newest versions, or `None` at the end. The rows
    /// may be stale; the commit validates them.
    pub(crate) async fn scan_newest(
        &self,
        cursor: &mut Cursor,
        rows_max: usize,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Option<Vec<Row>>, Error> {
        let Some(part) = self.part_at(cursor)? else {
            return Ok(None);
        };
        let rows_max = rows_max.min(PAGE_ROWS_MAX) as u32;
        let query = ScanQuery {
            part: part.clone(),
            moment: None,
            rows_max,
            only_intents: false,
        };
        let Page {
            closed,
            rows,
            resume,
        } = self.query_page(query, freshness, deadline).await?;
        self.check_closed(closed)?;
        cursor.advance(&part, resume);
        Ok(Some(rows))
    }

    /// Returns a timestamp that includes every commit in `range` that was acknowledged before this
    /// call.
    pub(crate) async fn timestamp_of(
        &self,
        range: &KeyRange,
        deadline: Time,
    ) -> Result<HybridTime, Error> {
        if let Some(upper_bound) = self.time_upper_bound()? {
            if !self.wait_past(upper_bound, deadline).await {
                return Err(Error::NoClockBound);
            }
            return Ok(upper_bound);
        }
        let timestamps = self.for_all_parts(range, deadline, |part| {
            self.timestamp_of_part(part, deadline)
        });
        Ok(timestamps.await?.into_iter().max().unwrap_or_default())
    }

    /// Returns the highest of a partition's closed timestamp and the commit timestamps of the
    /// prepared writes in `part`.
    async fn timestamp_of_part(
        &self,
        mut part: RangePart,
        deadline: Time,
    ) -> Result<HybridTime, Error> {
        let mut timestamp = HybridTime::ZERO;
        loop {
            let query = ScanQuery {
                part: part.clone(),
                moment: None,
                rows_max: u32::MAX,
                only_intents: true,
            };
            let Page {
                closed,
                rows,
                resume,
            } = self
                .query_page(query, Freshness::Linearizable, deadline)
                .await?;
            let responses = vec![NewestRows { closed, rows }];
            timestamp = timestamp.max(self.current_timestamp(responses, deadline).await?);
            let Some(resume) = resume else {
                return Ok(timestamp);
            };
            part.range.start = resume.into();
        }
    }

    /// Returns the next keys and values of the cursor at `timestamp`, or `None` at the end. The
    /// page may be empty. The cursor moves only if the call succeeds.
    pub(crate) async fn scan_page(
        &self,
        timestamp: HybridTime,
        cursor: &mut Cursor,
        deadline: Time,
    ) -> Result<Option<BTreeMap<Bytes, Bytes>>, Error> {
        let mut tries = 0;
        loop {
            match self.try_scan_page(timestamp, cursor, deadline).await {
                Ok(page) => return Ok(page),
                Err(error) => self.before_retry(error, &mut tries, deadline).await?,
            }
        }
    }

    async fn try_scan_page(
        &self,
        timestamp: HybridTime,
        cursor: &mut Cursor,
        deadline: Time,
    ) -> Result<Option<BTreeMap<Bytes, Bytes>>, Error> {
        let Some(part) = self.part_at(cursor)? else {
            return Ok(None);
        };
        let query = ScanQuery {
            part: part.clone(),
            moment: Some(timestamp),
            rows_max: u32::MAX,
            only_intents: false,
        };
        let Answer::Page(Page { rows, resume, .. }) = self
            .query_at(timestamp, Query::Scan(query), Freshness::Any, deadline)
            .await?
        else {
            return Err(Error::unexpected());
        };
        // The keys with a prepared write are read again, which resolves their locks.
        let (in_doubt, decided): (Vec<Row>, Vec<Row>) =
            rows.into_iter().partition(|row| row.intent.is_some());
        let in_doubt: Vec<Bytes> = in_doubt.into_iter().map(|row| row.key).collect();
        let resolved = self
            .try_read_at(timestamp, &in_doubt, deadline)
            .await?
            .into_versions();
        let versions = decided
            .into_iter()
            .map(|row| (row.key, row.version))
            .chain(resolved);
        cursor.advance(&part, resume);
        Ok(Some(
            versions
                .filter_map(|(key, version)| Some((key, version.value?)))
                .collect(),
        ))
    }

    /// Checks that the reads of a run without writes match a current, consistent snapshot.
    pub(crate) async fn validate_reads(
        &self,
        access_set: &AccessSet,
        deadline: Time,
    ) -> Result<(), Error> {
        let keys: Vec<Bytes> = access_set.read_keys().cloned().collect();
        let mut is_trivial = keys.is_empty() && access_set.ranges.is_empty();
        is_trivial |= mutated("table/refusal-unconfirmed");
        if is_trivial {
            return Ok(());
        }
        self.compare_with_snapshot(access_set, &keys, deadline)
            .await
            .map_err(|error| match error {
                Error::Collected { .. } => Error::Conflict,
                other => other,
            })
    }

    /// Reads `keys` and the scanned ranges again at one current timestamp. Fails with
    /// [`Error::Conflict`] if anything differs from `access_set`.
    async fn compare_with_snapshot(
        &self,
        access_set: &AccessSet,
        keys: &[Bytes],
        deadline: Time,
    ) -> Result<(), Error> {
        let mut timestamp = HybridTime::ZERO;
        for range in &access_set.ranges {
            timestamp = timestamp.max(self.timestamp_of(range, deadline).await?);
        }
        let mut view = self.read(keys, deadline).await?;
        if view.moment() < timestamp {
            view = self.read_at(timestamp, keys, deadline).await?;
        }
        let timestamp = view.moment();
        let versions = view.into_versions();
        let mut reads = access_set
            .accesses
            .iter()
            .filter_map(|access| Some((&access.key, access.read?)));
        let is_same_version = |(key, time): (&Bytes, HybridTime)| {
            versions.get(key).is_some_and(|now| now.time == time)
        };
        let is_same_value = |(key, value): &(Bytes, Option<Bytes>)| {
            versions.get(key).is_some_and(|now| now.value == *value)
        };
        let mut is_current =
            reads.all(is_same_version) && access_set.inherited.iter().all(is_same_value);
        // A key in a scanned range that the run has not read is a phantom.
        let read: BTreeSet<&Bytes> = keys.iter().collect();
        for range in &access_set.ranges {
            let mut cursor = Cursor::new(range.clone());
            while is_current
                && let Some(page) = self.scan_page(timestamp, &mut cursor, deadline).await?
            {
                is_current = page.keys().all(|key| read.contains(key));
                is_current |= mutated("table/read-only-phantoms-unchecked");
            }
        }
        if is_current {
            Ok(())
        } else {
            Err(Error::Conflict)
        }
    }

    /// Creates or renews the hold `id` in all partitions of `scope`.
    pub(crate) async fn renew_hold(
        &self,
        id: u64,
        timestamp: HybridTime,
        scope: &HoldScope,
        deadline: Time,
    ) -> Result<(), Error> {
        self.send_hold(id, timestamp, scope, millis(self.config.lease()), deadline)
            .await
    }

    /// Sets the lease of the hold `id` in all partitions of `scope`. A lease of 0 releases the
    /// hold.
    async fn send_hold(
        &self,
        id: u64,
        timestamp: HybridTime,
        scope: &HoldScope,
        lease_ms: u64,
        deadline: Time,
    ) -> Result<(), Error> {
        let send = |RangePart { keys, .. }| {
            let step = Step::ScopedHold {
                keys,
                id,
                moment: timestamp,
                lease_ms,
                scope: scope.clone(),
            };
            self.execute(step, deadline)
        };
        self.for_all_parts(&scope.range, deadline, send)
            .await
            .map(drop)
    }

    /// Renews a hold until the sender of `dropped` is dropped, and then releases the hold. A scan
    /// reports a hold that was lost.
    pub(crate) async fn keep_hold(
        self: Arc<Self>,
        id: u64,
        timestamp: HybridTime,
        scope: HoldScope,
        mut dropped: oneshot::Receiver<()>,
    ) {
        loop {
            let renew_at = self.clock.now() + self.config.lease() / RENEWALS_PER_LEASE;
            if within(&*self.clock, renew_at, &mut dropped).await.is_some() {
                break;
            }
            if !mutated("holds/not-renewed") {
                let _ = self
                    .renew_hold(id, timestamp, &scope, self.deadline())
                    .await;
            }
        }
        let _ = self
            .send_hold(id, timestamp, &scope, 0, self.short_deadline())
            .await;
    }
}
