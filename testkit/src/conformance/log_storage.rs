//! Checks for the guarantees of [`LogStorage`], one function each. The checks for its reader are in
//! [`log_reader`](super::log_reader).
//!
//! Each function takes `fresh`, which creates a new, empty location and returns a function that
//! opens the log there. A check drops a log before it reopens the log.

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, ClusterName, EngineName, Identity, Incarnation, Index, LogStorage, LogSummary, NodeId,
    Op,
};

use super::driven_log::{DrivenLog, LogLocation};
use super::log_reader::{bytes_max, whole_batches};
use super::workload::{batches, entry, generation, identity, mark, puts};
use super::{Broken, require};
use crate::model::Model;

pub(crate) const ATOMIC: &str = "LogStorage promise 1 (Atomic)";
pub(crate) const DURABLE: &str = "LogStorage promise 2 (Durable)";
pub(crate) const POISONED: &str = "LogStorage promise 3 (Poisoned)";
const ATTACHED: &str = "LogStorage promise 5 (Attached)";
pub(crate) const ORDERED: &str = "LogStorage promise 6 (Ordered)";
const HOLES: &str = "LogStorage promise 7 (Holes)";
const COMPACTED: &str = "LogStorage promise 8 (Compacted stays compacted)";
const LAZY: &str = "LogStorage::submit (a batch of hints may be put off)";

/// Checks all guarantees that are observable through the trait. Simple checks run first, so that
/// the error points to the cause.
///
/// # Errors
/// The first violated guarantee.
pub fn all<O: FnMut() -> S, S: LogStorage>(mut fresh: impl FnMut() -> O) -> Result<(), Broken> {
    let fresh = &mut fresh;
    durable(fresh)?;
    atomic(fresh)?;
    attached(fresh)?;
    check_while_open(fresh, true)?;
    lazy(fresh)?;
    any_sequence(fresh)
}

/// Checks the guarantees that need no reopening of the log.
///
/// # Errors
/// The first violated guarantee.
pub fn all_volatile<S: LogStorage>(mut make: impl FnMut() -> S) -> Result<(), Broken> {
    let mut fresh = || {
        let mut log = Some(make());
        move || log.take().expect("a volatile log is opened only once")
    };
    check_while_open(&mut fresh, false)
}

fn check_while_open<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
    reopens: bool,
) -> Result<(), Broken> {
    check_ordered(LogLocation::new(fresh(), reopens, ORDERED))?;
    check_holes(LogLocation::new(fresh(), reopens, HOLES))?;
    bytes_max(fresh)?;
    whole_batches(fresh)?;
    check_compacted(LogLocation::new(fresh(), reopens, COMPACTED))
}

/// Checks guarantee 5: a new log is empty, and the store id is stable. Attaching for another
/// cluster, node or engine fails and changes nothing.
///
/// # Errors
/// A description of the violation.
pub fn attached<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    let mut open = fresh();
    let mut log = DrivenLog::attach(open(), ATTACHED)?;
    require_new(&log)?;
    let store = log.store;
    log.write(puts(1, 3, 1), &mut Model::default())?;
    log.wait_until_durable()?;
    drop(log);
    let log = DrivenLog::attach(open(), ATTACHED)?;
    let before = (log.summary.clone(), log.entries()?);
    drop(log);
    let own_identity = identity();
    let other = ClusterName::new("another").expect("a name of 7 bytes");
    let foreign_identities = [
        (
            "another cluster",
            Identity {
                cluster: other,
                ..own_identity.clone()
            },
        ),
        (
            "another node",
            Identity {
                node: NodeId(2),
                ..own_identity.clone()
            },
        ),
        (
            "another engine",
            Identity {
                engine: EngineName("another"),
                ..own_identity
            },
        ),
    ];
    for (who, foreign) in foreign_identities {
        let refused = open().attach(&foreign).is_err();
        require(refused, ATTACHED, || {
            format!("the log was attached for {who}")
        })?;
    }
    let mut log = open();
    let recovered = log.attach(&Identity {
        incarnation: Incarnation(77),
        store,
        ..identity()
    });
    let recovered = recovered.map_err(|error| {
        Broken::new(
            ATTACHED,
            format!("the next incarnation of the same node cannot attach its log: {error}"),
        )
    })?;
    require(recovered.store == store, ATTACHED, || {
        format!(
            "the store's number was {store:?} and is {:?} after it was opened again",
            recovered.store
        )
    })?;
    drop(log);
    let log = DrivenLog::attach(open(), ATTACHED)?;
    require(
        (log.summary.clone(), log.entries()?) == before,
        ATTACHED,
        || {
            "the log's contents changed when attaching under another identity was refused"
                .to_owned()
        },
    )
}

/// Checks guarantee 6: overlapping batches take effect in the order of submission, and are reported
/// in that order.
///
/// # Errors
/// A description of the violation.
pub fn ordered<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    check_ordered(LogLocation::new(fresh(), true, ORDERED))
}

fn check_ordered<O: FnMut() -> S, S: LogStorage>(
    mut location: LogLocation<O>,
) -> Result<(), Broken> {
    let mut model = Model::default();
    let mut log = location.open()?;
    for round in 1..=8 {
        log.write(puts(round, round + 4, round), &mut model)?;
        log.write([Op::HardState(Bytes::from(vec![round as u8]))], &mut model)?;
        if round % 3 == 0 {
            log.write([Op::TruncateFrom(Index(round + 2))], &mut model)?;
        }
        if round % 4 == 0 {
            log.wait_until_durable()?;
        }
    }
    let mut log = location.verify(log, &model)?;
    log.write([Op::TruncateFrom(Index(2))], &mut model)?;
    log.write(puts(2, 2, 9), &mut model)?;
    location.verify(log, &model).map(drop)
}

/// Checks guarantee 7: an entry can be put at any index, and removes no other entry.
///
/// # Errors
/// A description of the violation.
pub fn holes<O: FnMut() -> S, S: LogStorage>(fresh: &mut impl FnMut() -> O) -> Result<(), Broken> {
    check_holes(LogLocation::new(fresh(), true, HOLES))
}

fn check_holes<O: FnMut() -> S, S: LogStorage>(mut location: LogLocation<O>) -> Result<(), Broken> {
    let mut model = Model::default();
    let mut log = location.open()?;
    log.write(puts(3, 4, 1).chain(puts(9, 9, 1)), &mut model)?;
    log = location.verify(log, &model)?;
    for (first, last, round) in [(6, 6, 2), (1, 1, 2), (4, 4, 3), (2, 2, 1), (8, 10, 4)] {
        log.write(puts(first, last, round), &mut model)?;
        log = location.verify(log, &model)?;
    }
    log.write([Op::TruncateFrom(Index(5))], &mut model)?;
    log = location.verify(log, &model)?;
    log.write(puts(7, 7, 5), &mut model)?;
    location.verify(log, &model).map(drop)
}

/// Checks guarantee 8: compacted entries never reappear, whatever is put, truncated or compacted
/// later.
///
/// # Errors
/// A description of the violation.
pub fn compacted_stays_compacted<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    check_compacted(LogLocation::new(fresh(), true, COMPACTED))
}

fn check_compacted<O: FnMut() -> S, S: LogStorage>(
    mut location: LogLocation<O>,
) -> Result<(), Broken> {
    let compact = |upto| Op::Compact {
        upto: Index(upto),
        generation: generation(1),
    };
    let mut model = Model::default();
    let mut log = location.open()?;
    log.write(puts(1, 10, 1), &mut model)?;
    log.write([Op::SnapshotMark(mark(5, 1)), compact(5)], &mut model)?;
    log = location.verify(log, &model)?;
    let late = [
        vec![Op::Put(entry(3, 2, 24))],
        vec![compact(2)],
        vec![Op::Put(entry(5, 2, 24)), Op::Put(entry(6, 2, 24))],
        vec![Op::TruncateFrom(Index(2))],
        vec![Op::Put(entry(6, 3, 24))],
        vec![Op::SnapshotMark(mark(9, 3)), compact(9)],
        vec![Op::Put(entry(8, 4, 24)), Op::Put(entry(10, 4, 24))],
    ];
    for ops in late {
        log.write(ops, &mut model)?;
        log = location.verify(log, &model)?;
    }
    Ok(())
}

/// Checks that a lazy batch delays no other batch, and is present after a clean close. The lazy
/// batch itself may be delayed.
///
/// # Errors
/// A description of the violation.
pub fn lazy<O: FnMut() -> S, S: LogStorage>(fresh: &mut impl FnMut() -> O) -> Result<(), Broken> {
    let mut location = LogLocation::new(fresh(), true, LAZY);
    let mut model = Model::default();
    let mut log = location.open()?;
    log.write(puts(1, 4, 1), &mut model)?;
    log.write([Op::Watermark(Index(2))], &mut model)?;
    log.write(puts(5, 6, 1), &mut model)?;
    log = location.verify(log, &model)?;
    log.write([Op::Watermark(Index(5))], &mut model)?;
    log.wait_until_durable_with_lazy()?;
    // A lower watermark has no effect.
    log.write([Op::Watermark(Index(3))], &mut model)?;
    log.wait_until_durable_with_lazy()?;
    log = location.reopen(log)?;
    let difference = model.difference(&log.summary, &log.entries()?);
    require(difference.is_none(), LAZY, || {
        format!(
            "after the log was closed and opened again, {}",
            difference.unwrap_or_default()
        )
    })
}

/// Checks guarantee 2: every batch that was reported durable is present after reopening. Uses
/// batches of a single operation.
///
/// # Errors
/// A description of the violation.
pub fn durable<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    let appends = puts(1, 6, 1).chain([Op::HardState(Bytes::from_static(b"a vote"))]);
    let ops = appends
        .chain(puts(7, 8, 2))
        .chain([Op::SnapshotMark(mark(4, 1)), Op::TruncateFrom(Index(8))]);
    let batches: Vec<Batch> = ops
        .chain(puts(8, 8, 3))
        .map(|op| Batch::from_iter([op]))
        .collect();
    reopen_after_each(&mut LogLocation::new(fresh(), true, DURABLE), &batches)
}

/// Checks guarantee 1: a batch is present completely. Uses sequential appends, as an engine does.
///
/// # Errors
/// A description of the violation.
pub fn atomic<O: FnMut() -> S, S: LogStorage>(fresh: &mut impl FnMut() -> O) -> Result<(), Broken> {
    let vote = |round: u64| Op::HardState(Bytes::from(vec![round as u8; 17]));
    let batch = |at: u64| puts(3 * at + 1, 3 * at + 3, at).chain([vote(at)]).collect();
    let batches: Vec<Batch> = (0..6).map(batch).collect();
    reopen_after_each(&mut LogLocation::new(fresh(), true, ATOMIC), &batches)
}

/// Checks guarantees 1, 2, 6, 7 and 8 with long random sequences of all operations, and reopens the
/// log after each prefix. The batches are written once one at a time, and once pipelined.
///
/// # Errors
/// A description of the violation.
pub fn any_sequence<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    reopen_after_each(
        &mut LogLocation::new(fresh(), true, DURABLE),
        &batches(1, 40),
    )?;
    let batches = batches(2, 20);
    for count in 0..=batches.len() {
        let mut location = LogLocation::new(fresh(), true, ATOMIC);
        let mut log = location.open()?;
        for batch in &batches[..count] {
            log.submit(batch.clone())?;
        }
        log.wait_until_durable_with_lazy()?;
        let log = location.reopen(log)?;
        check_prefix_of_batches(&log, &batches[..count], count)?;
    }
    Ok(())
}

fn reopen_after_each<O: FnMut() -> S, S: LogStorage>(
    location: &mut LogLocation<O>,
    batches: &[Batch],
) -> Result<(), Broken> {
    let mut log = location.open()?;
    require_new(&log)?;
    for (at, batch) in batches.iter().enumerate() {
        log.submit(batch.clone())?;
        log.wait_until_durable_with_lazy()?;
        log = location.reopen(log)?;
        check_prefix_of_batches(&log, &batches[..=at], at + 1)?;
    }
    Ok(())
}

fn require_new<S: LogStorage>(log: &DrivenLog<S>) -> Result<(), Broken> {
    require(log.summary == LogSummary::default(), ATTACHED, || {
        format!(
            "a new log is not empty: {:?}; `fresh` must create a new location each time",
            log.summary
        )
    })
}

/// Checks that the log contains a prefix of `batches`, of at least `durable` batches. Returns the
/// length of the prefix.
pub(crate) fn check_prefix_of_batches<S: LogStorage>(
    log: &DrivenLog<S>,
    batches: &[Batch],
    durable: usize,
) -> Result<usize, Broken> {
    let summary = &log.summary;
    let entries = log.entries()?;
    let difference = |count: usize| {
        Model::of(batches[..count].iter().flat_map(Batch::ops)).difference(summary, &entries)
    };
    let holds = |count: &usize| difference(*count).is_none();
    if let Some(count) = (durable..=batches.len()).find(holds) {
        return Ok(count);
    }
    if let Some(count) = (0..durable).rev().find(holds) {
        let missing = count + 1;
        let total = batches.len();
        let what = format!(
            "batch {missing} of {total} was reported durable and is not there when the log is opened again"
        );
        return Err(Broken::new(DURABLE, what));
    }
    let difference = difference(durable).unwrap_or_default();
    let what = format!(
        "the reopened log is not a sequence of whole batches: compared with the first {durable}, {difference}"
    );
    Err(Broken::new(ATOMIC, what))
}
