//! [`SharedStatus`]: the handles' view of the status that a node publishes.

use replica::{Status, Upgrade};
use tokio::sync::watch;

/// Receivers of a node's [`Status`] and [`Upgrade`]. Each new upgrade is followed by a new status, so handles watch only the status.
///
/// The two channels have separate locks, because a watcher may ask for the upgrade while it borrows the status.
pub(crate) struct SharedStatus {
    status: watch::Receiver<Status>,
    upgrade: watch::Receiver<Upgrade>,
}

impl SharedStatus {
    pub(crate) const fn new(status: watch::Receiver<Status>, upgrade: watch::Receiver<Upgrade>) -> Self {
        Self { status, upgrade }
    }

    pub(crate) fn upgrade<T>(&self, read: impl FnOnce(&Upgrade) -> T) -> T {
        read(&self.upgrade.borrow())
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
