//! Tests that the data directories in `tests/golden`, one for each format version, are read
//! correctly. A failure means that existing logs can no longer be opened.
//!
//! To add a directory for a new format version, run
//! `QUORATE_WRITE_GOLDEN=v5 cargo test -p quorate-storage-file golden`. For a host, use a name such
//! as `v6-groups`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use quorate_consensus_api::{Entry, Generation, LogSummary};
use quorate_test_base::files::copy_directory;

use crate::groups::host::{Host, write_groups};
use crate::harness::*;
use crate::snapshots;

fn golden_path(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(version)
}

/// Formats a log's content as text that does not depend on the crate's types.
fn description(summary: &LogSummary, entries: &[Entry], snapshot: &[u8]) -> String {
    let mut text = String::new();
    let generation = |generation: Generation| format!("{}.{}", generation.round, generation.node.0);
    writeln!(text, "hard state {:?}", summary.hard_state.as_deref()).unwrap();
    writeln!(
        text,
        "compacted {} {}",
        summary.compacted,
        generation(summary.compacted_generation)
    )
    .unwrap();
    writeln!(text, "watermark {}", summary.watermark).unwrap();
    let mark = summary
        .snapshot
        .as_ref()
        .map(|mark| (mark.index.0, generation(mark.generation)));
    writeln!(
        text,
        "snapshot {mark:?} of {} bytes, {:08x}",
        snapshot.len(),
        crc32c::crc32c(snapshot)
    )
    .unwrap();
    for entry in entries {
        let kind = entry.kind as u8;
        let body = crc32c::crc32c(&entry.body);
        let generation = generation(entry.generation);
        writeln!(
            text,
            "entry {} {generation} kind {kind} {body:08x}",
            entry.index
        )
        .unwrap();
    }
    text
}

/// Opens the log at `path` as a single node, and returns its [`description`].
fn describe(path: &Path) -> String {
    let (log, recovered) = open_at(path, inline_config()).unwrap();
    assert_eq!(recovered.warnings, Vec::<String>::new());
    let entries = read_all(&log).unwrap();
    let snapshot = snapshots::latest(&log)
        .unwrap()
        .map(|reader| snapshots::read(&*reader).unwrap());
    description(&recovered.outline, &entries, &snapshot.unwrap_or_default())
}

/// Opens the log at `path` as a host, and returns the [`description`] of each group.
fn describe_groups(path: &Path) -> String {
    let mut host = Host::at(path);
    assert_eq!(host.recovered.warnings, Vec::<String>::new());
    let mut text = String::new();
    for group in host.groups() {
        let recovered = host.restart(group);
        let snapshot = host.snapshot(group).unwrap().unwrap_or_default();
        writeln!(text, "group {group}, store {}", recovered.store).unwrap();
        text += &description(&recovered.outline, &host.entries(group).unwrap(), &snapshot);
    }
    text
}

/// Writes a log in two incarnations that use all features of the format.
fn write(path: &Path) {
    let mut batches = batches(77, 44);
    batches[30].push(hard_state(1234));
    snapshots::write_incarnations(batches.chunks(22), || open_at(path, inline_config()));
}

#[test]
fn golden_single_log_matches_description() {
    if let Ok(version) = std::env::var("QUORATE_WRITE_GOLDEN") {
        let has_groups = version.ends_with("groups");
        if has_groups {
            write_groups(|| Host::at(&golden_path(&version)));
        } else {
            write(&golden_path(&version));
        }
        // These files are specific to the directory in which they were written.
        ["LOCK", "PLACE"]
            .iter()
            .for_each(|name| std::fs::remove_file(golden_path(&version).join(name)).unwrap());
        let scratch = tempfile::tempdir().unwrap();
        copy_directory(&golden_path(&version), scratch.path());
        let expected = if has_groups {
            describe_groups(scratch.path())
        } else {
            describe(scratch.path())
        };
        std::fs::write(golden_path(&version).with_extension("txt"), expected).unwrap();
    }
    let scratch = tempfile::tempdir().unwrap();
    copy_directory(&golden_path("v5"), scratch.path());
    let expected = std::fs::read_to_string(golden_path("v5.txt")).unwrap();
    // The first open continues the log, and the second open reads the result.
    for _ in 0..2 {
        assert_eq!(describe(scratch.path()), expected);
    }
    assert!(expected.lines().count() > 20);
}

#[test]
fn golden_shared_log_matches_description() {
    let scratch = tempfile::tempdir().unwrap();
    copy_directory(&golden_path("v6-groups"), scratch.path());
    let expected = std::fs::read_to_string(golden_path("v6-groups.txt")).unwrap();
    for _ in 0..2 {
        assert_eq!(describe_groups(scratch.path()), expected);
    }
    assert_eq!(expected.matches("group ").count(), 5);
}

#[test]
fn golden_single_log_opens_as_shared_log_with_group_0() {
    let scratch = tempfile::tempdir().unwrap();
    copy_directory(&golden_path("v5"), scratch.path());
    let expected = std::fs::read_to_string(golden_path("v5.txt")).unwrap();
    let as_host = describe_groups(scratch.path());
    let store = open_at(scratch.path(), inline_config()).unwrap().1.store;
    assert_eq!(as_host, format!("group 0, store {store}\n{expected}"));
    // Group 0 keeps its content after another group has caused the old segments to be removed.
    Host::at(scratch.path()).churn(1, 150);
    assert!(!scratch.path().join("0000000000000014.wal").exists());
    assert!(describe_groups(scratch.path()).starts_with(&as_host));
}
