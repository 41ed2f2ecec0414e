//! A member's part in the wait queues behind locks and elections: it joins a [`Queue`] for a
//! client, and deletes the keys of cancelled requests.
//!
//! Each contender puts the key `NAME/LEASE`. Client libraries that implement locks themselves use
//! the same keys, so they interoperate with these services.

use std::collections::hash_map::Entry;
use std::time::Duration;

use bytes::Bytes;
use quorate::Error;
use quorate_coordination::internal::{
    Joined, KeyFormat, LocalState, Queue, QueueKey, QueueReader, WaitOutcome,
};
use quorate_coordination::{
    Command, Contents, Done, KeyValue, LeaseId, Put, RangeQuery, Revision, Selection, Transaction,
};
use tokio::runtime::Handle;
use tokio::time::sleep;
use tonic::Status;

use crate::accounts::Caller;
use crate::grpc::status::{stopped, unexpected_result};
use crate::member::availability;
use crate::member::contenders::Contender;
use crate::member::{LOCAL, MemberHandle};

/// TTL of the lease that is granted to a contender without a lease. The lease is not renewed.
const LEASE_SECONDS: u64 = 60;

/// Backoff before retrying the deletion of an abandoned key.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A contender that has acquired the lock or won the election.
pub(crate) struct Holder {
    pub(crate) key: Bytes,
    /// The fencing token, which grows from holder to holder. A resource that rejects lower tokens
    /// than it has seen is safe from paused holders.
    pub(crate) created: Revision,
    pub(crate) lease: LeaseId,
    /// The store's revisions when the contender joined the queue, and when it reached the front.
    pub(crate) joined: Revision,
    pub(crate) revision: Revision,
}

/// Guard for a pending request. If the last request for a key is dropped before it acquires the
/// lock, the key is deleted, provided that a pending request created the key.
struct QueueGuard {
    member: MemberHandle,
    key: Bytes,
}

impl QueueGuard {
    fn new(member: MemberHandle, key: Bytes) -> Self {
        let guard = Self { member, key };
        guard.update(|contender| contender.requests += 1);
        guard
    }

    fn update(&self, update: impl FnOnce(&mut Contender)) {
        update(
            self.member
                .contenders()
                .entry(self.key.clone())
                .or_default(),
        );
    }

    /// Puts the key with `lease` unless the key exists.
    async fn join(self, lease: LeaseId, value: Bytes) -> Result<Joined, Status> {
        let response = self
            .member
            .transact(Joined::transaction(&self.key, value, lease))
            .await?;
        let joined = Joined::from_response(response);
        if joined.existing.is_none() {
            self.update(|contender| contender.created = contender.created.max(joined.revision));
        }
        Ok(joined)
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        let mut contenders = self.member.contenders();
        let Entry::Occupied(mut contender) = contenders.entry(self.key.clone()) else {
            return;
        };
        contender.get_mut().requests -= 1;
        if contender.get().requests > 0 {
            return;
        }
        let Contender {
            created, served, ..
        } = contender.remove();
        // Keep the key if it has acquired the lock, or if no pending request created it.
        if created <= served {
            return;
        }
        // Delete as the server: the caller may have lost its permission since it joined.
        let member = self.member.on_behalf_of(Caller::Server);
        let key = self.key.clone();
        let leave = QueueKey {
            key: key.clone(),
            created,
        }
        .deletion();
        // Proposed while `contenders` is locked, so the deletion is applied before the next request
        // for this key.
        let deletion = member
            .node()
            .propose(member.command(Command::Transaction(leave)));
        drop(contenders);
        let retry = async move {
            let has_failed = match deletion.await {
                // Authentication was enabled in the meantime.
                Ok(result) => result.is_err(),
                Err(error) => !matches!(error, Error::Stopped { .. }),
            };
            if has_failed {
                sleep(RETRY_BACKOFF).await;
                // Dropping the new guard proposes the deletion again. If there are new requests for
                // the key, they take it over.
                QueueGuard::new(member, key)
                    .update(|contender| contender.created = contender.created.max(created));
            }
        };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(retry);
        }
    }
}

impl QueueReader for MemberHandle {
    type Error = Status;

    async fn read_local(&self, queue: &Queue) -> Result<LocalState, Status> {
        let contents = self.authorized_contents(&queue.range(), LOCAL).await?;
        Ok(LocalState {
            contents,
            watches: self.watches().clone(),
        })
    }

    async fn run_query(&self, contents: Contents, query: RangeQuery) -> Result<Selection, Status> {
        self.search(contents, query).await
    }

    async fn interrupted(&self) -> Status {
        availability::stopped(self.availability()).await;
        stopped()
    }
}

impl MemberHandle {
    /// Joins the queue `name` and waits until this contender is first. A retry with the same lease
    /// keeps its position.
    pub(crate) async fn contend(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Holder, Status> {
        let lease = if lease == 0 {
            self.grant().await?
        } else {
            LeaseId(lease)
        };
        let queue = Queue::new(name);
        let key = queue.key(lease, KeyFormat::PerLease);
        let guard = QueueGuard::new(self.clone(), key.clone());
        // Spawned, so that it survives a cancelled request and finds out whether there is a key to
        // delete.
        let joining =
            tokio::spawn(QueueGuard::new(self.clone(), key.clone()).join(lease, value.clone()));
        let joined = joining.await.map_err(|error| {
            Status::internal(format!("the task that joins the queue failed: {error}"))
        })?;
        let joined = joined?;
        let own = QueueKey {
            key,
            created: joined.created(),
        };
        if joined
            .existing
            .is_some_and(|existing| existing.value != value)
        {
            self.replace(&own, value, lease).await?;
        }
        let WaitOutcome::First(revision) = queue.wait_until_first(&own, self).await? else {
            return Err(Status::unknown("mutex: session is expired"));
        };
        guard.update(|contender| contender.served = own.created);
        Ok(Holder {
            key: own.key,
            created: own.created,
            lease,
            joined: joined.revision,
            revision,
        })
    }

    /// Grants the lease of a contender that has named no lease.
    async fn grant(&self) -> Result<LeaseId, Status> {
        match self
            .propose(Command::Grant {
                lease: None,
                ttl_seconds: LEASE_SECONDS,
            })
            .await?
        {
            Done::Granted { lease, .. } => Ok(lease),
            other => Err(unexpected_result(&other)),
        }
    }

    /// Replaces the value of the holder's key. Returns the revision, or `None` if that key no
    /// longer exists.
    pub(crate) async fn replace(
        &self,
        own: &QueueKey,
        value: Bytes,
        lease: LeaseId,
    ) -> Result<Option<Revision>, Status> {
        let replace = Transaction::new()
            .when(own.condition())
            .then(Put::new(own.key.clone(), value).lease(lease));
        let replaced = self.transact(replace).await?;
        Ok(replaced.succeeded.then_some(replaced.revision))
    }

    /// Returns the first key in the queue `name`, and the store's revision.
    pub(crate) async fn holder(
        &self,
        name: &[u8],
        level: quorate::ReadLevel,
    ) -> Result<(Option<KeyValue>, Revision), Status> {
        let queue = Queue::new(name);
        let contents = self.authorized_contents(&queue.range(), level).await?;
        let found = self.search(contents, queue.holder_query()).await?;
        Ok((
            found.pairs.first().map(|pair| (**pair).clone()),
            found.revision,
        ))
    }

    /// Waits for the next change in the queue `name`.
    pub(crate) async fn wait_for_queue_change(
        &self,
        name: &[u8],
        after: Revision,
    ) -> Result<(), Status> {
        let mut watch = self
            .watches()
            .watch(Queue::new(name).range(), Some(after.next()));
        tokio::select! {
            status = self.interrupted() => Err(status),
            // An error means that changes were compacted, and the caller reads the queue again
            // anyway.
            _ = watch.next() => Ok(()),
        }
    }
}
