//! Background tasks that advance time in an idle cluster, so that leases and tokens expire.

use std::time::Duration;

use coordination::{Command, Ticker};
use quorate::Error;
use tokio::time::{Instant, sleep};

use crate::member::{LOCAL, Member};

/// Maximum interval between ticks for token expiry. A token expires late by at most this duration, or 1/10 of its lifetime if that is less.
const TOKEN_TICK_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Proposes the elapsed time for leases until the node stops. The leader does this, and another member takes over if the leader does not.
pub(crate) async fn advance_lease_time(member: Member) {
    let (node, mut ticker, start) = (member.node(), Ticker::default(), Instant::now());
    while member.status().borrow().stopped.is_none() {
        let clock = member.read(LOCAL, |state| state.store.lease_clock()).await.unwrap_or_default();
        let Some(elapsed) = ticker.look(clock, start.elapsed(), leads(&member)) else {
            sleep(Ticker::EVERY).await;
            continue;
        };
        // Members of an earlier version use log time and need a tick. After other errors there is no leader, and lease time must not advance.
        if let Err(Error::Refused { .. }) = node.propose(elapsed.into()).await {
            let _ = node.propose(Command::Tick.into()).await;
        }
    }
}

/// Advances the log time, by which tokens expire, until the node stops.
pub(crate) async fn advance_token_time(member: Member) {
    let (mut last_tick, interval) =
        (Instant::now(), TOKEN_TICK_INTERVAL_MAX.min(member.token_lifetime() / 10));
    while member.status().borrow().stopped.is_none() {
        // Sleep only briefly, because this task keeps the node alive.
        sleep(Ticker::EVERY).await;
        if last_tick.elapsed() >= interval && leads(&member) && member.accounts().is_enabled() {
            last_tick = Instant::now();
            let _ = member.propose(Command::Tick).await;
        }
    }
}

/// Returns true if this member is the leader, or if no leader is known, as with a leaderless engine.
fn leads(member: &Member) -> bool {
    member.node().known_leader().is_none_or(|leader| leader == member.node().id())
}
