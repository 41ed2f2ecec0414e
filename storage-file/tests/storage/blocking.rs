//! Tests which calls block on a sync or a read, with a disk whose operations the test can hold.

use std::sync::mpsc::channel;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use quorate_consensus_api::{Index, LogReader, LogStorage, Op, WriteSeq};
use quorate_storage_file::FileLog;
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::faulty::Operation;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_test_base::wait::eventually_blocking;

use crate::harness::*;

/// Blocks threads while it is closed. Clones share the state.
#[derive(Clone, Default)]
struct Gate {
    state: Arc<Mutex<GateState>>,
    changed: Arc<Condvar>,
}

#[derive(Default)]
struct GateState {
    is_closed: bool,
    blocked_threads: usize,
}

impl Gate {
    fn close(&self) {
        self.state.lock().unwrap().is_closed = true;
    }

    fn open(&self) {
        self.state.lock().unwrap().is_closed = false;
        self.changed.notify_all();
    }

    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        state.blocked_threads += 1;
        self.changed.notify_all();
        state = self
            .changed
            .wait_while(state, |state| state.is_closed)
            .unwrap();
        state.blocked_threads -= 1;
    }

    /// Blocks until a thread is waiting at the gate.
    fn wait_for_blocked_thread(&self) {
        let state = self.state.lock().unwrap();
        drop(
            self.changed
                .wait_while(state, |state| state.blocked_threads == 0)
                .unwrap(),
        );
    }
}

/// Gates for file syncs and for reads.
#[derive(Clone, Default)]
struct Gates {
    syncs: Gate,
    reads: Gate,
}

impl Gates {
    /// Returns the log's directory on `disk`, with syncs and reads passing through the gates.
    fn wrap(self, disk: &SimulatedDisk) -> Arc<dyn Folder> {
        with_listener(disk, move |operation, _| match operation {
            Operation::Sync => self.syncs.pass(),
            Operation::Read => self.reads.pass(),
            _ => {}
        })
    }
}

/// Opens a threaded log, and waits until the next segment is preallocated and the previous segment
/// is sealed (its end is marked), so that only the writer thread syncs.
fn open_gated(disk: &SimulatedDisk, gate: &Gate) -> FileLog {
    let gates = Gates {
        syncs: gate.clone(),
        reads: Gate::default(),
    };
    let directory = gates.wrap(disk);
    let config = threaded_config().segment_bytes(2 << 20);
    let (log, _) = open_in(directory, config).unwrap();
    eventually_blocking("the next segment", || disk.bytes(segment(3)).is_some());
    // `latest` runs on the same background thread as the sealing, and after it.
    assert!(block_on(log.snapshots().latest()).unwrap().is_none());
    log
}

#[test]
fn read_and_submit_do_not_wait_for_sync() {
    let disk = SimulatedDisk::new(1);
    let gate = Gate::default();
    let mut log = open_gated(&disk, &gate);
    write_entries(&mut log, 1..=1, 50);
    gate.close();
    log.submit(WriteSeq(2), put([entry(2, 1, 50)])).unwrap();
    gate.wait_for_blocked_thread();
    log.submit(WriteSeq(3), put([entry(3, 1, 50)])).unwrap();
    let (sender, read) = channel();
    let reader = log.reader();
    std::thread::spawn(move || sender.send(block_on(reader.read(Index(1)..Index(4), usize::MAX))));
    let found = read
        .recv_timeout(Duration::from_secs(60))
        .expect("the reader does not wait for the sync");
    assert_eq!(
        found.unwrap(),
        [entry(1, 1, 50)],
        "the reader sees only durable entries"
    );
    assert!(poll(&mut log).is_pending());
    gate.open();
    while durable(&mut log).unwrap() < WriteSeq(3) {}
    assert_eq!(read_all(&log).unwrap().len(), 3);
}

#[test]
fn batches_queued_during_sync_share_next_sync() {
    for writers in [16, 64] {
        let disk = SimulatedDisk::new(2);
        let gate = Gate::default();
        let mut log = open_gated(&disk, &gate);
        gate.close();
        log.submit(WriteSeq(1), put([entry(1, 1, 50)])).unwrap();
        gate.wait_for_blocked_thread();
        let before = disk.counts();
        (2..2 + writers)
            .for_each(|seq| log.submit(WriteSeq(seq), put([entry(seq, 1, 50)])).unwrap());
        gate.open();
        let mut notifications = 0;
        while durable(&mut log).unwrap() < WriteSeq(1 + writers) {
            notifications += 1;
        }
        let after = disk.counts();
        // One sync for the first batch, and one for all others. An idle log may also write an end
        // marker, without a sync.
        assert_eq!(after.syncs - before.syncs, 2, "{writers} writers");
        assert!(
            (1..=2).contains(&(after.writes - before.writes)),
            "{writers} writers"
        );
        assert!(notifications <= 1, "{notifications}");
    }
}

/// A segment with an active reader is not recycled, however far the log advances meanwhile.
#[test]
fn stalled_reader_gets_original_entries_despite_recycling() {
    for first_index in [1, 9, 30] {
        let disk = SimulatedDisk::new(3);
        let gates = Gates::default();
        let directory = gates.clone().wrap(&disk);
        let (mut log, _) = open_in(directory, threaded_config()).unwrap();
        write_entries(&mut log, 1..=40, 500);
        gates.reads.close();
        let reader = log.reader();
        let (sender, read) = channel();
        std::thread::spawn(move || {
            sender.send(block_on(
                reader.read(Index(first_index)..Index(first_index + 9), usize::MAX),
            ))
        });
        gates.reads.wait_for_blocked_thread();
        for index in 41..=200 {
            let ops = [Op::Put(entry(index, 1, 500)), compact(index - 2, 1)];
            write(&mut log, index, ops.into_iter().collect());
        }
        // Segments are removed in the background.
        eventually_blocking("segments are removed", || segments(&disk).len() < 12);
        gates.reads.open();
        let expected: Vec<_> = (first_index..first_index + 9)
            .map(|index| entry(index, 1, 500))
            .collect();
        assert_eq!(
            read.recv_timeout(Duration::from_secs(60)).unwrap().unwrap(),
            expected
        );
    }
}
