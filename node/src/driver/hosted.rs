//! The parts of a driver's round that apply only to a group of a host.

use consensus_api::{Engine, LogStorage, StateMachine, Time, Transport, TransportEvent};
use tracing::Instrument;

use crate::driver::Driver;
use crate::host::group_transport::GroupTransport;
use crate::host::hosted_group::HostedGroup;
use crate::prefetch::Region;

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    /// Runs the driver on the workers of its host, in the current tracing span. `log` is the memory of the group's log.
    pub(crate) fn spawn_on_host(mut self: Box<Self>, transport: &GroupTransport, log: Region) {
        transport.shared.scheduler.spawn(transport.group, |waker| {
            self.register(waker);
            let [handles, frames, worker, durable] = self.inputs.regions();
            let (driver, mailbox) = (Region::of(&*self), Region::of(&*transport.mailbox));
            let regions = [handles, frames, worker, durable, self.timer.region(), mailbox, log, driver];
            (Box::pin(self.run().in_current_span()), regions)
        });
    }

    /// Passes the host's notices and host heartbeats to the replica.
    pub(super) fn take_notices(&mut self, now: Time) {
        let Some(hosted) = &mut self.hosted else { return };
        let has_frames =
            self.inputs.arrivals.iter().any(|arrival| matches!(arrival, TransportEvent::Frame { .. }));
        if hosted.before_events(&mut self.replica, now, has_frames) {
            self.begin_to_stop(now);
        }
    }

    /// Quiesces or wakes the replica. Returns whether its activity has changed.
    pub(super) fn update_quiescence(&mut self, now: Time) -> bool {
        let Some(hosted) = &mut self.hosted else { return false };
        let before = self.replica.activity();
        hosted.review(&mut self.replica, now, self.stopping.is_some());
        before != self.replica.activity()
    }

    /// Returns `true` once each time that the group becomes quiescent.
    pub(super) fn has_just_quiesced(&mut self) -> bool {
        self.hosted.as_mut().is_some_and(HostedGroup::take_quiesced)
    }

    /// Frees the entry cache, the buffers and the snapshot task of a quiescent group.
    pub(super) async fn shrink(&mut self) {
        self.replica.shrink();
        self.inputs.shrink();
        self.hosted.iter().for_each(HostedGroup::shrink);
        if let Some(snapshot_io) = self.snapshot_io.take() {
            Box::pin(snapshot_io.end()).await;
        }
    }
}
