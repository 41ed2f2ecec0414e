//! [`Faulty`]: wrappers of a storage, a log and a transport that apply [`ReplicaFaults`].

use std::task::{Context, Poll, ready};
use std::time::Duration;

use consensus_api::{
    Batch, DiskSpace, Frame, GroupId, GroupStorage, Identity, Lane, LogRemoval, LogStorage, NodeId,
    Recovered, RecoveredGroups, SendError, SnapshotStorage, StorageError, Transport, TransportError,
    TransportEvent, WriteSeq,
};

use super::hindrances::{Hindrance, Hindrances, Work};
use super::network::SimulatedTransport;
use super::process::Process;
use super::scheduler::Event;

/// The storage or the transport of a process, subject to [`ReplicaFaults`]. See [`ReplicaFaults::wrap`].
#[derive(Debug)]
pub struct Hindered<T> {
    part: T,
    process: Process,
    hindrances: Hindrances,
}

impl Hindrances {
    /// Wraps the storage or the transport of a host, so that these faults apply to it.
    pub fn wrap<T>(&self, process: &Process, part: T) -> Hindered<T> {
        Hindered { part, process: process.clone(), hindrances: self.clone() }
    }

    fn with_work(&self, node: NodeId, change: impl FnOnce(&mut Work)) {
        change(self.0.lock().work.entry(node).or_default());
    }
}

impl<S: GroupStorage> GroupStorage for Hindered<S> {
    type Log = HinderedLog<S::Log>;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.part.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        let mut state = self.hindrances.0.lock();
        let unfinished = state.work.remove(&self.process.id()).unwrap_or_default();
        state.tally.ends_amid_batches += u64::from(unfinished.writing.len() > 1);
        state.tally.ends_amid_removals += u64::from(unfinished.removals > 0);
        self.part.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.part.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError> {
        let mut state = self.hindrances.0.lock();
        if state.end_of(Hindrance::Absent, &self.process, group).is_some() {
            state.tally.refused_starts += u64::from(self.part.groups().contains(&group));
            return Err(StorageError::Unsupported { what: "the simulator keeps this log shut for a while" });
        }
        state.echo(&self.process, group);
        let log = self.hindrances.wrap(&self.process, self.part.log(group)?);
        Ok(HinderedLog { log, group, awaited: None, wakes_at: Duration::ZERO })
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let (hindrances, node, removal) =
            (self.hindrances.clone(), self.process.id(), self.part.remove(group));
        hindrances.0.lock().keep_last_frames(node, group);
        hindrances.with_work(node, |work| {
            work.writing.retain(|other| *other != group);
            work.removals += 1;
        });
        Box::pin(async move {
            removal.await?;
            hindrances.with_work(node, |work| work.removals -= 1);
            Ok(())
        })
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, overdue: &mut Vec<GroupId>) -> Result<(), StorageError> {
        self.part.poll_work(cx, overdue)
    }
}

/// A log of a [`Faulty`] storage.
#[derive(Debug)]
pub struct HinderedLog<L> {
    log: Hindered<L>,
    group: GroupId,
    /// The last submitted write that needs a sync, until it is reported durable.
    awaited: Option<WriteSeq>,
    /// The end of the stall for which a wake-up is scheduled.
    wakes_at: Duration,
}

impl<L: LogStorage> LogStorage for HinderedLog<L> {
    type Reader = L::Reader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.log.part.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.log.part.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let Hindered { part, process, hindrances } = &mut self.log;
        if !batch.is_lazy() && self.awaited.replace(seq).is_none() {
            hindrances.with_work(process.id(), |work| work.writing.push(self.group));
        }
        part.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let Hindered { part, process, hindrances } = &mut self.log;
        let stalled_until = hindrances.0.lock().end_of(Hindrance::Stalled, process, self.group);
        if let Some(until) = stalled_until {
            hindrances.0.lock().tally.stalled_writes += u64::from(self.awaited.is_some());
            if std::mem::replace(&mut self.wakes_at, until) != until {
                process.scheduler.lock().queue.schedule_at(until, Event::Wake(cx.waker().clone()));
            }
            return Poll::Pending;
        }
        let durable = ready!(part.poll_durable(cx))?;
        if self.awaited.take_if(|awaited| *awaited <= durable).is_some() {
            hindrances.with_work(process.id(), |work| work.writing.retain(|other| *other != self.group));
        }
        Poll::Ready(Ok(durable))
    }

    fn room(&self) -> DiskSpace {
        self.log.part.room()
    }

    fn reader(&self) -> L::Reader {
        self.log.part.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.part.snapshots()
    }
}

impl Transport for Hindered<SimulatedTransport> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.part.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.part.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        loop {
            let arrival = ready!(self.part.poll_arrival(cx));
            let TransportEvent::Frame { from, frame } = arrival else { return Poll::Ready(arrival) };
            if let Some(frame) = self.hindrances.0.lock().admit(from, &self.process, frame) {
                return Poll::Ready(TransportEvent::Frame { from, frame });
            }
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.part.frame_bytes_max()
    }
}
