//! The applier's part in a state on disk: transactions of many entries, and the records that are
//! committed with them.
//!
//! The records hold everything that the applier adds to the state machine. So after a crash the
//! database alone says where to continue.
//!
//! ```text
//!  key 1    progress: u8 format, u64 index, generation, u64 log time, version, optional cluster ID, u32 number of journal records,
//!           u32 length and membership, timers and labels, position after the last command, late entries,
//!           from the level of idempotency keys on: the ranges of their queues; the record of comparisons, if any;
//!           in a restored cluster: the restore point
//!  key 2    base: the session table as in a snapshot, then the skipped commands
//!  key 3..  journal: for each later transaction with session requests, u32 length and the changes, then the skipped commands
//!  key 2^30..  the pages of the idempotency keys and of their responses
//! ```
//!
//! Once the journal is larger than the base, a transaction writes a new base and empties the
//! journal records.

use std::fmt;
use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::internal::database::{CHECKPOINT_MAGIC, FIRST_RECORD_KEY, Records};
use quorate_consensus_api::internal::{Encoding, Optional, WithLength};
use quorate_consensus_api::{Entry, Failure, Generation, Index, LogTime, SnapshotMark, Wire};
use quorate_mutation::mutated;

use crate::applier::command_gap::{get_commands_end, put_commands_end};
use crate::applier::control::ControlState;
use crate::applier::keys::{Keys, StoredKeys};
use crate::applier::late_entries::LateEntries;
use crate::applier::machine::AnyDatabase;
use crate::applier::restore_point::RestorePoint;
use crate::applier::sessions::{Limits, Sessions};
use crate::applier::snapshot_extension::Extension;
use crate::applier::{AnyApplier, OpenTransaction, catch_panic};
use crate::cluster_version::ClusterVersion;
use crate::comparison::record::Record;
use crate::format::agreement::Agreement;
use crate::format::reserved_sessions::has_marker;
use crate::format::snapshot_header::SnapshotHeader;
use crate::reply::{AnyReply, BoxedReply, ReplySink};

/// The key of the progress record, which says where to continue after a restart.
const PROGRESS_KEY: u32 = FIRST_RECORD_KEY;
/// The key of the base record, which holds the whole session table.
const BASE_KEY: u32 = PROGRESS_KEY + 1;
/// The key of the first journal record. The others have consecutive keys.
const JOURNAL_KEY: u32 = BASE_KEY + 1;
/// The format of the records.
const FORMAT: u8 = 1;
/// The format of the records once the idempotency keys use their large ring.
const LARGE_RING_FORMAT: u8 = 2;
/// Size in bytes up to which the journal grows even if the base is smaller.
const JOURNAL_BYTES_MIN: usize = 64 << 10;

/// The database of a state on disk, and the size of its records.
pub(crate) struct DiskState {
    pub(crate) database: Arc<dyn AnyDatabase>,
    /// The size of the base record in bytes. `None` if the next transaction must write a base.
    base_bytes: Option<usize>,
    /// Number of journal records since the base.
    journal_records: u32,
    journal_bytes: usize,
    stored_keys: StoredKeys,
}

impl fmt::Debug for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskState")
            .field("journal_records", &self.journal_records)
            .finish_non_exhaustive()
    }
}

impl AnyApplier {
    /// Makes a new applier continue after the last entry in the database, if the state is on disk.
    pub(super) fn open_database(&mut self) -> Result<(), Failure> {
        let Some(database) = self.machine.database() else {
            return Ok(());
        };
        self.cancellation = database.cancellation();
        let mut disk = DiskState {
            database,
            base_bytes: None,
            journal_records: 0,
            journal_bytes: 0,
            stored_keys: StoredKeys::default(),
        };
        catch_panic(|| self.load_records(&mut disk))?;
        self.sessions.start_journal();
        self.disk = Some(Box::new(disk));
        Ok(())
    }

    /// Returns the database of a state on disk.
    pub fn database(&self) -> Option<&Arc<dyn AnyDatabase>> {
        self.disk.as_ref().map(|disk| &disk.database)
    }

    /// Returns the last index that the state machine holds on its own disk, if it persists its
    /// state.
    pub fn persisted_index(&self) -> Option<Index> {
        self.persisted
            .or_else(|| self.disk.as_ref().map(|_| self.applied))
    }

    /// Fails if the database holds the initial state of another log than the log whose newest
    /// snapshot has the index `snapshot`.
    pub fn check_database(&self, snapshot: Index) -> Result<(), Failure> {
        let is_initial_state = self.generation == Generation::ZERO;
        if self.disk.is_some() && is_initial_state && self.applied > snapshot {
            let cause = "the database was restored or recovered for a new cluster; start it with the log of that cluster";
            return Err(Failure(cause.to_owned()));
        }
        Ok(())
    }

    /// Makes a state on disk durable up to the applied index.
    pub fn flush(&self) -> Result<(), Failure> {
        if mutated("node/checkpoint-without-flush") {
            return Ok(());
        }
        let Some(database) = self.database() else {
            return Ok(());
        };
        catch_panic(|| database.flush(self.applied))
    }

    /// Applies the next entries, and returns the responses for each entry. A state on disk commits
    /// them in one transaction. A new transaction begins at a change of the agreed version, and
    /// after the marker of a comparison of replicas. The responses are kept only for the positions
    /// in `entries` at which `is_awaited` returns true, because each response needs an allocation.
    ///
    /// After the cancellation, commits the entries up to the running entry, and fails.
    pub fn apply_all(
        &mut self,
        entries: &[Entry],
        is_awaited: &dyn Fn(usize) -> bool,
    ) -> Result<Vec<Vec<BoxedReply>>, Failure> {
        let mut replies = Vec::with_capacity(entries.len());
        let markers = self.expected_markers();
        let share_transaction = |entry: &Entry, next: &Entry| {
            Agreement::in_entry(next).is_none()
                && !markers.iter().any(|marker| has_marker(entry, marker))
        };
        for entries in entries.chunk_by(share_transaction) {
            self.cancellation.check()?;
            let agreement = entries.first().and_then(Agreement::in_entry);
            let agreed = agreement.as_ref().map_or_default(|it| it.version);
            let first = self.applied.next();
            self.in_transaction(self.version.highest(agreed), |applier, transaction| {
                for entry in entries {
                    let mut of_entry = Vec::new();
                    let mut keep = |reply: AnyReply<'_>| of_entry.push(reply.into_boxed());
                    let mut sink = if is_awaited(replies.len()) {
                        ReplySink::new(&mut keep)
                    } else {
                        ReplySink::default()
                    };
                    applier.apply_entry(entry, transaction, &mut sink)?;
                    replies.push(of_entry);
                    if applier.cancellation.is_cancelled() {
                        break;
                    }
                }
                Ok(())
            })
            .inspect_err(|_| {
                if agreement.is_some() {
                    self.migration_failed(first, agreed);
                }
            })?;
            self.cancellation.check()?;
            if let Some(last) = entries.last() {
                self.take_comparison_views(last);
            }
        }
        Ok(replies)
    }

    /// Runs `work` in a transaction of the database, and commits the records with it. Without a
    /// database, only runs `work`.
    pub(super) fn in_transaction(
        &mut self,
        version: ClusterVersion,
        work: impl FnOnce(&mut Self, &mut OpenTransaction<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(database) = self.database().cloned() else {
            return work(self, &mut None);
        };
        let writes_all_records = self
            .disk
            .as_ref()
            .is_some_and(|disk| disk.base_bytes.is_none());
        // The database calls the closure, and might do so twice or never, or ignore its error. So
        // `work` is taken once, and its result is kept outside.
        let mut work = Some(work);
        let mut result = None;
        let first = self.applied.next();
        let committed = catch_panic(|| {
            database.commit(version.machine, &mut |transaction| {
                let work = work
                    .take()
                    .ok_or_else(|| Failure("a batch was applied twice".to_owned()))?;
                result.insert(work(self, &mut Some(transaction))).clone()?;
                self.records(first)
            })
        });
        match (result, committed) {
            // The state machine may have ignored the error.
            (Some(Err(failure)), _) => Err(failure),
            (_, Err(Failure(cause))) => Err(Failure(format!(
                "the database cannot commit the entries from {first} on: {cause}"
            ))),
            (None, Ok(())) => Err(Failure(
                "`DiskStateMachine::apply` returned without applying its batch".to_owned(),
            )),
            // A database without durable records counts as new, and would be created again from its
            // initial files.
            (Some(Ok(())), Ok(())) if writes_all_records => self.flush(),
            (Some(Ok(())), Ok(())) => Ok(()),
        }
    }

    /// Returns the records that have changed since entry `first`.
    fn records(&mut self, first: Index) -> Result<Records, Failure> {
        let mut records = Records::new();
        let changes = self.sessions.take_journal();
        let Some(disk) = self.disk.as_deref_mut() else {
            return Ok(records);
        };
        let skipped = self.skipped.within(first..=self.applied);
        let mut has_changes = !changes.is_empty() || !skipped.is_empty();
        has_changes &= !mutated("node/sessions-not-journaled");
        let needs_base = match disk.base_bytes {
            Some(base) => disk.journal_bytes + changes.len() > base.max(JOURNAL_BYTES_MIN),
            None => true,
        };
        if needs_base {
            let mut base = Vec::new();
            self.sessions.snapshot().write_to(self.time, &mut base)?;
            self.skipped.encode(&mut base);
            disk.base_bytes = Some(base.len());
            disk.journal_bytes = 0;
            records.push((BASE_KEY, base));
            records.extend(
                (0..std::mem::take(&mut disk.journal_records))
                    .map(|at| (JOURNAL_KEY + at, Vec::new())),
            );
        } else if has_changes {
            let mut record = BytesMut::new();
            Bytes::from(changes).put(&mut record);
            skipped.encode(&mut record);
            disk.journal_bytes += record.len();
            records.push((JOURNAL_KEY + disk.journal_records, record.into()));
            disk.journal_records += 1;
        }
        records.extend(self.keys.changed_records(&mut disk.stored_keys));
        let journal_records = disk.journal_records;
        self.machine_cluster = self.cluster_id();
        records.push((PROGRESS_KEY, self.encode_progress(journal_records)));
        Ok(records)
    }

    fn encode_progress(&self, journal_records: u32) -> Vec<u8> {
        let mut out = BytesMut::new();
        match &self.disk {
            Some(disk) if disk.stored_keys.has_large_ring() => LARGE_RING_FORMAT.put(&mut out),
            _ => FORMAT.put(&mut out),
        }
        self.applied.put(&mut out);
        self.generation.put(&mut out);
        self.time.put(&mut out);
        self.version.put(&mut out);
        <Optional>::put(&self.machine_cluster, &mut out);
        journal_records.put(&mut out);
        WithLength::put(&self.membership, &mut out);
        self.control.put(&mut out);
        put_commands_end(self.commands_end, &mut out);
        self.late.encode(&mut out);
        if let Some(disk) = &self.disk
            && self.version.has_keys()
        {
            disk.stored_keys.encode(&mut out);
        }
        self.compared.encode(&mut out);
        if let Some(point) = &self.restore_point {
            point.put(&mut out);
        }
        out.into()
    }

    /// Restores the applier from the records, if the database has any.
    fn load_records(&mut self, disk: &mut DiskState) -> Result<(), Failure> {
        let Some(progress) = disk.database.record(PROGRESS_KEY)? else {
            return Ok(());
        };
        let format = progress.first().copied();
        if format > Some(LARGE_RING_FORMAT) {
            return Err(Failure(
                "the database was written by a newer version; use that version".to_owned(),
            ));
        }
        let damaged = |key| {
            Failure(format!(
                "record {key} of the database is missing or damaged; {REPLACE_NODE}"
            ))
        };
        let record = |key| {
            disk.database
                .record(key)?
                .map(Bytes::from)
                .ok_or_else(|| damaged(key))
        };
        let mut progress = Bytes::from(progress);
        disk.journal_records = self
            .decode_progress(&mut progress)
            .ok_or_else(|| damaged(PROGRESS_KEY))?;
        self.supported_version.check(self.version, "the database")?;
        if self.version.has_keys() {
            disk.stored_keys = StoredKeys::decode(&mut progress, format == Some(LARGE_RING_FORMAT))
                .ok_or_else(|| damaged(PROGRESS_KEY))?;
            self.keys.load(&disk.stored_keys, record, damaged)?;
        }
        self.compared = Record::decode(&mut progress);
        self.restore_point = RestorePoint::decode(&mut progress);
        let mut base = record(BASE_KEY)?;
        disk.base_bytes = Some(base.len());
        self.sessions = Sessions::restore(&Limits::CURRENT, &mut (&mut base).reader())
            .map_err(|_| damaged(BASE_KEY))?;
        self.skipped
            .extend_from(&mut base)
            .map_err(|_| damaged(BASE_KEY))?;
        for key in JOURNAL_KEY..JOURNAL_KEY.saturating_add(disk.journal_records) {
            let mut journal = record(key)?;
            disk.journal_bytes += journal.len();
            let changes: Option<Bytes> = Wire::take(&mut journal).ok();
            changes
                .and_then(|changes| self.sessions.replay(changes))
                .ok_or_else(|| damaged(key))?;
            self.skipped
                .extend_from(&mut journal)
                .map_err(|_| damaged(key))?;
        }
        Ok(())
    }

    /// Restores the fields of the progress record, and returns the number of journal records.
    fn decode_progress(&mut self, from: &mut Bytes) -> Option<u32> {
        if !matches!(from.try_get_u8().ok()?, FORMAT | LARGE_RING_FORMAT) {
            return None;
        }
        self.applied = Index::take(from).ok()?;
        self.generation = Generation::take(from).ok()?;
        self.time = LogTime::take(from).ok()?;
        self.version = ClusterVersion::take(from).ok()?;
        self.machine_cluster = <Optional>::take(from).ok()?;
        let journal_records = u32::take(from).ok()?;
        self.membership = WithLength::take(from).ok()?;
        self.control = ControlState::take(from).ok()?;
        self.commands_end = get_commands_end(from, self.applied);
        self.late = LateEntries::decode(from, self.applied, self.time);
        Some(journal_records)
    }

    /// Restores a snapshot into a state on disk. The database is replaced only if it lacks the
    /// snapshot's state. `from` is positioned after the session table.
    pub(super) fn restore_database(
        &mut self,
        mark: SnapshotMark,
        header: &SnapshotHeader,
        sessions: Sessions,
        keys: Keys,
        from: &mut dyn Read,
    ) -> Result<(), Failure> {
        let Some(database) = self.database().cloned() else {
            return Ok(());
        };
        self.check_database_cluster()?;
        let begins_cluster = mark.generation == Generation::ZERO;
        if self.applied > mark.index || self.applied == mark.index && !begins_cluster {
            // The log is about to be compacted up to the snapshot.
            return self.flush();
        }
        let initial = header.origin.and_then(|origin| origin.initial);
        let cluster = header.origin.map(|origin| origin.id);
        let is_initial = initial.is_some_and(|state| {
            state.index == mark.index && Some(state.content) == database.initial_digest()
        });
        let mut magic = Vec::new();
        from.take(CHECKPOINT_MAGIC.len() as u64)
            .read_to_end(&mut magic)?;
        let holds_state = if self.applied == Index::ZERO {
            // A program in memory may have stored its initial state at index 0.
            is_initial || mark.index == Index::ZERO && header.is_on_disk
        } else if self.generation != Generation::ZERO && magic != CHECKPOINT_MAGIC {
            // The database is left from the cluster before a restore, and may be the reason for
            // that restore.
            false
        } else if self.is_renumbered_by(header, mark.index) {
            true
        } else {
            self.applied == mark.index
                && self.machine_cluster.is_none_or(|own| Some(own) == cluster)
        };
        let index = mark.index;
        self.adopt_snapshot(mark, header, sessions, keys)?;
        if holds_state {
            return self.rewrite_records();
        }
        let records = self.all_records()?;
        catch_panic(|| {
            database.replace(
                index,
                header.version.machine,
                &mut Read::chain(&*magic, from),
                records,
            )
        })?;
        database.update_view(&mut self.machine);
        Ok(())
    }

    /// Returns whether the snapshot of entry `index` only moves the restored state in the database
    /// to the start of the new log.
    pub fn is_renumbered_by(&self, header: &SnapshotHeader, index: Index) -> bool {
        let point = Extension::decode(header, index)
            .ok()
            .and_then(|it| it.restore_point);
        self.generation == Generation::ZERO
            && self.machine_cluster.is_none()
            && point.is_some_and(|point| point.renumbers(self.applied, index))
    }

    /// Replaces all records in the database with the applier's state, durably.
    pub(super) fn rewrite_records(&mut self) -> Result<(), Failure> {
        self.require_new_base();
        self.in_transaction(self.version, |_, _| Ok(()))
    }

    /// Returns the records of a new database.
    fn all_records(&mut self) -> Result<Records, Failure> {
        self.require_new_base();
        self.records(self.applied)
    }

    /// Makes the next records include a new base, and all pages of the keys.
    pub(super) fn require_new_base(&mut self) {
        if let Some(disk) = &mut self.disk {
            disk.base_bytes = None;
            disk.stored_keys = StoredKeys::default();
        }
    }

    /// Fails if the database belongs to another cluster than the log or the snapshot.
    pub(super) fn check_database_cluster(&self) -> Result<(), Failure> {
        match (self.cluster_id(), self.machine_cluster) {
            (Some(log), Some(database)) if log != database => Err(Failure(format!(
                "the database belongs to cluster ID {database}, and the log belongs to cluster ID {log}; give this node its own \
                 database, or {REPLACE_NODE}"
            ))),
            _ => Ok(()),
        }
    }
}

/// The remedy for a database that cannot be used.
pub const REPLACE_NODE: &str =
    "remove the node from the cluster, and add it again with empty directories";
