//! Tests of the driver against a mock log, transport and clock.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, mpsc as std_mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Clock, DiskSpace, Frame, Generation, Identity, Lane, LogStorage, LogSummary, LogTime,
    Membership, Message as _, NodeId, Op, Prng, Recovered, SendError, StorageError, StoreId, Time,
    Timer, Transport, TransportError, TransportEvent, WriteSeq,
};
use quorate_node::{MemoryLog, MemoryReader};
use quorate_paxos::register::{
    Answer, Body, Change, ChangeId, Message, Registers, Release, State, Timeouts,
};
use tokio::sync::{mpsc, oneshot};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::{Call, Driver, decode_frame, decode_release, encode_release};
use crate::{REQUESTS_MAX, RegisterError};

const THIS_NODE: NodeId = NodeId(1);

/// The state of the mock log, transport and clock.
#[derive(Debug)]
struct MockState {
    now: Time,
    space: DiskSpace,
    /// The free space to report after the next query.
    next_space: Option<DiskSpace>,
    /// Every batch submitted to the log.
    written: Vec<(WriteSeq, Batch)>,
    durable: WriteSeq,
    reported: WriteSeq,
    arrivals: Vec<TransportEvent>,
    /// An event that the transport delivers whenever `arrivals` is empty.
    endless: Option<TransportEvent>,
    events_delivered: usize,
    sent: Vec<(NodeId, Message)>,
    frame_bytes_max: usize,
}

/// A mock log, transport, clock and timer. All clones share one state.
#[derive(Clone, Debug)]
struct Mock {
    state: Arc<Mutex<MockState>>,
    /// Set only in the clone that serves as the log.
    last_sync: Option<Arc<LastSync>>,
}

/// Simulates a slow final sync: dropping it blocks until the test allows the drop, or for 1 s.
#[derive(Debug)]
struct LastSync {
    allowed: Mutex<std_mpsc::Receiver<()>>,
    was_allowed: std_mpsc::Sender<bool>,
}

impl Drop for LastSync {
    fn drop(&mut self) {
        let allowed = self
            .allowed
            .get_mut()
            .unwrap()
            .recv_timeout(Duration::from_secs(1));
        self.was_allowed.send(allowed.is_ok()).unwrap();
    }
}

impl Mock {
    fn lock(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }

    fn receive(&self, from: u64, key: &'static str, round: u64, body: Body) {
        self.lock().arrivals.insert(
            0,
            frame(from, key, Generation::new(round, NodeId(from)), body),
        );
    }

    fn sent(&self) -> Vec<(NodeId, Message)> {
        std::mem::take(&mut self.lock().sent)
    }

    fn writes(&self) -> Vec<u64> {
        self.lock().written.iter().map(|(seq, _)| seq.0).collect()
    }

    /// Returns the state machine that a restart would recover from the durable writes.
    fn recover_after_crash(&self) -> Registers {
        let state = self.lock();
        let mut summary = LogSummary::default();
        let mut entries = Vec::new();
        let durable = state
            .written
            .iter()
            .filter(|(seq, _)| *seq <= state.durable);
        for op in durable.flat_map(|(_, batch)| batch.ops()) {
            summary.replay(op);
            if let Op::Put(entry) = op {
                entries.push(entry.clone());
            }
        }
        recover_member(&summary, &entries)
    }
}

fn frame(from: u64, key: &'static str, ballot: Generation, body: Body) -> TransportEvent {
    let mut head = bytes::BytesMut::from(&[0; 16][..]);
    Message {
        key: key.into(),
        ballot,
        body,
    }
    .encode(&mut head);
    TransportEvent::Frame {
        from: NodeId(from),
        frame: Frame {
            head: head.freeze(),
            body: Bytes::new(),
        },
    }
}

impl LogStorage for Mock {
    type Reader = MemoryReader;

    fn attach(&mut self, _: &Identity) -> Result<Recovered, StorageError> {
        Ok(Recovered::default())
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.lock().written.push((seq, batch));
        Ok(())
    }

    fn poll_durable(&mut self, _: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let mut state = self.lock();
        if state.reported == state.durable {
            return Poll::Pending;
        }
        state.reported = state.durable;
        Poll::Ready(Ok(state.durable))
    }

    fn room(&self) -> DiskSpace {
        let mut state = self.lock();
        let next_space = state.next_space.take().unwrap_or(state.space);
        std::mem::replace(&mut state.space, next_space)
    }

    fn reader(&self) -> MemoryReader {
        MemoryLog::new().reader()
    }
}

impl Transport for Mock {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, _: Lane, frame: Frame) -> Result<(), SendError> {
        let mut state = self.lock();
        if frame.len() > state.frame_bytes_max {
            return Err(SendError::TooLarge);
        }
        state.sent.push((to, decode_frame(frame.head).unwrap().1));
        Ok(())
    }

    fn poll_arrival(&mut self, _: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut state = self.lock();
        let next = state.arrivals.pop().or_else(|| state.endless.clone());
        state.events_delivered += usize::from(next.is_some());
        next.map_or(Poll::Pending, Poll::Ready)
    }

    fn frame_bytes_max(&self) -> usize {
        self.lock().frame_bytes_max
    }
}

impl Clock for Mock {
    fn now(&self) -> Time {
        self.lock().now
    }

    fn wall(&self) -> LogTime {
        LogTime::ZERO
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(self.clone())
    }
}

impl Timer for Mock {
    fn poll_until(&mut self, _: &mut Context<'_>, _: Time) -> Poll<()> {
        Poll::Pending
    }
}

/// Recovers member 1 of a cluster of three. Its log has no store id, so the member votes without a
/// bootstrap.
fn recover_member(summary: &LogSummary, entries: &[quorate_consensus_api::Entry]) -> Registers {
    let members = Membership::of_voters([1, 2, 3].map(NodeId)).unwrap();
    let times = (Timeouts::default(), Time::ZERO, 7);
    Registers::recover(
        (THIS_NODE, StoreId::default()),
        members,
        (summary, entries),
        times,
    )
    .unwrap()
}

/// A driver on the mocks, and the sender for its requests.
struct Harness {
    driver: Driver<Mock, Mock>,
    mock: Mock,
    requests: mpsc::Sender<Call>,
}

impl Harness {
    fn new() -> Self {
        let state = MockState {
            now: Time::ZERO,
            space: DiskSpace::Enough,
            next_space: None,
            written: Vec::new(),
            durable: WriteSeq(0),
            reported: WriteSeq(0),
            arrivals: Vec::new(),
            endless: None,
            events_delivered: 0,
            sent: Vec::new(),
            frame_bytes_max: usize::MAX,
        };
        let mock = Mock {
            state: Arc::new(Mutex::new(state)),
            last_sync: None,
        };
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let core = recover_member(&LogSummary::default(), &[]);
        let log = mock.clone();
        let transport = mock.clone();
        let clock = Arc::new(mock.clone());
        let driver = Driver::new(
            core,
            THIS_NODE,
            StoreId::default(),
            log,
            transport,
            clock,
            receiver,
        );
        Self {
            driver,
            mock,
            requests,
        }
    }

    /// Polls the driver once.
    fn run(&mut self) {
        assert!(
            self.driver
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
    }

    fn durable(&mut self, seq: u64) {
        self.mock.lock().durable = WriteSeq(seq);
        self.run();
    }

    /// Makes all submitted writes durable.
    fn sync(&mut self) {
        while let Some(last) = self
            .mock
            .writes()
            .pop()
            .filter(|last| *last > self.mock.lock().durable.0)
        {
            self.durable(last);
        }
    }

    fn put(&mut self, key: &'static str) -> oneshot::Receiver<Result<Answer, RegisterError>> {
        let (response, receiver) = oneshot::channel();
        let change = Change::Put("value".into());
        let call = Call {
            key: key.into(),
            id: ChangeId(1),
            again: false,
            change,
            response,
        };
        assert!(self.requests.try_send(call).is_ok());
        self.run();
        receiver
    }
}

#[test]
fn queued_writes_are_batched_and_responses_wait_for_their_write() {
    let mut harness = Harness::new();
    let frames = [
        ("a", Body::Prepare),
        ("b", Body::Prepare),
        ("a", Body::Accept(State::default())),
    ];
    for (key, body) in frames {
        harness.mock.receive(2, key, 1, body);
        harness.run();
    }
    assert_eq!(
        (harness.mock.writes(), harness.mock.sent()),
        (vec![1], vec![])
    );
    let mut sent_once_durable = |seq| {
        harness.durable(seq);
        let sent = harness
            .mock
            .sent()
            .into_iter()
            .map(|(_, message)| (message.key, message.body));
        (harness.mock.writes(), sent.collect::<Vec<_>>())
    };
    assert_eq!(
        sent_once_durable(1),
        (vec![1, 3], vec![("a".into(), Body::Promise(None))])
    );
    let both = vec![
        ("b".into(), Body::Promise(None)),
        ("a".into(), Body::Accepted),
    ];
    assert_eq!(sent_once_durable(3), (vec![1, 3], both));
}

#[test]
fn held_promise_after_higher_promise_is_dropped() {
    let mut harness = Harness::new();
    for from in [2, 3] {
        harness.mock.receive(from, "a", from, Body::Prepare);
        harness.run();
    }
    harness.sync();
    let sent = harness.mock.sent();
    assert_eq!(
        sent.iter().map(|(to, _)| to.0).collect::<Vec<_>>(),
        [3],
        "{sent:?}"
    );
}

/// Under random requests, messages and syncs, every promise and acceptance that was sent would
/// survive a crash at that moment.
#[test]
fn sent_promises_and_acceptances_survive_any_crash() {
    let mut promises = 0;
    let mut acceptances = 0;
    for seed in 0..40 {
        let mut harness = Harness::new();
        let mut prng = Prng::of(seed, THIS_NODE);
        for _ in 0..150 {
            let key = ["a", "b", "c"][prng.below(3) as usize];
            let from = 2 + prng.below(2);
            let round = 1 + prng.below(12);
            match prng.below(6) {
                0 => drop(harness.put(key)),
                1 => harness.mock.receive(from, key, round, Body::Prepare),
                2 => harness
                    .mock
                    .receive(from, key, round, Body::Accept(State::default())),
                3 => {
                    // Another member grants this member's current ballot.
                    let ballot = harness
                        .driver
                        .core
                        .cell(key.as_bytes())
                        .map(|(promised, _)| promised);
                    let body = if prng.below(2) == 0 {
                        Body::Promise(None)
                    } else {
                        Body::Accepted
                    };
                    let response = frame(from, key, ballot.unwrap_or_default(), body);
                    harness.mock.lock().arrivals.push(response);
                }
                4 => {
                    let mut state = harness.mock.lock();
                    state.now = state.now + Duration::from_millis(prng.below(200));
                }
                _ => {
                    let mut state = harness.mock.lock();
                    let first = state.durable.0;
                    let last = state.written.len();
                    let next = state
                        .written
                        .iter()
                        .map(|(seq, _)| *seq)
                        .find(|seq| seq.0 > first);
                    state.durable = next.unwrap_or(WriteSeq(first));
                    assert!(last < 10_000);
                }
            }
            harness.run();
            let sent = harness.mock.sent();
            if sent.is_empty() {
                continue;
            }
            let recovered = harness.mock.recover_after_crash();
            for (_, Message { key, ballot, body }) in sent {
                let (promised, accepted) = recovered.cell(&key).unwrap_or_default();
                match body {
                    Body::Prepare | Body::Promise(_) => {
                        assert!(promised >= ballot, "seed {seed}: {body:?} of {key:?}");
                        promises += 1;
                    }
                    Body::Accept(_) | Body::Accepted => {
                        let is_stored = accepted.is_some_and(|accepted| accepted.ballot >= ballot);
                        assert!(is_stored, "seed {seed}: {body:?} of {key:?}");
                        acceptances += 1;
                    }
                    _ => {}
                }
            }
        }
    }
    assert!(
        promises > 100 && acceptances > 100,
        "{promises} and {acceptances}"
    );
}

#[test]
fn driver_with_stalled_log_applies_backpressure() {
    let mut harness = Harness::new();
    harness.mock.receive(2, "a", 1, Body::Prepare);
    harness.mock.lock().endless = Some(frame(2, "a", Generation::ZERO, Body::Look));
    (0..50).for_each(|_| harness.run());
    let events_delivered = harness.mock.lock().events_delivered;
    assert!(events_delivered < 20_000, "{events_delivered}");

    harness.durable(1);
    assert!(
        harness.mock.lock().events_delivered > events_delivered,
        "the driver continues once the log has caught up"
    );
}

#[test]
fn full_disk_drops_only_messages_that_need_a_write() {
    let mut harness = Harness::new();
    let mut receiver = harness.put("a");
    harness.sync();
    harness.mock.receive(2, "b", 1, Body::Prepare);
    harness.run();
    let ballot = harness.driver.core.cell(b"a").unwrap().0;
    let promise = frame(2, "a", ballot, Body::Promise(None));
    harness.mock.lock().arrivals.push(promise);
    harness.run();
    harness.sync();
    let writes = harness.mock.writes();
    harness.mock.sent();

    harness.mock.lock().space = DiskSpace::Exhausted;
    harness.mock.receive(2, "c", 1, Body::Prepare);
    harness
        .mock
        .receive(2, "b", 1, Body::Accept(State::default()));
    harness.mock.receive(3, "b", 1, Body::Look);
    let accepted = frame(2, "a", ballot, Body::Accepted);
    harness.mock.lock().arrivals.push(accepted);
    harness.run();
    assert_eq!(harness.mock.writes(), writes, "no entry is written");
    let sent = harness.mock.sent();
    assert!(
        matches!(
            &sent[..],
            [(
                NodeId(3),
                Message {
                    body: Body::Seen(None),
                    ..
                }
            )]
        ),
        "{sent:?}"
    );
    assert!(
        receiver.try_recv().unwrap().unwrap().changed,
        "a majority has accepted the change"
    );
}

#[test]
fn request_after_disk_space_is_freed_is_accepted() {
    let mut harness = Harness::new();
    harness.mock.lock().space = DiskSpace::Low;
    harness.mock.lock().next_space = Some(DiskSpace::Enough);
    assert!(
        harness.put("a").try_recv().is_err(),
        "the request is in progress"
    );
}

#[test]
fn log_close_does_not_block_runtime() {
    let mut harness = Harness::new();
    let (allow, allowed) = std_mpsc::channel();
    let (was_allowed, outcome) = std_mpsc::channel();
    let allowed = Mutex::new(allowed);
    harness.driver.log.last_sync = Some(Arc::new(LastSync {
        allowed,
        was_allowed,
    }));
    drop(harness.requests);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(async {
        runtime.spawn(harness.driver.run()).await.unwrap();
        allow.send(()).unwrap();
    });
    assert_eq!(outcome.recv(), Ok(true));
}

/// Collects log lines.
#[derive(Clone, Default)]
struct LogLines(Arc<Mutex<Vec<String>>>);

impl Visit for LogLines {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.0.lock().unwrap().push(format!("{value:?}"));
        }
    }
}

impl Subscriber for LogLines {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut self.clone());
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn repeated_warnings_are_logged_once() {
    let mut harness = Harness::new();
    let lines = LogLines::default();
    harness.mock.lock().frame_bytes_max = 8;
    // With a single subscriber, tracing caches the interest of the first thread that reaches a call
    // site, which may be another test's.
    let _second = tracing::Dispatch::new(LogLines::default());
    let _collects = tracing::subscriber::set_default(lines.clone());
    for space in [
        DiskSpace::Enough,
        DiskSpace::Low,
        DiskSpace::Exhausted,
        DiskSpace::Low,
        DiskSpace::Enough,
    ] {
        harness.mock.lock().space = space;
        harness.mock.receive(2, "a", 1, Body::Look);
        let frame = Frame {
            head: Bytes::from_static(b"?"),
            body: Bytes::new(),
        };
        harness.mock.lock().arrivals.push(TransportEvent::Frame {
            from: NodeId(3),
            frame,
        });
        harness.run();
    }
    let expected = [
        "node 3 sent an invalid frame: not a message: it is cut short",
        "a frame was dropped: it is larger than node 2 accepts",
        "the disk is full: requests are refused until there is room again",
        "the disk is full, the reserve included: entries from other members are refused, too",
        "the disk has room again: requests are accepted",
    ];
    assert_eq!(*lines.0.lock().unwrap(), expected);
}

#[test]
fn release_matches_documented_bytes() {
    for (release, bytes) in [
        (Release::Last, &[][..]),
        (Release::Upgrading, &[1]),
        (Release::Current, &[2]),
    ] {
        assert_eq!(encode_release(release), bytes);
        assert_eq!(decode_release(bytes), release);
    }
}
