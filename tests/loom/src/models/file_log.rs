//! Models of `quorate-storage-file` on its simulated disk, through its public interface, and of the
//! scrub's `Stop`.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::sync::Arc;
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures::channel::oneshot;
use futures::future::FutureExt;
use quorate_consensus_api::{
    Batch, ClusterName, Commands, EngineName, Entry, EntryKind, GroupId, GroupStorage, Identity,
    Incarnation, Index, LogStorage, LogTime, NodeId, Op, ProposalId, StorageError, StoreId,
    WriteSeq,
};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use quorate_storage_file::{FileLog, FileLogConfig, GroupLog, SharedFileLog};

use super::wait_until_idle;
use crate::stop::Stop;
use crate::worker::block_on::block_on;

models! {
    file_log_acknowledged_batches_survive_crash: [3, 4],
    file_log_drop_writes_queued_batches: [3, 4],
    file_log_rotation_during_preallocation_keeps_batches: [2, 2],
    file_log_failed_write_wakes_task: [3, 4],
    file_log_write_on_caller_gets_end_marker: [3, 4],
    file_log_write_on_caller_during_startup_gets_end_marker: [0, 0],
    shared_log_acknowledged_batches_survive_crash: [2, 3],
    shared_log_failed_write_wakes_group: [3, 4],
    scrub_stop_ends_all_sleeps: [3, 4],
}

/// The threads besides the writer. A model omits the threads that it does not need.
const IO_THREADS: [&str; 3] = ["quorate-reads", "quorate-files", "quorate-spares"];
/// The idle time after which the log must have written an end marker.
const IDLE_AFTER: Duration = Duration::from_millis(20);

fn identity() -> Identity {
    Identity {
        cluster: ClusterName::new("test").unwrap(),
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    }
}

fn config() -> FileLogConfig {
    FileLogConfig::default().segment_bytes(8 << 10)
}

/// Returns a batch with an entry of `bytes` bytes at `index`.
fn batch(index: u64, bytes: usize) -> Batch {
    let mut body = BytesMut::new();
    Commands::push(&mut body, &vec![1; bytes]).unwrap();
    let mut entry = Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime::ZERO,
        body.freeze(),
    );
    entry.index = Index(index);
    [Op::Put(entry)].into_iter().collect()
}

/// Runs `setup` under a single schedule.
fn without_exploring<T>(setup: impl FnOnce() -> T) -> T {
    loom::stop_exploring();
    let result = setup();
    loom::explore();
    result
}

/// Creates a log, and waits until its writer thread has nothing left to do.
fn new_log(config: FileLogConfig, omitted: &'static [&'static str]) -> (SimulatedDisk, FileLog) {
    thread::omit(omitted);
    without_exploring(|| {
        let disk = SimulatedDisk::new(1);
        let mut log = FileLog::open_in_with_config(disk.folder("/log"), config).unwrap();
        log.attach(&identity()).unwrap();
        thread::sleep(2 * IDLE_AFTER);
        (disk, log)
    })
}

/// Blocks until the batch `seq` is durable.
fn wait_for(log: &mut impl LogStorage, seq: u64) -> Result<(), StorageError> {
    while block_on(poll_fn(|cx| log.poll_durable(cx)))? < WriteSeq(seq) {}
    Ok(())
}

/// Returns the last index of `group` after a power failure at this moment. Loom explores only one
/// schedule of the remaining execution.
fn last_index_after_crash(disk: &SimulatedDisk, group: GroupId) -> u64 {
    let image = disk.fork(1);
    loom::skip_branch();
    image.crash();
    let mut logs = SharedFileLog::open_in(image.folder("/log"), config().inline(true)).unwrap();
    logs.attach(&identity()).unwrap();
    logs.log(group)
        .unwrap()
        .attach(&identity())
        .unwrap()
        .outline
        .last()
        .0
}

fn fail_next_operation(disk: &SimulatedDisk) {
    let fail_at = Some((disk.counts().operations + 1, ErrorKind::Other));
    disk.set_faults(Faults {
        fail_at,
        ..Faults::default()
    });
}

fn file_log_acknowledged_batches_survive_crash() {
    let (disk, mut log) = new_log(config(), &IO_THREADS);
    (1..=2).for_each(|seq| log.submit(WriteSeq(seq), batch(seq, 600)).unwrap());
    wait_for(&mut log, 2).unwrap();
    assert_eq!(last_index_after_crash(&disk, GroupId::ZERO), 2);
}

fn file_log_drop_writes_queued_batches() {
    let (disk, mut log) = new_log(config(), &IO_THREADS);
    (1..=2).for_each(|seq| log.submit(WriteSeq(seq), batch(seq, 600)).unwrap());
    drop(log);
    assert_eq!(last_index_after_crash(&disk, GroupId::ZERO), 2);
}

/// Each batch fills a segment. The writer rotates if the spare is ready, and otherwise extends its
/// segment.
fn file_log_rotation_during_preallocation_keeps_batches() {
    let (disk, mut log) = new_log(config(), &IO_THREADS[..1]);
    for seq in 1..=2 {
        log.submit(WriteSeq(seq), batch(seq, 6000)).unwrap();
        wait_for(&mut log, seq).unwrap();
    }
    assert_eq!(last_index_after_crash(&disk, GroupId::ZERO), 2);
}

fn file_log_failed_write_wakes_task() {
    let (disk, mut log) = new_log(config(), &IO_THREADS);
    fail_next_operation(&disk);
    log.submit(WriteSeq(1), batch(1, 1)).unwrap();
    assert!(matches!(
        wait_for(&mut log, 1),
        Err(StorageError::Io { .. })
    ));
}

/// Writes a batch on this thread, and checks that the writer thread adds an end marker in time.
fn assert_end_marker_follows_write(disk: &SimulatedDisk, log: &mut FileLog, seq: u64) {
    log.submit_and_wait(WriteSeq(seq), batch(seq, 1)).unwrap();
    wait_until_idle();
    loom::skip_branch();
    let writes = disk.counts().writes;
    thread::sleep(IDLE_AFTER);
    wait_until_idle();
    assert!(disk.counts().writes > writes, "no end marker is written");
}

fn file_log_write_on_caller_gets_end_marker() {
    let (disk, mut log) = new_log(config(), &IO_THREADS);
    without_exploring(|| {
        log.submit_and_wait(WriteSeq(1), batch(1, 1)).unwrap();
        wait_until_idle();
    });
    // The writer thread wakes at the same time, writes an end marker, and goes to sleep without a
    // deadline.
    thread::sleep(IDLE_AFTER);
    assert_end_marker_follows_write(&disk, &mut log, 2);
}

/// With large segments, the writer thread has a deadline at the end of the startup phase.
fn file_log_write_on_caller_during_startup_gets_end_marker() {
    let (disk, mut log) = new_log(FileLogConfig::default(), &IO_THREADS);
    wait_until_idle();
    assert_end_marker_follows_write(&disk, &mut log, 1);
}

/// Creates the logs of the groups 1 and 2, and polls their storage on a thread, like a host's task.
/// Dropping the sender ends the thread.
fn new_group_logs() -> (SimulatedDisk, [GroupLog; 2], oneshot::Sender<()>) {
    thread::omit(&IO_THREADS);
    without_exploring(|| {
        let disk = SimulatedDisk::new(1);
        let mut storage =
            SharedFileLog::open_in(disk.folder("/log"), config().segment_bytes(16 << 10)).unwrap();
        storage.attach(&identity()).unwrap();
        let logs = [1, 2].map(|group| storage.log(GroupId(group)).unwrap());
        let (host, mut ended) = oneshot::channel();
        let task = poll_fn(move |cx| match storage.poll_work(cx, &mut Vec::new()) {
            Ok(()) => ended.poll_unpin(cx).map(drop),
            Err(_) => Poll::Ready(()),
        });
        thread::spawn(|| block_on(task));
        thread::sleep(2 * IDLE_AFTER);
        (disk, logs, host)
    })
}

fn shared_log_acknowledged_batches_survive_crash() {
    let (disk, [mut first, mut second], _host) = new_group_logs();
    first.submit(WriteSeq(1), batch(1, 600)).unwrap();
    second.submit(WriteSeq(1), batch(1, 600)).unwrap();
    wait_for(&mut second, 1).unwrap();
    assert_eq!(last_index_after_crash(&disk, GroupId(2)), 1);
    wait_for(&mut first, 1).unwrap();
}

fn shared_log_failed_write_wakes_group() {
    let (disk, [mut log, _other], _host) = new_group_logs();
    fail_next_operation(&disk);
    log.submit(WriteSeq(1), batch(1, 1)).unwrap();
    assert!(matches!(
        wait_for(&mut log, 1),
        Err(StorageError::Io { .. })
    ));
    loom::skip_branch();
}

fn scrub_stop_ends_all_sleeps() {
    let stop = Arc::<Stop>::default();
    let started = Instant::now();
    let threads =
        [stop.clone(), stop.clone()].map(|stop| thread::spawn(move || stop.sleep(IDLE_AFTER)));
    stop.set();
    assert_eq!(threads.map(|thread| thread.join().unwrap()), [false; 2]);
    assert_eq!(started.elapsed(), Duration::ZERO);
}
