//! Tests repeated `kill -9` under load, failed syncs and failed reads, on one real directory.

use std::io::BufRead;

#[cfg(feature = "tool")]
use quorate_storage_file::inspect::Inspection;

use super::writer::{Failing, entries_in, kill, read_acks, start};

#[test]
fn acknowledged_entries_survive_kill_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let mut previous_count = 0;
    for round in 0..8 {
        let (mut child, mut output) = start(directory.path(), None);
        let (acked, failed) = read_acks(&mut output, 20 + 37 * round);
        assert_eq!(failed, None);
        kill(&mut child);
        let (acked_later, _) = read_acks(&mut output, usize::MAX);
        #[cfg(feature = "tool")]
        Inspection::open(directory.path())
            .unwrap()
            .verify(|_| ())
            .unwrap();
        let found = entries_in(directory.path());
        assert!(
            found >= acked.max(acked_later).max(previous_count),
            "{found} of {acked}, {acked_later}, {previous_count}"
        );
        previous_count = found;
    }
    assert!(previous_count > 300, "{previous_count}");
}

#[test]
fn log_after_failed_sync_acknowledges_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut previous_count = 0;
    for at in [1, 2, 3, 5, 8, 20, 60] {
        let (mut child, mut output) = start(directory.path(), Some(Failing::Syncs(at)));
        let (acked, failed) = read_acks(&mut output, usize::MAX);
        assert!(
            failed.is_some_and(|failed| failed.contains("cannot")),
            "at sync {at}"
        );
        let mut rest = String::new();
        while output.read_line(&mut rest).unwrap_or(0) > 0 {}
        assert!(!rest.contains("acked"), "{rest}");
        assert!(child.wait().unwrap().success());
        let found = entries_in(directory.path());
        assert!(
            found >= acked.max(previous_count),
            "{found} of {acked}, {previous_count}"
        );
        previous_count = found;
    }
}

#[test]
fn open_with_failing_reads_fails_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (mut child, mut output) = start(directory.path(), None);
    let (acked, _) = read_acks(&mut output, 200);
    kill(&mut child);
    // A start tolerates failed reads of some small files, but not of segments.
    let mut refused = 0;
    for at in 1..=12 {
        let (mut child, mut output) = start(directory.path(), Some(Failing::Reads(at)));
        let (_, failed) = read_acks(&mut output, 50);
        if let Some(failed) = failed {
            assert!(failed.contains("cannot"), "{failed}");
            refused += 1;
        }
        // The process may have exited already.
        let _ = child.kill();
        child.wait().unwrap();
    }
    assert!(refused >= 5, "{refused}");
    assert!(entries_in(directory.path()) >= acked);
}
