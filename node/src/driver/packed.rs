//! A driver on a host. [`PackedDriver`] is the task of a group that rests. It keeps what a driver cannot make anew, and has no timer.

use std::sync::Arc;
use std::task::{Context, Poll};

use consensus_api::prefetch::{prefetch, prefetch_pages};
use consensus_api::{Arrival, Engine, LogStorage, Role, StateMachine, Time, Transport};

use crate::applier::worker::PackedWorker;
use crate::applier::worker_port::{Threads, WorkerPort};
use crate::driver::inputs::Intake;
use crate::driver::status_publisher::PackedPublisher;
use crate::driver::{Driver, DriverParts};
use crate::groups::tenancy::Tenancy;
use crate::meter::Meter;
use crate::replica::packed::PackedReplica;
use crate::replica::rest::Activity;

pub(crate) struct PackedDriver<S: StateMachine, E, L, T> {
    replica: PackedReplica<E>,
    worker: PackedWorker<S>,
    log: L,
    transport: T,
    intake: Intake<S>,
    publisher: PackedPublisher,
    meter: Meter,
    tenancy: Tenancy,
}

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    /// At the start of a turn: asks the processor for what the turn is likely to need.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_pages(self);
        let Some(tenancy) = &self.tenancy else { return };
        prefetch(self);
        let leads = self.replica.standing().role == Role::Leader;
        tenancy.prefetch_parts();
        self.timer.prefetch_parts();
        self.inputs.prefetch_parts(leads);
        // A follower that waits for its log only acknowledges.
        let does_more = leads || !self.replica.is_writing();
        if does_more {
            self.replica.prefetch_parts();
            self.worker.prefetch_parts();
        }
        self.log.prefetch_parts();
        if does_more {
            self.replica.prefetch_next_entry();
        }
    }

    /// Takes in what the host wants and has heard.
    #[inline]
    pub(super) fn take_notices(&mut self, now: Time) {
        let Some(tenancy) = &mut self.tenancy else { return };
        let has_frames = self.inputs.arrivals.iter().any(|arrival| matches!(arrival, Arrival::Frame { .. }));
        if tenancy.before_events(&mut self.replica, now, has_frames) {
            self.begin_to_stop(now);
        }
    }

    /// Lets the replica rest or wake. Returns whether that has changed.
    #[inline]
    pub(super) fn review_rest(&mut self, now: Time) -> bool {
        let Some(tenancy) = &mut self.tenancy else { return false };
        let before = self.replica.activity();
        tenancy.review(&mut self.replica, now, self.stopping.is_some());
        before != self.replica.activity()
    }

    /// At the end of a turn: whether the replica is to be packed, or trimmed if it does not rest.
    pub(super) fn end_turn(&mut self) -> bool {
        let Some(tenancy) = &mut self.tenancy else { return false };
        tenancy.end_turn(&mut self.replica);
        if self.replica.is_economising() || tenancy.is_idle_among_many(&self.replica.standing()) {
            self.replica.free_buffers();
            self.inputs.free_buffers();
        }
        let (now, rests) = (self.replica.now(), self.replica.activity() == Activity::Resting);
        let mut is_idle = || {
            self.replica.may_pack()
                && self.stopping.is_none()
                && self.admin_requests.is_empty()
                && self.snapshots.is_empty()
                && self.publisher.is_up_to_date()
                && self.worker.is_idle()
                && self.inputs.is_idle()
        };
        if rests { is_idle() } else { tenancy.is_trim_due(now, is_idle) }
    }

    /// After [`end_turn`](Self::end_turn) has said so.
    #[allow(
        clippy::boxed_local,
        clippy::unnecessary_box_returns,
        reason = "the task must not have room for either"
    )]
    pub(super) fn pack(self: Box<Self>) -> Box<PackedDriver<S, E, L, T>> {
        Box::new(self.into_packed())
    }

    /// After [`end_turn`](Self::end_turn) has said so: frees the buffers. The box stays, because another thread's allocator would take
    /// new memory for it, and the old would stay resident.
    #[allow(clippy::unnecessary_box_returns, reason = "it is the same box")]
    pub(super) fn trim(mut self: Box<Self>) -> Box<Self> {
        *self = self.into_packed().into_driver();
        self
    }

    fn into_packed(self) -> PackedDriver<S, E, L, T> {
        let Self { replica, log, transport, inputs, worker, publisher, meter, tenancy, .. } = self;
        let mut tenancy = tenancy.expect("only a host lets a replica rest");
        tenancy.shrink();
        let worker = worker.pack().expect("the worker is idle");
        let (replica, intake, publisher) = (replica.pack(), inputs.into_intake(), publisher.pack());
        PackedDriver { replica, worker, log, transport, intake, publisher, meter, tenancy }
    }
}

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> PackedDriver<S, E, L, T> {
    /// Ready once the replica is needed.
    pub(super) fn poll_needed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.intake.poll_ready(cx).is_ready() {
            return Poll::Ready(());
        }
        self.tenancy.poll_needed(cx, self.replica.engine())
    }

    #[allow(
        clippy::boxed_local,
        clippy::unnecessary_box_returns,
        reason = "the task must not have room for either"
    )]
    pub(super) fn unpack(self: Box<Self>) -> Box<Driver<S, E, L, T>> {
        Box::new(self.into_driver())
    }

    fn into_driver(self) -> Driver<S, E, L, T> {
        let Self { replica, worker, log, transport, intake, publisher, meter, tenancy } = self;
        let clock = Arc::clone(tenancy.clock());
        let replica = replica.unpack(clock.now());
        let publisher = publisher.unpack(&replica);
        let worker = WorkerPort::new(worker, Threads::Shared(tenancy.pools().clone()));
        let parts =
            DriverParts { replica, log, transport, clock, intake, publisher, meter, tenancy: Some(tenancy) };
        Driver::new(parts, worker)
    }
}
