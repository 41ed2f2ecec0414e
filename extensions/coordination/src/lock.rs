//! [`Lock`] and [`Leadership`]: mutual exclusion with fencing tokens.

use bytes::Bytes;

use crate::queue_head::QueueHead;
use crate::{Condition, Error, Lease, Transaction, TransactionAnswer};

/// A distributed lock, held until it is dropped or its lease is lost. See
/// [`Coordination::lock`](crate::Coordination::lock).
///
/// A paused holder may keep acting after it has lost the lock. Guard writes to the store with
/// [`transaction`](Self::transaction), and writes to other resources with the [fencing
/// token](Self::fencing_token).
#[derive(Debug)]
pub struct Lock(QueueHead);

impl Lock {
    pub(crate) const fn new(head: QueueHead) -> Self {
        Self(head)
    }

    /// Returns the fencing token, which increases with each holder. Send the token with each
    /// request to the protected resource. The resource must reject a token below the highest token
    /// that it has seen.
    pub const fn fencing_token(&self) -> u64 {
        self.0.own.created.0
    }

    /// Executes a transaction atomically, provided that the lock is still held.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is no longer held. Nothing was changed.
    pub async fn transaction(&self, transaction: Transaction) -> Result<TransactionAnswer, Error> {
        self.0.transaction(transaction).await
    }

    /// Returns a condition that holds while the lock is held, for transactions that other clients
    /// execute.
    pub fn condition(&self) -> Condition {
        self.0.own.condition()
    }

    /// Waits until the lock is lost. The caller must then stop using the protected resource.
    pub async fn lost(&self) {
        self.0.lost().await;
    }

    /// Returns the lease that the lock is attached to.
    pub const fn lease(&self) -> &Lease {
        &self.0.lease
    }

    /// Releases the lock, and returns once the next waiter can acquire it. Dropping the lock
    /// releases it in the background.
    pub async fn release(self) -> Result<(), Error> {
        self.0.release_key().await
    }
}

/// The leadership of an election, held until it is dropped or its lease is lost. See
/// [`Coordination::elect`](crate::Coordination::elect).
///
/// As with a [`Lock`], a paused leader may keep acting after another candidate was elected.
#[derive(Debug)]
pub struct Leadership(QueueHead);

impl Leadership {
    pub(crate) const fn new(head: QueueHead) -> Self {
        Self(head)
    }

    /// Returns the fencing token, which increases with each leader. See [`Lock::fencing_token`].
    pub const fn fencing_token(&self) -> u64 {
        self.0.own.created.0
    }

    /// Publishes a new leader value, which [`observe_leader`](crate::Coordination::observe_leader)
    /// delivers.
    ///
    /// # Errors
    /// [`Error::Lost`] if the leadership is lost.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        self.0.proclaim(value.into()).await
    }

    /// Executes a transaction atomically, provided that the leadership is still held.
    ///
    /// # Errors
    /// [`Error::Lost`] if the leadership is lost. Nothing was changed.
    pub async fn transaction(&self, transaction: Transaction) -> Result<TransactionAnswer, Error> {
        self.0.transaction(transaction).await
    }

    /// Waits until the leadership is lost.
    pub async fn lost(&self) {
        self.0.lost().await;
    }

    /// Returns the lease that the leadership is attached to.
    pub const fn lease(&self) -> &Lease {
        &self.0.lease
    }

    /// Resigns, and returns once the next candidate can be elected. Dropping the leadership resigns
    /// in the background.
    pub async fn resign(self) -> Result<(), Error> {
        self.0.release_key().await
    }
}
