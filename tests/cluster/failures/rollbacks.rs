//! A host or a node that restarts on an older image of its disk. `tests/replica` covers the
//! protocol.

use std::path::Path;

use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::offline::Survivor;
use quorate::{FileLog, Node, NodeId};
use quorate_storage_file::inspect::Inspection;
use quorate_tests::nodes::wait_until_stopped;
use quorate_tests::sum::{Sum, count_to};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, copy_directory, short_segments};

const IDS: [u64; 3] = [1, 2, 3];

pub(crate) async fn hosted_group_on_an_older_image_stops_with_the_cause<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).for_hosts();
    let try_start = |id: u64, name: &str| {
        // The storage cannot distinguish an image of a whole disk from the original.
        let config = short_segments().files_renumbered(true);
        let logs = SharedFileLog::open_with_config(setup.directory(name), config).unwrap();
        let host = setup.host_builder(id).storage(logs).start().unwrap();
        let node = host.group(7, IDS, Sum(0)).start();
        (host, node)
    };
    let start = |id: u64, name: &str| {
        let (host, node) = try_start(id, name);
        (host, node.unwrap())
    };
    let [(host_1, node_1), (host_2, _node_2), (host_3, node_3)] =
        IDS.map(|id| start(id, &id.to_string()));
    count_to(&node_3, 1).await;
    host_3.shutdown().await;
    copy_directory(&setup.directory("3"), &setup.directory("image"));

    let (host_3, _node_3) = start(3, "3");
    host_2.shutdown().await;
    count_to(&node_1, 5).await;
    // Node 1 must remember the durable state of node 3 even while its replica is quiescent.
    eventually("quiescence", async || {
        !E::CAPABILITIES.leader || host_1.quiescent(7).is_some()
    })
    .await;
    host_3.shutdown().await;

    let (host_3, rolled_back) = start(3, "image");
    let cause = wait_until_stopped(&rolled_back)
        .await
        .stopped
        .unwrap()
        .to_string();
    assert!(
        cause.contains("the disk of node 3 was rolled back") && cause.contains("node 1 has seen"),
        "{cause}"
    );
    assert_eq!(node_1.status().stopped, None);
    host_3.shutdown().await;

    wait_until_rollback_is_reported(&node_1).await;
    // No member that has seen the later state runs any more.
    host_1.shutdown().await;
    let refusal = try_start(3, "image").1.unwrap_err().to_string();
    assert!(
        refusal.contains("the disk of node 3 was rolled back"),
        "{refusal}"
    );
}

/// Unlike a host, a node closes its transport when it stops.
pub(crate) async fn node_on_an_older_image_is_reported_by_its_peer<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).on_files().on_tcp();
    let [node_1, node_2, node_3] = IDS.map(|id| setup.start_node(id, Sum(0)));
    count_to(&node_3, 1).await;
    node_3.shutdown().await;
    copy_directory(&setup.directory(3), &setup.directory("image"));

    let node_3 = setup.start_node(3, Sum(0));
    node_2.shutdown().await;
    count_to(&node_1, 5).await;
    node_3.shutdown().await;

    let config = short_segments().files_renumbered(true);
    let image = FileLog::open_with_config(setup.directory("image"), config).unwrap();
    let rolled_back = setup
        .builder_on(3, Sum(0), image)
        .start_async()
        .await
        .unwrap();
    wait_until_stopped(&rolled_back).await;
    rolled_back.shutdown().await;
    assert_tools_name_rollback_mark(&setup.directory("image")).await;
    wait_until_rollback_is_reported(&node_1).await;
    node_1.shutdown().await;
}

pub(crate) async fn restarted_witness_still_finds_the_rollback<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).on_files();
    let [node_1, node_2, node_3] = IDS.map(|id| setup.start_node(id, Sum(0)));
    count_to(&node_3, 1).await;
    node_3.shutdown().await;
    copy_directory(&setup.directory(3), &setup.directory("image"));
    // The storage cannot distinguish an image of a whole disk from the original.
    std::fs::remove_file(setup.directory("image").join("PLACE")).unwrap();

    let node_3 = setup.start_node(3, Sum(0));
    node_2.shutdown().await;
    count_to(&node_1, 5).await;
    node_3.shutdown().await;
    node_1.shutdown().await;

    let node_1 = setup.start_node(1, Sum(0));
    let image = setup.builder_on(3, Sum(0), setup.log("image"));
    let rolled_back = image.start_async().await.unwrap();
    let cause = wait_until_stopped(&rolled_back).await.stopped.unwrap();
    assert!(cause.to_string().contains("node 1 has seen"), "{cause}");
    rolled_back.shutdown().await;
    node_1.shutdown().await;
}

/// Checks the reports that `log verify` and `recover` print for `directory`.
async fn assert_tools_name_rollback_mark(directory: &Path) {
    let verdict = Inspection::open(directory).unwrap().verify(|_| ()).unwrap();
    let error = verdict.marked.unwrap().to_string();
    assert!(error.contains("has a rollback mark"), "{error}");
    assert!(verdict.warnings.contains(&error));
    let report = Survivor::open(directory).await.unwrap().to_string();
    assert!(report.contains("has a rollback mark"), "{report}");
}

/// Waits until `witness` reports the rollback as a problem of node 3.
async fn wait_until_rollback_is_reported(witness: &Node<Sum>) {
    eventually("the report of the rollback", async || {
        let problems = witness.health().await.problems;
        problems.iter().any(|problem| {
            problem.node == Some(NodeId(3))
                && problem
                    .to_string()
                    .contains("The disk of node 3 was rolled back")
        })
    })
    .await;
}
