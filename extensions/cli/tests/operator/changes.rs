//! Tests of learners, address changes and forced removals.

use quorate::{LocalNetwork, NodeId};

use crate::{cluster, cluster_on, endpoints, until, wait_for};

#[tokio::test]
async fn a_learner_is_added_moved_and_promoted() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    for (change, told, listed) in [
        ("add 4 127.0.0.1:7004 --learner", "Node 4 is a learner.\n", "4     127.0.0.1:7004  no\n"),
        (
            "address 4 127.0.0.1:7014",
            "The members reach node 4 at 127.0.0.1:7014.\n",
            "4     127.0.0.1:7014  no\n",
        ),
        ("promote 4", "Node 4 has a vote.\n", "4     127.0.0.1:7014  yes\n"),
    ] {
        assert_eq!(until(&endpoints, change, told).await, (0, told.to_owned()));
        until(&endpoints, "members", listed).await;
    }
    for change in ["promote 9", "address 9 127.0.0.1:7009"] {
        let (code, refused) = until(&endpoints, change, "node 9").await;
        assert!(code == 1 && refused.contains("it did not happen"), "{refused}");
    }
}

#[tokio::test]
async fn who_is_needed_for_a_majority_is_removed_by_force_alone() {
    let network = LocalNetwork::new();
    let nodes = cluster_on(&network).await;
    network.isolate(3);
    let endpoints = endpoints(&nodes[..2]);
    let (nodes, listeners): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
    assert_eq!(until(&endpoints, "remove 2 --yes", "node 3 does not answer").await.0, 1);
    let (code, asked) = until(&endpoints, "remove 2 --force", "the cluster will serve nothing").await;
    assert!(code == 1 && asked.contains("add --yes"), "{asked}");

    // Nothing commits until node 3 is back. Meanwhile the operator loses the connection.
    let cut = async {
        let has_begun = || nodes[..2].iter().all(|node| node.status().membership.is_joint());
        wait_for("the removal has begun", has_begun).await;
        drop(listeners);
    };
    let forced = until(&endpoints, "remove 2 --force --yes --json", r#""may_have_happened":true"#);
    assert_eq!(tokio::join!(forced, cut).0.0, 1);
    network.heal();
    wait_for("node 2 is removed", || !nodes[0].status().membership.contains(NodeId(2))).await;
}
