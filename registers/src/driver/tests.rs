//! Tests of the driver against a mock log, transport and clock.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, mpsc as std_mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{
    Batch, Clock, DiskSpace, Frame, Generation, Identity, Lane, LogStorage, LogSummary, LogTime, Membership,
    Message as _, NodeId, Op, Prng, Recovered, SendError, StorageError, StoreId, Time, Timer, Transport,
    TransportError, TransportEvent, WriteSeq,
};
use node::{MemoryLog, MemoryReader};
use paxos::register::{Answer, Body, Change, ChangeId, Message, Registers, State, Timeouts};
use tokio::sync::{mpsc, oneshot};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::{Call, Driver, open};
use crate::{REQUESTS_MAX, RegisterError};

const US: NodeId = NodeId(1);

/// The state of the mock log, transport and clock.
#[derive(Debug)]
struct Surroundings {
    now: Time,
    room: DiskSpace,
    /// The free space to report after the next query.
    room_then: Option<DiskSpace>,
    /// Every batch submitted to the log.
    written: Vec<(WriteSeq, Batch)>,
    durable: WriteSeq,
    reported: WriteSeq,
    arrivals: Vec<TransportEvent>,
    /// An event that the transport delivers whenever `arrivals` is empty.
    endless: Option<TransportEvent>,
    taken: usize,
    sent: Vec<(NodeId, Message)>,
    frame_bytes_max: usize,
}

#[derive(Clone, Debug)]
struct Shared {
    surroundings: Arc<Mutex<Surroundings>>,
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
        let allowed = self.allowed.get_mut().unwrap().recv_timeout(Duration::from_secs(1));
        self.was_allowed.send(allowed.is_ok()).unwrap();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Surroundings> {
        self.surroundings.lock().unwrap()
    }

    fn arrives(&self, from: u64, key: &'static str, round: u64, body: Body) {
        self.lock().arrivals.insert(0, frame(from, key, Generation::new(round, NodeId(from)), body));
    }

    fn sent(&self) -> Vec<(NodeId, Message)> {
        std::mem::take(&mut self.lock().sent)
    }

    fn writes(&self) -> Vec<u64> {
        self.lock().written.iter().map(|(seq, _)| seq.0).collect()
    }

    /// Returns the state machine that a restart would recover from the durable writes.
    fn after_a_crash(&self) -> Registers {
        let (surroundings, mut outline, mut entries) = (self.lock(), LogSummary::default(), Vec::new());
        let durable = surroundings.written.iter().filter(|(seq, _)| *seq <= surroundings.durable);
        for op in durable.flat_map(|(_, batch)| batch.ops()) {
            outline.replay(op);
            if let Op::Put(entry) = op {
                entries.push(entry.clone());
            }
        }
        keeper(&outline, &entries)
    }
}

fn frame(from: u64, key: &'static str, ballot: Generation, body: Body) -> TransportEvent {
    let mut head = bytes::BytesMut::from(&[0; 16][..]);
    Message { key: key.into(), ballot, body }.encode(&mut head);
    TransportEvent::Frame { from: NodeId(from), frame: Frame { head: head.freeze(), body: Bytes::new() } }
}

impl LogStorage for Shared {
    type Reader = MemoryReader;

    fn attach(&mut self, _: &Identity) -> Result<Recovered, StorageError> {
        Ok(Recovered::default())
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.lock().written.push((seq, batch));
        Ok(())
    }

    fn poll_durable(&mut self, _: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let mut surroundings = self.lock();
        if surroundings.reported == surroundings.durable {
            return Poll::Pending;
        }
        surroundings.reported = surroundings.durable;
        Poll::Ready(Ok(surroundings.durable))
    }

    fn room(&self) -> DiskSpace {
        let mut surroundings = self.lock();
        let then = surroundings.room_then.take().unwrap_or(surroundings.room);
        std::mem::replace(&mut surroundings.room, then)
    }

    fn reader(&self) -> MemoryReader {
        MemoryLog::new().reader()
    }
}

impl Transport for Shared {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, _: Lane, frame: Frame) -> Result<(), SendError> {
        let mut surroundings = self.lock();
        if frame.len() > surroundings.frame_bytes_max {
            return Err(SendError::TooLarge);
        }
        surroundings.sent.push((to, open(frame.head).unwrap().1));
        Ok(())
    }

    fn poll_arrival(&mut self, _: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut surroundings = self.lock();
        let next = surroundings.arrivals.pop().or_else(|| surroundings.endless.clone());
        surroundings.taken += usize::from(next.is_some());
        next.map_or(Poll::Pending, Poll::Ready)
    }

    fn frame_bytes_max(&self) -> usize {
        self.lock().frame_bytes_max
    }
}

impl Clock for Shared {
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

impl Timer for Shared {
    fn poll_until(&mut self, _: &mut Context<'_>, _: Time) -> Poll<()> {
        Poll::Pending
    }
}

/// Recovers member 1 of 3. Its log has no store id, so the member votes without a bootstrap.
fn keeper(outline: &LogSummary, entries: &[consensus_api::Entry]) -> Registers {
    let members = Membership::of_voters([1, 2, 3].map(NodeId)).unwrap();
    let times = (Timeouts::default(), Time::ZERO, 7);
    Registers::recover((US, StoreId::default()), members, (outline, entries), times).unwrap()
}

struct Bench {
    driver: Driver<Shared, Shared>,
    shared: Shared,
    requests: mpsc::Sender<Call>,
}

impl Bench {
    fn new() -> Self {
        let surroundings = Surroundings {
            now: Time::ZERO,
            room: DiskSpace::Ample,
            room_then: None,
            written: Vec::new(),
            durable: WriteSeq(0),
            reported: WriteSeq(0),
            arrivals: Vec::new(),
            endless: None,
            taken: 0,
            sent: Vec::new(),
            frame_bytes_max: usize::MAX,
        };
        let shared = Shared { surroundings: Arc::new(Mutex::new(surroundings)), last_sync: None };
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let core = keeper(&LogSummary::default(), &[]);
        let (log, transport, clock) = (shared.clone(), shared.clone(), Arc::new(shared.clone()));
        let driver =
            Driver::new((core, US, StoreId::default()), log, transport, clock, (receiver, Arc::default()));
        Self { driver, shared, requests }
    }

    /// Polls the driver once.
    fn run(&mut self) {
        assert!(self.driver.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    fn durable(&mut self, seq: u64) {
        self.shared.lock().durable = WriteSeq(seq);
        self.run();
    }

    /// Makes all submitted writes durable.
    fn sync(&mut self) {
        while let Some(last) = self.shared.writes().pop().filter(|last| *last > self.shared.lock().durable.0)
        {
            self.durable(last);
        }
    }

    fn put(&mut self, key: &'static str) -> oneshot::Receiver<Result<Answer, RegisterError>> {
        let (answer, answered) = oneshot::channel();
        let change = Change::Put("value".into());
        let call = Call { key: key.into(), id: ChangeId(1), again: false, change, answer };
        assert!(self.requests.try_send(call).is_ok());
        self.run();
        answered
    }
}

#[test]
fn what_queues_during_a_write_is_written_together_and_each_answer_waits_for_its_own_write() {
    let mut bench = Bench::new();
    let frames = [("a", Body::Prepare), ("b", Body::Prepare), ("a", Body::Accept(State::default()))];
    for (key, body) in frames {
        bench.shared.arrives(2, key, 1, body);
        bench.run();
    }
    assert_eq!((bench.shared.writes(), bench.shared.sent()), (vec![1], vec![]));
    let mut sent_once_durable = |seq| {
        bench.durable(seq);
        let sent = bench.shared.sent().into_iter().map(|(_, message)| (message.key, message.body));
        (bench.shared.writes(), sent.collect::<Vec<_>>())
    };
    assert_eq!(sent_once_durable(1), (vec![1, 3], vec![("a".into(), Body::Promise(None))]));
    let both = vec![("b".into(), Body::Promise(None)), ("a".into(), Body::Accepted)];
    assert_eq!(sent_once_durable(3), (vec![1, 3], both));
}

#[test]
fn a_held_promise_is_not_sent_once_a_higher_one_was_made() {
    let mut bench = Bench::new();
    for from in [2, 3] {
        bench.shared.arrives(from, "a", from, Body::Prepare);
        bench.run();
    }
    bench.sync();
    let sent = bench.shared.sent();
    assert_eq!(sent.iter().map(|(to, _)| to.0).collect::<Vec<_>>(), [3], "{sent:?}");
}

/// Under random requests, messages and syncs, every promise and acceptance that was sent would survive a crash at that moment.
#[test]
fn no_crash_forgets_what_was_sent() {
    let (mut promises, mut acceptances) = (0, 0);
    for seed in 0..40 {
        let (mut bench, mut prng) = (Bench::new(), Prng::of(seed, US));
        for _ in 0..150 {
            let (key, from) = (["a", "b", "c"][prng.below(3) as usize], 2 + prng.below(2));
            let round = 1 + prng.below(12);
            match prng.below(6) {
                0 => drop(bench.put(key)),
                1 => bench.shared.arrives(from, key, round, Body::Prepare),
                2 => bench.shared.arrives(from, key, round, Body::Accept(State::default())),
                3 => {
                    // Another member grants this member's current ballot.
                    let ballot = bench.driver.core.cell(key.as_bytes()).map(|(promised, _)| promised);
                    let body = if prng.below(2) == 0 { Body::Promise(None) } else { Body::Accepted };
                    let answer = frame(from, key, ballot.unwrap_or_default(), body);
                    bench.shared.lock().arrivals.push(answer);
                }
                4 => {
                    let mut surroundings = bench.shared.lock();
                    surroundings.now = surroundings.now + Duration::from_millis(prng.below(200));
                }
                _ => {
                    let mut surroundings = bench.shared.lock();
                    let (first, last) = (surroundings.durable.0, surroundings.written.len());
                    let next = surroundings.written.iter().map(|(seq, _)| *seq).find(|seq| seq.0 > first);
                    surroundings.durable = next.unwrap_or(WriteSeq(first));
                    assert!(last < 10_000);
                }
            }
            bench.run();
            let sent = bench.shared.sent();
            if sent.is_empty() {
                continue;
            }
            let recovered = bench.shared.after_a_crash();
            for (_, Message { key, ballot, body }) in sent {
                let (promised, accepted) = recovered.cell(&key).unwrap_or_default();
                match body {
                    Body::Prepare | Body::Promise(_) => {
                        assert!(promised >= ballot, "seed {seed}: {body:?} of {key:?}");
                        promises += 1;
                    }
                    Body::Accept(_) | Body::Accepted => {
                        let held = accepted.is_some_and(|accepted| accepted.ballot >= ballot);
                        assert!(held, "seed {seed}: {body:?} of {key:?}");
                        acceptances += 1;
                    }
                    _ => {}
                }
            }
        }
    }
    assert!(promises > 100 && acceptances > 100, "{promises} and {acceptances}");
}

#[test]
fn a_driver_whose_log_stalls_takes_in_no_more_than_it_can_hold() {
    let mut bench = Bench::new();
    bench.shared.arrives(2, "a", 1, Body::Prepare);
    bench.shared.lock().endless = Some(frame(2, "a", Generation::ZERO, Body::Look));
    (0..50).for_each(|_| bench.run());
    let taken = bench.shared.lock().taken;
    assert!(taken < 20_000, "{taken}");

    bench.durable(1);
    assert!(bench.shared.lock().taken > taken, "the driver continues once the log has caught up");
}

#[test]
fn a_full_disk_stops_only_what_needs_room() {
    let mut bench = Bench::new();
    let mut answered = bench.put("a");
    bench.sync();
    bench.shared.arrives(2, "b", 1, Body::Prepare);
    bench.run();
    let ballot = bench.driver.core.cell(b"a").unwrap().0;
    let promise = frame(2, "a", ballot, Body::Promise(None));
    bench.shared.lock().arrivals.push(promise);
    bench.run();
    bench.sync();
    let writes = bench.shared.writes();
    bench.shared.sent();

    bench.shared.lock().room = DiskSpace::Spent;
    bench.shared.arrives(2, "c", 1, Body::Prepare);
    bench.shared.arrives(2, "b", 1, Body::Accept(State::default()));
    bench.shared.arrives(3, "b", 1, Body::Look);
    let accepted = frame(2, "a", ballot, Body::Accepted);
    bench.shared.lock().arrivals.push(accepted);
    bench.run();
    assert_eq!(bench.shared.writes(), writes, "no entry is written");
    let sent = bench.shared.sent();
    assert!(matches!(&sent[..], [(NodeId(3), Message { body: Body::Seen(None), .. })]), "{sent:?}");
    assert!(answered.try_recv().unwrap().unwrap().changed, "a majority has accepted it");
}

#[test]
fn a_request_that_comes_after_room_was_made_is_taken() {
    let mut bench = Bench::new();
    bench.shared.lock().room = DiskSpace::Scarce;
    bench.shared.lock().room_then = Some(DiskSpace::Ample);
    assert!(bench.put("a").try_recv().is_err(), "it is under way");
}

#[test]
fn closing_the_log_does_not_block_the_runtime() {
    let mut bench = Bench::new();
    let ((allow, allowed), (was_allowed, outcome)) = (std_mpsc::channel(), std_mpsc::channel());
    let allowed = Mutex::new(allowed);
    bench.driver.log.last_sync = Some(Arc::new(LastSync { allowed, was_allowed }));
    drop(bench.requests);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        runtime.spawn(bench.driver.run()).await.unwrap();
        allow.send(()).unwrap();
    });
    assert_eq!(outcome.recv(), Ok(true));
}

/// Collects log lines.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Visit for Lines {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.0.lock().unwrap().push(format!("{value:?}"));
        }
    }
}

impl Subscriber for Lines {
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
fn what_the_operator_should_know_is_logged_once() {
    let (mut bench, lines) = (Bench::new(), Lines::default());
    bench.shared.lock().frame_bytes_max = 8;
    // With a single subscriber, tracing caches the interest of the first thread that reaches a call site, which may be another test's.
    let _second = tracing::Dispatch::new(Lines::default());
    let _collects = tracing::subscriber::set_default(lines.clone());
    for room in [DiskSpace::Ample, DiskSpace::Scarce, DiskSpace::Spent, DiskSpace::Scarce, DiskSpace::Ample] {
        bench.shared.lock().room = room;
        bench.shared.arrives(2, "a", 1, Body::Look);
        let frame = Frame { head: Bytes::from_static(b"?"), body: Bytes::new() };
        bench.shared.lock().arrivals.push(TransportEvent::Frame { from: NodeId(3), frame });
        bench.run();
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
