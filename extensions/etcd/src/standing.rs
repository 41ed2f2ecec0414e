//! [`Availability`]: whether a member can serve. Streams that last end by it.

use std::time::Duration;

use quorate::Status;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::timeout;

/// Whether a member can serve. It changes seldom, unlike a node's status, so that thousands of streams can follow it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Availability {
    /// It has a leader, or misses one only briefly.
    Led,
    Leaderless,
    Stopped,
}

/// Derives the standing from the node's status, as long as the node runs. It may be without a leader for so long.
pub(crate) fn of(status: Receiver<Status>, leaderless_max: Duration) -> Receiver<Availability> {
    let (sender, receiver) = channel(Availability::Led);
    tokio::spawn(follow(status, sender, leaderless_max));
    receiver
}

/// Waits until the node has stopped.
pub(crate) async fn stopped(mut standing: Receiver<Availability>) {
    // Dropped at once: it would lock the standing.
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
        // Nothing can be missed: either state is looked at again.
        if status.wait_for(|status| status.stopped.is_some() || !has_leader(status)).await.is_err() {
            break;
        }
    }
    publish(Availability::Stopped);
}

/// Whether the member has a leader; without leaders, whether it reaches a majority.
pub(crate) fn has_leader(status: &Status) -> bool {
    status.why_no_leader().is_none()
}
