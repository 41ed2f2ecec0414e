//! A host returns to a group that has committed other entries in place of its own. `tests/replica`
//! covers the protocol.

use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate_tests::nodes::wait_until_stopped;
use quorate_tests::sum::{Sum, count_to};
use quorate_tests::{ClusterSetup, copy_directory, short_segments};

const IDS: [u64; 3] = [1, 2, 3];

pub(crate) async fn hosted_group_with_replaced_entries_stops_at_each_start<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).for_hosts();
    let try_start = |id: u64, name: &str| {
        let config = short_segments();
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
    host_2.shutdown().await;
    copy_directory(&setup.directory("2"), &setup.directory("image"));
    // The storage cannot distinguish an image of a whole disk from the original.
    std::fs::remove_file(setup.directory("image").join("PLACE")).unwrap();

    let (host_2, _node_2) = start(2, "2");
    count_to(&node_1, 5).await;
    host_1.shutdown().await;
    host_2.shutdown().await;

    let (host_2, _node_2) = start(2, "image");
    let (host_3, node_3) = start(3, "3");
    count_to(&node_3, 20).await;

    let (host_1, node_1) = start(1, "1");
    let status = wait_until_stopped(&node_1).await;
    let cause = status.stopped.unwrap().to_string();
    assert!(
        cause.contains("another entry") && cause.contains("keep a copy of its data directory"),
        "{cause}"
    );
    for host in [host_1, host_2, host_3] {
        host.shutdown().await;
    }
    let refusal = try_start(1, "1").1.unwrap_err().to_string();
    assert!(
        refusal.contains("a peer has committed other entries than node 1"),
        "{refusal}"
    );
}
