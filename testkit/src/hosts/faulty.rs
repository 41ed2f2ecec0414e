//! [`Faulty`]: wrappers of a storage, a log and a transport that apply [`ReplicaFaults`].

use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, DiskSpace, Frame, GroupId, GroupStorage, Identity, Lane, LogRemoval, LogStorage, NodeId,
    Note, Recovered, RecoveredGroups, SendError, SnapshotStorage, StorageError, Transport,
    TransportError, TransportEvent, WriteSeq,
};

use super::network::SimulatedTransport;
use super::process::Process;
use super::replica_faults::{PendingWork, ReplicaFault, ReplicaFaults};
use super::scheduler::Event;

/// The storage or the transport of a process, subject to [`ReplicaFaults`]. See
/// [`ReplicaFaults::wrap`].
#[derive(Debug)]
pub struct Faulty<T> {
    inner: T,
    process: Process,
    replica_faults: ReplicaFaults,
}

impl ReplicaFaults {
    /// Wraps the storage or the transport of a host, so that these faults apply to it.
    pub fn wrap<T>(&self, process: &Process, inner: T) -> Faulty<T> {
        Faulty {
            inner,
            process: process.clone(),
            replica_faults: self.clone(),
        }
    }

    fn with_work(&self, node: NodeId, change: impl FnOnce(&mut PendingWork)) {
        change(self.0.lock().work.entry(node).or_default());
    }
}

impl<S: GroupStorage> GroupStorage for Faulty<S> {
    type Log = FaultyLog<S::Log>;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.inner.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        let mut state = self.replica_faults.0.lock();
        let unfinished = state.work.remove(&self.process.id()).unwrap_or_default();
        state.counts.ends_amid_batches += u64::from(unfinished.writing.len() > 1);
        state.counts.ends_amid_removals += u64::from(unfinished.removals > 0);
        self.inner.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.inner.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError> {
        let mut state = self.replica_faults.0.lock();
        if state
            .fault_end(ReplicaFault::Absent, &self.process, group)
            .is_some()
        {
            state.counts.refused_starts += u64::from(self.inner.groups().contains(&group));
            return Err(StorageError::Unsupported {
                what: "opening this log while the simulator injects `ReplicaFault::Absent`",
            });
        }
        state.replay(&self.process, group);
        let log = self
            .replica_faults
            .wrap(&self.process, self.inner.log(group)?);
        Ok(FaultyLog {
            log,
            group,
            awaited: None,
            wakes_at: Duration::ZERO,
        })
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let replica_faults = self.replica_faults.clone();
        let node = self.process.id();
        let removal = self.inner.remove(group);
        replica_faults.0.lock().keep_last_frames(node, group);
        replica_faults.with_work(node, |work| {
            work.writing.retain(|other| *other != group);
            work.removals += 1;
        });
        Box::pin(async move {
            removal.await?;
            replica_faults.with_work(node, |work| work.removals -= 1);
            Ok(())
        })
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        self.inner.poll_work(cx, overdue)
    }
}

/// A log of a [`Faulty`] storage.
#[derive(Debug)]
pub struct FaultyLog<L> {
    log: Faulty<L>,
    group: GroupId,
    /// The last submitted write that needs a sync, until it is reported durable.
    awaited: Option<WriteSeq>,
    /// The end of the stall for which a wake-up is scheduled.
    wakes_at: Duration,
}

impl<L: LogStorage> LogStorage for FaultyLog<L> {
    type Reader = L::Reader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.log.inner.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        // Scenarios expect a majority to serve, so their operator accepts torn writes. These faults
        // damage no acknowledged write.
        let mut recovered = self.log.inner.attach(identity)?;
        recovered.outline.is_tail_accepted = recovered.outline.lost_tail.is_some();
        Ok(recovered)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let Faulty {
            inner,
            process,
            replica_faults,
        } = &mut self.log;
        if !batch.is_lazy() && self.awaited.replace(seq).is_none() {
            replica_faults.with_work(process.id(), |work| work.writing.push(self.group));
        }
        inner.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let Faulty {
            inner,
            process,
            replica_faults,
        } = &mut self.log;
        let stalled_until =
            replica_faults
                .0
                .lock()
                .fault_end(ReplicaFault::Stalled, process, self.group);
        if let Some(until) = stalled_until {
            replica_faults.0.lock().counts.stalled_writes += u64::from(self.awaited.is_some());
            if std::mem::replace(&mut self.wakes_at, until) != until {
                process
                    .scheduler
                    .lock()
                    .queue
                    .schedule_at(until, Event::Wake(cx.waker().clone()));
            }
            return Poll::Pending;
        }
        let durable = ready!(inner.poll_durable(cx))?;
        if self
            .awaited
            .take_if(|awaited| *awaited <= durable)
            .is_some()
        {
            replica_faults.with_work(process.id(), |work| {
                work.writing.retain(|other| *other != self.group);
            });
        }
        Poll::Ready(Ok(durable))
    }

    fn keep_note(&mut self, note: Note) {
        self.log.inner.keep_note(note);
    }

    fn peer_states(&self) -> Bytes {
        self.log.inner.peer_states()
    }

    fn room(&self) -> DiskSpace {
        self.log.inner.room()
    }

    fn reader(&self) -> L::Reader {
        self.log.inner.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.inner.snapshots()
    }
}

impl Transport for Faulty<SimulatedTransport> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.inner.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        loop {
            let arrival = ready!(self.inner.poll_arrival(cx));
            let TransportEvent::Frame { from, frame } = arrival else {
                return Poll::Ready(arrival);
            };
            if let Some(frame) = self
                .replica_faults
                .0
                .lock()
                .admit(from, &self.process, frame)
            {
                return Poll::Ready(TransportEvent::Frame { from, frame });
            }
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }
}
