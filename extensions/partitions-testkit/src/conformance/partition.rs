//! Checks for the guarantees of [`Partition`]. They return [`Broken`] instead of panicking.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Failure, Snapshot};
use quorate_partitions::{Key, KeyRange, Partition, PartitionedOutbox};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::{attempt, is_same, require};

use super::halves::{check_declared_keys, check_move_of_all_keys};
use super::subject::{Rule, Storage, Subject, start};
use crate::events::Events;
use crate::instance::{Instance, Open};

const LOSSLESS: &str = "Partition promise 2 (Lossless splits)";
const IN_SNAPSHOTS: &str = "Partition promise 3 (All state is in snapshots)";

const COMPLETE: Rule = Rule {
    promise: LOSSLESS,
    cause: "`split_off` forgets a field; move it, or copy it if it belongs to no key",
};

/// The storage of a state in memory.
struct Memory;

impl<S: Partition> Storage<S> for Memory {
    const DECLARED: Rule = Rule {
        promise: "Partition promise 1 (Declared keys)",
        cause: "a command or a query touches a key that it does not declare, or state that belongs to no key, such as a global counter",
    };
    const MOVED: Rule = Rule {
        promise: LOSSLESS,
        cause: "`split_off` must return exactly the state of the keys at or above its argument",
    };
    const KEPT: Rule = Rule {
        promise: LOSSLESS,
        cause: "`split_off` must remove exactly the state of the keys at or above its argument",
    };
    const CONTENTS: &'static str = "snapshot";
    const MOVES_ANY_RANGE: bool = false;
    const CLONES_OUTBOX: bool = true;

    /// Passes the upper half through a snapshot, as a split does.
    fn split(
        open: &Open<S>,
        whole: &mut Instance<S>,
        range: &KeyRange,
    ) -> Result<Instance<S>, Broken> {
        let at = &range.start;
        let half = attempt(LOSSLESS, format_args!("`split_off` at {at}"), || {
            Ok(whole.state.split_off(at.as_ref()))
        })?;
        attempt(IN_SNAPSHOTS, "the upper half cannot be restored", || {
            restored(open, &half, whole.version)
        })
    }

    fn contents(instance: &Instance<S>) -> Result<Bytes, Failure> {
        let mut bytes = Vec::new();
        let snapshot = instance.state.snapshot_at(instance.version);
        snapshot.write_canonical(&mut bytes)?;
        Ok(bytes.into())
    }

    fn has_contents(
        open: &Open<S>,
        instance: &Instance<S>,
        contents: &Bytes,
    ) -> Result<bool, Failure> {
        let encode_again = || {
            let copy = restored(open, &instance.state, instance.version).ok()?;
            Self::contents(&copy).ok()
        };
        Ok(is_same(&Self::contents(instance)?, contents, encode_again))
    }
}

/// Returns the snapshot of `state`. Unlike the canonical encoding, it has the bytes of the keys.
fn snapshot_of<S: Partition>(state: &S, version: u32) -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    state.snapshot_at(version).write_to(&mut bytes)?;
    Ok(bytes.into())
}

/// Returns a new instance that has restored a snapshot of `state`.
fn restored<S: Partition>(open: &Open<S>, state: &S, version: u32) -> Result<Instance<S>, Failure> {
    let bytes = snapshot_of(state, version)?;
    let mut copy = Instance::open(open)?;
    copy.state.restore_at(version, &mut &bytes[..])?;
    copy.state.version_agreed(version);
    Ok(copy)
}

/// Checks all guarantees. The arguments are as for [`partition`](fn@super::partition).
///
/// # Errors
/// The first violated guarantee.
pub fn all<S: Partition>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) -> Result<(), Broken> {
    with_subject(make, Events::ignored(), commands(), &queries, check)
}

/// Checks all guarantees, and those of the outbox. The arguments are as for
/// [`partition`](fn@super::partition).
///
/// # Errors
/// The first violated guarantee.
pub fn all_with_outbox<S: Partition + PartitionedOutbox<S::Command, Event: Debug>>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) -> Result<(), Broken> {
    with_subject(make, Events::of_outbox(), commands(), &queries, check)
}

fn check<S: Partition>(subject: &Subject<'_, S>) -> Result<(), Broken> {
    let (script, cuts) = check_declared_keys::<S, Memory>(subject)?;
    for cut in &cuts {
        cut.check_results::<S, Memory>(subject)?;
    }
    let emptied = check_move_of_all_keys::<S, Memory>(subject, &script, COMPLETE)?;
    if emptied.iter().all(|it| it.is_empty) {
        return cuts
            .iter()
            .try_for_each(|cut| cut.check_contents::<S, Memory>(subject));
    }
    // Both halves have a copy of some state, so they differ from two separate states.
    emptied
        .iter()
        .try_for_each(|it| check_keys_are_removed(subject, &it.rest))
}

/// Checks the guarantees that hash partitions need, and so never calls `split_off`. The arguments
/// are as for [`partition`](fn@super::partition).
///
/// # Errors
/// The first violated guarantee.
pub fn without_splits<S: Partition>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) -> Result<(), Broken> {
    with_subject(make, Events::ignored(), commands(), &queries, |subject| {
        check_declared_keys::<S, Memory>(subject).map(drop)
    })
}

/// Checks the guarantees like [`without_splits`], and those of the outbox.
///
/// # Errors
/// The first violated guarantee.
pub fn with_outbox_without_splits<S: Partition + PartitionedOutbox<S::Command, Event: Debug>>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) -> Result<(), Broken> {
    with_subject(make, Events::of_outbox(), commands(), &queries, |subject| {
        check_declared_keys::<S, Memory>(subject).map(drop)
    })
}

/// Checks that the state is in memory, and passes it to `check`.
fn with_subject<S: Partition>(
    make: impl Fn() -> S + Send + Sync + 'static,
    events: Events<S>,
    commands: Vec<S::Command>,
    queries: &dyn Fn() -> Vec<S::Query>,
    check: impl FnOnce(&Subject<'_, S>) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let is_in_memory = attempt(IN_SNAPSHOTS, "the state machine cannot start", || {
        let state = make();
        Ok(state.applied().is_none() && state.database().is_none())
    })?;
    require(is_in_memory, IN_SNAPSHOTS, || {
        "the state machine persists its own state; implement `DiskPartition`".to_owned()
    })?;
    // A query without keys may read the whole state, which has only the keys of its partition.
    let keyed = |_: &KeyRange| {
        let mut queries = queries();
        queries.retain(|query| S::query_keys(query).into_iter().next().is_some());
        queries
    };
    let open: Open<S> = Arc::new(move |_| Ok(make()));
    check(&Subject::new(open, events, commands, &keyed)?)
}

/// Checks that `rest`, from which all keys were moved, has kept no table of these keys.
///
/// The bytes of a shared counter may equal a short key. So the snapshot must have gained several
/// keys, and have grown by their size.
fn check_keys_are_removed<S: Partition>(
    subject: &Subject<'_, S>,
    rest: &Instance<S>,
) -> Result<(), Broken> {
    let snapshot = |instance: &Instance<S>| {
        attempt(LOSSLESS, "the snapshot cannot be read", || {
            snapshot_of(&instance.state, instance.version)
        })
    };
    let empty = snapshot(&start(LOSSLESS, &subject.open)?)?;
    let rest = snapshot(rest)?;
    let count = |bytes: &Bytes, key: &Key| {
        let windows = bytes.windows(key.0.len().max(1));
        windows.filter(|window| *window == key.as_ref()).count()
    };
    let mut kept = subject.keys.clone();
    kept.retain(|key| count(&rest, key) > count(&empty, key));
    let bytes: usize = kept.iter().map(|key| key.0.len() + 1).sum();
    let has_table = kept.len() > 1 && rest.len() >= empty.len() + bytes;
    <Memory as Storage<S>>::KEPT.require(!has_table, || {
        format!("after a split that moves all keys, the snapshot still has the keys {kept:?}")
    })
}
