//! A child process that writes to a log and prints what was acknowledged. The child is this test
//! binary.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::task::Poll;

use quorate_consensus_api::{Entry, Index, LogStorage, WriteSeq};
use quorate_storage_file::FileLogConfig;
use quorate_storage_file::disk::RealFolder;
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};

use crate::harness::{
    self, durable, hard_state, open_at, open_in, poll, put, read, threaded_config,
};

const DIRECTORY: &str = "QUORATE_TEST_FOLDER";
const FAILS_AT: &str = "QUORATE_TEST_FAILS_AT";

pub(crate) fn log_config() -> FileLogConfig {
    threaded_config().segment_bytes(256 << 10)
}

pub(crate) fn entry(index: u64) -> Entry {
    harness::entry(index, 1, index as usize % 900)
}

/// Operations that fail in the child process, from the n-th operation on.
#[derive(Clone, Copy)]
pub(crate) enum Failing {
    /// Syncs, counted from when the log is open.
    Syncs(u64),
    /// Reads, counted from the start of the process.
    Reads(u64),
}

/// Spawns a child that writes to `directory` until it is killed or an operation fails.
pub(crate) fn start(directory: &Path, failing: Option<Failing>) -> (Child, BufReader<ChildStdout>) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "processes::writer::child_process_writes_until_killed_or_failed",
            "--exact",
            "--nocapture",
        ])
        .env(DIRECTORY, directory);
    match failing {
        Some(Failing::Syncs(at)) => drop(command.env(FAILS_AT, format!("sync {at}"))),
        Some(Failing::Reads(at)) => drop(command.env(FAILS_AT, format!("read {at}"))),
        None => {}
    }
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    (child, output)
}

/// Kills the child and waits for it to exit.
pub(crate) fn kill(child: &mut Child) {
    child.kill().unwrap();
    child.wait().unwrap();
}

/// Reads up to `lines_max` lines of the child's output. Returns the last acknowledged index, and
/// the failure line if there is one.
pub(crate) fn read_acks(output: &mut impl BufRead, lines_max: usize) -> (u64, Option<String>) {
    let mut acked = 0;
    for line in output
        .lines()
        .map_while(Result::ok)
        .filter(|line| line.contains(':'))
        .take(lines_max)
    {
        match line.split_once("acked: ") {
            Some((_, number)) => acked = number.parse().unwrap(),
            None if line.contains("failed: ") => return (acked, Some(line)),
            None => {}
        }
    }
    (acked, None)
}

/// Opens the log, asserts that it holds the expected entries from index 1 on, and returns their
/// number.
pub(crate) fn entries_in(directory: &Path) -> u64 {
    let (log, recovered) = open_at(directory, log_config()).unwrap();
    let last = recovered.outline.last();
    let mut next = 1;
    while next <= last.0 {
        for found in read(&log, Index(next)..last.next(), 1 << 20).unwrap() {
            assert_eq!(found, entry(next));
            next += 1;
        }
    }
    last.0
}

/// Entry point of the child process. Does nothing unless it was spawned by [`start`].
#[test]
fn child_process_writes_until_killed_or_failed() {
    let Ok(directory) = std::env::var(DIRECTORY) else {
        return;
    };
    let plan = FaultPlan::default();
    let directory = plan.over(Arc::new(RealFolder::open(Path::new(&directory)).unwrap()));
    let mut out = std::io::stdout();
    let fails = std::env::var(FAILS_AT).unwrap_or_default();
    let number = |kind| {
        fails
            .strip_prefix(kind)
            .map(|number| number.parse::<u64>().unwrap())
    };
    // Fail the following operations too: a single failure may only hit the preallocation of the
    // next segment.
    let fail = |operation, at| {
        (at..at + 1000)
            .for_each(|nth| plan.fail(operation, nth, Failure::Error(std::io::ErrorKind::Other)));
    };
    if let Some(at) = number("read ") {
        fail(Operation::Read, at);
    }
    let (mut log, mut last) = match open_in(directory, log_config()) {
        Ok((log, recovered)) => (log, recovered.outline.last().0),
        Err(error) => return writeln!(out, "failed: {error}").unwrap(),
    };
    if let Some(at) = number("sync ") {
        fail(Operation::Sync, at);
    }
    loop {
        for _ in 0..=last % 7 {
            last += 1;
            let mut batch = put([entry(last)]);
            if last.is_multiple_of(5) {
                batch.push(hard_state(last));
            }
            if log.submit(WriteSeq(last), batch).is_err() {
                break;
            }
        }
        match durable(&mut log) {
            Ok(seq) => writeln!(out, "acked: {}", seq.0).unwrap(),
            Err(error) => {
                writeln!(out, "failed: {error}").unwrap();
                assert!(
                    matches!(poll(&mut log), Poll::Ready(Err(_))),
                    "nothing is acknowledged after a failure"
                );
                return;
            }
        }
    }
}
