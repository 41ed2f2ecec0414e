//! [`Lease`]: the client side of a lease. *Patterns of Distributed Systems*, "Lease".

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_consensus_api::{Clock, Time};
use quorate_node::SystemClock;
use tokio::select;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::coordination::LOCAL_READ;
use crate::mutation::mutated;
use crate::queue_head::QueueHead;
use crate::{
    Command, Coordination, Done, Error, Leadership, LeaseId, Lock, Put, Refusal, Revision, Store,
    Transaction,
};

/// Number of renewals that are sent per TTL.
pub(crate) const RENEWALS_PER_TTL: u32 = 3;
/// Longest sleep between checks for expiry. tokio's timers may pause while the machine is
/// suspended.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A lease that is renewed in the background until the last clone is dropped. See
/// [`Coordination::lease`].
///
/// **The holder considers the lease lost before the store deletes its keys.** The TTL counts from
/// the time at which a renewal was sent, on the local clock alone. A lost lease stays lost.
/// However, a paused process notices the loss only when it resumes, and its earlier requests may
/// arrive late. Protect important writes with a [fencing token](Lock::fencing_token).
#[derive(Clone, Debug)]
pub struct Lease {
    inner: Arc<LeaseInner>,
}

/// The state that all clones of a [`Lease`] share. Dropping it revokes the lease.
#[derive(Debug)]
struct LeaseInner {
    coordination: Coordination,
    id: LeaseId,
    clock: SystemClock,
    /// Local time until which the lease is certainly valid. [`Time::ZERO`] once the lease is lost.
    valid_until: Arc<watch::Sender<Time>>,
    renewal_task: JoinHandle<()>,
    /// The number for the next key that a lock or an election puts under this lease.
    queue_numbers: AtomicU64,
}

impl Lease {
    /// Grants a lease whose TTL is `ttl`, rounded up to whole seconds, and starts its renewals.
    pub(crate) async fn grant(coordination: Coordination, ttl: Duration) -> Result<Self, Error> {
        let clock = SystemClock::new();
        let ttl_seconds = ttl
            .as_secs()
            .saturating_add(u64::from(ttl.subsec_nanos() > 0));
        // Until `MEASURE` is applied, the store would expire this lease by wall clocks.
        while !coordination
            .node()
            .read_at(LOCAL_READ, Store::uses_monotonic_time)
            .await?
        {
            match coordination.execute(Command::MEASURE).await {
                Err(error) if !error.may_have_happened() => return Err(error),
                _ => {}
            }
        }
        let (sent_at, granted) = loop {
            let sent_at = clock.now();
            match coordination
                .execute(Command::Grant {
                    lease: None,
                    ttl_seconds,
                })
                .await
            {
                // Retry. If the grant was applied, that lease expires unused.
                Err(error) if error.may_have_happened() => {}
                granted => break (sent_at, granted?),
            }
        };
        let Done::Granted {
            lease: id,
            ttl_seconds,
            ..
        } = granted
        else {
            return Err(Error::unexpected_response());
        };
        let ttl = Duration::from_secs(ttl_seconds);
        let valid_until = Arc::new(watch::Sender::new(sent_at + ttl));
        let renewal_task = coordination.spawn(renew(
            coordination.clone(),
            id,
            ttl,
            clock,
            valid_until.clone(),
        ));
        let inner = LeaseInner {
            coordination,
            id,
            clock,
            valid_until,
            renewal_task,
            queue_numbers: AtomicU64::new(0),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Returns the lease ID.
    pub fn id(&self) -> LeaseId {
        self.inner.id
    }

    /// Puts a key attached to this lease, and returns the revision of the change.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, Error> {
        let put = Put::new(key, value).lease(self.id());
        Ok(self
            .coordination()
            .transaction(Transaction::new().then(put))
            .await?
            .revision)
    }

    /// Returns true if the lease may have ended, so that the holder must not rely on it.
    pub fn is_lost(&self) -> bool {
        let valid_until = self.inner.valid_until.borrow();
        self.inner.clock.now() >= *valid_until
    }

    /// Waits until the lease is lost.
    pub async fn lost(&self) {
        let mut changes = self.inner.valid_until.subscribe();
        while !self.is_lost() {
            let left = changes.borrow_and_update().since(self.inner.clock.now());
            select! {
                () = sleep(left.min(EXPIRY_CHECK_INTERVAL)) => {}
                // The sender is not dropped before this lease.
                _ = changes.changed() => {}
            }
        }
    }

    /// Revokes the lease and deletes its keys. Dropping the last clone revokes the lease in the
    /// background.
    pub async fn revoke(self) -> Result<(), Error> {
        self.inner.renewal_task.abort();
        self.inner.valid_until.send_replace(Time::ZERO);
        revoke(self.coordination(), self.id()).await
    }

    /// Acquires the lock `name` under this lease. See [`Coordination::lock`].
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<Lock, Error> {
        Ok(Lock::new(
            QueueHead::acquire(self, name.into(), Bytes::new()).await?,
        ))
    }

    /// Campaigns in the election `name` under this lease. See [`Coordination::elect`].
    pub async fn elect(
        &self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, Error> {
        Ok(Leadership::new(
            QueueHead::acquire(self, name.into(), value.into()).await?,
        ))
    }

    /// Returns a closure that checks whether the lease is lost, without keeping the lease alive.
    pub(crate) fn is_lost_check(&self) -> impl Fn() -> bool + Send + use<> {
        let clock = self.inner.clock;
        let valid_until = self.inner.valid_until.subscribe();
        move || clock.now() >= *valid_until.borrow()
    }

    pub(crate) fn coordination(&self) -> &Coordination {
        &self.inner.coordination
    }

    /// Returns a sequence number that makes each queue key of this lease unique.
    pub(crate) fn next_queue_number(&self) -> u64 {
        self.inner.queue_numbers.fetch_add(1, Ordering::Relaxed)
    }
}

impl Drop for LeaseInner {
    fn drop(&mut self) {
        self.renewal_task.abort();
        if self.valid_until.send_replace(Time::ZERO) > Time::ZERO {
            let coordination = self.coordination.clone();
            let id = self.id;
            // If the revocation fails, the lease expires after its TTL.
            self.coordination
                .spawn(async move { drop(revoke(&coordination, id).await) });
        }
    }
}

/// Revokes the lease `id`. Succeeds also if the lease has already ended.
async fn revoke(coordination: &Coordination, id: LeaseId) -> Result<(), Error> {
    match coordination.execute(Command::Revoke(id)).await {
        Ok(_) | Err(Error::Refused(Refusal::NoLease(_))) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the holder's new deadline after the response to a renewal that was sent at `sent_at`, or
/// [`Time::ZERO`] if the lease is lost. `valid_until` is the previous deadline. `renewed_ttl` is
/// the renewed TTL, or `None` if the store has ended the lease.
pub(crate) fn renewed_deadline(
    valid_until: Time,
    mut sent_at: Time,
    renewed_ttl: Option<Duration>,
    now: Time,
) -> Time {
    if mutated("lease/counted-from-the-answer") {
        sent_at = now;
    }
    match renewed_ttl {
        Some(ttl) if now < valid_until => valid_until.max(sent_at + ttl),
        _ => Time::ZERO,
    }
}

/// Renews the lease until it is lost.
async fn renew(
    coordination: Coordination,
    id: LeaseId,
    ttl: Duration,
    clock: SystemClock,
    valid_until: Arc<watch::Sender<Time>>,
) {
    let mut renewal_timer = interval(ttl / RENEWALS_PER_TTL);
    renewal_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    renewal_timer.tick().await; // the first tick is immediate
    // Renewals overlap, because a renewal that is in flight while there is no leader can block for
    // a long time.
    let mut renewals = FuturesUnordered::new();
    loop {
        select! {
            _ = renewal_timer.tick() => {
                let sent_at = clock.now();
                let renewal = coordination.execute(Command::Renew(vec![id]));
                renewals.push(async move { (sent_at, renewal.await) });
            }
            Some((sent_at, response)) = renewals.next() => {
                let Ok(Done::Renewed { ttls_seconds, .. }) = response else { continue };
                // A TTL of 0 means that the store has ended the lease.
                let renewed_ttl = (ttls_seconds != [0]).then_some(ttl);
                // Read the clock under the channel's lock, so that a lease that was observed as
                // lost stays lost.
                valid_until.send_modify(|until| {
                    *until = renewed_deadline(*until, sent_at, renewed_ttl, clock.now());
                });
            }
        }
        if clock.now() >= *valid_until.borrow() {
            valid_until.send_replace(Time::ZERO);
            // The store may still have the lease. Revoke it, so that waiters need not wait for its
            // expiry.
            let _ = revoke(&coordination, id).await;
            return;
        }
    }
}
