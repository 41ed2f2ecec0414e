//! [`SharedStatus`]: the handles' view of the status that a node publishes.

use quorate_consensus_api::NodeId;
use quorate_replica::{PlacementStatus, Status, Upgrade};
use tokio::sync::watch;

/// The state that a node publishes beside its [`Status`], whose fields are fixed.
pub(crate) struct StatusDetails {
    pub(crate) upgrade: Upgrade,
    pub(crate) placement: Option<PlacementStatus>,
    pub(crate) engine_priority: u8,
    pub(crate) coordinator: Option<NodeId>,
    pub(crate) is_diverged: bool,
}

/// Receivers of a node's [`Status`] and [`StatusDetails`]. New details are followed by a new
/// status, so handles watch only the status.
///
/// The two channels have separate locks, because a watcher may ask for the details while it borrows
/// the status.
pub(crate) struct SharedStatus {
    status: watch::Receiver<Status>,
    details: watch::Receiver<StatusDetails>,
}

impl SharedStatus {
    pub(crate) const fn new(
        status: watch::Receiver<Status>,
        details: watch::Receiver<StatusDetails>,
    ) -> Self {
        Self { status, details }
    }

    pub(crate) fn upgrade<T>(&self, read: impl FnOnce(&Upgrade) -> T) -> T {
        read(&self.details.borrow().upgrade)
    }

    pub(crate) fn placement(&self) -> Option<PlacementStatus> {
        self.details.borrow().placement
    }

    pub(crate) fn engine_priority(&self) -> u8 {
        self.details.borrow().engine_priority
    }

    pub(crate) fn coordinator(&self) -> Option<NodeId> {
        self.details.borrow().coordinator
    }

    pub(crate) fn is_diverged(&self) -> bool {
        self.details.borrow().is_diverged
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Status) -> T) -> T {
        read(&self.status.borrow())
    }

    /// Returns a receiver whose first change is the current status.
    pub(crate) fn watch(&self) -> watch::Receiver<Status> {
        let mut receiver = self.status.clone();
        receiver.mark_changed();
        receiver
    }
}
