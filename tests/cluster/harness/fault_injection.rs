//! Fault injection: wrappers that make a node's log, transport, clock or engine panic or misbehave on demand.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{
    Batch, Capabilities, Effects, Engine, EngineName, EngineStatus, Event, LogSummary, PeerProgress, Setup,
    SnapshotMark, Time, WriteSeq,
};
use quorate::machine::LogTime;
use quorate::storage::{
    DiskSpace, Identity, IncomingSnapshot, LogStorage, Recovered, SnapshotReader, SnapshotStorage,
    SnapshotWriter, StorageError,
};
use quorate::transport::{
    Clock, Frame, Lane, SendError, SystemClock, Timer, Transport, TransportError, TransportEvent,
};
use quorate::{NodeId, StartError};

/// The operation at which a fault is injected. The fault is a panic unless the variant documents another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum FaultPoint {
    LogWrite = 1,
    LogDurable,
    Send,
    TransportEvent,
    Clock,
    Timer,
    /// Any operation of the snapshot storage.
    Snapshots,
    /// Reading a chunk of a snapshot, as for sending it to a peer.
    SnapshotSent,
    /// Starting to receive a snapshot from a peer.
    SnapshotReceived,
    Engine,
    /// No panic: the transport drops snapshot chunks.
    Bulk,
}

/// The fault state that a test shares with the [`Faulty`] components of 1 node.
#[derive(Clone, Default, Debug)]
pub(crate) struct FaultSwitch {
    part: Arc<AtomicU8>,
    /// True if each snapshot operation awaits a timer of the runtime.
    needs_runtime: bool,
    /// The number of snapshots that are open for reading.
    pub(crate) open: Arc<AtomicUsize>,
    /// The ID of a peer that the transport reports as unreachable at its next poll; 0 for none.
    pub(crate) lost: Arc<AtomicU64>,
    /// The time at which the clock is frozen. Once it is set, no timer fires.
    pub(crate) stopped_at: Arc<OnceLock<Time>>,
}

impl FaultSwitch {
    pub(crate) fn arm(&self, part: FaultPoint) {
        self.part.store(part as u8, Ordering::SeqCst);
    }

    /// Returns a switch that makes each snapshot operation await a timer of the runtime.
    pub(crate) fn on_runtime() -> Self {
        Self { needs_runtime: true, ..Self::default() }
    }

    fn is_armed(&self, part: FaultPoint) -> bool {
        self.part.load(Ordering::SeqCst) == part as u8
    }

    fn panic_if_armed(&self, part: FaultPoint) {
        assert!(!self.is_armed(part), "{part:?} on purpose");
    }

    async fn before_snapshot_operation(&self) {
        self.panic_if_armed(FaultPoint::Snapshots);
        if self.needs_runtime {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// A log, transport, clock or engine that is controlled by a [`FaultSwitch`].
#[derive(Clone, Default, Debug)]
pub(crate) struct Faulty<T>(pub(crate) T, pub(crate) FaultSwitch);

impl<L: LogStorage> LogStorage for Faulty<L> {
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.0.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.1.panic_if_armed(FaultPoint::LogWrite);
        self.0.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        self.1.panic_if_armed(FaultPoint::LogDurable);
        self.0.poll_durable(cx)
    }

    fn room(&self) -> DiskSpace {
        self.0.room()
    }

    fn reader(&self) -> L::Reader {
        self.0.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(Faulty(self.0.snapshots(), self.1.clone()))
    }
}

#[async_trait::async_trait]
impl SnapshotStorage for Faulty<Box<dyn SnapshotStorage>> {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.1.before_snapshot_operation().await;
        Ok(Box::new(Faulty(self.0.begin(mark).await?, self.1.clone())))
    }

    async fn receive(&self, delivery: &IncomingSnapshot) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.1.panic_if_armed(FaultPoint::SnapshotReceived);
        self.1.before_snapshot_operation().await;
        Ok(Box::new(Faulty(self.0.receive(delivery).await?, self.1.clone())))
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        self.1.before_snapshot_operation().await;
        let found = self.0.latest().await?;
        self.1.open.fetch_add(usize::from(found.is_some()), Ordering::SeqCst);
        Ok(found.map(|found| Box::new(Open(found, self.1.clone())) as Box<dyn SnapshotReader>))
    }
}

#[async_trait::async_trait]
impl SnapshotWriter for Faulty<Box<dyn SnapshotWriter>> {
    fn len(&self) -> u64 {
        self.0.len()
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.1.before_snapshot_operation().await;
        self.0.append(chunk).await
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        self.1.before_snapshot_operation().await;
        self.0.finish().await
    }
}

struct Open(Box<dyn SnapshotReader>, FaultSwitch);

impl Drop for Open {
    fn drop(&mut self) {
        self.1.open.fetch_sub(1, Ordering::SeqCst);
    }
}

#[async_trait::async_trait]
impl SnapshotReader for Open {
    fn mark(&self) -> &SnapshotMark {
        self.0.mark()
    }

    fn len(&self) -> u64 {
        self.0.len()
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        self.1.panic_if_armed(FaultPoint::SnapshotSent);
        self.1.before_snapshot_operation().await;
        self.0.read_at(offset, bytes_max).await
    }
}

impl<T: Transport> Transport for Faulty<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.0.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.1.panic_if_armed(FaultPoint::Send);
        let goes_nowhere = lane == Lane::Bulk && self.1.is_armed(FaultPoint::Bulk);
        if goes_nowhere { Ok(()) } else { self.0.send(to, lane, frame) }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.1.panic_if_armed(FaultPoint::TransportEvent);
        match self.1.lost.swap(0, Ordering::SeqCst) {
            0 => self.0.poll_arrival(cx),
            lost => Poll::Ready(TransportEvent::Unreachable(NodeId(lost))),
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }
}

impl Clock for Faulty<SystemClock> {
    fn now(&self) -> Time {
        self.1.panic_if_armed(FaultPoint::Clock);
        self.1.stopped_at.get().copied().unwrap_or_else(|| self.0.now())
    }

    fn wall(&self) -> LogTime {
        self.0.wall()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Faulty(self.0.timer(), self.1.clone()))
    }
}

impl Timer for Faulty<Box<dyn Timer>> {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        let Self(timer, switch) = self;
        switch.panic_if_armed(FaultPoint::Timer);
        if switch.stopped_at.get().is_some() { Poll::Pending } else { timer.poll_until(cx, deadline) }
    }
}

impl<E: Hash> Hash for Faulty<E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl<E: Engine> Engine for Faulty<E> {
    const NAME: EngineName = E::NAME;
    const CAPABILITIES: Capabilities = E::CAPABILITIES;
    type Message = E::Message;
    type Options = Faulty<E::Options>;

    fn recover(setup: Setup<Self::Options>, outline: &LogSummary) -> Result<Self, StartError> {
        let Setup { node, founders, now, seed, timing, flow, options: Faulty(options, switch) } = setup;
        Ok(Self(E::recover(Setup { node, founders, now, seed, timing, flow, options }, outline)?, switch))
    }

    fn step(&mut self, now: Time, event: Event<'_, E::Message>, effects: &mut Effects<E::Message>) {
        self.1.panic_if_armed(FaultPoint::Engine);
        self.0.step(now, event, effects);
    }

    fn deadline(&self) -> Time {
        self.0.deadline()
    }

    fn still_true(&self, message: &E::Message) -> bool {
        self.0.still_true(message)
    }

    fn takes_proposals(&self) -> bool {
        self.0.takes_proposals()
    }

    fn has_news(&self) -> bool {
        self.0.has_news()
    }

    fn standing(&self) -> EngineStatus {
        self.0.standing()
    }

    fn membership(&self) -> &Membership {
        self.0.membership()
    }

    fn progress(&self, out: &mut Vec<PeerProgress>) {
        self.0.progress(out);
    }

    fn hears(&self, member: NodeId) -> Option<bool> {
        self.0.hears(member)
    }

    fn check(&self) -> u64 {
        self.0.check()
    }

    fn check_step(before: &Self, after: &Self) -> u64 {
        E::check_step(&before.0, &after.0)
    }

    fn check_cluster(members: &[&Self]) -> u64 {
        E::check_cluster(&members.iter().map(|member| &member.0).collect::<Vec<_>>())
    }
}
