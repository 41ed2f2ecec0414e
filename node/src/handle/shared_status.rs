//! [`SharedStatus`]: what a node publishes, and its handles read.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::sync::watch;

use crate::cluster_version::Upgrade;
use crate::status::Status;

/// A node's [`Status`] and [`Upgrade`]. A new status follows each new upgrade, so handles wait for that.
///
/// Few groups of a host are watched, and a channel takes 350 bytes. So the first watcher makes it. Nobody holds the lock while they wait for
/// the channel's: a watcher holds that one while it runs the user's code, which may ask the node.
#[derive(Clone)]
pub(crate) struct SharedStatus(Arc<RwLock<Published>>);

struct Published {
    status: Place,
    upgrade: Upgrade,
}

/// Where the status is.
#[allow(clippy::large_enum_variant, reason = "the large one is the usual one")]
enum Place {
    Here(Status),
    Watched(watch::Sender<Status>),
    /// In a channel that is closed, because the node has ended.
    Closed(watch::Receiver<Status>),
}

impl SharedStatus {
    pub(crate) fn new(status: Status, upgrade: Upgrade) -> Self {
        Self(Arc::new(RwLock::new(Published { status: Place::Here(status), upgrade })))
    }

    fn shared(&self) -> RwLockReadGuard<'_, Published> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn exclusive(&self) -> RwLockWriteGuard<'_, Published> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn upgrade<T>(&self, read: impl FnOnce(&Upgrade) -> T) -> T {
        read(&self.shared().upgrade)
    }

    pub(crate) fn set_upgrade(&self, upgrade: Upgrade) {
        self.exclusive().upgrade = upgrade;
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Status) -> T) -> T {
        let receiver = match &self.shared().status {
            Place::Here(status) => return read(status),
            Place::Watched(sender) => sender.subscribe(),
            Place::Closed(receiver) => receiver.clone(),
        };
        read(&receiver.borrow())
    }

    /// The current status is the receiver's first change.
    pub(crate) fn watch(&self) -> watch::Receiver<Status> {
        let mut receiver = self.exclusive().status.subscribe();
        receiver.mark_changed();
        receiver
    }

    /// For the node alone. `change` returns whether watchers are to wake, and so does this.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Status) -> bool) -> bool {
        let sender = match &mut self.exclusive().status {
            Place::Here(status) => return change(status),
            Place::Watched(sender) => sender.clone(),
            Place::Closed(_) => return false,
        };
        sender.send_if_modified(change)
    }

    /// For the node alone: frees the channel, if nobody watches any more.
    pub(crate) fn shrink(&self) {
        let place = &mut self.exclusive().status;
        if let Place::Watched(sender) = place
            && sender.is_closed()
        {
            let status = sender.borrow().clone();
            *place = Place::Here(status);
        }
    }

    /// Tells watchers, also later ones, that the status changes no more.
    pub(crate) fn close(&self) {
        let mut published = self.exclusive();
        let receiver = published.status.subscribe();
        let open = std::mem::replace(&mut published.status, Place::Closed(receiver));
        drop(published);
        drop(open);
    }
}

impl Place {
    fn subscribe(&mut self) -> watch::Receiver<Status> {
        match self {
            Self::Here(status) => {
                let (sender, receiver) = watch::channel(status.clone());
                *self = Self::Watched(sender);
                receiver
            }
            Self::Watched(sender) => sender.subscribe(),
            Self::Closed(receiver) => receiver.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::Index;
    use futures::FutureExt;

    use super::*;
    use crate::status::tests::follower;

    fn commit(shared: &SharedStatus, index: u64) {
        assert!(shared.change(|status| {
            status.commit = Index(index);
            true
        }));
    }

    fn has_channel(shared: &SharedStatus) -> bool {
        !matches!(shared.shared().status, Place::Here(_))
    }

    #[test]
    fn a_channel_lasts_while_it_is_watched_and_no_change_is_lost() {
        let shared = SharedStatus::new(follower(), Upgrade::default());
        commit(&shared, 1);
        assert_eq!((shared.read(|status| status.commit), has_channel(&shared)), (Index(1), false));

        let mut watcher = shared.watch();
        assert!(watcher.has_changed().unwrap());
        assert_eq!(watcher.borrow_and_update().commit, Index(1));
        shared.shrink();
        commit(&shared, 2);
        assert!(watcher.has_changed().unwrap());
        assert_eq!((watcher.borrow().commit, shared.read(|status| status.commit)), (Index(2), Index(2)));

        drop(watcher);
        shared.shrink();
        assert_eq!((shared.read(|status| status.commit), has_channel(&shared)), (Index(2), false));
    }

    #[test]
    fn early_and_late_watchers_see_the_last_status_and_then_the_end() {
        for is_early in [true, false] {
            let shared = SharedStatus::new(follower(), Upgrade::default());
            let early = is_early.then(|| shared.watch());
            commit(&shared, 3);
            shared.close();
            let mut watcher = early.unwrap_or_else(|| shared.watch());
            assert!(watcher.changed().now_or_never().unwrap().is_ok());
            assert_eq!(watcher.borrow().commit, Index(3));
            assert!(watcher.changed().now_or_never().unwrap().is_err());
        }
    }

    #[test]
    fn a_watcher_that_holds_the_status_can_ask_for_the_upgrade_while_the_node_publishes() {
        let shared = SharedStatus::new(follower(), Upgrade::default());
        let watcher = shared.watch();
        let held = watcher.borrow();
        std::thread::scope(|scope| {
            scope.spawn(|| commit(&shared, 4));
            // The node takes a sender of its own, and then waits for the watcher.
            while !matches!(&shared.shared().status, Place::Watched(sender) if sender.sender_count() > 1) {
                std::thread::yield_now();
            }
            assert_eq!(shared.upgrade(Upgrade::clone), Upgrade::default());
            drop(held);
        });
        assert_eq!(watcher.borrow().commit, Index(4));
    }
}
