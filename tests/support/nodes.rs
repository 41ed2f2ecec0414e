//! Waiting for what a node shows in its status.

use quorate::{Node, StateMachine, Status};

use crate::wait::eventually;

/// Waits for a warning of `node` that contains `fragment`, and returns the warning.
pub async fn wait_for_warning<S: StateMachine>(node: &Node<S>, fragment: &str) -> String {
    let find = async || {
        node.status()
            .warnings
            .into_iter()
            .find(|note| note.contains(fragment))
    };
    eventually(fragment, find).await
}

/// Waits until `nodes` have agreed on the version that they run. Leaderless Paxos serves before
/// that, but cannot replace a disk that is lost so early.
pub async fn wait_for_agreed_version<S: StateMachine>(nodes: impl IntoIterator<Item = &Node<S>>) {
    for node in nodes {
        eventually("the version is agreed", async || {
            let upgrade = node.upgrade();
            upgrade.agreed == upgrade.own
        })
        .await;
    }
}

/// Waits until `node` has stopped, and returns its status.
pub async fn wait_until_stopped<S: StateMachine>(node: &Node<S>) -> Status {
    let stopped = async || Some(node.status()).filter(|status| status.stopped.is_some());
    eventually("the node stops", stopped).await
}
