//! Carries out the replica's outputs: log, network, state machine, and answers to clients.

use consensus_api::{Engine, LogReader, LogStorage, SendError, StateMachine, Time, Transport};

use crate::driver::Driver;
use crate::driver::snapshot_io::{ChunkOrder, Chunks};
use replica::Action;
use replica::FRAME_OVERHEAD_BYTES;

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    /// Carries out the replica's outputs. Returns whether the replica has learned anything meanwhile, from which more may follow.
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

    /// Gives the log the next batch. Returns whether that is durable already, as it is in memory.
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
            // The write may have taken long: what follows happens now.
            *now = self.clock.now();
        }
        let has_news = self.take_durable(*now);
        self.batcher.is_log_async = self.replica.is_writing();
        has_news
    }

    /// Gives the state machine its work. Returns whether anything is done already.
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

    /// Answers the commands and reads that end without the state machine.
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

    /// Does the rare things: answers operators, tells the transport about the members, and starts to read from the log or to read and write
    /// pieces of snapshots.
    #[cold]
    pub(crate) fn act(&mut self, now: Time) {
        for action in std::mem::take(&mut self.replica.rare_outputs().actions) {
            match action {
                // The caller may be gone: the outcome is the same.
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

    /// Gives an order to the task that reads and writes snapshots, which begins with the first.
    fn order(&mut self, now: Time, order: ChunkOrder) {
        let orders = self.chunk_orders.get_or_insert_with(|| {
            let bytes_max = self.transport.frame_bytes_max() - FRAME_OVERHEAD_BYTES;
            let (orders, reports) = Chunks::spawn(self.worker.snapshots.clone(), bytes_max);
            self.inputs.hear_chunks(reports);
            Box::new(orders)
        });
        orders.send(now, order);
    }

    /// Sends frames. Returns whether the transport refused any, from which the replica may have drawn conclusions.
    fn send(&mut self, now: Time) -> bool {
        let mut frames = std::mem::take(self.replica.frames());
        let (mut blocked, mut refused) = (None, false);
        for frame in frames.drain(..) {
            let (lane, bytes) = (frame.lane, frame.frame.len());
            // After a forwarded proposal that has to be retried no other is sent, so that they keep their order.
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
