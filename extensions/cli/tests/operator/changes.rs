//! Tests of learners, address changes and forced removals.

use quorate::NodeId;
use quorate::local::LocalNetwork;
use quorate_tests::wait::eventually;

use crate::{cluster, cluster_on, endpoints, run_until};

#[tokio::test]
async fn learner_add_address_and_promote_succeed() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    for (change, output, listed) in [
        (
            "add 4 127.0.0.1:7004 --learner",
            "Node 4 is a learner.\n",
            "4     127.0.0.1:7004  no\n",
        ),
        (
            "address 4 127.0.0.1:7014",
            "The members reach node 4 at 127.0.0.1:7014.\n",
            "4     127.0.0.1:7014  no\n",
        ),
        (
            "promote 4",
            "Node 4 has a vote.\n",
            "4     127.0.0.1:7014  yes\n",
        ),
    ] {
        assert_eq!(
            run_until(&endpoints, change, output).await,
            (0, output.to_owned())
        );
        run_until(&endpoints, "members", listed).await;
    }
    for change in ["promote 9", "address 9 127.0.0.1:7009"] {
        let (code, refused) = run_until(&endpoints, change, "node 9").await;
        assert!(
            code == 1 && refused.contains("it did not happen"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn remove_voter_needed_for_majority_requires_force() {
    let network = LocalNetwork::new();
    let nodes = cluster_on(&network).await;
    network.isolate(3);
    let endpoints = endpoints(&nodes[..2]);
    let (nodes, listeners): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
    assert_eq!(
        run_until(&endpoints, "remove 2 --yes", "node 3 does not answer")
            .await
            .0,
        1
    );
    let (code, prompt) = run_until(
        &endpoints,
        "remove 2 --force",
        "the cluster will serve nothing",
    )
    .await;
    assert!(code == 1 && prompt.contains("add --yes"), "{prompt}");

    // Nothing commits until node 3 is back. Meanwhile the operator loses the connection.
    let disconnect = async {
        let has_begun = async || {
            nodes[..2]
                .iter()
                .all(|node| node.status().membership.is_joint())
        };
        eventually("the removal has begun", has_begun).await;
        drop(listeners);
    };
    let forced = run_until(
        &endpoints,
        "remove 2 --force --yes --json",
        r#""may_have_happened":true"#,
    );
    assert_eq!(tokio::join!(forced, disconnect).0.0, 1);
    network.heal();
    eventually("node 2 is removed", async || {
        !nodes[0].status().membership.contains(NodeId(2))
    })
    .await;
}
