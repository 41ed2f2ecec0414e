//! The wait queues behind locks and elections. Each contender puts the key `NAME/LEASE`, and the oldest key holds the lock or leads.
//! Client libraries that implement locks themselves use the same keys, so they interoperate with these services.

use std::collections::hash_map::Entry;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use coordination::{
    Command, Condition, Delete, Direction, Done, KeyRange, KeyValue, LeaseId, OperationAnswer, OrderBy,
    Property, Put, RangeQuery, Relation, Revision, Transaction,
};
use quorate::Error;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tonic::Status;

use crate::accounts::Caller;
use crate::grpc::status::{stopped, unexpected_result};
use crate::grpc::to_i64;
use crate::member::availability;
use crate::member::contenders::Contender;
use crate::member::{LOCAL, Member};

/// TTL of the lease that is granted to a contender without a lease. The lease is not renewed.
const LEASE_SECONDS: u64 = 60;

/// Backoff before retrying the deletion of an abandoned key.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A contender that has acquired the lock or won the election.
pub(crate) struct Holder {
    pub(crate) key: Bytes,
    /// The fencing token, which grows from holder to holder. A resource that rejects lower tokens than it has seen is safe from paused holders.
    pub(crate) created: Revision,
    pub(crate) lease: LeaseId,
    /// The store's revisions when the contender joined the queue, and when it reached the front.
    pub(crate) joined: Revision,
    pub(crate) revision: Revision,
}

/// Guard for a pending request. If the last request for a key is dropped before it acquires the lock, the key is deleted, provided that
/// a pending request created the key.
struct QueueGuard {
    member: Member,
    key: Bytes,
}

impl QueueGuard {
    fn new(member: Member, key: Bytes) -> Self {
        let guard = Self { member, key };
        guard.update(|contender| contender.requests += 1);
        guard
    }

    fn update(&self, update: impl FnOnce(&mut Contender)) {
        update(self.member.contenders().entry(self.key.clone()).or_default());
    }

    /// Puts the key with `lease` unless the key exists. Returns the store's revision and the existing pair, if any.
    async fn join(self, lease: LeaseId, value: Bytes) -> Result<(Revision, Option<KeyValue>), Status> {
        let join = Transaction::new()
            .when(Condition::missing(self.key.clone()))
            .then(Put::new(self.key.clone(), value).lease(lease))
            .otherwise(RangeQuery::new(self.key.clone()));
        let joined = self.member.transact(join).await?;
        let existing = joined.answers.into_iter().find_map(|result| match result {
            OperationAnswer::Range(found) => found.pairs.into_iter().next(),
            _ => None,
        });
        if existing.is_none() {
            self.update(|contender| contender.created = contender.created.max(joined.revision));
        }
        Ok((joined.revision, existing))
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        let mut contenders = self.member.contenders();
        let Entry::Occupied(mut contender) = contenders.entry(self.key.clone()) else { return };
        contender.get_mut().requests -= 1;
        if contender.get().requests > 0 {
            return;
        }
        let Contender { created, served, .. } = contender.remove();
        // Keep the key if it has acquired the lock, or if no pending request created it.
        if created <= served {
            return;
        }
        // Delete as the server: the caller may have lost its permission since it joined.
        let (member, key) = (self.member.on_behalf_of(Caller::Server), self.key.clone());
        let leave = Transaction::new().when(created_at(&key, created)).then(Delete::new(key.clone()));
        // Proposed while `contenders` is locked, so the deletion is applied before the next request for this key.
        let deletion = member.node().propose(member.command(Command::Transaction(leave)));
        drop(contenders);
        let retry = async move {
            let has_failed = match deletion.await {
                // Authentication was enabled in the meantime.
                Ok(result) => result.is_err(),
                Err(error) => !matches!(error, Error::Stopped { .. }),
            };
            if has_failed {
                sleep(RETRY_BACKOFF).await;
                // Dropping the new guard proposes the deletion again. If there are new requests for the key, they take it over.
                QueueGuard::new(member, key)
                    .update(|contender| contender.created = contender.created.max(created));
            }
        };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(retry);
        }
    }
}

/// Returns the range of all keys in the queue `name`.
fn prefix(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

impl Member {
    /// Joins the queue `name` and waits until this contender is first. A retry with the same lease keeps its position.
    pub(crate) async fn contend(&self, name: &[u8], lease: i64, value: Bytes) -> Result<Holder, Status> {
        let lease = if lease == 0 { self.grant().await? } else { LeaseId(lease) };
        let key = Bytes::from([name, format!("/{lease}").as_bytes()].concat());
        let guard = QueueGuard::new(self.clone(), key.clone());
        // Spawned, so that it survives a cancelled request and finds out whether there is a key to delete.
        let joining = tokio::spawn(QueueGuard::new(self.clone(), key.clone()).join(lease, value.clone()));
        let joined = joining
            .await
            .map_err(|error| Status::internal(format!("the task that joins the queue failed: {error}")))?;
        let (joined, existing) = joined?;
        let created = existing.as_ref().map_or(joined, |existing| existing.create_revision);
        if existing.is_some_and(|existing| existing.value != value) {
            self.replace(&key, created, value, lease).await?;
        }
        let revision = self.wait_until_first(name, &key, created).await?;
        guard.update(|contender| contender.served = created);
        Ok(Holder { key, created, lease, joined, revision })
    }

    async fn grant(&self) -> Result<LeaseId, Status> {
        match self.propose(Command::Grant { lease: None, ttl_seconds: LEASE_SECONDS }).await? {
            Done::Granted { lease, .. } => Ok(lease),
            other => Err(unexpected_result(&other)),
        }
    }

    /// Waits until no older key is in the queue, and returns the store's revision.
    async fn wait_until_first(&self, name: &[u8], key: &[u8], created: Revision) -> Result<Revision, Status> {
        let ahead = RangeQuery::new(prefix(name))
            .created_within(Revision::ZERO, created.prev())
            .order(OrderBy::CreateRevision, Direction::Descending)
            .limit(1);
        loop {
            // This member has applied the key, and therefore all older keys.
            let contents = self.authorized_contents(&prefix(name), LOCAL).await?;
            if contents.get(key).is_none_or(|own| own.create_revision != created) {
                return Err(Status::unknown("mutex: session is expired"));
            }
            let found = self.search(contents, ahead.clone()).await?;
            let Some(predecessor) = found.pairs.into_iter().next() else { return Ok(found.revision) };
            self.wait_for_change(prefix(name), found.revision, |event| {
                event.is_delete && (event.now.key == predecessor.key || event.now.key == key)
            })
            .await?;
        }
    }

    /// Waits until an event in `range` after the revision `after` satisfies `is_match`, or may have done so.
    pub(crate) async fn wait_for_change(
        &self,
        range: KeyRange,
        after: Revision,
        is_match: impl Fn(&coordination::Event) -> bool,
    ) -> Result<(), Status> {
        let mut watch = self.watches().watch(range, Some(after.next()));
        let mut ended = pin!(availability::stopped(self.availability()));
        loop {
            tokio::select! {
                () = &mut ended => return Err(stopped()),
                changes = watch.next() => match changes {
                    Ok(changes) if !changes.events.iter().any(&is_match) => {}
                    // A compacted event may have been a match.
                    _ => return Ok(()),
                },
            }
        }
    }

    /// Replaces the value of the holder's key. Returns the revision, or `None` if that key no longer exists.
    pub(crate) async fn replace(
        &self,
        key: &Bytes,
        created: Revision,
        value: Bytes,
        lease: LeaseId,
    ) -> Result<Option<Revision>, Status> {
        let replace =
            Transaction::new().when(created_at(key, created)).then(Put::new(key.clone(), value).lease(lease));
        let replaced = self.transact(replace).await?;
        Ok(replaced.succeeded.then_some(replaced.revision))
    }

    /// Returns the first key in the queue `name`, and the store's revision.
    pub(crate) async fn holder(
        &self,
        name: &[u8],
        level: quorate::ReadLevel,
    ) -> Result<(Option<KeyValue>, Revision), Status> {
        let oldest =
            RangeQuery::new(prefix(name)).order(OrderBy::CreateRevision, Direction::Ascending).limit(1);
        let contents = self.authorized_contents(&prefix(name), level).await?;
        let found = self.search(contents, oldest).await?;
        Ok((found.pairs.first().map(|pair| (**pair).clone()), found.revision))
    }

    /// Waits for the next change in the queue `name`.
    pub(crate) async fn wait_for_queue_change(&self, name: &[u8], after: Revision) -> Result<(), Status> {
        self.wait_for_change(prefix(name), after, |_| true).await
    }
}

/// Returns the condition that `key` still has the creation revision `created`.
pub(crate) fn created_at(key: &Bytes, created: Revision) -> Condition {
    let created = Property::CreateRevision(to_i64(created.0));
    Condition::new(key.clone(), Relation::Equal, created)
}
