//! Tests on file systems that cannot replace a file safely, such as FAT. A start continues in the
//! last segment unless its tail is torn.

use quorate_consensus_api::{Batch, StorageError};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::disk::Volume;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::crashes::{Observed, run_incarnation_with};
use crate::harness::*;

/// Returns a configuration whose segments have space for several starts.
fn log_config() -> FileLogConfig {
    inline_config().segment_bytes(64 << 10)
}

/// Returns a simulated disk that behaves like FAT.
fn fat(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.set_volume(Volume::renumbering());
    disk
}

#[test]
#[ignore = "takes long"]
fn restarts_on_fat_do_not_accumulate_files() {
    let config = inline_config().segment_bytes(1 << 20);
    let disk = fat(1);
    let mut batches = Vec::new();
    for start in 1..=300_u64 {
        let (mut log, recovered) = open(&disk, config).unwrap();
        assert_eq!(
            check(&log, &recovered, &batches, batches.len()),
            Ok(batches.len())
        );
        write_next(&mut log, &mut batches, put([entry(start, start, 20)]));
        match start % 3 {
            0 => drop(log),
            1 => disk.kill(),
            _ => disk.crash(),
        }
    }
    // The count includes segment 1, which has only a header, and the preallocated next segment.
    let segments = segments(&disk);
    assert!(segments.len() <= 5, "{segments:?}");
}

#[test]
#[ignore = "takes long"]
fn power_loss_on_fat_keeps_acknowledged_batches() {
    let mut resumed = 0;
    for seed in 0..3 {
        let batches = batches(seed + 200, 60);
        for power_off_at in 1..400 {
            let disk = fat(seed << 32 | power_off_at);
            let mut prng = Prng(power_off_at);
            let mut observed = Observed::default();
            for incarnation in 0..6 {
                let before = segments(&disk);
                power_fails_in(
                    &disk,
                    if incarnation == 0 {
                        power_off_at
                    } else {
                        1 + prng.below(60)
                    },
                );
                run_incarnation_with(log_config(), &disk, &batches, &mut observed, &mut prng);
                resumed += u32::from(before.len() > 2 && segments(&disk) == before);
                if prng.below(3) == 0 {
                    disk.kill();
                } else {
                    disk.crash();
                }
            }
            let (log, recovered) = open(&disk, log_config()).unwrap();
            let found = check(&log, &recovered, &batches, observed.acked);
            assert!(
                found.is_ok(),
                "{seed} {power_off_at}: {found:?} {:?}",
                disk.names(DIRECTORY)
            );
        }
    }
    assert!(resumed > 500, "{resumed}");
}

/// Returns a log that was closed twice, resumed in the same segment and then killed, and the
/// batches written to it.
fn resumed_log() -> (SimulatedDisk, Vec<Batch>) {
    let disk = fat(2);
    let mut batches = Vec::new();
    for incarnation in 0..3 {
        let (mut log, _) = open(&disk, log_config()).unwrap();
        for _ in 0..4 {
            let next = batches.len() as u64 + 1;
            write_next(&mut log, &mut batches, put([entry(next, 1, 300)]));
        }
        if incarnation == 2 {
            disk.kill();
        }
    }
    (disk, batches)
}

#[test]
#[ignore = "takes long"]
fn resumed_segment_damaged_is_rejected_or_reported() {
    let (disk, batches) = resumed_log();
    let bytes = disk.bytes(segment(2)).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let mut refused = 0;
    let mut truncated = 0;
    let sectors = (0..end).step_by(512).map(|at| (at, 512));
    for (at, len) in sectors.chain((0..end).step_by(7).map(|at| (at, 1))) {
        let copy = disk.fork(at as u64);
        copy.damage(segment(2), |bytes| {
            bytes[at..at + len]
                .iter_mut()
                .for_each(|byte| *byte = !*byte);
        });
        match open(&copy, log_config()) {
            Ok((log, recovered)) => {
                // No end marker confirms the last batch of a killed process.
                let found = check(&log, &recovered, &batches, batches.len() - 1).unwrap();
                assert!(
                    found == batches.len() || !recovered.warnings.is_empty(),
                    "{at}: truncated without a warning"
                );
                truncated += usize::from(found < batches.len());
            }
            Err(StorageError::Corrupt { .. }) => refused += 1,
            Err(error) => panic!("{at}: {error}"),
        }
    }
    assert!(
        refused > 100 && truncated > 10,
        "{refused} refused, {truncated} cut"
    );
}
