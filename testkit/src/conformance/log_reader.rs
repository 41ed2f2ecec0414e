//! Checks for the guarantees of [`LogReader`](quorate_consensus_api::LogReader), one function each.
//!
//! Each function takes `fresh`, which creates a new, empty location and returns a function that
//! opens the log there.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate_consensus_api::{Batch, Entry, Index, LogStorage, Op};

use super::Broken;
use super::driven_log::{DrivenLog, read};
use super::workload::{entry, puts};
use crate::model::Model;

/// The name under which `whole_batches` reports a violation.
const WHOLE_BATCHES: &str = "LogReader promise 1 (whole batches)";
/// The name under which `bytes_max` reports a violation.
const BYTES_MAX: &str = "LogReader::read (bytes_max)";

/// Checks that a read stops once its records reach the limit, returns at least one entry if there
/// is any, and skips holes.
///
/// # Errors
/// A description of the violation.
pub fn bytes_max<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    let mut model = Model::default();
    let mut open = fresh();
    let mut log = DrivenLog::attach(open(), BYTES_MAX)?;
    let entry_sizes = [
        (1, 0),
        (2, 3_000),
        (3, 70_000),
        (4, 10),
        (7, 500),
        (8, 1 << 20),
        (9, 1),
        (12, 90),
    ];
    log.write(
        entry_sizes.map(|(index, bytes)| Op::Put(entry(index, 1, bytes))),
        &mut model,
    )?;
    log.wait_until_durable()?;
    for (first, end) in [
        (0, u64::MAX),
        (1, 5),
        (3, 4),
        (4, 8),
        (5, 7),
        (5, 13),
        (9, 9),
        (13, 20),
    ] {
        for limit in [0, 1, 71, 200, 4_000, 100_000, 1 << 21, usize::MAX] {
            let found = log.read(first, end, limit)?;
            let expected: Vec<&Entry> = model
                .entries
                .range(Index(first)..Index(end))
                .map(|(_, entry)| entry)
                .collect();
            check_read(&found, &expected, limit).map_err(|what| {
                Broken::new(
                    BYTES_MAX,
                    format!("a read of {first}..{end} with {limit} bytes: {what}"),
                )
            })?;
        }
    }
    Ok(())
}

/// Checks that `found` is a prefix of `expected` whose length suits the byte limit.
fn check_read(found: &[Entry], expected: &[&Entry], limit: usize) -> Result<(), String> {
    let is_prefix = found.len() <= expected.len()
        && found
            .iter()
            .zip(expected)
            .all(|(found, expected)| found == *expected);
    if !is_prefix {
        return Err(format!("{found:?} is not a prefix of {expected:?}"));
    }
    if found.is_empty() && !expected.is_empty() {
        return Err("the read returned nothing, although the range has an entry".to_owned());
    }
    let bytes = |entries: &[Entry]| entries.iter().map(Entry::record_len).sum::<usize>();
    let before_last = bytes(&found[..found.len().saturating_sub(1)]);
    if found.len() > 1 && before_last >= limit {
        return Err(format!(
            "{} entries were returned, where {before_last} bytes of fewer were enough",
            found.len()
        ));
    }
    match expected.get(found.len()) {
        Some(next) if bytes(found) + next.record_len() <= limit => {
            Err(format!("the read stopped before {next:?}, which fits"))
        }
        _ => Ok(()),
    }
}

/// Checks guarantee 1: a reader sees each batch completely or not at all, and sees all batches that
/// were reported durable earlier.
///
/// # Errors
/// A description of the violation.
pub fn whole_batches<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    // Each batch overwrites entries 1 to 4 in a new round (Raft: term), so a read that mixes rounds
    // has seen part of a batch.
    const ROUNDS: u64 = 60;
    let mut open = fresh();
    let mut log = DrivenLog::attach(open(), WHOLE_BATCHES)?;
    let concurrent_reader = log.reader();
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let reading = scope.spawn(|| {
            let mut seen = 0;
            while !ended.load(Ordering::Acquire) {
                seen = round_of(&read(&concurrent_reader, 0, 100, usize::MAX)?, seen)?;
                thread::yield_now();
            }
            Ok(())
        });
        let write = || {
            let mut seqs = Vec::new();
            for round in 1..=ROUNDS {
                let batch: Batch = puts(1, 4, round).collect();
                seqs.push((log.submit(batch)?, round));
                let known = seqs
                    .iter()
                    .rfind(|(seq, _)| *seq <= log.durable())
                    .map_or(0, |(_, round)| *round);
                let seen = round_of(&log.read(0, 100, usize::MAX)?, known);
                seen.map_err(|what| Broken::new(WHOLE_BATCHES, what))?;
                if round % 3 == 0 {
                    log.next_durable()?;
                }
            }
            log.wait_until_durable()?;
            let seen = round_of(&log.read(0, 100, usize::MAX)?, ROUNDS);
            seen.map(drop)
                .map_err(|what| Broken::new(WHOLE_BATCHES, what))
        };
        // The scope waits for the reader, so a panic of the storage must end the reader too.
        let written = catch_unwind(AssertUnwindSafe(write));
        ended.store(true, Ordering::Release);
        let written = written.unwrap_or_else(|panic| resume_unwind(panic));
        let read: Result<(), String> = reading
            .join()
            .unwrap_or_else(|_| Err("a reader panicked".to_owned()));
        written.and(read.map_err(|what| Broken::new(WHOLE_BATCHES, what)))
    })
}

/// Checks that all four entries are from one round, which is at least `known`. Returns that round.
fn round_of(entries: &[Entry], known: u64) -> Result<u64, String> {
    let rounds: Vec<u64> = entries.iter().map(|entry| entry.generation.round).collect();
    let round = rounds.first().copied().unwrap_or(0);
    if (round > 0 && rounds.len() != 4) || rounds.iter().any(|other| *other != round) {
        return Err(format!(
            "a read saw part of a batch: entries 1 to 4 are of the rounds {rounds:?}"
        ));
    }
    if round < known {
        return Err(format!(
            "a read saw round {round}, though round {known} was durable or seen before"
        ));
    }
    Ok(round)
}
