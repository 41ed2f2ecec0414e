//! Checks for the guarantees of [`DiskStateMachine`]. They apply the same encoded entries to
//! several databases, through the code that a node uses, and compare the responses and the observed
//! states.
//!
//! A crash is a copy of the files of the open database. That detects data that is still buffered in
//! the process, but not a missing sync. The checks run in one thread, so they do not test guarantee
//! 4 (Isolated).
//!
//! The *script* is the log of test entries.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_consensus_api::internal::database::Records;
use quorate_consensus_api::{Entry, EntryKind, Failure, Index};
use quorate_node::low_level::Applier;
use quorate_node::{DiskError, DiskStateMachine, OnDisk};
use tempfile::TempDir;

use super::script::{Script, Subject};
use super::{Broken, require};
use crate::database_image::DatabaseImage;

const DETERMINISTIC: &str = "DiskStateMachine promise 1 (Deterministic)";
const ATOMIC: &str = "DiskStateMachine promise 2 (Atomic)";
const DURABLE: &str = "DiskStateMachine promise 3 (Durable after a flush)";
const SELF_CONTAINED: &str = "DiskStateMachine promise 5 (Self-contained)";
const RECORDS: &str = "DiskStateMachine::record";
const EXPORT: &str = "DiskStateMachine::export";

/// Maximum number of crashes in the script.
const CRASHES_MAX: usize = 12;

type OpenFn<D> = dyn Fn(&Path) -> Result<D, DiskError> + Send + Sync;

/// Opens databases in temporary directories, which are removed at the end.
struct Databases<D> {
    open: Arc<OpenFn<D>>,
    directories: RefCell<Vec<TempDir>>,
}

impl<D: DiskStateMachine> Databases<D> {
    /// Opens the files of `image` in a new directory. An empty image gives a new database.
    fn open(&self, image: &DatabaseImage) -> Result<OnDisk<D>, Failure> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().to_owned();
        self.directories.borrow_mut().push(directory);
        image.write_to(&path)?;
        self.open_in(&path)
    }

    fn open_in(&self, directory: &Path) -> Result<OnDisk<D>, Failure> {
        let open = self.open.clone();
        OnDisk::open(directory, move |path| open(path))
            .map_err(|error| Failure::with_sources(&*error))
    }

    /// Starts a replica on the files that `replica` would leave if its process were killed now.
    fn after_crash(
        &self,
        subject: &Subject<'_, OnDisk<D>>,
        replica: &Applier<OnDisk<D>>,
    ) -> Result<Applier<OnDisk<D>>, Broken> {
        subject.start_with(|| self.open(&DatabaseImage::of(&directory_of(replica))?))
    }
}

fn directory_of<D: DiskStateMachine>(replica: &Applier<OnDisk<D>>) -> PathBuf {
    replica
        .erased()
        .database()
        .map_or_default(|database| database.directory().to_owned())
}

/// Checks the guarantees. The arguments are as for
/// [`disk_state_machine`](fn@super::disk_state_machine).
///
/// # Errors
/// The first violated guarantee.
pub fn all<D: DiskStateMachine, V: PartialEq>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    observe: impl Fn(&D) -> V,
) -> Result<(), Broken> {
    let databases = Databases {
        open: Arc::new(open),
        directories: RefCell::default(),
    };
    let make = || databases.open(&DatabaseImage::default());
    let is_same = |one: &Applier<OnDisk<D>>, other: &Applier<OnDisk<D>>| {
        Ok(observe(one.machine()) == observe(other.machine()))
    };
    let subject = |promise| Subject {
        promise,
        make: &make,
        is_same: &is_same,
    };
    records(&subject(RECORDS))?;
    let script = Script::record(&subject(DETERMINISTIC), commands())?;
    batches(&subject(DETERMINISTIC), &script)?;
    failed_transactions(&subject(ATOMIC), &script)?;
    reopening(&subject(SELF_CONTAINED), &script, &databases)?;
    crashes(&subject(ATOMIC), &script, &databases, false)?;
    crashes(&subject(DURABLE), &script, &databases, true)?;
    script.check_snapshots(&subject(EXPORT))
}

/// Checks that records of any size are stored and replaced, and that other records stay.
fn records<D: DiskStateMachine>(subject: &Subject<'_, OnDisk<D>>) -> Result<(), Broken> {
    let Some(database) = subject.start()?.erased().database().cloned() else {
        return Ok(());
    };
    let record = |key| {
        subject.attempt(format_args!("record {key} cannot be read"), || {
            database.record(key)
        })
    };
    require(record(7)?.is_none(), RECORDS, || {
        "a record that was never stored is not `None`".to_owned()
    })?;
    let large: Vec<u8> = (0..=u8::MAX).cycle().take(1 << 20).collect();
    let transactions: [Records; 3] = [
        vec![(7, large), (70_000, vec![0, 0xff])],
        vec![(7, vec![1])],
        vec![(7, Vec::new())],
    ];
    for records in &transactions {
        subject.attempt("records cannot be stored", || {
            database.commit(0, &mut |_| Ok(records.clone()))
        })?;
        for (key, value) in [&records[0], &transactions[0][1]] {
            require(record(*key)?.as_ref() == Some(value), RECORDS, || {
                format!(
                    "record {key} was stored with {} bytes, and is not returned as it was stored",
                    value.len()
                )
            })?;
        }
    }
    Ok(())
}

/// Checks that the division of the log into batches changes neither the responses nor the state.
fn batches<D: DiskStateMachine>(
    subject: &Subject<'_, OnDisk<D>>,
    script: &Script,
) -> Result<(), Broken> {
    let first = script.replica(subject, script.len())?;
    for entries in [1, 2, 5, script.len()] {
        let mut replica = subject.start()?;
        let who = format!("a replica with batches of up to {entries} entries");
        script.apply(DETERMINISTIC, &mut replica, 0..script.len(), entries, &who)?;
        subject.require_same(
            &first,
            &replica,
            format_args!("{who} ends in another state"),
        )?;
    }
    Ok(())
}

/// Checks that a batch has no effect if its last command cannot be read.
fn failed_transactions<D: DiskStateMachine>(
    subject: &Subject<'_, OnDisk<D>>,
    script: &Script,
) -> Result<(), Broken> {
    // A version agreement begins a new transaction.
    let mut first = 0;
    for batch in script
        .entries
        .chunk_by(|_, next| next.kind != EntryKind::Sessions)
    {
        let Some(last) = batch.last() else { continue };
        let mut damaged = Entry::new(
            EntryKind::Commands,
            1,
            last.proposal,
            last.time,
            vec![9, 0, 0, 0].into(),
        );
        damaged.index = last.index.next();
        damaged.generation = last.generation;
        let mut replica = script.replica(subject, first)?;
        let before = script.replica(subject, first)?;
        require(
            replica.apply_all(&[batch, &[damaged]].concat()).is_err(),
            ATOMIC,
            || "a damaged entry is applied".to_owned(),
        )?;
        // The failed applier has a newer version than its database, and so other timers.
        let is_unchanged = subject.attempt("the state cannot be read", || {
            (subject.is_same)(&before, &replica)
        })?;
        require(is_unchanged, ATOMIC, || {
            "a batch that has failed has changed the state; apply it in one transaction".to_owned()
        })?;
        first += batch.len();
    }
    Ok(())
}

/// Checks that a database continues where it was closed.
fn reopening<D: DiskStateMachine>(
    subject: &Subject<'_, OnDisk<D>>,
    script: &Script,
    databases: &Databases<D>,
) -> Result<(), Broken> {
    let middle = script.len() / 2;
    let who = "a database that was closed and opened";
    let replica = script.replica(subject, middle)?;
    subject.attempt("`flush` fails", || replica.erased().flush())?;
    let directory = directory_of(&replica);
    drop(replica);
    let mut replica = subject.start_with(|| databases.open_in(&directory))?;
    require(replica.applied() == Index(middle as u64), DURABLE, || {
        format!("{who} has lost flushed records")
    })?;
    subject.require_same(
        &script.replica(subject, middle)?,
        &replica,
        format_args!("{who} has another state"),
    )?;
    script.apply(subject.promise, &mut replica, middle..script.len(), 1, who)?;
    subject.require_same(
        &script.replica(subject, script.len())?,
        &replica,
        format_args!("{who} ends in another state"),
    )
}

/// Checks that the state after a crash matches the records. If `flushes`, checks that the crash
/// loses nothing.
fn crashes<D: DiskStateMachine>(
    subject: &Subject<'_, OnDisk<D>>,
    script: &Script,
    databases: &Databases<D>,
    flushes: bool,
) -> Result<(), Broken> {
    let mut replica = subject.start()?;
    let step = script.len().div_ceil(CRASHES_MAX);
    for first in (0..script.len()).step_by(step) {
        let end = script.len().min(first + step);
        script.apply(
            subject.promise,
            &mut replica,
            first..end,
            1,
            "a second replica",
        )?;
        if flushes {
            subject.attempt("`flush` fails", || replica.erased().flush())?;
        }
        let recovered = databases.after_crash(subject, &replica)?;
        let kept = recovered.applied().0 as usize;
        require(
            kept == end || !flushes && kept < end,
            subject.promise,
            || {
                format!(
                    "after {end} transactions and a crash, the database has the records of transaction {kept}"
                )
            },
        )?;
        let what = format!(
            "after a crash, the database has the records of transaction {kept}, but not the state of that transaction"
        );
        subject.require_same(&script.replica(subject, kept)?, &recovered, what)?;
    }
    Ok(())
}
