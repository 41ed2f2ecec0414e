//! Tests a power failure at every single disk operation. Each failure loses a random part of the
//! unsynced data.

use std::task::Poll;

use quorate_consensus_api::{Batch, LogStorage, StorageError, WriteSeq};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::*;

/// Observations across the incarnations of one log.
#[derive(Default, Debug)]
pub(crate) struct Observed {
    /// Number of acknowledged batches.
    pub(crate) acked: usize,
    /// True if a recycled segment file existed at some point.
    pub(crate) recycled: bool,
}

/// Runs one incarnation: opens the log and writes the remaining batches until all are durable or
/// the disk fails. Panics if the log is rejected as damaged.
pub(crate) fn run_incarnation(
    disk: &SimulatedDisk,
    batches: &[Batch],
    observed: &mut Observed,
    prng: &mut Prng,
) {
    run_incarnation_with(inline_config(), disk, batches, observed, prng);
}

/// Runs one incarnation like [`run_incarnation`], with `config`.
pub(crate) fn run_incarnation_with(
    config: FileLogConfig,
    disk: &SimulatedDisk,
    batches: &[Batch],
    observed: &mut Observed,
    prng: &mut Prng,
) {
    let (mut log, recovered) = match open(disk, config) {
        Ok(opened) => opened,
        Err(error @ StorageError::Corrupt { .. }) => panic!("{error} {:?}", disk.names(DIRECTORY)),
        Err(_) => return,
    };
    // The engine has now seen the recovered batches, so they count as acknowledged.
    observed.acked = check(&log, &recovered, batches, observed.acked).unwrap_or(observed.acked);
    let mut next = observed.acked;
    while next < batches.len() {
        // Sometimes submit a write group that spans several segments.
        let batches_max = if prng.below(4) == 0 { 40 } else { 4 };
        for _ in 0..=prng.below(batches_max) {
            let Some(batch) = batches.get(next) else {
                break;
            };
            next += 1;
            if log.submit(WriteSeq(next as u64), batch.clone()).is_err() {
                return;
            }
        }
        let polled = poll(&mut log);
        observed.recycled |= disk
            .names(DIRECTORY)
            .iter()
            .any(|name| name.ends_with(".recycled.new"));
        match polled {
            Poll::Ready(Ok(seq)) => observed.acked = seq.0 as usize,
            Poll::Ready(Err(_)) => return,
            Poll::Pending => {}
        }
    }
}

#[test]
#[ignore = "takes long"]
fn power_loss_at_any_operation_keeps_acknowledged_prefix() {
    for seed in 0..6 {
        let batches = batches(seed, 60);
        for power_off_at in 1.. {
            let disk = SimulatedDisk::new(seed << 32 | power_off_at);
            let mut prng = Prng(power_off_at);
            let mut observed = Observed::default();
            power_fails_in(&disk, power_off_at);
            run_incarnation(&disk, &batches, &mut observed, &mut prng);
            let finished = disk.counts().operations < power_off_at;
            // Crash again during recovery. The next recovery must find everything that an earlier
            // recovery accepted.
            disk.crash();
            power_fails_in(&disk, 1 + prng.below(30));
            run_incarnation(&disk, &batches, &mut observed, &mut prng);
            disk.crash();
            assert_holds(
                &disk,
                &batches,
                observed.acked,
                format_args!("{seed} {power_off_at}"),
            );
            if finished {
                break;
            }
        }
    }
}

/// A killed process leaves bytes and names that are readable but not durable. State that a start
/// recovers from them must survive a later power failure.
#[test]
#[ignore = "takes long"]
fn state_recovered_after_kill_survives_power_loss() {
    for seed in 0..4 {
        let batches = batches(seed + 100, 40);
        for killed_at in 1.. {
            let disk = SimulatedDisk::new(seed << 32 | killed_at);
            let mut observed = Observed::default();
            power_fails_in(&disk, killed_at);
            run_incarnation(&disk, &batches, &mut observed, &mut Prng(killed_at));
            let finished = disk.counts().operations < killed_at;
            disk.kill();
            let (log, recovered) = open(&disk, inline_config()).unwrap();
            let recovered_batches = check(&log, &recovered, &batches, observed.acked).unwrap();
            let store = recovered.store;
            disk.crash();
            drop(log);
            let opened = open(&disk, inline_config());
            let (log, recovered) =
                opened.unwrap_or_else(|error| panic!("{seed} {killed_at}: {error}"));
            assert_eq!(recovered.store, store);
            let found = check(
                &log,
                &recovered,
                &batches[..recovered_batches],
                recovered_batches,
            );
            assert!(found.is_ok(), "{seed} {killed_at}: {found:?}");
            if finished {
                break;
            }
        }
    }
}
