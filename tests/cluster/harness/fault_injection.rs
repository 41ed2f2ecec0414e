//! Fault injection: wrappers that make a node's log, transport, clock or engine panic or misbehave
//! on demand.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{
    Batch, Capabilities, Effects, Engine, EngineName, EngineStatus, Event, LogSummary,
    PeerProgress, Setup, SnapshotMark, Time, WriteSeq,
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

/// The operation at which a fault is injected. The fault is a panic unless the variant documents
/// another.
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
    /// Appending to a snapshot.
    SnapshotAppended,
    /// Reading a chunk of a snapshot, as for sending it to a peer.
    SnapshotSent,
    /// Starting to receive a snapshot from a peer.
    SnapshotReceived,
    Engine,
    /// No panic: the transport drops snapshot chunks.
    Bulk,
}

/// The fault state that a test shares with the [`Faulty`] components of a node.
#[derive(Clone, Default, Debug)]
pub(crate) struct FaultSwitch {
    point: Arc<AtomicU8>,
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
    pub(crate) fn arm(&self, point: FaultPoint) {
        self.point.store(point as u8, Ordering::SeqCst);
    }

    /// Returns a switch that makes each snapshot operation await a timer of the runtime.
    pub(crate) fn on_runtime() -> Self {
        Self {
            needs_runtime: true,
            ..Self::default()
        }
    }

    fn is_armed(&self, point: FaultPoint) -> bool {
        self.point.load(Ordering::SeqCst) == point as u8
    }

    fn panic_if_armed(&self, point: FaultPoint) {
        assert!(!self.is_armed(point), "{point:?} on purpose");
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
pub(crate) struct Faulty<T> {
    inner: T,
    pub(crate) switch: FaultSwitch,
}

impl<T> Faulty<T> {
    pub(crate) const fn new(inner: T, switch: FaultSwitch) -> Self {
        Self { inner, switch }
    }
}

impl<L: LogStorage> LogStorage for Faulty<L> {
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.inner.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.switch.panic_if_armed(FaultPoint::LogWrite);
        self.inner.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        self.switch.panic_if_armed(FaultPoint::LogDurable);
        self.inner.poll_durable(cx)
    }

    fn room(&self) -> DiskSpace {
        self.inner.room()
    }

    fn reader(&self) -> L::Reader {
        self.inner.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(Faulty::new(self.inner.snapshots(), self.switch.clone()))
    }
}

#[async_trait::async_trait]
impl SnapshotStorage for Faulty<Box<dyn SnapshotStorage>> {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.switch.before_snapshot_operation().await;
        Ok(Box::new(Faulty::new(
            self.inner.begin(mark).await?,
            self.switch.clone(),
        )))
    }

    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.switch.panic_if_armed(FaultPoint::SnapshotReceived);
        self.switch.before_snapshot_operation().await;
        Ok(Box::new(Faulty::new(
            self.inner.receive(incoming).await?,
            self.switch.clone(),
        )))
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        self.switch.before_snapshot_operation().await;
        let found = self.inner.latest().await?;
        self.switch
            .open
            .fetch_add(usize::from(found.is_some()), Ordering::SeqCst);
        Ok(found.map(|found| {
            Box::new(CountedReader {
                inner: found,
                switch: self.switch.clone(),
            }) as Box<dyn SnapshotReader>
        }))
    }
}

#[async_trait::async_trait]
impl SnapshotWriter for Faulty<Box<dyn SnapshotWriter>> {
    fn len(&self) -> u64 {
        self.inner.len()
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.switch.panic_if_armed(FaultPoint::SnapshotAppended);
        self.switch.before_snapshot_operation().await;
        self.inner.append(chunk).await
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        self.switch.before_snapshot_operation().await;
        self.inner.finish().await
    }
}

struct CountedReader {
    inner: Box<dyn SnapshotReader>,
    switch: FaultSwitch,
}

impl Drop for CountedReader {
    fn drop(&mut self) {
        self.switch.open.fetch_sub(1, Ordering::SeqCst);
    }
}

#[async_trait::async_trait]
impl SnapshotReader for CountedReader {
    fn mark(&self) -> &SnapshotMark {
        self.inner.mark()
    }

    fn len(&self) -> u64 {
        self.inner.len()
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        self.switch.panic_if_armed(FaultPoint::SnapshotSent);
        self.switch.before_snapshot_operation().await;
        self.inner.read_at(offset, bytes_max).await
    }
}

impl<T: Transport> Transport for Faulty<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.switch.panic_if_armed(FaultPoint::Send);
        let is_dropped = lane == Lane::Bulk && self.switch.is_armed(FaultPoint::Bulk);
        if is_dropped {
            Ok(())
        } else {
            self.inner.send(to, lane, frame)
        }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.switch.panic_if_armed(FaultPoint::TransportEvent);
        match self.switch.lost.swap(0, Ordering::SeqCst) {
            0 => self.inner.poll_arrival(cx),
            lost => Poll::Ready(TransportEvent::Unreachable(NodeId(lost))),
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }
}

impl Clock for Faulty<SystemClock> {
    fn now(&self) -> Time {
        self.switch.panic_if_armed(FaultPoint::Clock);
        self.switch
            .stopped_at
            .get()
            .copied()
            .unwrap_or_else(|| self.inner.now())
    }

    fn wall(&self) -> LogTime {
        self.inner.wall()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Faulty::new(self.inner.timer(), self.switch.clone()))
    }
}

impl Timer for Faulty<Box<dyn Timer>> {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        let Self {
            inner: timer,
            switch,
        } = self;
        switch.panic_if_armed(FaultPoint::Timer);
        if switch.stopped_at.get().is_some() {
            Poll::Pending
        } else {
            timer.poll_until(cx, deadline)
        }
    }
}

impl<E: Hash> Hash for Faulty<E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}

impl<E: Engine> Engine for Faulty<E> {
    const NAME: EngineName = E::NAME;
    const CAPABILITIES: Capabilities = E::CAPABILITIES;
    type Message = E::Message;
    type Options = Faulty<E::Options>;

    fn recover(setup: Setup<Self::Options>, summary: &LogSummary) -> Result<Self, StartError> {
        let Setup {
            node,
            founders,
            now,
            seed,
            timing,
            flow,
            options: Faulty {
                inner: options,
                switch,
            },
        } = setup;
        Ok(Self::new(
            E::recover(
                Setup {
                    node,
                    founders,
                    now,
                    seed,
                    timing,
                    flow,
                    options,
                },
                summary,
            )?,
            switch,
        ))
    }

    fn step(&mut self, now: Time, event: Event<'_, E::Message>, effects: &mut Effects<E::Message>) {
        self.switch.panic_if_armed(FaultPoint::Engine);
        self.inner.step(now, event, effects);
    }

    fn deadline(&self) -> Time {
        self.inner.deadline()
    }

    fn still_true(&self, message: &E::Message) -> bool {
        self.inner.still_true(message)
    }

    fn takes_proposals(&self) -> bool {
        self.inner.takes_proposals()
    }

    fn has_unsent_commit(&self) -> bool {
        self.inner.has_unsent_commit()
    }

    fn standing(&self) -> EngineStatus {
        self.inner.standing()
    }

    fn membership(&self) -> &Membership {
        self.inner.membership()
    }

    fn progress(&self, out: &mut Vec<PeerProgress>) {
        self.inner.progress(out);
    }

    fn is_reachable(&self, member: NodeId) -> Option<bool> {
        self.inner.is_reachable(member)
    }

    fn check(&self) -> u64 {
        self.inner.check()
    }

    fn check_step(before: &Self, after: &Self) -> u64 {
        E::check_step(&before.inner, &after.inner)
    }

    fn check_cluster(members: &[&Self]) -> u64 {
        E::check_cluster(
            &members
                .iter()
                .map(|member| &member.inner)
                .collect::<Vec<_>>(),
        )
    }
}
