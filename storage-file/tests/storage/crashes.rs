//! Tests a power failure at every single disk operation. Each failure loses a random part of the unsynced data.

use std::task::Poll;

use consensus_api::{Batch, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::simulated::SimulatedDisk;

use crate::harness::*;

/// Observations across the incarnations of one log.
#[derive(Default, Debug)]
pub(crate) struct Seen {
    /// Number of acknowledged batches.
    pub(crate) acked: usize,
    /// True if a recycled segment file existed at some point.
    pub(crate) recycled: bool,
}

/// Runs one incarnation: opens the log and writes the remaining batches until all are durable or the disk fails. Panics if the log is
/// rejected as damaged.
pub(crate) fn live(disk: &SimulatedDisk, batches: &[Batch], seen: &mut Seen, dice: &mut Prng) {
    live_with(inline_config(), disk, batches, seen, dice);
}

/// Runs one incarnation like [`run_incarnation`], with `config`.
pub(crate) fn live_with(
    options: FileLogConfig,
    disk: &SimulatedDisk,
    batches: &[Batch],
    seen: &mut Seen,
    dice: &mut Prng,
) {
    let (mut log, recovered) = match open(disk, options) {
        Ok(opened) => opened,
        Err(error @ StorageError::Corrupt { .. }) => panic!("{error} {:?}", disk.names(FOLDER)),
        Err(_) => return,
    };
    // The engine has now seen the recovered batches, so they count as acknowledged.
    seen.acked = check(&log, &recovered, batches, seen.acked).unwrap_or(seen.acked);
    let mut next = seen.acked;
    while next < batches.len() {
        // Sometimes submit a write group that spans several segments.
        let most = if dice.below(4) == 0 { 40 } else { 4 };
        for _ in 0..=dice.below(most) {
            let Some(batch) = batches.get(next) else { break };
            next += 1;
            if log.submit(WriteSeq(next as u64), batch.clone()).is_err() {
                return;
            }
        }
        let polled = poll(&mut log);
        seen.recycled |= disk.names(FOLDER).iter().any(|name| name.ends_with(".recycled.new"));
        match polled {
            Poll::Ready(Ok(seq)) => seen.acked = seq.0 as usize,
            Poll::Ready(Err(_)) => return,
            Poll::Pending => {}
        }
    }
}

#[test]
#[ignore = "takes long"]
fn whatever_operation_the_power_fails_at_the_log_holds_a_prefix_with_all_that_was_acknowledged() {
    for seed in 0..6 {
        let batches = batches(seed, 60);
        for power_off_at in 1.. {
            let disk = SimulatedDisk::new(seed << 32 | power_off_at);
            let (mut dice, mut seen) = (Prng(power_off_at), Seen::default());
            power_fails_in(&disk, power_off_at);
            live(&disk, &batches, &mut seen, &mut dice);
            let finished = disk.counts().operations < power_off_at;
            // Crash again during recovery. The next recovery must find everything that an earlier recovery accepted.
            disk.crash();
            power_fails_in(&disk, 1 + dice.below(30));
            live(&disk, &batches, &mut seen, &mut dice);
            disk.crash();
            assert_holds(&disk, &batches, seen.acked, format_args!("{seed} {power_off_at}"));
            if finished {
                break;
            }
        }
    }
}

/// A killed process leaves bytes and names that are readable but not durable. State that a start recovers from them must survive a later
/// power failure.
#[test]
#[ignore = "takes long"]
fn whatever_operation_the_process_is_killed_at_what_the_next_one_believes_outlives_the_power() {
    for seed in 0..4 {
        let batches = batches(seed + 100, 40);
        for killed_at in 1.. {
            let disk = SimulatedDisk::new(seed << 32 | killed_at);
            let mut seen = Seen::default();
            power_fails_in(&disk, killed_at);
            live(&disk, &batches, &mut seen, &mut Prng(killed_at));
            let finished = disk.counts().operations < killed_at;
            disk.kill();
            let (log, recovered) = open(&disk, inline_config()).unwrap();
            let recovered_batches = check(&log, &recovered, &batches, seen.acked).unwrap();
            let store = recovered.store;
            disk.crash();
            drop(log);
            let opened = open(&disk, inline_config());
            let (log, recovered) = opened.unwrap_or_else(|error| panic!("{seed} {killed_at}: {error}"));
            assert_eq!(recovered.store, store);
            let found = check(&log, &recovered, &batches[..recovered_batches], recovered_batches);
            assert!(found.is_ok(), "{seed} {killed_at}: {found:?}");
            if finished {
                break;
            }
        }
    }
}
