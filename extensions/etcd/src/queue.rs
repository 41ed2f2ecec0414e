//! Queues of keys, of which locks and elections are made. Each contender has a key under the name, which ends with its lease; the oldest one
//! holds the lock, or leads. Clients that build them of keys themselves use the same keys, so all meet.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use coordination::{
    Command, Condition, Delete, Direction, Done, KeyRange, KeyValue, LeaseId, OperationAnswer, OrderBy,
    Property, Put, RangeQuery, Relation, Revision, Transaction, TransactionAnswer,
};
use quorate::Error;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tonic::Status;

use crate::accounts::Caller;
use crate::kv::unexpected;
use crate::member::{LOCAL, Member, signed};
use crate::standing;
use crate::status::stopped;

/// A contender without a lease gets one of this length, which nobody renews.
const LEASE_SECONDS: u64 = 60;

/// The pause before a place is given up again, if that failed.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A contender whose turn has come.
pub(crate) struct Holder {
    pub(crate) key: Bytes,
    /// Grows from holder to holder. What refuses lower ones than it has seen is safe from those that were paused.
    pub(crate) created: Revision,
    pub(crate) lease: LeaseId,
    /// The store's revision when it joined the queue, and when its turn came.
    pub(crate) joined: Revision,
    pub(crate) revision: Revision,
}

/// The contenders whose requests this member is answering, by their keys.
pub(crate) type Contenders = Mutex<HashMap<Bytes, Contender>>;

/// All requests for one key: a client that left may have come back before its first request has ended.
#[derive(Default)]
pub(crate) struct Contender {
    requests: usize,
    /// When one of these requests created the key.
    created: Revision,
    /// When the key was created whose turn came.
    served: Revision,
}

/// One of these requests. When the last one ends before its turn, the key that they created is deleted.
struct Place {
    member: Member,
    key: Bytes,
}

impl Place {
    fn new(member: Member, key: Bytes) -> Self {
        let place = Self { member, key };
        place.update(|contender| contender.requests += 1);
        place
    }

    fn update(&self, update: impl FnOnce(&mut Contender)) {
        update(self.member.contenders().entry(self.key.clone()).or_default());
    }

    /// Puts the key with this lease, unless it is there. Returns the store's revision, and what was there.
    async fn join(self, lease: LeaseId, value: Bytes) -> Result<(Revision, Option<KeyValue>), Status> {
        let join = Transaction::new()
            .when(Condition::missing(self.key.clone()))
            .then(Put::new(self.key.clone(), value).lease(lease))
            .otherwise(RangeQuery::new(self.key.clone()));
        let joined = self.member.change(join).await?;
        let known = joined.answers.into_iter().find_map(|answer| match answer {
            OperationAnswer::Range(found) => found.pairs.into_iter().next(),
            _ => None,
        });
        if known.is_none() {
            self.update(|contender| contender.created = contender.created.max(joined.revision));
        }
        Ok((joined.revision, known))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut contenders = self.member.contenders();
        let Entry::Occupied(mut contender) = contenders.entry(self.key.clone()) else { return };
        contender.get_mut().requests -= 1;
        if contender.get().requests > 0 {
            return;
        }
        let Contender { created, served, .. } = contender.remove();
        if created <= served {
            return;
        }
        // The caller that joined may not be permitted to leave any more.
        let (member, key) = (self.member.on_behalf_of(Caller::Server), self.key.clone());
        let leave = Transaction::new().when(created_at(&key, created)).then(Delete::new(key.clone()));
        // Proposed before the next request for this key can begin, and so carried out before it.
        let left = member.node().propose(member.command(Command::Transaction(leave)));
        drop(contenders);
        let again = async move {
            let has_failed = match left.await {
                // Just now, accounts became needed.
                Ok(answer) => answer.is_err(),
                Err(error) => !matches!(error, Error::Stopped { .. }),
            };
            if has_failed {
                sleep(AGAIN_AFTER).await;
                // Dropped at once: so it is proposed again, unless there are new requests, which it is then left to.
                Place::new(member, key)
                    .update(|contender| contender.created = contender.created.max(created));
            }
        };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(again);
        }
    }
}

fn prefix(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

impl Member {
    pub(crate) async fn change(&self, transaction: Transaction) -> Result<TransactionAnswer, Status> {
        match self.propose(Command::Transaction(transaction)).await? {
            Done::Transaction(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Joins the queue of this name, and waits for its turn. With the same lease again, the place is the same.
    pub(crate) async fn contend(&self, name: &[u8], lease: i64, value: Bytes) -> Result<Holder, Status> {
        let lease = if lease == 0 { self.grant().await? } else { LeaseId(lease) };
        let key = Bytes::from([name, format!("/{lease}").as_bytes()].concat());
        let place = Place::new(self.clone(), key.clone());
        // If the client leaves meanwhile, the task goes on, and finds out whether there is a key to delete.
        let joining = tokio::spawn(Place::new(self.clone(), key.clone()).join(lease, value.clone()));
        let joined =
            joining.await.map_err(|error| Status::internal(format!("joining ended early: {error}")))?;
        let (joined, known) = joined?;
        let created = known.as_ref().map_or(joined, |known| known.create_revision);
        if known.is_some_and(|known| known.value != value) {
            self.replace(&key, created, value, lease).await?;
        }
        let revision = self.wait_for_turn(name, &key, created).await?;
        place.update(|contender| contender.served = created);
        Ok(Holder { key, created, lease, joined, revision })
    }

    async fn grant(&self) -> Result<LeaseId, Status> {
        match self.propose(Command::Grant { lease: None, ttl_seconds: LEASE_SECONDS }).await? {
            Done::Granted { lease, .. } => Ok(lease),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the store's revision once nobody is ahead.
    async fn wait_for_turn(&self, name: &[u8], key: &[u8], created: Revision) -> Result<Revision, Status> {
        let ahead = RangeQuery::new(prefix(name))
            .created_within(Revision::ZERO, created.prev())
            .order(OrderBy::CreateRevision, Direction::Descending)
            .limit(1);
        loop {
            // This member has applied the key, and with it all that are older.
            let contents = self.readable(&prefix(name), LOCAL).await?;
            if contents.get(key).is_none_or(|own| own.create_revision != created) {
                return Err(Status::unknown("mutex: session is expired"));
            }
            let found = self.search(contents, ahead.clone()).await?;
            let Some(next) = found.pairs.into_iter().next() else { return Ok(found.revision) };
            self.wait_for_change(prefix(name), found.revision, |event| {
                event.is_delete && (event.now.key == next.key || event.now.key == key)
            })
            .await?;
        }
    }

    /// Waits until such a change was made after this revision, or may have been.
    pub(crate) async fn wait_for_change(
        &self,
        range: KeyRange,
        after: Revision,
        is_such: impl Fn(&coordination::Event) -> bool,
    ) -> Result<(), Status> {
        let mut watch = self.watches().watch(range, Some(after.next()));
        let mut ended = pin!(standing::stopped(self.standing()));
        loop {
            tokio::select! {
                () = &mut ended => return Err(stopped()),
                changes = watch.next() => match changes {
                    Ok(changes) if !changes.events.iter().any(&is_such) => {}
                    // What was compacted may have been it.
                    _ => return Ok(()),
                },
            }
        }
    }

    /// Gives the holder's key another value. Returns the revision, or `None` if it holds no more.
    pub(crate) async fn replace(
        &self,
        key: &Bytes,
        created: Revision,
        value: Bytes,
        lease: LeaseId,
    ) -> Result<Option<Revision>, Status> {
        let replace =
            Transaction::new().when(created_at(key, created)).then(Put::new(key.clone(), value).lease(lease));
        let replaced = self.change(replace).await?;
        Ok(replaced.succeeded.then_some(replaced.revision))
    }

    /// The key of the one whose turn it is, and the store's revision.
    pub(crate) async fn holder(
        &self,
        name: &[u8],
        level: quorate::ReadLevel,
    ) -> Result<(Option<KeyValue>, Revision), Status> {
        let oldest =
            RangeQuery::new(prefix(name)).order(OrderBy::CreateRevision, Direction::Ascending).limit(1);
        let contents = self.readable(&prefix(name), level).await?;
        let found = self.search(contents, oldest).await?;
        Ok((found.pairs.first().map(|pair| (**pair).clone()), found.revision))
    }

    /// Waits for the next change in the queue of this name.
    pub(crate) async fn queue_changes(&self, name: &[u8], after: Revision) -> Result<(), Status> {
        self.wait_for_change(prefix(name), after, |_| true).await
    }
}

/// The key is still the one that was created then.
pub(crate) fn created_at(key: &Bytes, created: Revision) -> Condition {
    let created = Property::CreateRevision(signed(created.0));
    Condition::new(key.clone(), Relation::Equal, created)
}
