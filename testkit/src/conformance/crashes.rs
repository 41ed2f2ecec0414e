//! [`crashing_log_storage`]: cuts the power at every single disk operation. For storages that can
//! run on a simulated disk.

use std::task::{Context, Poll, Waker};

use quorate_consensus_api::{Batch, LogStorage, StorageError, WriteSeq};

use super::driven_log::DrivenLog;
use super::log_storage::{ATOMIC, DURABLE, POISONED, check_prefix_of_batches};
use super::workload::batches;
use super::{Broken, panic_on_violation, require};

const SUITE: &str = "The suite of crashes";

/// The seed of the random batches.
const SEED: u64 = 3;
/// Number of batches that the suite writes.
const BATCH_COUNT: usize = 24;
/// An upper bound on the disk operations that the suite's batches need.
const OPERATIONS_MAX: u64 = 20_000;

/// Cuts the power at every disk operation in turn, and checks three guarantees of [`LogStorage`]:
/// a batch survives whole or not at all (Atomic), a batch that was reported durable survives
/// (Durable), and every call after a failed write fails (Poisoned).
///
/// `fresh` creates an empty disk, and returns a function that opens the log on that disk. The suite
/// calls the function twice:
///
/// * With `Some(n)`, the power must fail during the `n`-th disk operation from now. That operation
///   may or may not take effect. It and all later operations return errors.
/// * With `None`, the power is back, all unsynced data is lost, and the disk works.
///
/// ```
/// # use quorate_consensus_api::{LogStorage, StorageError};
/// # struct MyDisk;
/// # impl MyDisk { fn new() -> Self { Self } fn power_is_back(&self) {} fn power_fails_at(&self, n: u64) {} }
/// # struct MyLog;
/// # impl MyLog { fn on(_: &MyDisk) -> Result<quorate_node::MemoryLog, StorageError> { Err(StorageError::Poisoned) } }
/// # fn in_your_test() {
/// quorate_testkit::conformance::crashing_log_storage(|| {
///     let disk = MyDisk::new();
///     move |fails_at| {
///         disk.power_is_back();
///         if let Some(n) = fails_at {
///             disk.power_fails_at(n);
///         }
///         MyLog::on(&disk)
///     }
/// });
/// # }
/// ```
///
/// # Panics
/// If a guarantee is violated.
pub fn crashing_log_storage<O, S>(fresh: impl FnMut() -> O)
where
    O: FnMut(Option<u64>) -> Result<S, StorageError>,
    S: LogStorage,
{
    panic_on_violation(crashes(fresh));
}

/// Runs the checks of [`crashing_log_storage`], and returns a violation instead of panicking.
///
/// # Errors
/// The first violated guarantee.
pub fn crashes<O, S>(mut fresh: impl FnMut() -> O) -> Result<(), Broken>
where
    O: FnMut(Option<u64>) -> Result<S, StorageError>,
    S: LogStorage,
{
    let batches = batches(SEED, BATCH_COUNT);
    for fails_at in 1..=OPERATIONS_MAX {
        let mut open = fresh();
        let (durable, finished) = match open(Some(fails_at)) {
            Ok(log) => write_until_power_fails(log, &batches)?,
            Err(_) => (0, false),
        };
        let log = open(None).map_err(|error| {
            Broken::new(
                ATOMIC,
                format!("after a crash in operation {fails_at} the log cannot be opened: {error}"),
            )
        })?;
        let found = DrivenLog::attach(log, ATOMIC)
            .and_then(|log| check_prefix_of_batches(&log, &batches, durable));
        found.map_err(|broken| {
            Broken::new(
                broken.promise,
                format!("a crash in operation {fails_at}: {}", broken.what),
            )
        })?;
        if finished {
            return require(fails_at > 1, SUITE, || {
                "the power never failed; the function that `fresh` returns must cut the power at the given operation".to_owned()
            });
        }
    }
    Err(Broken::new(
        SUITE,
        format!("the power still failed in operation {OPERATIONS_MAX}"),
    ))
}

/// Writes the batches until the power fails. Returns the number of batches reported durable, and
/// whether all batches were written.
fn write_until_power_fails<S: LogStorage>(
    log: S,
    batches: &[Batch],
) -> Result<(usize, bool), Broken> {
    let Ok(mut log) = DrivenLog::attach(log, DURABLE) else {
        return Ok((0, false));
    };
    let mut submitted_seqs: Vec<WriteSeq> = Vec::new();
    for (at, batch) in batches.iter().enumerate() {
        let submitted = log.submit(batch.clone());
        // Alternates between single writes and pipelined writes.
        let waits = at % 5 < 2 || at + 1 == batches.len();
        let is_ok = submitted.is_ok_and(|seq| {
            submitted_seqs.push(seq);
            !waits || log.wait_until_durable().is_ok()
        });
        if !is_ok {
            let durable = submitted_seqs
                .iter()
                .filter(|seq| **seq <= log.durable())
                .count();
            check_stays_poisoned(log.storage(), batch)?;
            return Ok((durable, false));
        }
    }
    Ok((batches.len(), true))
}

/// Checks that every call fails after a failed write.
fn check_stays_poisoned<S: LogStorage>(log: &mut S, batch: &Batch) -> Result<(), Broken> {
    for seq in 1..=3 {
        // The first error may have come from `submit`, so `poll_durable` may still have to report
        // the cause.
        let poll = log.poll_durable(&mut Context::from_waker(Waker::noop()));
        require(matches!(poll, Poll::Ready(Err(_))), POISONED, || {
            format!("after a failed write, `poll_durable` returned {poll:?}, not an error")
        })?;
        let submitted = log.submit(WriteSeq(1_000_000 + seq), batch.clone());
        require(submitted.is_err(), POISONED, || {
            "after a failed write, another batch was accepted".to_owned()
        })?;
    }
    Ok(())
}
