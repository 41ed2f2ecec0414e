//! Checks for the guarantees of [`DiskPartition`]. They return [`Broken`] instead of panicking.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::Failure;
use quorate_consensus_api::internal::database::Records;
use quorate_node::{DiskError, OnDisk};
use quorate_partitions::{DiskPartition, KeyRange, Page, PartitionedOutbox};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::{attempt, require};

use super::halves::{check_declared_keys, check_move_of_all_keys};
use super::script::{NO_STEP, SPLIT_PHASES, Script};
use super::subject::{Rule, Storage, Subject, start};
use crate::events::Events;
use crate::instance::{Instance, Open, distinct, encode, failure, on_disk, successor};

const COMPLETE_PAGES: &str = "DiskPartition promise 2 (Complete pages)";
const NO_KEYS: &str = "DiskPartition promise 3 (No keys for pages and deletions)";
const ANY_RECORD: &str = "DiskPartition promise 4 (Any record key)";
const COPY_RANGE: &str = "DiskPartition::copy_range";
const DELETE_RANGE: &str = "DiskPartition::delete_range";

const COMPLETE: Rule = Rule {
    promise: COMPLETE_PAGES,
    cause: "`copy_range` forgets a table, or some state belongs to no key",
};

/// The records that a partition uses first, and a record that equals one of them in fewer bits.
const RECORD_KEYS: [u32; 3] = [u32::MAX, u32::MAX - 1, i32::MAX as u32];
/// The size of a page that holds the whole state of a test.
const LARGE_PAGE_BYTES: usize = 1 << 20;
/// Maximum number of pages of a range.
const PAGES_MAX: usize = 100_000;

type Database<D> = Instance<OnDisk<D>>;

/// The storage of a state on disk.
struct Disk;

impl<D: DiskPartition> Storage<OnDisk<D>> for Disk {
    const DECLARED: Rule = Rule {
        promise: "DiskPartition promise 1 (Declared keys)",
        cause: "a command or a query touches a key that it does not declare, or state that belongs to no key, such as a global counter",
    };
    const MOVED: Rule = Rule {
        promise: COMPLETE_PAGES,
        cause: "the pages of `copy_range` must carry exactly the state of the keys in its range",
    };
    const KEPT: Rule = Rule {
        promise: DELETE_RANGE,
        cause: "a deletion must remove exactly the state of the keys in its range",
    };
    const CONTENTS: &'static str = "digest";
    const MOVES_ANY_RANGE: bool = true;
    const CLONES_OUTBOX: bool = false;

    /// Copies the range in the smallest pages, or in large pages if it has an end, and deletes it.
    fn split(
        open: &Open<OnDisk<D>>,
        whole: &mut Database<D>,
        range: &KeyRange,
    ) -> Result<Database<D>, Broken> {
        let mut half = start(COMPLETE_PAGES, open)?;
        let bytes_max = range.end.as_ref().map_or(1, |_| LARGE_PAGE_BYTES);
        copy(whole, &mut half, range, bytes_max)?;
        delete(whole, range)?;
        Ok(half)
    }

    fn contents(instance: &Database<D>) -> Result<Bytes, Failure> {
        let view = D::digest_view(&instance.state).map_err(failure)?;
        encode(&view.digest().map_err(failure)?)
    }

    fn has_contents(
        _: &Open<OnDisk<D>>,
        instance: &Database<D>,
        contents: &Bytes,
    ) -> Result<bool, Failure> {
        Ok(Self::contents(instance)? == contents)
    }
}

/// Applies the pages of `range` in `from` to `to`.
fn copy<D: DiskPartition>(
    from: &Database<D>,
    to: &mut Database<D>,
    range: &KeyRange,
    bytes_max: usize,
) -> Result<(), Broken> {
    let mut rest = range.clone();
    for _ in 0..PAGES_MAX {
        let page = attempt(COPY_RANGE, format_args!("the keys {rest}"), || {
            from.state.copy_range(&rest, bytes_max).map_err(failure)
        })?;
        let Some(Page { command, next }) = page else {
            return Ok(());
        };
        apply_internal(COMPLETE_PAGES, "a page", to, &command)?;
        let Some(next) = next else {
            return Ok(());
        };
        let advances = next > rest.start && rest.contains(next.as_ref());
        require(advances, COPY_RANGE, || {
            format!(
                "the next key of a page of {rest} is {next}; it must be in that range, after the keys of the page"
            )
        })?;
        rest.start = next;
    }
    require(false, COPY_RANGE, || {
        format!("the pages of {range} do not end; the last page must have no next key")
    })
}

fn delete<D: DiskPartition>(database: &mut Database<D>, range: &KeyRange) -> Result<(), Broken> {
    let command = attempt(DELETE_RANGE, format_args!("the keys {range}"), || {
        Ok(D::delete_range(range.clone()))
    })?;
    apply_internal(DELETE_RANGE, "a deletion", database, &command)
}

/// Applies a page or a deletion, and checks that no client could send it.
fn apply_internal<D: DiskPartition>(
    promise: &'static str,
    what: &str,
    database: &mut Database<D>,
    command: &D::Command,
) -> Result<(), Broken> {
    let keys = attempt(NO_KEYS, what, || Ok(distinct(D::keys(command))))?;
    require(keys.is_empty(), NO_KEYS, || {
        format!(
            "`keys` returns {keys:?} for {what}, so a client can send that command; return no key"
        )
    })?;
    attempt(promise, format_args!("{what} cannot be applied"), || {
        database.apply(NO_STEP, &encode(command)?).map(drop)
    })
}

/// Checks the guarantees. The arguments are as for [`disk_partition`](fn@super::disk_partition).
///
/// # Errors
/// The first violated guarantee.
pub fn all<D: DiskPartition>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    queries: impl Fn(&KeyRange) -> Vec<D::Query>,
) -> Result<(), Broken> {
    let open = on_disk(Arc::new(open));
    check(&Subject::new(
        open,
        Events::ignored(),
        commands(),
        &queries,
    )?)
}

/// Checks the guarantees, and those of the outbox. The arguments are as for
/// [`disk_partition`](fn@super::disk_partition).
///
/// # Errors
/// The first violated guarantee.
pub fn all_with_outbox<D: DiskPartition + PartitionedOutbox<D::Command, Event: Debug>>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    queries: impl Fn(&KeyRange) -> Vec<D::Query>,
) -> Result<(), Broken> {
    let open = on_disk(Arc::new(open));
    check(&Subject::new(
        open,
        Events::of_outbox(),
        commands(),
        &queries,
    )?)
}

fn check<D: DiskPartition>(subject: &Subject<'_, OnDisk<D>>) -> Result<(), Broken> {
    check_records(subject)?;
    let (script, cuts) = check_declared_keys::<_, Disk>(subject)?;
    for cut in &cuts {
        cut.check_results::<_, Disk>(subject)?;
    }
    let emptied = check_move_of_all_keys::<_, Disk>(subject, &script, COMPLETE)?;
    for (phase, it) in SPLIT_PHASES.into_iter().zip(&emptied) {
        let is_deleted = it.is_empty || has_only_counter(subject, &script, phase, &it.rest)?;
        require(is_deleted, DELETE_RANGE, || {
            "after the deletion of all keys, the digest differs from that of a new database; the deletion forgets a table".to_owned()
        })?;
    }
    // The counter of an outbox makes the halves differ from two separate states.
    let has_counter = script.phases.iter().any(|phase| !phase.events.is_empty());
    cuts.iter().try_for_each(|cut| {
        if has_counter {
            cut.check_union::<_, Disk>(subject, |half, union| {
                copy(half, union, &KeyRange::all(), LARGE_PAGE_BYTES)
            })
        } else {
            cut.check_contents::<_, Disk>(subject)
        }
    })
}

/// Returns whether `rest` has nothing but the counter of the outbox after `phase`. A database that
/// has received and deleted only the key of the newest event has the same counter.
fn has_only_counter<D: DiskPartition>(
    subject: &Subject<'_, OnDisk<D>>,
    script: &Script,
    phase: usize,
    rest: &Database<D>,
) -> Result<bool, Broken> {
    let Some((_, newest)) = script.phases[phase].events.last() else {
        return Ok(false);
    };
    let mut whole = script.replay(DELETE_RANGE, subject, phase)?;
    let range = KeyRange::new(newest.key.clone(), successor(&newest.key));
    let mut other = Disk::split(&subject.open, &mut whole, &range)?;
    delete(&mut other, &KeyRange::all())?;
    attempt(DELETE_RANGE, "the digest cannot be read", || {
        Ok(Disk::contents(&other)? == Disk::contents(rest)?)
    })
}

/// Checks that the records with the highest keys are stored, and survive a deletion.
fn check_records<D: DiskPartition>(subject: &Subject<'_, OnDisk<D>>) -> Result<(), Broken> {
    let mut database = start(ANY_RECORD, &subject.open)?;
    let records: Records = RECORD_KEYS
        .map(|key| (key, key.to_be_bytes().to_vec()))
        .into();
    attempt(ANY_RECORD, "records cannot be stored", || {
        let mut transaction = |_: &mut dyn FnMut(_, _) -> _| Ok(records.clone());
        quorate_node::internal::commit(&*database.state, database.version, &mut transaction)
            .map_err(failure)
    })?;
    let check = |database: &Database<D>, promise, problem: &str| {
        records.iter().try_for_each(|(key, value)| {
            let stored = attempt(promise, format_args!("record {key}"), || {
                D::record(&database.state, *key).map_err(failure)
            })?;
            require(stored.as_ref() == Some(value), promise, || {
                format!("record {key} {problem}")
            })
        })
    };
    check(&database, ANY_RECORD, "is not returned as it was stored")?;
    delete(&mut database, &KeyRange::all())?;
    let problem = "is lost in the deletion of all keys; a deletion must keep the records";
    check(&database, DELETE_RANGE, problem)
}
