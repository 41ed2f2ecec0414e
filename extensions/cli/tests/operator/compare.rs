//! Tests of `quorate compare`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::disk::OnDisk;
use quorate::{
    ApplyContext, ClientListener, Node, NodeConfig, Queryable, Raft, StateMachine,
    snapshot_with_serde,
};
use quorate_tests::ClusterSetup;
use quorate_tests::jobs::{Command, DiskJobs, Probe};
use quorate_tests::nodes::wait_until_stopped;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::{SECRET, quorate, run_until};

/// A state in hash order, without a digest. A replica with `is_faulty` applies negative commands
/// differently.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counts {
    counts: HashMap<i64, u64>,
    #[serde(skip)]
    is_faulty: bool,
}

impl StateMachine for Counts {
    type Command = i64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, key: i64) {
        *self.counts.entry(key).or_default() += 1 + u64::from(self.is_faulty && key < 0);
    }

    snapshot_with_serde!();
}

impl Queryable for Counts {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

async fn listen<S: Queryable>(nodes: &[Node<S>]) -> (Vec<ClientListener>, String) {
    let mut listeners = Vec::new();
    for node in nodes {
        let access =
            ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
        let listener = ClientListenerConfig::default().serve(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            node.clone(),
            access,
        );
        listeners.push(listener.unwrap());
    }
    let first = listeners[0].local_addr().to_string();
    run_until(&first, "wait", "No problems.").await;
    (listeners, first)
}

/// Compares while `node` gets batches of `command`, so that the marker shares its transaction with
/// later entries.
async fn compare_under_load<S: StateMachine>(
    node: &Node<S>,
    endpoint: &str,
    command: impl Fn(i64) -> S::Command,
) -> (i32, String) {
    let write = |writer: i64| {
        let command = &command;
        async move {
            loop {
                let _ = node.propose(command(writer)).await;
            }
        }
    };
    tokio::select! {
        outcome = quorate(endpoint, "compare") => outcome,
        _ = futures::future::join_all((0..50).map(write)) => unreachable!("the writers never end"),
    }
}

#[tokio::test]
async fn compare_names_replica_that_differs_and_member_that_is_down() {
    // The replica that differs would stop after the first comparison.
    let config = NodeConfig::default().compare_interval_min(Duration::ZERO);
    let setup = ClusterSetup::<Raft>::new("counts", 1..=3).config(config);
    let nodes = [1, 2, 3].map(|id| {
        setup.start_node(
            id,
            Counts {
                is_faulty: id == 2,
                ..Counts::default()
            },
        )
    });
    let (mut listeners, endpoint) = listen(&nodes).await;
    let (code, output) = compare_under_load(&nodes[0], &endpoint, |key| key).await;
    assert!(
        code == 0 && output.starts_with("The states of nodes 1, 2, 3 are equal at entry"),
        "{output}"
    );

    nodes[0].propose(-1).await.unwrap();
    let (code, output) = quorate(&endpoint, "compare").await;
    assert!(
        code == 3 && output.contains("the state on nodes 1, 3 differs from that on node 2."),
        "{output}"
    );
    let (code, json) = quorate(&endpoint, "compare --json").await;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((code, &json["differing"]), (3, &serde_json::json!(["2"])));

    let address = listeners.remove(1).local_addr();
    nodes[1].shutdown().await;
    let (code, output) = run_until(&endpoint, "compare", "nodes 1, 3 are equal").await;
    assert!(
        code == 1 && output.contains("Node 2 was not compared"),
        "{output}"
    );

    // Another cluster of the same name would never apply the marker.
    let stranger = ClusterSetup::<Raft>::new("counts", [2]).start_node(2, Counts::default());
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let listener = ClientListenerConfig::default().serve(
        TcpListener::bind(address).await.unwrap(),
        stranger,
        access,
    );
    let _listener = listener.unwrap();
    let (code, output) = quorate(&endpoint, "compare").await;
    assert!(
        code == 1 && output.contains("belongs to another cluster"),
        "{output}"
    );
}

#[tokio::test]
async fn replica_that_differs_stops_and_trust_takes_only_node_of_majority() {
    let setup = ClusterSetup::<Raft>::new("counts", 1..=3);
    let counts = |id| Counts {
        is_faulty: id == 2,
        ..Counts::default()
    };
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, counts(id)));
    let (_listeners, endpoint) = listen(&nodes).await;
    for (node, refusal) in [(1, "knows of no difference"), (9, "is not a member")] {
        let (code, output) = quorate(&endpoint, &format!("compare --trust {node}")).await;
        assert!(code == 1 && output.contains(refusal), "{output}");
    }
    nodes[0].propose(-1).await.unwrap();
    run_until(&endpoint, "compare", "DIVERGED").await;
    wait_until_stopped(&nodes[1]).await;
    run_until(&endpoint, "status", "compare --trust 1").await;
    assert_eq!(quorate(&endpoint, "compare --trust 2").await.0, 1);
    run_until(
        &endpoint,
        "compare --trust 3",
        "differ from node 3 now copy",
    )
    .await;
}

#[tokio::test]
async fn compare_on_disk_under_load_takes_views_at_same_entry() {
    let setup = ClusterSetup::<Raft>::new("jobs", 1..=3);
    let slow = Arc::new(Probe::default());
    let open = |id| {
        let probe = if id == 3 {
            slow.clone()
        } else {
            Arc::default()
        };
        OnDisk::open(setup.directory(id), move |path| {
            DiskJobs::<false>::open(path, &probe)
        })
    };
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, open(id).unwrap()));
    let (_listeners, endpoint) = listen(&nodes).await;
    // Node 3 pauses often, so its transactions have many entries.
    let pause = async {
        for (blocks, milliseconds) in [(true, 200), (false, 20)].into_iter().cycle() {
            slow.blocks.store(blocks, SeqCst);
            tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        }
    };
    let compare = async {
        for _ in 0..3 {
            let (code, output) =
                compare_under_load(&nodes[0], &endpoint, |_| Command::Add(0)).await;
            assert!(
                code == 0 && output.contains("nodes 1, 2, 3 are equal"),
                "{output}"
            );
        }
    };
    tokio::select! {
        () = compare => slow.blocks.store(false, SeqCst),
        () = pause => unreachable!("the pauses never end"),
    }
}
