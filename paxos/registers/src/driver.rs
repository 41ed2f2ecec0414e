//! [`Driver`]: the task that runs [`quorate_paxos::register`]. It feeds the state machine requests, frames,
//! completed writes and time, and executes the effects.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{
    After, Clock, DiskSpace, Effects, Frame, LogStorage, Message as _, MessageError, NodeId,
    Outgoing, PeerConnection, SendError, StorageError, StoreId, Time, Timer, Transport,
    TransportEvent,
};
use quorate_lock::lock;
use quorate_node::internal::{WritePipeline, caught};
use quorate_paxos::register::{
    Answer, Body, Change, ChangeId, Message, Registers, Release, Request, RequestId, RequestOutcome,
};
use tokio::sync::{mpsc, oneshot};

use crate::{REQUESTS_MAX, RegisterError};

/// A request from a handle to the driver, with the channel for the response.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) key: Bytes,
    pub(crate) id: ChangeId,
    /// Whether the change is a retry under the same `id`.
    pub(crate) again: bool,
    pub(crate) change: Change,
    pub(crate) response: oneshot::Sender<Result<Answer, RegisterError>>,
}

/// The status that the driver publishes to the handles.
#[derive(Default, Debug)]
pub(crate) struct DriverStatus {
    /// The reason why the node has stopped.
    pub(crate) stopped: OnceLock<Arc<str>>,
    connections: Mutex<Vec<PeerConnection>>,
}

impl DriverStatus {
    pub(crate) fn connections(&self) -> Vec<PeerConnection> {
        lock(&self.connections).clone()
    }
}

/// The task of a register node. It owns the state machine, the log and the transport.
pub(crate) struct Driver<L, T> {
    /// The pure state machine, which makes all decisions.
    core: Registers,
    node: NodeId,
    /// The id of this node's disk, sent with every message.
    store: StoreId,
    log: L,
    transport: T,
    clock: Arc<dyn Clock>,
    timer: Box<dyn Timer>,
    requests: mpsc::Receiver<Call>,
    effects: Effects<Message>,
    /// The response channels of the requests in progress.
    waiting: BTreeMap<RequestId, oneshot::Sender<Result<Answer, RegisterError>>>,
    /// The last request id assigned.
    last_request: u64,
    /// The queued journal writes, and the messages that wait for them.
    writes: WritePipeline<Message>,
    /// A reusable buffer for encoding frames.
    scratch: BytesMut,
    /// The log's free space when it was last checked.
    disk_space: DiskSpace,
    /// Warnings that were already logged, and that every retry would otherwise repeat.
    warned: BTreeSet<String>,
    status: Arc<DriverStatus>,
}

/// Why the driver stops.
enum StopCause {
    /// Every handle was dropped, which is a clean shutdown.
    HandlesDropped,
    /// A component has failed or panicked with this message.
    Failed(String),
}

/// Maximum number of requests, and of transport events, received per loop iteration.
const BATCH_MAX: usize = 256;
/// Maximum number of loop iterations per poll, after which the driver yields to other tasks.
const ITERATIONS_MAX: usize = 16;
/// Maximum number of distinct warnings about frames that are logged.
const WARNINGS_MAX: usize = 64;

impl<L: LogStorage, T: Transport> Driver<L, T> {
    pub(crate) fn new(
        core: Registers,
        node: NodeId,
        store: StoreId,
        log: L,
        transport: T,
        clock: Arc<dyn Clock>,
        requests: mpsc::Receiver<Call>,
    ) -> Self {
        Self {
            core,
            node,
            store,
            log,
            transport,
            timer: clock.timer(),
            clock,
            requests,
            effects: Effects::new(),
            waiting: BTreeMap::new(),
            last_request: 0,
            writes: WritePipeline::default(),
            scratch: BytesMut::new(),
            disk_space: DiskSpace::Enough,
            warned: BTreeSet::new(),
            status: Arc::default(),
        }
    }

    /// Returns the status that this driver shares with the handles.
    pub(crate) fn status(&self) -> Arc<DriverStatus> {
        self.status.clone()
    }

    /// Runs until every handle is dropped, or a component fails or panics. Requests in progress
    /// then fail with [`RegisterError::Stopped`].
    pub(crate) async fn run(mut self) {
        self.core.mark_release(&mut self.effects);
        let stop = poll_fn(|cx| {
            let polled = caught(|| self.poll(cx));
            polled.unwrap_or_else(|message| {
                Poll::Ready(StopCause::Failed(format!(
                    "a part of it panicked: {message}"
                )))
            })
        })
        .await;
        let cause = match stop {
            StopCause::HandlesDropped => "every handle to it was dropped".to_owned(),
            StopCause::Failed(cause) => {
                tracing::error!(node = self.node.0, "the node has stopped: {cause}");
                cause
            }
        };
        let _ = self.status.stopped.set(cause.into()); // this is the only writer
        // Closing a log waits for its last sync, which must not block the runtime.
        drop(tokio::task::spawn_blocking(move || drop(self.log)));
    }

    /// Runs the event loop. Returns `Ready` with the cause once the node stops.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<StopCause> {
        for _ in 0..ITERATIONS_MAX {
            let progressed = match self.run_iteration(cx) {
                Ok(progressed) => progressed,
                Err(cause) => return Poll::Ready(cause),
            };
            let is_due = self.timer.poll_until(cx, self.core.deadline()).is_ready();
            if !progressed && !is_due {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Feeds the pending inputs to the state machine and executes its effects. Returns true if
    /// there were any inputs.
    fn run_iteration(&mut self, cx: &mut Context<'_>) -> Result<bool, StopCause> {
        let progressed = self.receive_inputs(cx)?;
        self.execute_effects()?;
        Ok(progressed)
    }

    fn publish_connections(&self) {
        *lock(&self.status.connections) = self.transport.peers();
    }

    /// Feeds all pending inputs to the state machine, and returns true if there were any. An error
    /// stops the node.
    fn receive_inputs(&mut self, cx: &mut Context<'_>) -> Result<bool, StopCause> {
        let now = self.clock.now();
        let mut progressed = false;
        self.update_disk_space();
        // Backpressure: while the log is behind, requests and frames wait in their bounded queues.
        let limit = if self.writes.is_behind() {
            0
        } else {
            BATCH_MAX
        };
        for _ in 0..limit.min(REQUESTS_MAX.saturating_sub(self.waiting.len())) {
            match self.requests.poll_recv(cx) {
                Poll::Ready(Some(call)) => self.on_request(now, call),
                Poll::Ready(None) => return Err(StopCause::HandlesDropped),
                Poll::Pending => break,
            }
            progressed = true;
        }
        for _ in 0..limit {
            let Poll::Ready(event) = self.transport.poll_arrival(cx) else {
                break;
            };
            match event {
                TransportEvent::Frame { from, frame } => self.on_frame(now, from, frame),
                TransportEvent::Refused { reason, .. } => {
                    tracing::warn!(node = self.node.0, "{reason}");
                    self.publish_connections();
                }
                TransportEvent::Connected(member) => {
                    self.core.member_connected(member, &mut self.effects);
                    self.publish_connections();
                }
                TransportEvent::Unreachable(member) => {
                    self.core.member_unreachable(member);
                    self.publish_connections();
                }
                _ => self.publish_connections(),
            }
            progressed = true;
        }
        if let Poll::Ready(durable) = self.log.poll_durable(cx) {
            let seq = durable.map_err(write_error)?;
            self.writes.durable(seq);
            self.core.durable(now, seq, &mut self.effects);
            progressed = true;
        }
        if self.core.deadline() <= now {
            self.publish_connections();
            self.core.tick(now, &mut self.effects);
            progressed = true;
        }
        Ok(progressed)
    }

    /// Updates the log's free space, and logs a warning when it changes.
    fn update_disk_space(&mut self) {
        let before = std::mem::replace(&mut self.disk_space, self.log.room());
        if let Some(warning) = self.disk_space.warning_of_change(before) {
            tracing::warn!(node = self.node.0, "{warning}");
        }
    }

    fn on_request(&mut self, now: Time, call: Call) {
        let Call {
            key,
            id,
            again,
            change,
            response,
        } = call;
        self.update_disk_space(); // space may have been freed since this iteration began
        if self.disk_space != DiskSpace::Enough {
            // A retry may have taken effect in an earlier attempt.
            let error = if again {
                RegisterError::Unknown
            } else {
                RegisterError::StorageFull
            };
            drop(response.send(Err(error))); // the caller may have been cancelled
            return;
        }
        self.last_request += 1;
        let request = RequestId(self.last_request);
        self.waiting.insert(request, response);
        self.core.request(
            now,
            key,
            Request {
                request,
                id,
                again,
                change,
            },
            &mut self.effects,
        );
    }

    fn on_frame(&mut self, now: Time, from: NodeId, frame: Frame) {
        match decode_frame(frame.head) {
            // Drop the message. There is no space for its journal entry, and every later write
            // would wait behind that entry.
            Ok((_, message))
                if self.disk_space == DiskSpace::Exhausted && may_write_entry(&message.body) => {}
            Ok((store, message)) => {
                if Release::is_sent_with(&message.body) {
                    let release = decode_release(&frame.body);
                    self.core.record_release(from, release, &mut self.effects);
                    let refuses = self.core.release() == Release::Current;
                    self.transport.refuse_old_members(refuses);
                }
                self.core
                    .message(now, (from, store), message, &mut self.effects);
            }
            Err(error) => self.warn_once(format!("node {from} sent an invalid frame: {error}")),
        }
    }

    /// Submits writes, sends the messages whose writes are durable, and responds to requests.
    fn execute_effects(&mut self) -> Result<(), StopCause> {
        if let Some((seq, batch)) = self.effects.take_batch() {
            self.writes.queue(seq, batch);
        }
        for outgoing in std::mem::take(&mut self.effects.sends) {
            match outgoing.after {
                After::Durable(seq) if !self.writes.is_durable(seq) => {
                    self.writes.hold(seq, outgoing);
                }
                _ => self.send(outgoing),
            }
        }
        self.effects.clear();
        while let Some(released) = self.writes.release() {
            if self.core.still_true(&released.message) {
                self.send(released);
            }
        }
        // Keep one write in flight. A request needs several dependent writes, and this way each
        // goes into the very next sync.
        if !self.writes.is_writing()
            && let Some((seq, batch)) = self.writes.next_write()
        {
            self.log.submit(seq, batch).map_err(write_error)?;
        }
        for warning in self.core.take_warnings() {
            tracing::warn!(node = self.node.0, "{warning}");
        }
        for (request, outcome) in self.core.take_outcomes() {
            let result = match outcome {
                RequestOutcome::Done(response) => Ok(response),
                RequestOutcome::NotDone => Err(match self.core.non_voting_reason() {
                    Some(problem) => RegisterError::TakesNoPart { problem },
                    None => RegisterError::NotDone,
                }),
                RequestOutcome::Unknown => Err(RegisterError::Unknown),
                RequestOutcome::Forgotten => Err(RegisterError::Forgotten),
            };
            if let Some(response) = self.waiting.remove(&request) {
                let _ = response.send(result); // the caller may have been cancelled
            }
        }
        Ok(())
    }

    /// Sends a message. A dropped message is retransmitted later, but an oversized frame never
    /// arrives, so that causes a warning.
    fn send(&mut self, Outgoing { to, message, .. }: Outgoing<Message>) {
        self.scratch.put_u128_le(self.store.0);
        message.encode(&mut self.scratch);
        let frame = Frame {
            head: self.scratch.split().freeze(),
            body: if Release::is_sent_with(&message.body) {
                encode_release(self.core.release())
            } else {
                Bytes::new()
            },
        };
        if self.transport.send(to, message.lane(), frame) == Err(SendError::TooLarge) {
            self.warn_once(format!(
                "a frame was dropped: it is larger than node {to} accepts"
            ));
        }
    }

    fn warn_once(&mut self, warning: String) {
        if self.warned.len() < WARNINGS_MAX && !self.warned.contains(&warning) {
            tracing::warn!(node = self.node.0, "{warning}");
            self.warned.insert(warning);
        }
    }
}

fn write_error(error: StorageError) -> StopCause {
    StopCause::Failed(format!("the log could not be written: {error}"))
}

/// Returns true if this message may make the receiver write a journal entry.
const fn may_write_entry(body: &Body) -> bool {
    matches!(
        body,
        Body::Prepare | Body::Promise(_) | Body::Accept(_) | Body::Seen(_) | Body::Supply { .. }
    )
}

/// Encodes a release as the body of a frame, which release 0.1.3 leaves empty and ignores.
const fn encode_release(release: Release) -> Bytes {
    Bytes::from_static(match release {
        Release::Last => &[],
        Release::Upgrading => &[1],
        Release::Current => &[2],
    })
}

const fn decode_release(body: &[u8]) -> Release {
    match body {
        [] => Release::Last,
        [1, ..] => Release::Upgrading,
        _ => Release::Current,
    }
}

/// Decodes a frame into the sender's store id and the message.
fn decode_frame(mut head: Bytes) -> Result<(StoreId, Message), MessageError> {
    Ok((StoreId(head.try_get_u128_le()?), Message::decode(head)?))
}

#[cfg(test)]
mod tests;
