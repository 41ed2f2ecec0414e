//! The parts of a driver's round that apply only to a group of a host.
//!
//! *Notices* are the host's requests to a group, such as to stop.

use quorate_consensus_api::{Engine, Time, TransportEvent};

use crate::driver::Driver;
use crate::host::hosted_group::HostedGroup;

impl<E: Engine> Driver<E> {
    /// Passes the host's notices and host heartbeats to the replica.
    pub(super) fn take_notices(&mut self, now: Time) {
        let Some(hosted) = &mut self.hosted else {
            return;
        };
        let has_frames = self
            .inputs
            .arrivals
            .iter()
            .any(|arrival| matches!(arrival, TransportEvent::Frame { .. }));
        if hosted.before_events(&mut self.replica, now, has_frames) {
            self.begin_to_stop(now);
        }
    }

    /// Quiesces or wakes the replica. Returns whether its activity has changed.
    pub(super) fn update_quiescence(&mut self, now: Time) -> bool {
        let Some(hosted) = &mut self.hosted else {
            return false;
        };
        let before = self.replica.activity();
        hosted.review(&mut self.replica, now, self.stopping.is_some());
        before != self.replica.activity()
    }

    /// Returns `true` once each time that a quiescent group has to free its buffers.
    pub(super) fn take_shrink_due(&mut self) -> bool {
        self.hosted
            .as_mut()
            .is_some_and(HostedGroup::take_shrink_due)
    }

    /// Frees the entry cache, the buffers and the snapshot task of a quiescent group.
    pub(super) async fn shrink(&mut self) {
        self.replica.shrink();
        self.inputs.shrink();
        self.deadlines.shrink();
        if let Some(hosted) = &self.hosted {
            hosted.shrink();
        }
        if let Some(snapshot_io) = self.snapshot_io.take() {
            Box::pin(snapshot_io.end()).await;
        }
    }
}
