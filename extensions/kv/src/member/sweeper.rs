//! [`sweep`]: removes expired keys while no client writes. Log time does not advance then, except by an entry.

use std::time::Duration;

use bytes::Bytes;
use quorate::{Index, LogTime, Node, ReadLevel, Role, Status};
use tokio::time::sleep;

use crate::clock::wall_time;
use crate::command::{Query, Step};
use crate::store::Store;

/// How patient a sweeper is.
#[derive(Clone, Copy, Debug)]
pub struct SweepTiming {
    /// How often it looks. That costs nothing that others would notice.
    every: Duration,
    /// So long a key may have ended before an entry is written for it.
    due_millis: u64,
}

impl SweepTiming {
    /// An entry clears away all that ended meanwhile: a service at rest writes a few in a minute at most.
    pub const USUAL: Self = Self { every: Duration::from_secs(10), due_millis: 60_000 };
}

/// Sees to it for as long as the node runs.
pub async fn sweep(node: Node<Store>, timing: SweepTiming) {
    loop {
        sleep(timing.every).await;
        let Some(before) = turn(&node.status()) else { continue };
        let due = LogTime(wall_time().0.saturating_sub(timing.due_millis * (before + 1)));
        let mut first = first_to_end(&node, due).await;
        while first.is_some() && node.propose(Step::Query(Query::Count).into()).await.is_ok() {
            let next = first_to_end(&node, wall_time()).await;
            // The log's time may still be before the expiry: then a later sweep removes the key.
            first = next.filter(|next| first.as_ref() != Some(next));
        }
    }
}

/// How many members come before this one. The leader sweeps; without a leader, the first member does.
fn turn(status: &Status) -> Option<u64> {
    match status.role {
        Role::Leader => Some(0),
        Role::Peer => status.membership.members().position(|id| id == status.node).map(|place| place as u64),
        _ => None,
    }
}

/// The key that ended first, if that was by `due`.
async fn first_to_end(node: &Node<Store>, due: LogTime) -> Option<(LogTime, Bytes)> {
    let first = node.read_at(ReadLevel::AtLeast(Index::ZERO), Store::first_to_end).await;
    first.ok().flatten().filter(|(end, _)| *end <= due)
}

#[cfg(test)]
mod tests {
    use tokio::spawn;
    use tokio::time::timeout;

    use super::*;
    use crate::command::{Condition, Lifetime, Set, SetAnswer};

    fn short_lived(key: &'static str) -> Step {
        let (condition, lifetime, answer) = (Condition::Always, Lifetime::Millis(1), SetAnswer::Done);
        Step::Set(Set { key: key.into(), value: "v".into(), condition, lifetime, answer })
    }

    #[tokio::test]
    async fn every_member_removes_expired_keys_while_no_client_writes() {
        let nodes: [Node<Store>; 3] =
            quorate::local::cluster(Store::default).expect("a cluster in this process");
        for key in ["a", "b"] {
            nodes[1].propose(short_lived(key).into()).await.expect("a healthy cluster");
        }
        let timing = SweepTiming { every: Duration::from_millis(5), due_millis: 0 };
        nodes.iter().for_each(|node| drop(spawn(sweep(node.clone(), timing))));
        let held = |node: Node<Store>| async move {
            while node.read_at(ReadLevel::AtLeast(Index::ZERO), |store| store.keys.len()).await != Ok(0) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        for node in nodes {
            timeout(Duration::from_secs(60), held(node)).await.expect("it is cleared away");
        }
    }
}
