//! The parts of a driver's round that apply only to a group of a host.

use consensus_api::{Engine, LogStorage, StateMachine, Time, Transport, TransportEvent};

use crate::driver::Driver;
use crate::host::hosted_group::Tenancy;

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    /// Passes the host's notices and host heartbeats to the replica.
    pub(super) fn take_notices(&mut self, now: Time) {
        let Some(tenancy) = &mut self.tenancy else { return };
        let has_frames =
            self.inputs.arrivals.iter().any(|arrival| matches!(arrival, TransportEvent::Frame { .. }));
        if tenancy.before_events(&mut self.replica, now, has_frames) {
            self.begin_to_stop(now);
        }
    }

    /// Quiesces or wakes the replica. Returns whether its activity has changed.
    pub(super) fn review_rest(&mut self, now: Time) -> bool {
        let Some(tenancy) = &mut self.tenancy else { return false };
        let before = self.replica.activity();
        tenancy.review(&mut self.replica, now, self.stopping.is_some());
        before != self.replica.activity()
    }

    /// Returns `true` once each time that the group becomes quiescent.
    pub(super) fn has_just_quiesced(&mut self) -> bool {
        self.tenancy.as_mut().is_some_and(Tenancy::take_quiesced)
    }

    /// Frees the entry cache, the buffers and the snapshot task of a quiescent group.
    pub(super) async fn shrink(&mut self) {
        self.replica.shrink();
        self.inputs.shrink();
        self.tenancy.iter().for_each(Tenancy::shrink);
        if let Some(orders) = self.chunk_orders.take() {
            Box::pin(orders.end()).await;
        }
    }
}
