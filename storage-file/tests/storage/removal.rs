//! Tests compaction, the removal of segments, and reads across segments.

use quorate_consensus_api::{
    Batch, Entry, Generation, Index, LogReader, LogStorage, NodeId, Op, WriteSeq,
};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::internal::simulated::Faults;

use crate::harness::*;

fn compaction(upto: u64) -> Batch {
    [compact(upto, 1)].into_iter().collect()
}

#[test]
fn compacted_segments_are_removed_oldest_first_and_durably() {
    let (disk, mut log) = new_log(1, inline_config());
    log.submit(WriteSeq(0), [hard_state(5)].into_iter().collect())
        .unwrap();
    write_entries(&mut log, 1..=60, 500);
    let all = segments(&disk);
    assert!(all.len() > 6);
    write(&mut log, 61, compaction(30));
    let left = segments(&disk);
    assert!(left[0] > all[3], "compacted segments are removed");
    let without_gaps = (1..).map(segment).skip_while(|path| *path != left[0]);
    assert!(
        without_gaps.take(left.len()).eq(left.iter().cloned()),
        "the remaining segments have no gap"
    );
    let entries = read_all(&log).unwrap();
    assert_eq!(entries.first().map(|entry| entry.index), Some(Index(31)));
    assert_eq!(entries.len(), 30);
    write(&mut log, 62, compaction(60));
    let compacted_in = segments(&disk);
    assert!(compacted_in.len() <= 2);
    // Continue until the segment that holds the compaction is itself removed.
    for index in 61..=90 {
        write(&mut log, index + 10, put([entry(index, 1, 500)]));
    }
    assert!(segments(&disk)[0] > compacted_in[0]);
    disk.crash();
    drop(log);
    let (log, recovered) = open(&disk, inline_config()).unwrap();
    assert_eq!(recovered.outline.compacted, Index(60));
    assert_eq!(
        recovered.outline.compacted_generation,
        Generation::new(1, NodeId(1))
    );
    assert_eq!(
        recovered.outline.hard_state.as_deref(),
        Some(&5_u64.to_le_bytes()[..]),
        "each segment's checkpoint repeats the hard state"
    );
    assert_eq!(read_all(&log).unwrap().len(), 30);
}

/// A newer segment holds the truncation that hides an older segment's entries, so the newer segment
/// must not be removed first.
#[test]
fn truncated_entries_stay_gone_after_power_loss_in_removal() {
    for power_off_at in 1..40 {
        for seed in 0..8 {
            let (disk, mut log) = new_log(seed, inline_config());
            write_entries(&mut log, 1..=30, 500);
            let truncated: Batch = [Op::TruncateFrom(Index(3))].into_iter().collect();
            log.submit(WriteSeq(31), truncated).unwrap();
            for index in 3..=20 {
                log.submit(WriteSeq(index + 40), put([entry(index, 2, 500)]))
                    .unwrap();
            }
            durable(&mut log).unwrap();
            power_fails_in(&disk, power_off_at);
            log.submit(WriteSeq(80), compaction(18)).unwrap();
            let acked = matches!(poll(&mut log), std::task::Poll::Ready(Ok(_)));
            drop(log);
            disk.crash();
            let (log, recovered) = open(&disk, inline_config()).unwrap();
            assert_eq!(recovered.outline.last(), Index(20));
            assert!(!acked || recovered.outline.compacted == Index(18));
            let entries = read_all(&log).unwrap();
            assert!(
                entries
                    .iter()
                    .all(|entry| entry.index < Index(3) || entry.generation.round == 2)
            );
        }
    }
}

#[test]
fn failed_segment_removal_stops_and_is_retried() {
    let (disk, mut log) = new_log(2, inline_config());
    write_entries(&mut log, 1..=60, 500);
    let all = segments(&disk);
    // Four operations write and sync the compaction and the oldest needed segment. Operation 5 is
    // the first removal.
    let at = disk.counts().operations + 5;
    disk.set_faults(Faults {
        fail_at: Some((at, std::io::ErrorKind::Other)),
        ..Faults::default()
    });
    write(&mut log, 61, compaction(30));
    assert!(
        segments(&disk).starts_with(&all),
        "the failed removal leaves all segments"
    );
    write(&mut log, 62, compaction(31));
    assert!(segments(&disk)[0] > all[3]);
}

#[test]
fn read_respects_limits_and_returns_at_least_one_entry() {
    let (_, mut log) = new_log(3, inline_config());
    write_entries(&mut log, 1..=20, 500);
    log.submit(
        WriteSeq(21),
        put((21..=40).map(|index| entry(index, 1, 10))),
    )
    .unwrap();
    log.submit(WriteSeq(22), put([entry(25, 2, 20), entry(50, 2, 20)]))
        .unwrap();
    durable(&mut log).unwrap();
    let indices = |entries: Vec<Entry>| {
        entries
            .iter()
            .map(|entry| entry.index.0)
            .collect::<Vec<_>>()
    };
    let get = |from: u64, to: u64, bytes_max| {
        indices(read(&log, Index(from)..Index(to), bytes_max).unwrap())
    };
    assert_eq!(
        get(1, 51, usize::MAX),
        (1..=40).chain([50]).collect::<Vec<_>>()
    );
    assert_eq!(get(19, 24, usize::MAX), [19, 20, 21, 22, 23]);
    assert_eq!(get(24, 27, usize::MAX), [24, 25, 26]);
    assert_eq!(get(41, 50, usize::MAX), [0_u64; 0]);
    assert_eq!(get(41, 51, usize::MAX), [50]);
    assert_eq!(get(7, 7, usize::MAX), [0_u64; 0]);
    assert_eq!(get(0, 51, 0), [1]);
    for bytes_max in 1..3000 {
        let entries = read(&log, Index(15)..Index(51), bytes_max).unwrap();
        let before_last: usize = entries.iter().rev().skip(1).map(Entry::record_len).sum();
        let all: usize = entries.iter().map(Entry::record_len).sum();
        assert!(
            before_last < bytes_max && (all >= bytes_max || entries.len() == 27),
            "{bytes_max}"
        );
    }
    let overwritten = read(&log, Index(25)..Index(26), 1).unwrap();
    assert_eq!(overwritten[0].generation.round, 2);
}

#[test]
fn oversized_batch_extends_segment() {
    for config in [inline_config(), threaded_config()] {
        let (disk, mut log) = new_log(4, config);
        let large = [entry(1, 1, 10), entry(2, 1, 300_000), entry(3, 1, 10)];
        for (seq, entry) in (1..).zip(&large) {
            write(&mut log, seq, put([entry.clone()]));
        }
        disk.crash();
        drop(log);
        let (log, _) = open(&disk, config).unwrap();
        assert_eq!(read_all(&log).unwrap(), large);
    }
}

#[test]
fn concurrent_reader_sees_whole_batches_and_all_durable_entries() {
    let directory = tempfile::tempdir().unwrap();
    let config = FileLogConfig::default().segment_bytes(32 << 10);
    let (mut log, _) = open_at(directory.path(), config).unwrap();
    let reader = log.reader();
    let (sender, reported) = std::sync::mpsc::sync_channel::<u64>(2);
    let reads = std::thread::spawn(move || {
        for last in reported {
            let entries =
                block_on(reader.read(Index(last.saturating_sub(20))..Index(last + 9), usize::MAX))
                    .unwrap();
            let found = entries.last().map_or(0, |entry| entry.index.0);
            assert!(found >= last && found % 4 == 0);
            assert!(
                entries
                    .windows(2)
                    .all(|pair| pair[0].index.next() == pair[1].index)
            );
        }
    });
    for group in 0..100 {
        let first = group * 4 + 1;
        log.submit(
            WriteSeq(group),
            put((first..first + 4).map(|index| entry(index, 1, 200))),
        )
        .unwrap();
        if group % 10 == 9 {
            log.submit(WriteSeq(group), compaction(first - 36)).unwrap();
        }
        durable(&mut log).unwrap();
        sender.send(first + 3).unwrap();
    }
    drop(sender);
    reads.join().unwrap();
    drop(log);
    assert_eq!(
        open_at(directory.path(), config).unwrap().1.outline.last(),
        Index(400)
    );
}
