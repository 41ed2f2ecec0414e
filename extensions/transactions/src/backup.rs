//! Backup and restore of a [`Table`]. A backup holds the value of every key at one timestamp, and
//! no history, locks or outcomes.

use bytes::Bytes;
use quorate_partitions::backup::{Error, Restored, Summary};
use quorate_partitions::internal::{
    Header, Record, Records, RestoreTarget, Writer, begin_backup, check_aborted, check_may_restore,
    restore_onto,
};
use quorate_partitions::{Key, KeyRange, Map, PartitionsAdmin, Span};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use crate::mutation::mutated;
use crate::protocol::HoldScope;
use crate::table::Table;
use crate::time::HybridTime;
use crate::{Entry, HistoryHold, Scan};

/// Maximum number of attempts for a page or a batch. Each attempt takes up to `request_deadline`.
const ATTEMPTS_MAX: usize = 6;
/// Bytes of keys and values from which a restore loads a batch.
const BATCH_BYTES: usize = 4 << 20;
/// Approximate memory of a row without its key and value, in bytes.
const ROW_BYTES: usize = 64;

impl Table {
    /// Writes a backup of the table to `to`, while transactions, splits and moves continue. Holds
    /// one page of a scan in memory at a time.
    ///
    /// The backup is consistent at one timestamp, and includes every commit that was acknowledged
    /// before this call. The partitions [hold](Self::hold) the versions of that timestamp until the
    /// backup ends. If `to` is a file, the caller must sync it.
    ///
    /// The backup omits old versions, locks, and the outcomes of named transactions.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition stays unavailable, or if a remote table may not administer.
    /// `to` then holds an incomplete backup, which a restore refuses.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin) -> Result<Summary, Error> {
        self.backup_through(&self.admin()?, to).await
    }

    /// Verifies a backup, and restores it onto this table, which must be empty. See
    /// [`restore_verified`](Self::restore_verified).
    ///
    /// # Errors
    /// As for [`Summary::verify`] and [`restore_verified`](Self::restore_verified).
    pub async fn restore(
        &self,
        mut backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Summary, Error> {
        let summary = Summary::verify(&mut backup).await?;
        self.restore_verified(&summary, backup).await?;
        Ok(summary)
    }

    /// Restores a backup onto this table, which must be empty. `summary` is the result of
    /// [`Summary::verify`].
    ///
    /// The cluster may have any number of hosts, and any partitions. Ranges are first split at the
    /// backup's boundaries, and spread over the hosts. No partition serves until the table has as
    /// many keys as the backup.
    ///
    /// The history of the table begins with the restore. Reads at earlier timestamps fail with
    /// [`Collected`](crate::Error::Collected), and earlier transaction names with
    /// [`Forgotten`](crate::Error::Forgotten).
    ///
    /// The restore does not check the types of the values.
    ///
    /// # Errors
    /// [`Error::Failed`] if the table has data. [`Error::AlreadyRestored`] if an earlier call has
    /// succeeded. After [`Error::Incomplete`], repeat the call, or call
    /// [`abort_restore`](Self::abort_restore).
    pub async fn restore_verified(
        &self,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<(), Error> {
        self.restore_with_outcome(summary, backup)
            .await?
            .require_now()
    }

    /// Restores a backup like [`restore_verified`](Self::restore_verified), and returns whether an
    /// earlier call had restored it already.
    ///
    /// # Errors
    /// As for [`restore_verified`](Self::restore_verified), except for [`Error::AlreadyRestored`].
    pub async fn restore_with_outcome(
        &self,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Restored, Error> {
        self.restore_through(&self.admin()?, summary, backup).await
    }

    /// Drops the data of an incomplete restore of this backup, so that the table is empty and
    /// serves.
    ///
    /// # Errors
    /// [`Error::Failed`] if a partition has already served restored data, or waits for another
    /// backup. After [`Error::Incomplete`], repeat the call.
    pub async fn abort_restore(&self, summary: &Summary) -> Result<(), Error> {
        check_may_restore(&self.admin()?, summary).await?;
        let load = self.bulk_load(summary.id());
        retry(|| load.abort()).await.map_err(refusal)?;
        check_aborted(&self.admin()?).await
    }

    /// Writes a [backup](Self::backup), with the given admin client.
    pub(crate) async fn backup_through(
        &self,
        admin: &PartitionsAdmin,
        to: impl AsyncWrite + Unpin,
    ) -> Result<Summary, Error> {
        let (header, _) = begin_backup(admin).await?;
        let scope = HoldScope {
            range: KeyRange::all(),
            is_backup: true,
        };
        let hold = HistoryHold::acquire(self.coordinator(), scope)
            .await
            .map_err(Error::failed)?;
        // `timestamp_of` reverses this encoding.
        let bits = hold.timestamp().wall().0 << u16::BITS | u64::from(hold.timestamp().counter());
        let header = Header {
            timestamp: Some(bits),
            ..header
        };
        let scan = hold.scan();
        if mutated("backup/history-not-held") {
            hold.release().await;
            return self
                .write_rows(Writer::begin(to, header).await?, scan)
                .await;
        }
        let written = async {
            self.write_rows(Writer::begin(to, header).await?, scan)
                .await
        }
        .await;
        hold.release().await;
        written
    }

    /// [Restores](Self::restore_with_outcome) a backup, with the given admin client.
    pub(crate) async fn restore_through(
        &self,
        admin: &PartitionsAdmin,
        summary: &Summary,
        backup: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<Restored, Error> {
        restore_onto(
            admin,
            &TableRestore {
                table: self,
                summary,
            },
            summary,
            backup,
        )
        .await
    }

    fn admin(&self) -> Result<PartitionsAdmin, Error> {
        self.coordinator()
            .route()
            .admin()
            .ok_or_else(|| Error::failed("this table has no admin client"))
    }

    /// Writes the boundaries of the partitions and all pages of `scan`, and finishes the backup.
    async fn write_rows(
        &self,
        mut writer: Writer<impl AsyncWrite + Unpin>,
        mut scan: Scan,
    ) -> Result<Summary, Error> {
        // The route's map may be stale. The boundaries only determine how a restore splits the
        // ranges.
        for span in self.known_spans() {
            writer.append(&Record::Span(span)).await?;
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let rows: Vec<(Key, Bytes)> = match scan.next_page().await {
                Ok(Some(page)) => page.into_iter().map(Entry::into_raw).collect(),
                Ok(None) => return writer.finish().await,
                Err(error) if is_retryable(&error) && attempts < ATTEMPTS_MAX => continue,
                Err(error) => return Err(Error::failed(error)),
            };
            let last = rows.last().map_or_default(|(key, _)| key.clone());
            writer.append(&Record::Rows(rows)).await?;
            if mutated("backup/page-at-current-time") {
                let rest = KeyRange::starting_at([last.as_ref(), &[0]].concat());
                scan = self.scan(rest).await.map_err(Error::failed)?;
            }
            attempts = 0;
        }
    }

    /// Returns spans that cover every key exactly once, by the route's map.
    fn known_spans(&self) -> Vec<Span> {
        let route = self.coordinator().route();
        let mut spans = Vec::new();
        let mut next = Some(Key::default());
        while let Some(start) = next.take() {
            match route.span_of(start.as_ref()) {
                Some(Span::Slot { count, .. }) => {
                    return (0..count)
                        .map(|index| Span::Slot { index, count })
                        .collect();
                }
                span => {
                    // After the maximum number of partitions, the last span takes all further keys.
                    if spans.len() + 1 < Map::PARTITIONS_MAX {
                        next = span.and_then(|span| span.range()?.end.clone());
                    }
                    spans.push(Span::Range(KeyRange {
                        start,
                        end: next.clone(),
                    }));
                }
            }
        }
        spans
    }
}

/// The steps of a restore for a table: a bulk load with the ID of the backup.
struct TableRestore<'a> {
    table: &'a Table,
    summary: &'a Summary,
}

impl RestoreTarget for TableRestore<'_> {
    /// The number of keys.
    type Loaded = u64;

    async fn stop(&self) -> Result<Option<Restored>, Error> {
        let id = self.summary.id();
        let timestamp = timestamp_of(self.summary)?;
        let coordinator = self.table.coordinator();
        let begun = retry(|| coordinator.begin_restore(id, timestamp)).await;
        begun.map_err(refusal)?;
        let is_finished = retry(|| coordinator.is_load_finished(id)).await;
        let is_finished = is_finished.map_err(Error::after_failed_step)?;
        Ok(is_finished.then_some(Restored::Earlier))
    }

    async fn load(
        &self,
        mut records: Records<'_, impl AsyncRead + AsyncSeek + Unpin>,
    ) -> Result<u64, Error> {
        let load = self.table.bulk_load(self.summary.id());
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut is_last = false;
        while !is_last {
            match records.next().await? {
                Some(Record::Rows(rows)) => {
                    bytes += rows
                        .iter()
                        .map(|(key, value)| ROW_BYTES + key.0.len() + value.len())
                        .sum::<usize>();
                    count += rows.len() as u64;
                    batch.extend(rows);
                }
                record => is_last = record.is_none(),
            }
            if bytes >= BATCH_BYTES || is_last {
                retry(|| load.write(batch.clone()))
                    .await
                    .map_err(Error::after_failed_step)?;
                batch = Vec::new();
                bytes = 0;
            }
        }
        Ok(count)
    }

    /// Makes a single attempt. After a failed attempt, this caller no longer knows that the
    /// partitions have all its entries.
    async fn serve(&self, keys: u64) -> Result<(), Error> {
        self.table
            .coordinator()
            .finish_load_with(self.summary.id(), keys)
            .await
            .map_err(Error::after_failed_step)
    }
}

/// Converts the error of a step that changes nothing if it is refused.
fn refusal(error: crate::Error) -> Error {
    match error {
        crate::Error::Refused { reason } => Error::failed(reason),
        error => Error::after_failed_step(error),
    }
}

/// Returns true if a later attempt may succeed.
const fn is_retryable(error: &crate::Error) -> bool {
    matches!(
        error,
        crate::Error::Unavailable { .. } | crate::Error::Conflict
    )
}

/// Runs `step` until it succeeds, fails permanently, or has had all its attempts.
async fn retry<T, F: Future<Output = Result<T, crate::Error>>>(
    step: impl Fn() -> F,
) -> Result<T, crate::Error> {
    for _ in 1..ATTEMPTS_MAX {
        match step().await {
            Err(error) if is_retryable(&error) => {}
            result => return result,
        }
    }
    step().await
}

/// Returns the timestamp at which a table's backup is consistent.
pub(crate) fn timestamp_of(summary: &Summary) -> Result<HybridTime, Error> {
    let bits = summary
        .timestamp
        .ok_or_else(|| Error::failed("the backup holds plain partitions, not a table"))?;
    Ok(HybridTime::from_parts(bits >> u16::BITS, bits as u16))
}
