//! The driver's main loop, and the end of a node after a graceful shutdown, a failure or a panic.

use std::any::Any;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use quorate_consensus_api::{Engine, Error, StopCause, Time};
use quorate_mutation::mutated;
use quorate_replica::internal::{caught, panic_message};
use tokio::sync::oneshot;

use crate::driver::{Driver, Exit};
use crate::handle::request::Request;

impl<E: Engine> Driver<E> {
    /// Runs the node until it stops.
    pub(crate) async fn run(mut self: Box<Self>) {
        let cause = loop {
            // Catch panics around a whole poll, because catching them for each message would be too
            // slow.
            match AssertUnwindSafe(poll_fn(|cx| self.poll(cx)))
                .catch_unwind()
                .await
            {
                Ok(Exit::Quiesced) => self.shrink().await,
                Ok(Exit::Stopped) => {
                    break self
                        .replica
                        .stopped()
                        .cloned()
                        .unwrap_or(StopCause::ShutDown);
                }
                Err(panic) => break self.fail(&*panic),
            }
        };
        Box::pin(self.end(cause)).await;
    }

    /// Fails the remaining requests, closes all parts, and then notifies the callers of `shutdown`.
    ///
    /// Nothing enforces deadlines any more, so every request must fail before the first wait.
    async fn end(mut self: Box<Self>, cause: StopCause) {
        if !mutated("node/shutdown-cancels-nothing") {
            self.worker.cancel();
        }
        self.deadlines.fail_all(&cause);
        if let Some(hosted) = &mut self.hosted {
            hosted.end();
        }
        let mut waiting = self.stopping.take().unwrap_or_default().waiting;
        for request in self.inputs.close() {
            match request {
                Request::Stop(done) => waiting.push(done),
                request => request.refuse(Error::Stopped {
                    cause: cause.clone(),
                }),
            }
        }
        // The transport of a host outlives its groups.
        if self.replica.is_rolled_back() && self.hosted.is_none() {
            let _ = AssertUnwindSafe(self.announce_rollback())
                .catch_unwind()
                .await;
        }
        let Self {
            replica,
            worker,
            snapshot_io,
            log,
            transport,
            inputs,
            publisher,
            hosted,
            disk_reads,
            transfer_storage,
            health,
            ..
        } = *self;
        // A part that has panicked may do so again.
        let _ = caught(|| drop((transport, inputs, replica, transfer_storage, health)));
        if let Some(snapshot_io_handle) = snapshot_io {
            snapshot_io_handle.end().await;
        }
        let worker = worker.end().await;
        if let Some(disk_reads) = disk_reads {
            disk_reads.end().await;
        }
        // Closing a log or dropping a large state may be slow. The caller of `shutdown` may reopen
        // the directory only afterwards.
        let (closed, closing) = oneshot::channel::<()>();
        let close = move || drop((worker, log, closed));
        match &hosted {
            Some(hosted) => hosted.pools().machines.run(close),
            None => drop(tokio::task::spawn_blocking(close)),
        }
        let _ = closing.await;
        drop(hosted);
        for done in waiting {
            let _ = done.send(());
        }
        // Drop the publisher last, because callers of `shutdown` wait for the status channel to
        // close.
        drop(publisher);
    }

    /// Repeats the last message of a node whose disk was rolled back, for one election timeout. The
    /// node usually learns of the rollback before its own connection to the peer is open.
    async fn announce_rollback(&mut self) {
        let timing = self.replica.config().timing();
        let end = self.clock.now() + timing.election_timeout_min;
        let mut timer = self.clock.timer();
        while self.clock.now() < end {
            let now = self.clock.now();
            self.replica.announce_rollback();
            self.send(now);
            poll_fn(|cx| timer.poll_until(cx, now + timing.heartbeat)).await;
        }
    }

    /// Stops the node after a panic. The replica may be inconsistent, but its requests can still be
    /// failed. Returns the stop cause, which may be an earlier cause.
    fn fail(&mut self, panic: &(dyn Any + Send)) -> StopCause {
        let cause = format!(
            "a part of it panicked (storage, transport, clock or engine): {}",
            panic_message(panic)
        );
        let _ = caught(|| self.replica.stop(cause.clone()));
        let _ = caught(|| self.send_failures());
        let _ = caught(|| self.execute_actions(Time::ZERO));
        let cause = self
            .replica
            .stopped()
            .map_or(cause.into(), StopCause::clone);
        self.publisher.end(&cause);
        cause
    }
}
