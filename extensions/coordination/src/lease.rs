//! [`Lease`]: keys that last as long as their owner. *Patterns of Distributed Systems*, "Lease".

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Clock, Time};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use node::SystemClock;
use tokio::select;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::coordination::HERE;
use crate::mutation::mutated;
use crate::queue::Place;
use crate::{
    Command, Coordination, Done, Error, Leadership, LeaseId, Lock, Put, Refusal, Revision, Store, Transaction,
};

/// How many renewals are asked for while a lease lasts.
pub(crate) const RENEWALS: u32 = 3;
/// The clock of timers may pause while the machine sleeps, so a longer wait is parted.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A lease that is renewed in the background until the last clone is dropped. See [`Coordination::lease`].
///
/// **It is lost here before its keys are deleted.** It counts from when a renewal was asked for, and by the clock of this machine alone. Once
/// lost it stays lost. Still, a process that was paused learns of it only when it goes on, and what it sent may arrive late. So guard what
/// matters with a [fencing token](Lock::fencing_token).
#[derive(Clone, Debug)]
pub struct Lease {
    held: Arc<Held>,
}

#[derive(Debug)]
struct Held {
    coordination: Coordination,
    id: LeaseId,
    clock: SystemClock,
    /// Until when it certainly lasts. [`Time::ZERO`] once it was lost.
    until: Arc<watch::Sender<Time>>,
    renewing: JoinHandle<()>,
    places: AtomicU64,
}

impl Lease {
    pub(crate) async fn take(coordination: Coordination, ttl: Duration) -> Result<Self, Error> {
        let (clock, ttl_seconds) =
            (SystemClock::new(), ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0)));
        // Until a member measures time, the store would count this lease by wall clocks.
        while !coordination.node().read_at(HERE, Store::measures_time).await? {
            match coordination.execute(Command::MEASURE).await {
                Err(error) if !error.may_have_happened() => return Err(error),
                _ => {}
            }
        }
        let (asked, granted) = loop {
            let asked = clock.now();
            match coordination.execute(Command::Grant { lease: None, ttl_seconds }).await {
                // If there is a lease now, it ends by itself.
                Err(error) if error.may_have_happened() => {}
                granted => break (asked, granted?),
            }
        };
        let Done::Granted { lease: id, ttl_seconds, .. } = granted else {
            return Err(Error::foreign_answer());
        };
        let ttl = Duration::from_secs(ttl_seconds);
        let until = Arc::new(watch::Sender::new(asked + ttl));
        let renewing = coordination.spawn(renew(coordination.clone(), id, ttl, clock, until.clone()));
        let held = Held { coordination, id, clock, until, renewing, places: AtomicU64::new(0) };
        Ok(Self { held: Arc::new(held) })
    }

    /// Its number.
    pub fn id(&self) -> LeaseId {
        self.held.id
    }

    /// Gives a key a value that lasts as long as this lease.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Revision, Error> {
        let put = Put::new(key, value).lease(self.id());
        Ok(self.coordination().transaction(Transaction::new().then(put)).await?.revision)
    }

    /// Whether it can no longer be relied on.
    pub fn is_lost(&self) -> bool {
        let until = self.held.until.borrow();
        self.held.clock.now() >= *until
    }

    /// Waits until it is lost.
    pub async fn lost(&self) {
        let mut changes = self.held.until.subscribe();
        while !self.is_lost() {
            let left = changes.borrow_and_update().since(self.held.clock.now());
            select! {
                () = sleep(left.min(LOOK_EVERY)) => {}
                // The sender is not dropped before this lease.
                _ = changes.changed() => {}
            }
        }
    }

    /// Ends it, and deletes its keys. Dropping the last clone does the same in the background.
    pub async fn revoke(self) -> Result<(), Error> {
        self.held.renewing.abort();
        self.held.until.send_replace(Time::ZERO);
        revoke(self.coordination(), self.id()).await
    }

    /// As [`Coordination::lock`], with this lease.
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<Lock, Error> {
        Ok(Lock::new(Place::take(self, name.into(), Bytes::new()).await?))
    }

    /// As [`Coordination::elect`], with this lease.
    pub async fn elect(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Leadership, Error> {
        Ok(Leadership::new(Place::take(self, name.into(), value.into()).await?))
    }

    /// Tells whether it is over, without keeping it.
    pub(crate) fn is_over(&self) -> impl Fn() -> bool + Send + use<> {
        let (clock, until) = (self.held.clock, self.held.until.subscribe());
        move || clock.now() >= *until.borrow()
    }

    pub(crate) fn coordination(&self) -> &Coordination {
        &self.held.coordination
    }

    /// Counts the places in queues that were asked for.
    pub(crate) fn next_place(&self) -> u64 {
        self.held.places.fetch_add(1, Ordering::Relaxed)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.renewing.abort();
        if self.until.send_replace(Time::ZERO) > Time::ZERO {
            let (coordination, id) = (self.coordination.clone(), self.id);
            // If this fails the lease ends by itself.
            self.coordination.spawn(async move { drop(revoke(&coordination, id).await) });
        }
    }
}

async fn revoke(coordination: &Coordination, id: LeaseId) -> Result<(), Error> {
    match coordination.execute(Command::Revoke(id)).await {
        Ok(_) | Err(Error::Refused(Refusal::NoLease(_))) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Until when a holder relies on its lease, now that the renewal which it has `asked` for is answered: the lease `lasts` so long, or has
/// ended. [`Time::ZERO`] if it is lost.
pub(crate) fn held_until(until: Time, mut asked: Time, lasts: Option<Duration>, now: Time) -> Time {
    if mutated("lease/counted-from-the-answer") {
        asked = now;
    }
    lasts.filter(|_| now < until).map_or(Time::ZERO, |lasts| until.max(asked + lasts))
}

/// Renews the lease until it is lost.
async fn renew(
    coordination: Coordination,
    id: LeaseId,
    ttl: Duration,
    clock: SystemClock,
    until: Arc<watch::Sender<Time>>,
) {
    let mut due = interval(ttl / RENEWALS);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    due.tick().await; // at once
    // Each is asked for although the one before is still under way: without a leader that one waits for long.
    let mut renewals = FuturesUnordered::new();
    loop {
        select! {
            _ = due.tick() => {
                let (asked, renewal) = (clock.now(), coordination.execute(Command::Renew(vec![id])));
                renewals.push(async move { (asked, renewal.await) });
            }
            Some((asked, answer)) = renewals.next() => {
                let Ok(Done::Renewed { ttls_seconds, .. }) = answer else { continue };
                let lasts = (ttls_seconds != [0]).then_some(ttl);
                // The clock is read while nobody else looks, so that a lease which was lost stays lost.
                until.send_modify(|until| *until = held_until(*until, asked, lasts, clock.now()));
            }
        }
        if clock.now() >= *until.borrow() {
            until.send_replace(Time::ZERO);
            // The store may still have it: others need not wait for its end.
            let _ = revoke(&coordination, id).await;
            return;
        }
    }
}
