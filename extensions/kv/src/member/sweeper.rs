//! [`sweep`]: removes expired keys from an idle cluster. Only a log entry advances log time, so the sweeper proposes entries.

use std::time::Duration;

use bytes::Bytes;
use quorate::machine::{Index, LogTime};
use quorate::runtime::Role;
use quorate::{Node, ReadLevel, Status};
use tokio::time::sleep;

use crate::clock::wall_time;
use crate::state::command::{Query, Step};
use crate::state::store::Store;

/// The timing of the sweeper.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SweepTiming {
    /// Interval between checks. A check is a cheap local read.
    interval: Duration,
    /// Time in milliseconds for which a key may be expired before the sweeper proposes an entry.
    due_millis: u64,
}

impl SweepTiming {
    /// A sweep removes all keys that have expired by then, so an idle cluster writes at most a few entries per minute.
    pub(crate) const DEFAULT: Self = Self { interval: Duration::from_secs(10), due_millis: 60_000 };
}

/// Removes expired keys periodically. Never returns.
pub(crate) async fn sweep(node: Node<Store>, timing: SweepTiming) {
    loop {
        sleep(timing.interval).await;
        let Some(rank) = sweep_rank(&node.status()) else { continue };
        let due = LogTime(wall_time().0.saturating_sub(timing.due_millis * (rank + 1)));
        let mut first = next_expiry(&node, due).await;
        while first.is_some() && node.propose(Step::Query(Query::Count).into()).await.is_ok() {
            let next = next_expiry(&node, wall_time()).await;
            // Stop if there was no progress. Log time may still be before the expiry time, and a later sweep removes the key then.
            first = next.filter(|next| first.as_ref() != Some(next));
        }
    }
}

/// Returns the number of members that sweep before this member, or `None` if this member does not sweep.
/// The leader sweeps. With a leaderless engine, each member waits longer than the member before it.
fn sweep_rank(status: &Status) -> Option<u64> {
    match status.role {
        Role::Leader => Some(0),
        Role::Peer => {
            status.membership.members().position(|id| id == status.node).map(|position| position as u64)
        }
        _ => None,
    }
}

/// Returns the earliest expiry time and its key, if that time is at or before `due`.
async fn next_expiry(node: &Node<Store>, due: LogTime) -> Option<(LogTime, Bytes)> {
    let first = node.read_at(ReadLevel::AtLeast(Index::ZERO), Store::next_expiry).await;
    first.ok().flatten().filter(|(end, _)| *end <= due)
}

#[cfg(test)]
mod tests {
    use tokio::spawn;
    use tokio::time::timeout;

    use super::*;
    use crate::state::command::{Condition, Lifetime, Set, SetAnswer};

    fn short_lived(key: &'static str) -> Step {
        let (condition, lifetime, answer) = (Condition::Always, Lifetime::Millis(1), SetAnswer::Done);
        Step::Set(Set { key: key.into(), value: "v".into(), condition, lifetime, answer })
    }

    #[tokio::test]
    async fn sweep_idle_cluster_removes_expired_keys_everywhere() {
        let nodes: [Node<Store>; 3] =
            quorate::local::cluster(Store::default).expect("a cluster in this process");
        for key in ["a", "b"] {
            nodes[1].propose(short_lived(key).into()).await.expect("a healthy cluster");
        }
        let timing = SweepTiming { interval: Duration::from_millis(5), due_millis: 0 };
        nodes.iter().for_each(|node| drop(spawn(sweep(node.clone(), timing))));
        let wait_until_empty = |node: Node<Store>| async move {
            while node.read_at(ReadLevel::AtLeast(Index::ZERO), |store| store.keys.len()).await != Ok(0) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        for node in nodes {
            timeout(Duration::from_secs(60), wait_until_empty(node))
                .await
                .expect("the expired keys are removed");
        }
    }
}
