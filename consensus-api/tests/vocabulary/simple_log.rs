//! Tests of the `Simple` adapter: writes run in order and never concurrently, a failure poisons the
//! storage, and no wake-up is lost.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use quorate_consensus_api::{
    Batch, ClusterName, EngineName, Entry, Generation, Identity, Incarnation, Index, LogReader,
    LogStorage, NodeId, Op, Recovered, Simple, SimpleLog, StorageError, StoreId, WriteSeq,
};

/// The calls that a [`Gated`] log has received.
#[derive(Default)]
struct Calls {
    /// The batches passed to `write`, in order.
    started: Vec<Batch>,
    /// The channel that completes the write in progress.
    gate: Option<oneshot::Sender<io::Result<()>>>,
    attached: usize,
}

/// A log whose writes complete only when the test calls `finish_write`.
#[derive(Clone, Default)]
struct Gated(Arc<Mutex<Calls>>);

impl Gated {
    fn calls<T>(&self, inspect: impl FnOnce(&mut Calls) -> T) -> T {
        inspect(&mut self.0.lock().expect("no test panics with the lock held"))
    }

    fn finish_write(&self, result: io::Result<()>) {
        let gate = self
            .calls(|calls| calls.gate.take())
            .expect("a write is in progress");
        gate.send(result).expect("the write waits");
    }

    fn started(&self) -> Vec<Batch> {
        self.calls(|calls| calls.started.clone())
    }
}

#[async_trait]
impl SimpleLog for Gated {
    fn open(&mut self, _: &Identity) -> Result<Recovered, StorageError> {
        self.calls(|calls| calls.attached += 1);
        Ok(Recovered::default())
    }

    async fn write(&self, batch: Batch) -> Result<(), StorageError> {
        let (gate, opened) = oneshot::channel();
        self.calls(|calls| {
            calls.started.push(batch);
            assert!(
                calls.gate.replace(gate).is_none(),
                "two writes ran concurrently"
            );
        });
        opened
            .await
            .expect("the test opens every gate")
            .map_err(StorageError::io("cannot write", "log"))
    }

    async fn read(&self, range: Range<Index>, _: usize) -> Result<Vec<Entry>, StorageError> {
        Ok(vec![Entry::noop(Generation::ZERO, range.start)])
    }
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// The storage under test, with its log and a counter of wake-ups.
struct Fixture {
    log: Gated,
    storage: Simple<Gated>,
    wakes: Arc<Wakes>,
}

impl Fixture {
    fn new() -> Self {
        let log = Gated::default();
        Self {
            storage: Simple::new(log.clone()),
            log,
            wakes: Arc::default(),
        }
    }

    fn poll(&mut self) -> Poll<Result<WriteSeq, StorageError>> {
        let waker = Waker::from(self.wakes.clone());
        self.storage.poll_durable(&mut Context::from_waker(&waker))
    }

    fn submit(&mut self, seq: u64) {
        self.storage
            .submit(WriteSeq(seq), batch(seq))
            .expect("not poisoned");
    }

    fn wakes(&self) -> usize {
        self.wakes.0.swap(0, Ordering::Relaxed)
    }
}

/// Returns a batch that is identified by `seq`.
fn batch(seq: u64) -> Batch {
    Batch::from_iter([Op::Put(Entry::noop(Generation::ZERO, Index(seq)))])
}

fn durable(polled: Poll<Result<WriteSeq, StorageError>>) -> u64 {
    match polled {
        Poll::Ready(Ok(WriteSeq(seq))) => seq,
        other => panic!("not durable: {other:?}"),
    }
}

fn disk_error() -> io::Result<()> {
    Err(io::Error::other("the disk is gone"))
}

#[test]
fn writes_run_sequentially_in_order() {
    let mut fixture = Fixture::new();
    assert!(fixture.poll().is_pending());
    fixture.submit(1);
    assert!(fixture.poll().is_pending());
    assert_eq!(fixture.log.started(), [batch(1)]);
    fixture.submit(4);
    assert!(fixture.poll().is_pending());
    assert_eq!(
        fixture.log.started(),
        [batch(1)],
        "the second write waits for the first"
    );
    fixture.log.finish_write(Ok(()));
    assert_eq!(durable(fixture.poll()), 1);
    assert!(fixture.poll().is_pending());
    assert_eq!(fixture.log.started(), [batch(1), batch(4)]);
    fixture.log.finish_write(Ok(()));
    assert_eq!(durable(fixture.poll()), 4);
    assert!(
        fixture.poll().is_pending(),
        "no further write became durable"
    );
}

#[test]
fn batches_queued_during_write_are_merged() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    assert!(fixture.poll().is_pending());
    (2..=9).for_each(|seq| fixture.submit(seq));
    fixture.log.finish_write(Ok(()));
    assert_eq!(durable(fixture.poll()), 1);
    assert!(fixture.poll().is_pending());
    fixture.log.finish_write(Ok(()));
    assert_eq!(durable(fixture.poll()), 9);
    let started = fixture.log.started();
    assert_eq!(started.len(), 2);
    assert_eq!(
        started[1],
        (2..=9).flat_map(|seq| batch(seq).into_ops()).collect()
    );
}

#[test]
fn submit_and_completed_write_wake_task() {
    let mut fixture = Fixture::new();
    assert!(fixture.poll().is_pending());
    fixture.submit(1);
    assert_eq!(fixture.wakes(), 1, "there is something to write");
    assert!(fixture.poll().is_pending());
    fixture.log.finish_write(Ok(()));
    assert_eq!(fixture.wakes(), 1, "there is something to report");
    assert_eq!(durable(fixture.poll()), 1);
    assert!(fixture.poll().is_pending());
    fixture.submit(2);
    assert_eq!(fixture.wakes(), 1);
}

#[test]
fn failed_write_is_reported_once_and_poisons_storage() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    assert!(fixture.poll().is_pending());
    fixture.submit(2);
    fixture.log.finish_write(disk_error());
    assert!(matches!(
        fixture.poll(),
        Poll::Ready(Err(StorageError::Io { .. }))
    ));
    assert!(matches!(
        fixture.poll(),
        Poll::Ready(Err(StorageError::Poisoned))
    ));
    assert!(matches!(
        fixture.storage.submit(WriteSeq(3), batch(3)),
        Err(StorageError::Poisoned)
    ));
    assert!(matches!(
        fixture.poll(),
        Poll::Ready(Err(StorageError::Poisoned))
    ));
    assert_eq!(
        fixture.log.started(),
        [batch(1)],
        "nothing is written after a failure"
    );
}

#[test]
fn write_to_full_disk_reports_full() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    assert!(fixture.poll().is_pending());
    fixture
        .log
        .finish_write(Err(io::ErrorKind::StorageFull.into()));
    assert!(matches!(
        fixture.poll(),
        Poll::Ready(Err(StorageError::Full { .. }))
    ));
}

#[test]
fn read_during_write_does_not_wait() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    assert!(fixture.poll().is_pending());
    let reader = fixture.storage.reader().clone();
    let read = reader.read(Index(7)..Index(8), usize::MAX).now_or_never();
    let entries = read
        .expect("the read does not wait")
        .expect("the log can be read");
    assert_eq!(entries, [Entry::noop(Generation::ZERO, Index(7))]);
}

#[test]
fn attach_after_reader_is_created_fails() {
    let identity = Identity {
        cluster: ClusterName::new("test").expect("a name"),
        node: NodeId(1),
        engine: EngineName("test"),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    };
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.storage.attach(&identity).expect("a new log"),
        Recovered::default()
    );
    let reader = fixture.storage.reader();
    assert!(matches!(
        fixture.storage.attach(&identity),
        Err(StorageError::Unsupported { .. })
    ));
    assert_eq!(fixture.log.calls(|calls| calls.attached), 1);
    drop(reader);
}

#[test]
fn queued_hard_states_keep_only_newest() {
    let mut fixture = Fixture::new();
    let hard_state = |byte: u8| Batch::from_iter([Op::HardState(Bytes::copy_from_slice(&[byte]))]);
    for byte in 1..=3 {
        fixture
            .storage
            .submit(WriteSeq(u64::from(byte)), hard_state(byte))
            .expect("not poisoned");
    }
    assert!(fixture.poll().is_pending());
    assert_eq!(fixture.log.started(), [hard_state(3)]);
}
