//! Lets time pass while nothing else happens, so that leases and tokens end.

use std::time::Duration;

use coordination::{Command, Ticker};
use quorate::Error;
use tokio::time::{Instant, sleep};

use crate::member::{LOCAL, Member};

/// Tokens end later by a tenth of their lifetime, and by so much at most.
const TOKENS_EVERY: Duration = Duration::from_secs(30);

/// Measures time for leases, as long as the node runs. The leader does it for all, and another member if it does not.
pub(crate) async fn keep_time_of_leases(member: Member) {
    let (node, mut ticker, start) = (member.node(), Ticker::default(), Instant::now());
    while member.status().borrow().stopped.is_none() {
        let clock = member.read(LOCAL, |state| state.store.lease_clock()).await.unwrap_or_default();
        let Some(elapsed) = ticker.look(clock, start.elapsed(), leads(&member)) else {
            sleep(Ticker::EVERY).await;
            continue;
        };
        // Members of an earlier version count log time. After other failures there is no leader, and then no time shall pass.
        if let Err(Error::Refused { .. }) = node.propose(elapsed.into()).await {
            let _ = node.propose(Command::Tick.into()).await;
        }
    }
}

/// Moves the log's time, by which tokens end, as long as the node runs.
pub(crate) async fn keep_time_of_tokens(member: Member) {
    let (mut last, every) = (Instant::now(), TOKENS_EVERY.min(member.token_lifetime() / 10));
    while member.status().borrow().stopped.is_none() {
        // Briefly: this task holds the node.
        sleep(Ticker::EVERY).await;
        if last.elapsed() >= every && leads(&member) && member.accounts().is_enabled() {
            last = Instant::now();
            let _ = member.propose(Command::Tick).await;
        }
    }
}

/// Without leaders, all members do.
fn leads(member: &Member) -> bool {
    member.node().known_leader().is_none_or(|leader| leader == member.node().id())
}
