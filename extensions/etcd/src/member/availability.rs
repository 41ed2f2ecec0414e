//! [`Availability`]: whether a member can serve requests. Long-lived streams watch it to know when
//! to end.

use std::time::Duration;

use quorate::Status;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::timeout;

/// Whether a member can serve requests. Unlike the node's status it rarely changes, so thousands of
/// streams can watch it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Availability {
    /// The member has a leader, or has lacked a leader only briefly.
    Available,
    /// The member has lacked a leader for longer than `leaderless_max`.
    Leaderless,
    Stopped,
}

/// Spawns a task that derives the availability from the node's status. The member is `Leaderless`
/// after `leaderless_max` without a leader.
pub(crate) fn track(status: Receiver<Status>, leaderless_max: Duration) -> Receiver<Availability> {
    let (sender, receiver) = channel(Availability::Available);
    tokio::spawn(publish_changes(status, sender, leaderless_max));
    receiver
}

/// Waits until the node has stopped.
pub(crate) async fn stopped(mut availability: Receiver<Availability>) {
    // Drop the guard at once, because it locks the channel.
    let _ = availability
        .wait_for(|availability| *availability == Availability::Stopped)
        .await;
}

async fn publish_changes(
    mut status: Receiver<Status>,
    availability: Sender<Availability>,
    leaderless_max: Duration,
) {
    let publish = |now| availability.send_if_modified(|last| std::mem::replace(last, now) != now);
    let is_settled = |status: &Status| status.stopped.is_some() || has_leader(status);
    loop {
        let settled = timeout(leaderless_max, status.wait_for(is_settled)).await;
        match settled.map(|status| status.is_ok_and(|status| status.stopped.is_none())) {
            Ok(true) => publish(Availability::Available),
            Ok(false) => break,
            Err(_) => {
                publish(Availability::Leaderless);
                // The wait below would miss a leader that has appeared since the timeout.
                continue;
            }
        };
        // No change is missed, because `wait_for` checks the current value first.
        if status
            .wait_for(|status| status.stopped.is_some() || !has_leader(status))
            .await
            .is_err()
        {
            break;
        }
    }
    publish(Availability::Stopped);
}

/// Returns true if the member has a leader or, with a leaderless engine, reaches a majority.
pub(crate) fn has_leader(status: &Status) -> bool {
    status.why_no_leader().is_none()
}
