//! [`DirectoryLock`]: keeps a second process out of the directory of a host's partitions.
//!
//! Blocking work continues when the task that awaits it is aborted. So the work that opens,
//! removes or exports a database holds a [`LockShare`]. A shutdown first stops the replicas, and then
//! waits for all shares.

use std::sync::{Arc, Mutex, Weak};

use quorate_consensus_api::Failure;
use quorate_durable::internal::LockedFile;
use quorate_lock::lock;
use tokio::sync::watch;

/// The lock's own share. `None` after a release.
type OwnShare = Mutex<Option<LockShare>>;

/// The lock of a directory. It ends once it is released or dropped, and has no shares left.
pub(crate) struct DirectoryLock {
    own: Arc<OwnShare>,
    unlocked: watch::Receiver<()>,
}

/// Keeps the directory locked.
#[derive(Clone)]
pub(crate) struct LockShare {
    _file: Arc<LockedFile>,
    /// Closes with the last share. It is dropped after `_file`.
    _in_use: watch::Sender<()>,
}

/// The right to release a [`DirectoryLock`]. It does not keep the directory locked.
pub(crate) struct LockRelease {
    own: Weak<OwnShare>,
    unlocked: watch::Receiver<()>,
}

impl DirectoryLock {
    pub(crate) fn new(file: LockedFile) -> Self {
        let (in_use, unlocked) = watch::channel(());
        let share = LockShare {
            _file: Arc::new(file),
            _in_use: in_use,
        };
        Self {
            own: Arc::new(Mutex::new(Some(share))),
            unlocked,
        }
    }

    /// Returns a share. Fails after a release, because the directory may have another owner.
    pub(crate) fn share(&self) -> Result<LockShare, Failure> {
        let stopped = || Failure("the partitions have stopped".to_owned());
        lock(&self.own).clone().ok_or_else(stopped)
    }

    pub(crate) fn releaser(&self) -> LockRelease {
        LockRelease {
            own: Arc::downgrade(&self.own),
            unlocked: self.unlocked.clone(),
        }
    }
}

impl LockRelease {
    /// Refuses new shares, and waits until the directory is unlocked.
    pub(crate) async fn release(&self) {
        if let Some(own) = self.own.upgrade() {
            lock(&own).take();
        }
        // No value is ever sent.
        let _ = self.unlocked.clone().changed().await;
    }
}
