//! Executes the replica's outputs: log writes, frames, state machine work and responses to clients.

use consensus_api::{Engine, LogReader, LogStorage, SendError, StateMachine, Time, Transport};

use crate::driver::Driver;
use crate::driver::snapshot_io::{ChunkOrder, Chunks};
use replica::Action;
use replica::FRAME_OVERHEAD_BYTES;

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    /// Executes the replica's outputs. Returns whether that gave the replica new input, so that it should advance again.
    pub(crate) fn carry_out(&mut self, now: &mut Time) -> bool {
        let written = self.replica.work().write.is_some() && self.write(now);
        let refused = !self.replica.frames().is_empty() && self.send(*now);
        let applied = self.apply(*now);
        if self.replica.has_rare_outputs() {
            self.answer_failed();
            self.act(*now);
        }
        written || refused || applied
    }

    /// Submits the next batch to the log. Returns whether the log reported a result at once, as a log in memory does.
    fn write(&mut self, now: &mut Time) -> bool {
        let Some((seq, batch)) = self.replica.work().write.take() else { return false };
        self.meter.write_began(seq, *now);
        if let Err(error) = self.log.submit(seq, batch) {
            self.replica.stop(format!("the log could not be written: {error}"));
            return true;
        }
        if self.replica.is_writing() {
            self.inputs.expect_log();
            self.inputs.poll_log(&mut self.log);
        }
        if self.inputs.durable.is_some() {
            // The write may have been slow, so read the clock again.
            *now = self.clock.now();
        }
        let has_news = self.take_durable(*now);
        self.batcher.is_log_async = self.replica.is_writing();
        has_news
    }

    /// Passes entries and reads to the worker. Returns whether the worker has reported any result.
    #[inline]
    fn apply(&mut self, now: Time) -> bool {
        let feedback = &mut self.inputs.feedback;
        let (out, mut is_there) =
            (self.replica.work(), self.worker.is_idle() || self.worker.resume(feedback));
        if !out.apply.is_empty() {
            is_there &= self.worker.apply(&mut out.apply, feedback);
        }
        if !out.reads.is_empty() {
            is_there &= self.worker.read(&mut out.reads, feedback);
        }
        if !is_there {
            self.replica.stop("the thread of its state machine is gone".to_owned());
        }
        let has_reports = !self.inputs.feedback.is_empty();
        if has_reports {
            self.take_reports(now);
        }
        has_reports
    }

    /// Sends the errors of failed proposals and reads to their clients.
    #[cold]
    pub(crate) fn answer_failed(&mut self) {
        let out = self.replica.rare_outputs();
        for (ticket, error) in out.failed.drain(..) {
            self.meter.failed(&error);
            ticket.fail(error);
        }
        for (ticket, error) in out.failed_reads.drain(..) {
            self.meter.failed(&error);
            ticket.finish(Err(error));
        }
    }

    /// Executes the infrequent [`Action`]s: admin responses, transport updates, log reads and snapshot I/O.
    #[cold]
    pub(crate) fn act(&mut self, now: Time) {
        for action in std::mem::take(&mut self.replica.rare_outputs().actions) {
            match action {
                // The caller may have stopped waiting.
                Action::AnswerAdmin(ticket, result) => {
                    let _ = self.admin_requests.remove(&ticket).map(|answer| answer.send(result));
                }
                Action::AnswerSnapshot(ticket, result) => {
                    let _ = self.snapshots.remove(&ticket).map(|answer| answer.send(result));
                }
                Action::SetAddress(node, Some(address)) => self.transport.set_address(node, &address),
                Action::SetAddress(node, None) => self.transport.forget(node),
                Action::SetStore(node, store) => self.transport.set_store(node, store),
                Action::Load(load) => {
                    let reader = self.log.reader();
                    self.inputs.load(Box::pin(async move {
                        let entries = reader.read(load.range.clone(), load.bytes_max).await;
                        (load, entries)
                    }));
                }
                Action::ReadChunk(read) => self.order(now, ChunkOrder::Read(read)),
                Action::WriteChunk(write) => self.order(now, ChunkOrder::Write(write)),
            }
        }
    }

    /// Sends a request to the snapshot I/O task, and spawns that task if needed.
    fn order(&mut self, now: Time, order: ChunkOrder) {
        let orders = self.chunk_orders.get_or_insert_with(|| {
            let bytes_max = self.transport.frame_bytes_max() - FRAME_OVERHEAD_BYTES;
            let (orders, reports) = Chunks::spawn(self.worker.snapshots.clone(), bytes_max);
            self.inputs.hear_chunks(reports);
            Box::new(orders)
        });
        orders.send(now, order);
    }

    /// Sends the pending frames. Returns whether the transport rejected any frame, which is new input for the replica.
    fn send(&mut self, now: Time) -> bool {
        let mut frames = std::mem::take(self.replica.frames());
        let (mut blocked, mut refused) = (None, false);
        for frame in frames.drain(..) {
            let (lane, bytes) = (frame.lane, frame.frame.len());
            // Once a forwarded proposal needs a retry, send no later proposal, so that they keep their order.
            let sent = match blocked.filter(|_| frame.forwards.is_some()) {
                Some(error) => Err(error),
                None => self.transport.send(frame.to, frame.lane, frame.frame),
            };
            if let Err(error) = sent {
                refused = true;
                let goes_again = frame.forwards.is_some() && error != SendError::TooLarge;
                blocked = blocked.or(goes_again.then_some(error));
                self.meter.dropped();
                self.replica.not_sent(now, frame.to, frame.forwards, error);
            } else {
                self.meter.sent(lane, bytes);
            }
        }
        if self.replica.frames().is_empty() {
            *self.replica.frames() = frames;
        }
        refused
    }
}
