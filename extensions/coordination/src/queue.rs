//! [`Place`]: a place in the queue for a lock or a leadership. Whose key was created first has its turn, as with etcd's clients.

use std::time::Duration;

use bytes::Bytes;
use consensus_api::Error as NodeError;
use tokio::select;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::coordination::{HERE, queue_of};
use crate::{
    Condition, Contents, Coordination, Direction, Error, KeyRange, Lease, LeaseId, OperationAnswer, OrderBy,
    Property, Put, RangeQuery, Relation, Revision, Subscription, Transaction, TransactionAnswer, Watches,
};

/// A place in a queue whose turn it is. Dropping it, or the future that waits for it, gives it up.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) lease: Lease,
    key: Bytes,
    /// When the key was created: the fencing token.
    pub(crate) created: Revision,
    /// Gives the place up when it is dropped.
    stays: oneshot::Sender<()>,
    left: JoinHandle<Result<(), Error>>,
}

/// A pause before a request that failed is repeated.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
const RUNTIME_GONE: Error =
    Error::Node(NodeError::OutcomeUnknown { reason: "the runtime stops, and with it all that waits" });

impl Place {
    /// Queues up, and waits for its turn.
    pub(crate) async fn take(lease: &Lease, name: Bytes, value: Bytes) -> Result<Self, Error> {
        let queue = queue_of(&name);
        let own = format!("{}.{}", lease.id(), lease.next_place());
        let key = Bytes::from([&queue[..], own.as_bytes()].concat());
        let (stays, leaves) = oneshot::channel();
        let (entered, enters) = oneshot::channel();
        let coordination = lease.coordination();
        let put = Entry { key: key.clone(), value, lease: lease.id() };
        let left = coordination.spawn(occupy(coordination.clone(), put, entered, leaves, lease.is_over()));
        let created = enters.await.unwrap_or(Err(RUNTIME_GONE))?;
        let place = Self { lease: lease.clone(), key, created, stays, left };
        place.wait_for_turn(KeyRange::prefix(queue)).await?;
        Ok(place)
    }

    /// What this member has applied suffices: no key ever comes before one that is there.
    async fn wait_for_turn(&self, queue: KeyRange) -> Result<(), Error> {
        loop {
            let (contents, watches) = self.coordination().applied(HERE).await?;
            if self.is_lost_in(&contents) {
                return Err(self.lost_error());
            }
            let earlier = RangeQuery::new(queue.clone()).created_within(Revision::ZERO, self.created.prev());
            let earlier = earlier.order(OrderBy::CreateRevision, Direction::Descending).limit(1);
            let Some(before) = contents.range(&earlier)?.pairs.pop() else { return Ok(()) };
            select! {
                () = self.lease.lost() => {}
                deleted = until_deleted(self.coordination(), &watches, before.key, contents.revision()) => deleted?,
            }
        }
    }

    pub(crate) fn coordination(&self) -> &Coordination {
        self.lease.coordination()
    }

    fn is_lost_in(&self, contents: &Contents) -> bool {
        let key = contents.get(&self.key).filter(|pair| pair.create_revision == self.created);
        key.is_none() || self.lease.is_lost()
    }

    fn lost_error(&self) -> Error {
        Error::Lost { key: String::from_utf8_lossy(&self.key).into_owned() }
    }

    /// Waits until the lease is lost, the key was deleted by someone else, or the node has stopped.
    pub(crate) async fn lost(&self) {
        let deleted = async {
            while let Ok((contents, watches)) = self.coordination().applied(HERE).await
                && !self.is_lost_in(&contents)
                && until_deleted(self.coordination(), &watches, self.key.clone(), contents.revision())
                    .await
                    .is_ok()
            {}
        };
        select! {
            () = self.lease.lost() => {}
            () = deleted => {}
        }
    }

    /// Holds as long as the place does.
    pub(crate) fn condition(&self) -> Condition {
        let created = i64::try_from(self.created.0).unwrap_or(i64::MAX);
        Condition::new(self.key.clone(), Relation::Equal, Property::CreateRevision(created))
    }

    /// Carries out a transaction if this place is still held.
    pub(crate) async fn transaction(&self, inner: Transaction) -> Result<TransactionAnswer, Error> {
        let guarded = Transaction::new().when(self.condition()).then_transaction(inner);
        let TransactionAnswer { revision, succeeded, answers } =
            self.coordination().transaction(guarded).await?;
        if !succeeded {
            return Err(self.lost_error());
        }
        let mut answers = answers.into_iter();
        match answers.next() {
            Some(OperationAnswer::Transaction { succeeded, .. }) => {
                Ok(TransactionAnswer { revision, succeeded, answers: answers.collect() })
            }
            _ => Err(Error::foreign_answer()),
        }
    }

    pub(crate) async fn proclaim(&self, value: Bytes) -> Result<(), Error> {
        let put = Put::new(self.key.clone(), value).keep_lease();
        self.transaction(Transaction::new().then(put)).await.map(drop)
    }

    /// Gives the place up, and returns once the next one can have its turn.
    pub(crate) async fn leave(self) -> Result<(), Error> {
        drop(self.stays);
        self.left.await.unwrap_or(Err(RUNTIME_GONE))
    }
}

/// Waits until this key is deleted after that revision. It may return earlier: the caller looks again.
async fn until_deleted(
    coordination: &Coordination,
    watches: &Watches,
    key: Bytes,
    since: Revision,
) -> Result<(), Error> {
    let mut changes = Subscription::new(coordination.clone(), watches.watch(key, Some(since.next())));
    loop {
        match changes.next().await {
            Ok(changes) if changes.events.iter().all(|event| !event.is_delete) => {}
            Ok(_) | Err(Error::Refused(_)) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// What represents a place in the queue.
struct Entry {
    key: Bytes,
    value: Bytes,
    lease: LeaseId,
}

/// Puts the key, and deletes it once its place is given up. One task does both, so that a place given up early leaves no key behind.
async fn occupy(
    coordination: Coordination,
    entry: Entry,
    entered: oneshot::Sender<Result<Revision, Error>>,
    leaves: oneshot::Receiver<()>,
    is_over: impl Fn() -> bool,
) -> Result<(), Error> {
    let created = entry.enter(&coordination).await;
    let is_there = created.is_ok();
    let _ = entered.send(created);
    if !is_there {
        return Ok(());
    }
    let _ = leaves.await;
    loop {
        match coordination.delete(entry.key.clone()).await {
            // As long as the lease lives, the key would keep others waiting.
            Err(Error::Node(error)) if !is_over() && !matches!(error, NodeError::Stopped { .. }) => {
                sleep(AGAIN_AFTER).await;
            }
            deleted => return deleted.map(drop),
        }
    }
}

impl Entry {
    /// Puts the key, and returns when it was created. Nobody else uses this key, so it tells whether a lost answer was a success.
    async fn enter(&self, coordination: &Coordination) -> Result<Revision, Error> {
        let put = Put::new(self.key.clone(), self.value.clone()).lease(self.lease);
        let enter = Transaction::new().when(Condition::missing(self.key.clone())).then(put);
        let enter = enter.otherwise(RangeQuery::new(self.key.clone()));
        loop {
            let answer = match coordination.transaction(enter.clone()).await {
                Err(error) if error.may_have_happened() => continue,
                answer => answer?,
            };
            return Ok(match answer.answers.first() {
                Some(OperationAnswer::Range(found)) => {
                    found.pairs.first().map_or(answer.revision, |pair| pair.create_revision)
                }
                _ => answer.revision,
            });
        }
    }
}
