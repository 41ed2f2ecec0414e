//! [`Availability`]: whether a member can serve requests. Long-lived streams watch it to know when to end.

use std::time::Duration;

use quorate::Status;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::timeout;

/// Whether a member can serve requests. Unlike the node's status it rarely changes, so thousands of streams can watch it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Availability {
    /// The member has a leader, or has lacked a leader only briefly.
    Led,
    Leaderless,
    Stopped,
}

/// Spawns a task that derives the availability from the node's status. The member is `Leaderless` after `leaderless_max` without a leader.
pub(crate) fn of(status: Receiver<Status>, leaderless_max: Duration) -> Receiver<Availability> {
    let (sender, receiver) = channel(Availability::Led);
    tokio::spawn(follow(status, sender, leaderless_max));
    receiver
}

/// Waits until the node has stopped.
pub(crate) async fn stopped(mut standing: Receiver<Availability>) {
    // Drop the guard at once, because it locks the channel.
    let _ = standing.wait_for(|standing| *standing == Availability::Stopped).await;
}

async fn follow(mut status: Receiver<Status>, standing: Sender<Availability>, leaderless_max: Duration) {
    let publish = |now| standing.send_if_modified(|last| std::mem::replace(last, now) != now);
    let is_settled = |status: &Status| status.stopped.is_some() || has_leader(status);
    loop {
        let settled = timeout(leaderless_max, status.wait_for(is_settled)).await;
        match settled.map(|status| status.is_ok_and(|status| status.stopped.is_none())) {
            Ok(true) => publish(Availability::Led),
            Ok(false) => break,
            Err(_) => publish(Availability::Leaderless),
        };
        // No change is missed, because `wait_for` checks the current value first.
        if status.wait_for(|status| status.stopped.is_some() || !has_leader(status)).await.is_err() {
            break;
        }
    }
    publish(Availability::Stopped);
}

/// Returns true if the member has a leader or, with a leaderless engine, reaches a majority.
pub(crate) fn has_leader(status: &Status) -> bool {
    status.why_no_leader().is_none()
}
