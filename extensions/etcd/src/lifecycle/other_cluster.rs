//! [`watch`]: reports a peer in `--initial-cluster` that runs another cluster of this name.
//!
//! The transport lists only the members. So members that were each restored alone never connect.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::Node;
use quorate::health::{Condition, ProblemKind};
use quorate_etcd::State;
use quorate_lock::lock;
use tokio::time::sleep;

use super::roster::RosterProtocol;

/// Interval between two rounds of queries.
const INTERVAL: Duration = Duration::from_secs(2);

/// Asks the `peers` for their cluster whenever `node` is the only member. Never returns.
pub(super) async fn watch(node: Node<State>, protocol: RosterProtocol, peers: Vec<String>) {
    let condition = Arc::<Mutex<Option<Condition>>>::default();
    let reported = condition.clone();
    let _check = node.add_health_check(move |findings| {
        findings.conditions.extend(lock(&reported).clone());
    });
    loop {
        let found = find(&node, &protocol, &peers).await;
        *lock(&condition) = found;
        sleep(INTERVAL).await;
    }
}

async fn find(
    node: &Node<State>,
    protocol: &RosterProtocol,
    peers: &[String],
) -> Option<Condition> {
    if node.status().membership.members().count() != 1 {
        return None;
    }
    let roster = protocol.ask_any(peers).await.ok()?;
    let (own, other) = node.cluster_id().zip(roster.cluster_id)?;
    if own == other || roster.cluster != node.cluster().as_str() {
        return None;
    }
    let cause = format!(
        "a member in --initial-cluster belongs to another cluster of this name, and both clusters may accept writes: it has the cluster \
         ID {other}, and this cluster has {own}"
    );
    let remedy = "choose the cluster whose data to keep. Stop the members of the other cluster, save their data, and add them with \
                  `etcdctl member add` and empty data directories";
    Some(Condition::error(
        ProblemKind::ClusterMismatch,
        cause,
        remedy,
    ))
}
