//! Tests of `quorate upgrade`, on hosts with several groups.

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::host::SharedFileLog;
use quorate::{ClientListener, Host, Node, NodeConfig, Raft};
use quorate_tests::ClusterSetup;
use quorate_tests::jobs::{Command, Jobs};
use serde_json::json;
use tokio::net::TcpListener;

use crate::json::json_output;
use crate::{SECRET, quorate, run_until};

struct Machine {
    host: Host<Raft>,
    listener: ClientListener,
    /// The host's replicas of the groups 0, 7 and 8.
    replicas: [Node<Jobs>; 3],
}

/// Starts host `id`, whose groups run these versions.
async fn start(setup: &ClusterSetup<Raft, SharedFileLog>, id: u64, versions: [u32; 3]) -> Machine {
    let host = setup.start_host(id);
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let listener = ClientListenerConfig::default()
        .serve_host(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            &host,
            access,
        )
        .unwrap();
    let replicas = std::array::from_fn(|at| {
        let jobs = Jobs {
            version: versions[at],
            ..Jobs::default()
        };
        let node = host.group([0, 7, 8][at], [1, 2, 3], jobs).start().unwrap();
        listener.add_group(node.clone()).unwrap();
        node
    });
    Machine {
        host,
        listener,
        replicas,
    }
}

/// Restarts host `id` with these versions, and returns the endpoints of all hosts.
async fn restart(
    setup: &ClusterSetup<Raft, SharedFileLog>,
    machines: &mut Vec<Machine>,
    id: u64,
    versions: [u32; 3],
) -> String {
    let at = id as usize - 1;
    machines.remove(at).host.shutdown().await;
    machines.insert(at, start(setup, id, versions).await);
    let addresses = machines
        .iter()
        .map(|machine| machine.listener.local_addr().to_string());
    addresses.collect::<Vec<_>>().join(",")
}

#[tokio::test]
async fn upgrade_finalize_changes_all_groups_or_none() {
    let setup = ClusterSetup::<Raft>::new("jobs", 1..=3)
        .config(NodeConfig::default().manual_finalize(true))
        .for_hosts_on_files();
    let mut machines = Vec::new();
    for id in 1..=3 {
        machines.push(start(&setup, id, [0; 3]).await);
    }
    for node in &machines[0].replicas {
        quorate_tests::wait::eventually("a write", async || node.propose(Command::Add(1)).await)
            .await;
    }
    restart(&setup, &mut machines, 1, [1, 1, 2]).await;
    restart(&setup, &mut machines, 2, [1, 1, 2]).await;
    let endpoints = restart(&setup, &mut machines, 3, [1, 1, 0]).await;

    let ready = "Version 0 is agreed. All members run version 1, and can still roll back.";
    let blocked = "Group 8: Version 0 is agreed. Version 2 cannot be finalized yet: node 3 runs version 0; upgrade it first.";
    run_until(&endpoints, "upgrade", blocked).await;
    run_until(&endpoints, "status", ready).await;
    let (_, output) = run_until(&endpoints, "--group 7 upgrade status", ready).await;
    assert!(output.contains("manual"), "{output}");
    assert_eq!(quorate(&endpoints, "wait").await.0, 0);

    let refusal = "Group 8: version 2 cannot be finalized: node 3 runs version 0";
    let (code, output) = run_until(&endpoints, "upgrade finalize --yes", refusal).await;
    assert!(
        code == 1 && output.contains("nothing was changed"),
        "{output}"
    );
    run_until(&endpoints, "--group 7 upgrade finalize", "add --yes").await;
    let agreed = |machines: &[Machine]| {
        let replicas = machines[0].replicas.each_ref();
        replicas.map(|node| node.upgrade().agreed.machine)
    };
    assert_eq!(agreed(&machines), [0, 0, 0]);

    let done = "Group 7: Version 1 is agreed.\n";
    run_until(&endpoints, "--group 7 upgrade finalize --yes", done).await;
    let endpoints = restart(&setup, &mut machines, 3, [1, 1, 2]).await;
    let done = "Group 8: Version 2 is agreed.\n";
    run_until(&endpoints, "upgrade finalize --yes", done).await;
    quorate_tests::wait::eventually("all agreements", async || agreed(&machines) == [1, 1, 2])
        .await;
    assert_eq!(run_until(&endpoints, "upgrade finalize", done).await.0, 0);
    let status = json_output(&endpoints, "--group 8 upgrade").await;
    assert_eq!(
        (&status["agreed_version"], &status["pending_version"]),
        (&json!(2), &json!(null))
    );
}
