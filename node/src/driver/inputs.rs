//! [`Inputs`]: polls all event sources of a driver, and buffers their events for the next round.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::channel::mpsc::UnboundedReceiver;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use quorate_consensus_api::{
    Entry, Error, LogStorage, StopCause, StorageError, Transport, TransportEvent, WriteSeq,
};
use quorate_replica::Load;
use tokio::sync::mpsc;

use crate::any_log::AnyLog;
use crate::driver::snapshot_io::ChunkReport;
use crate::handle::budget::Budget;
use crate::handle::permit::PermitIssuer;
use crate::handle::request::Request;
use crate::readiness::Readiness;
use crate::worker::Feedback;

/// A log read in flight. It resolves to its request and its result.
pub(crate) type Loading = BoxFuture<'static, (Load, Result<Vec<Entry>, StorageError>)>;

/// The event sources of a driver, and the events collected from them.
pub(crate) struct Inputs {
    receiver: RequestReceiver,
    /// Creates the permits by which requests return their bytes to the budget.
    pub(crate) issuer: PermitIssuer,
    from_worker: UnboundedReceiver<Feedback>,
    /// The reports of the snapshot I/O task. Created on first use.
    from_chunks: Option<UnboundedReceiver<ChunkReport>>,
    /// The log reads in flight. Created on first use.
    loading: Option<FuturesUnordered<Loading>>,
    readiness: Sources,
    pub(crate) requests: Vec<Request>,
    /// Whether all handles are dropped, so that no more requests can arrive.
    pub(crate) abandoned: bool,
    /// The frames and connection events from the transport.
    pub(crate) arrivals: Vec<TransportEvent>,
    pub(crate) feedback: Vec<Feedback>,
    /// The log reads that have completed.
    pub(crate) loaded: Vec<(Load, Result<Vec<Entry>, StorageError>)>,
    pub(crate) chunk_reports: Vec<ChunkReport>,
    /// The last write that the log has reported as durable, or the log's error.
    pub(crate) durable: Option<Result<WriteSeq, StorageError>>,
}

/// The receiving end of the request channel. Dropping it fails the queued requests.
pub(crate) struct RequestReceiver {
    from_handles: mpsc::UnboundedReceiver<Request>,
    budget: Arc<Budget<Request>>,
}

impl RequestReceiver {
    pub(crate) const fn new(
        from_handles: mpsc::UnboundedReceiver<Request>,
        budget: Arc<Budget<Request>>,
    ) -> Self {
        Self {
            from_handles,
            budget,
        }
    }

    /// Closes the channel and the budget. Returns the requests that were queued.
    fn close(&mut self) -> Vec<Request> {
        let mut unreceived: Vec<_> = self.budget.close().collect();
        self.from_handles.close();
        while let Ok(request) = self.from_handles.try_recv() {
            self.budget.release(request.bytes());
            unreceived.push(request);
        }
        unreceived
    }
}

/// The readiness flag of each event source.
#[derive(Default)]
struct Sources {
    handles: Readiness,
    transport: Readiness,
    worker: Readiness,
    loading: Readiness,
    chunks: Readiness,
    log: Readiness,
}

/// Maximum number of events per source and round.
const INPUTS_MAX: usize = 1024;

impl Inputs {
    pub(crate) fn new(receiver: RequestReceiver, from_worker: UnboundedReceiver<Feedback>) -> Self {
        let budget = receiver.budget.clone();
        Self {
            receiver,
            issuer: PermitIssuer::new(move |bytes| budget.release(bytes)),
            from_worker,
            from_chunks: None,
            loading: None,
            readiness: Sources::default(),
            requests: Vec::new(),
            abandoned: false,
            arrivals: Vec::new(),
            feedback: Vec::new(),
            loaded: Vec::new(),
            chunk_reports: Vec::new(),
            durable: None,
        }
    }

    /// Makes all sources wake `task`.
    pub(crate) fn set_waker(&mut self, task: &Waker) {
        let Sources {
            handles,
            transport,
            worker,
            loading,
            chunks,
            log,
        } = &mut self.readiness;
        for source in [handles, transport, worker, loading, chunks, log] {
            source.set_waker(task);
        }
    }

    /// Frees the unused capacity of the event buffers.
    pub(crate) fn shrink(&mut self) {
        self.requests.shrink_to_fit();
        self.arrivals.shrink_to_fit();
        self.feedback.shrink_to_fit();
    }

    /// Adds a log read to the reads in flight.
    pub(crate) fn load(&mut self, loading: Loading) {
        self.loading.get_or_insert_default().push(loading);
        self.readiness.loading.force_poll();
    }

    /// Sets the report channel of a newly spawned snapshot I/O task.
    pub(crate) fn set_chunk_reports(&mut self, reports: UnboundedReceiver<ChunkReport>) {
        self.from_chunks = Some(reports);
        self.readiness.chunks.force_poll();
    }

    /// Forces a poll of the log even without a wake-up. Call it after a submission, and while the
    /// log waits for free space.
    pub(crate) const fn force_log_poll(&mut self) {
        self.readiness.log.force_poll();
    }

    /// Polls the log, if it may be ready.
    pub(crate) fn poll_log(&mut self, log: &mut AnyLog) {
        if let Poll::Ready(durable) = self.readiness.log.poll(|cx| log.poll_durable(cx)) {
            self.durable = Some(durable);
        }
    }

    /// Collects new events, and returns whether there are any. Pass `log` only while it writes or
    /// waits for free space. Pass `transport` only if the replica can accept frames.
    pub(crate) fn poll(
        &mut self,
        takes_requests: bool,
        mut transport: Option<&mut dyn Transport>,
        log: Option<&mut AnyLog>,
    ) -> bool {
        let was_abandoned = self.abandoned;
        if takes_requests {
            self.poll_handles();
        }
        while self.arrivals.len() < INPUTS_MAX
            && let Some(transport) = &mut transport
            && let Poll::Ready(arrival) = self
                .readiness
                .transport
                .poll(|cx| transport.poll_arrival(cx))
        {
            self.arrivals.push(arrival);
        }
        poll_many(
            &mut self.from_worker,
            &mut self.readiness.worker,
            &mut self.feedback,
        );
        if let Some(from_chunks) = &mut self.from_chunks {
            poll_many(
                from_chunks,
                &mut self.readiness.chunks,
                &mut self.chunk_reports,
            );
        }
        if let Some(loading) = &mut self.loading {
            poll_many(loading, &mut self.readiness.loading, &mut self.loaded);
        }
        if let Some(log) = log {
            self.poll_log(log);
        }
        !(self.requests.is_empty()
            && self.arrivals.is_empty()
            && self.feedback.is_empty()
            && self.chunk_reports.is_empty()
            && self.loaded.is_empty()
            && self.durable.is_none()
            && self.abandoned == was_abandoned)
    }

    /// Returns whether a log read or snapshot I/O has completed, which is rare.
    pub(crate) const fn has_background_io(&self) -> bool {
        !(self.loaded.is_empty() && self.chunk_reports.is_empty())
    }

    /// Receives requests from the handles, and detects that all handles are dropped.
    fn poll_handles(&mut self) {
        if self.abandoned {
            return;
        }
        let requests = &mut self.requests;
        let items = self.readiness.handles.poll(|cx| {
            self.receiver
                .from_handles
                .poll_recv_many(cx, requests, INPUTS_MAX)
        });
        self.abandoned = items == Poll::Ready(0);
    }

    /// Returns the number of requests in the channel.
    pub(crate) fn requests_queued(&self) -> usize {
        self.receiver.from_handles.len()
    }

    /// Closes the request channel. Returns the requests that the replica has not received.
    pub(crate) fn close(&mut self) -> Vec<Request> {
        let mut unreceived = mem::take(&mut self.requests);
        for request in &unreceived {
            self.receiver.budget.release(request.bytes());
        }
        unreceived.extend(self.receiver.close());
        unreceived
    }
}

impl Drop for RequestReceiver {
    /// Fails the queued requests of a node whose runtime was dropped.
    fn drop(&mut self) {
        for request in self.close() {
            request.refuse(Error::Stopped {
                cause: StopCause::RuntimeGone,
            });
        }
    }
}

/// Moves up to [`INPUTS_MAX`] ready items from a stream to `items`.
fn poll_many<M>(
    from: &mut (impl Stream<Item = M> + Unpin),
    source: &mut Readiness,
    items: &mut Vec<M>,
) {
    // A closed channel is detected elsewhere. An empty `FuturesUnordered` also yields `None`, and
    // `load` forces the next poll.
    let mut next = |cx: &mut Context<'_>| match from.poll_next_unpin(cx) {
        Poll::Ready(Some(item)) => Poll::Ready(item),
        Poll::Ready(None) | Poll::Pending => Poll::Pending,
    };
    while items.len() < INPUTS_MAX
        && let Poll::Ready(item) = source.poll(&mut next)
    {
        items.push(item);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::ready;
    use quorate_consensus_api::Index;
    use quorate_replica::LoadPurpose;

    use super::*;
    use crate::LocalNetwork;

    #[test]
    fn load_without_wake_up_is_polled() {
        let handles = Budget::channel(0, None);
        let worker = futures::channel::mpsc::unbounded();
        let mut inputs = Inputs::new(RequestReceiver::new(handles.2, handles.0), worker.1);
        let mut transport = LocalNetwork::new().transport(1);
        let mut has_events = |inputs: &mut Inputs| inputs.poll(true, Some(&mut transport), None);
        for _ in 0..2 {
            assert!(!has_events(&mut inputs));
            let range = Index(1)..Index(2);
            let load = Load {
                purpose: LoadPurpose::Apply,
                range,
                bytes_max: 0,
                epoch: 0,
            };
            inputs.load(ready((load, Ok(Vec::new()))).boxed());
            assert!(has_events(&mut inputs));
            assert_eq!(mem::take(&mut inputs.loaded).len(), 1);
        }
    }
}
