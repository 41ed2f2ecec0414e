//! Background tasks that end leases, extend tokens, and advance time in an idle cluster.

use quorate::Error;
use quorate_coordination::{Command, Ticker};
use tokio::time::{Instant, sleep};

use crate::member::{LOCAL, MemberHandle};
use crate::server::takeover::Takeover;
use crate::state::{self, State};

/// Proposes the elapsed time for leases until the node stops. The leader does this, and another
/// member takes over if the leader does not.
pub(crate) async fn advance_lease_time(member: MemberHandle) {
    let node = member.node();
    let mut ticker = Ticker::default();
    let start = Instant::now();
    while member.status().borrow().stopped.is_none() {
        let clock = member
            .read(LOCAL, |state| state.store.lease_clock())
            .await
            .unwrap_or_default();
        let Some(elapsed) = ticker.look(clock, start.elapsed(), leads(&member)) else {
            sleep(Ticker::EVERY).await;
            continue;
        };
        // Until the version of measured time is agreed, leases use log time and need a tick. After
        // other errors there is no leader, and lease time must not advance.
        if let Err(Error::Refused { .. }) = node.propose(elapsed.into()).await {
            let _ = node.propose(Command::Tick.into()).await;
        }
    }
}

/// Ends each lease as soon as its TTL has passed, until the node stops. Until the version of
/// exact expiry is agreed, the lease clock alone ends leases.
pub(crate) async fn expire_leases(member: MemberHandle) {
    let mut takeover = Takeover::default();
    while member.status().borrow().stopped.is_none() {
        let is_extended = takeover.extend_leases(&member).await.is_ok();
        // The timer is polled twice, because `allows_expiry` may wait until an outage has ended.
        if due_expiry(&member).await.is_some()
            && is_extended
            && takeover.allows_expiry(&member).await
            && let Some(expire) = due_expiry(&member).await
            && member.node().propose(expire.into()).await.is_ok()
        {
            continue;
        }
        sleep(Ticker::EVERY).await;
    }
}

/// Polls the timer of leases. Returns the command that ends the expired leases, if there are any.
async fn due_expiry(member: &MemberHandle) -> Option<Command> {
    let read = |state: &State| state.has_limits().then(|| state.store.clone());
    // The copy of the store is dropped at once, because writes copy what they share with it.
    let store = member.read(LOCAL, read).await.unwrap_or_default()?;
    member.poll_lease_timer(&store, leads(member))
}

/// Extends the tokens in use, and advances the log time by which tokens expire, until the node
/// stops.
pub(crate) async fn advance_token_time(member: MemberHandle) {
    let mut last_tick = Instant::now();
    while member.status().borrow().stopped.is_none() {
        // Sleep only briefly, because this task keeps the node alive.
        sleep(Ticker::EVERY).await;
        if let Some(extension) = member.take_token_extension()
            && member.feeds().limits().is_enforced
        {
            // After a failure, the next use of each token retries.
            let _ = member
                .node()
                .propose(state::Command::ExtendTokens(extension))
                .await;
        }
        if last_tick.elapsed() >= member.token_step()
            && leads(&member)
            && member.accounts().is_enabled()
        {
            last_tick = Instant::now();
            let _ = member.propose(Command::Tick).await;
        }
    }
}

/// Returns true if this member is the leader, or if no leader is known, as with a leaderless
/// engine.
fn leads(member: &MemberHandle) -> bool {
    member
        .node()
        .known_leader()
        .is_none_or(|leader| leader == member.node().id())
}
