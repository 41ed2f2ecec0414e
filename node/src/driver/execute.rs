//! Executes the replica's outputs: log writes, frames, state machine work and responses to clients.

use quorate_consensus_api::{Engine, LogReader, LogStorage, SendError, Time};
use quorate_replica::Action;
use quorate_replica::internal::{FRAME_OVERHEAD_BYTES, Stage};

use crate::driver::Driver;
use crate::driver::snapshot_io::{ChunkRequest, SnapshotIo};
use crate::handle::completion::BatchTimer;
use crate::handle::ticket::ReadTicket;
use crate::metrics::RequestKind;

impl<E: Engine> Driver<E> {
    /// Executes the replica's outputs. Returns whether that gave the replica new input, so that it
    /// should advance again.
    pub(crate) fn execute_outputs(&mut self, now: &mut Time) -> bool {
        let written = self.replica.direct_outputs().write.is_some() && self.write(now);
        let refused = !self.replica.frames().is_empty() && self.send(*now);
        let applied = self.apply(*now);
        if self.replica.has_failures_or_actions() {
            self.send_failures();
            self.execute_actions(*now);
        }
        written || refused || applied
    }

    /// Submits the next batch to the log. Returns whether the log reported a result at once, as a
    /// log in memory does.
    fn write(&mut self, now: &mut Time) -> bool {
        let Some((seq, batch)) = self.replica.direct_outputs().write.take() else {
            return false;
        };
        // Nothing waits for a hint, so its end is not observed in time.
        let is_hint = batch.is_lazy();
        if !is_hint {
            self.metrics.write_began(seq, *now);
        }
        if let Err(error) = self.log.submit(seq, batch) {
            self.replica
                .stop(format!("the log could not be written: {error}"));
            return true;
        }
        // A log without a thread of its own writes only when it is polled.
        if is_hint || self.replica.is_writing() {
            self.inputs.force_log_poll();
            self.inputs.poll_log(&mut self.log);
        }
        if self.inputs.durable.is_some() {
            // The write may have been slow, so read the clock again.
            *now = self.clock.now();
        }
        let has_report = self.take_durable(*now);
        self.batcher.is_log_async = self.replica.is_writing();
        has_report
    }

    /// Passes entries and reads to the worker. Returns whether the worker has reported any result.
    #[inline]
    fn apply(&mut self, now: Time) -> bool {
        let mut is_alive = self.worker.is_idle() || self.worker.resume(&mut self.inputs.feedback);
        let works = &mut self.replica.direct_outputs().apply;
        if !works.is_empty() {
            if !self.worker.runs_inline(works) {
                for work in works.iter_mut() {
                    self.deadlines.share_entry(work);
                }
            }
            is_alive &= self.worker.apply(works, &mut self.inputs.feedback);
        }
        if !self.replica.direct_outputs().reads.is_empty() {
            // A read that was ready at once has not left the queue yet.
            ReadTicket::enter(&mut self.replica.direct_outputs().reads, Stage::Apply, now);
            self.route_reads();
            let reads = &mut self.replica.direct_outputs().reads;
            is_alive &= reads.is_empty() || self.worker.read(reads, &mut self.inputs.feedback);
        }
        if !is_alive {
            self.replica
                .stop("the thread of its state machine is gone".to_owned());
        }
        let has_reports = !self.inputs.feedback.is_empty();
        if has_reports {
            self.take_feedback(now);
        }
        has_reports
    }

    /// Sends the errors of failed proposals and reads to their clients.
    #[cold]
    pub(crate) fn send_failures(&mut self) {
        let out = self.replica.failures_and_actions();
        let mut timer = BatchTimer::new(&self.metrics.latencies, RequestKind::Proposal);
        for (ticket, error) in out.failed.drain(..) {
            self.metrics.failed(&error);
            ticket.fail(error, timer.alone());
        }
        let mut timer = BatchTimer::new(&self.metrics.latencies, RequestKind::Read);
        for (ticket, error) in out.failed_reads.drain(..) {
            self.metrics.failed(&error);
            ticket.fail(error, timer.alone());
        }
    }

    /// Executes the infrequent [`Action`]s: admin responses, transport updates, log reads and
    /// snapshot I/O.
    #[cold]
    pub(crate) fn execute_actions(&mut self, now: Time) {
        for action in std::mem::take(&mut self.replica.failures_and_actions().actions) {
            match action {
                // The caller may have stopped waiting.
                Action::AnswerAdmin(id, result) => {
                    if let Some(sender) = self.admin_requests.remove(&id) {
                        let _ = sender.send(result);
                    }
                }
                Action::AnswerSnapshot(id, result) => {
                    if let Some(sender) = self.snapshot_requests.remove(&id) {
                        let _ = sender.send(result);
                    }
                }
                Action::SetAddress(node, Some(address)) => {
                    self.transport.set_address(node, &address);
                }
                Action::SetAddress(node, None) => self.transport.forget(node),
                Action::SuggestAddress(node, address) => {
                    self.transport.suggest_address(node, &address);
                }
                Action::SetStore(node, store) => self.transport.set_store(node, store),
                Action::KeepNote(note) => self.log.keep_note(note),
                Action::Load(load) => {
                    let reader = self.log.reader();
                    self.inputs.load(Box::pin(async move {
                        let entries = reader.read(load.range.clone(), load.bytes_max).await;
                        (load, entries)
                    }));
                }
                Action::ReadChunk(read) => self.request_snapshot_io(now, ChunkRequest::Read(read)),
                Action::WriteChunk(write) => {
                    self.request_snapshot_io(now, ChunkRequest::Write(write));
                }
            }
        }
    }

    /// Sends a request to the snapshot I/O task, and spawns that task if needed.
    fn request_snapshot_io(&mut self, now: Time, request: ChunkRequest) {
        let snapshot_io = self.snapshot_io.get_or_insert_with(|| {
            let bytes_max = self.transport.frame_bytes_max() - FRAME_OVERHEAD_BYTES;
            let (snapshot_io, reports) =
                SnapshotIo::spawn(self.transfer_storage.clone(), bytes_max);
            self.inputs.set_chunk_reports(reports);
            Box::new(snapshot_io)
        });
        snapshot_io.send(now, request);
    }

    /// Sends the pending frames. Returns whether the transport rejected any frame, which is new
    /// input for the replica.
    pub(super) fn send(&mut self, now: Time) -> bool {
        let mut frames = std::mem::take(self.replica.frames());
        let mut blocked = None;
        let mut refused = false;
        for frame in frames.drain(..) {
            let lane = frame.lane;
            let bytes = frame.frame.len();
            // Once a forwarded proposal needs a retry, send no later proposal, so that they keep
            // their order.
            let sent = match blocked {
                Some(error) if frame.forwards.is_some() => Err(error),
                _ if frame.uses_large_path => self.transport.send_large(frame.to, frame.frame),
                _ => self.transport.send(frame.to, frame.lane, frame.frame),
            };
            if let Err(error) = sent {
                refused = true;
                let is_retried = frame.forwards.is_some() && error != SendError::TooLarge;
                if is_retried && blocked.is_none() {
                    blocked = Some(error);
                }
                self.metrics.dropped();
                if error == SendError::TooLarge && frame.forwards.is_none() {
                    self.replica.frame_too_large(now, frame.to, bytes);
                } else if error == SendError::Full && frame.is_chunk {
                    self.replica.chunk_refused(frame.to);
                } else {
                    self.replica.not_sent(now, frame.to, frame.forwards, error);
                }
            } else {
                self.metrics.sent(lane, bytes);
            }
        }
        // Reuse the buffer, unless `not_sent` has queued new frames.
        if self.replica.frames().is_empty() {
            *self.replica.frames() = frames;
        }
        refused
    }
}
