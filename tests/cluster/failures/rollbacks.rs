//! A host that restarts on an older image of its disk. `tests/replica` covers the cases of a single group.

use std::fs;
use std::path::Path;

use quorate::config::{FileLogConfig, RecoveryMode};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, Node};
use tests::sum::Sum;
use tests::wait_while;

const IDS: [u64; 3] = [1, 2, 3];

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.path().is_dir() { copy(&entry.path(), &to) } else { _ = fs::copy(entry.path(), to).unwrap() }
    }
}

async fn count_to(node: &Node<Sum>, sum: u64) {
    while node.read(|sum| sum.0).await.unwrap_or(0) < sum {
        let _ = node.propose(1).await;
    }
}

pub(crate) async fn hosted_group_on_an_older_image_stops_with_the_cause<E: Engine>() {
    let (network, directory) = (LocalNetwork::new(), tempfile::tempdir().unwrap());
    let start = |id: u64, name: &str| {
        // The storage cannot distinguish an image of a whole disk from the original.
        let config = FileLogConfig::default().segment_bytes(1 << 20).confirmed(RecoveryMode::AcceptMoved);
        let logs = SharedFileLog::open_with_config(directory.path().join(name), config).unwrap();
        let host = Host::builder("shop", id).storage(logs).transport(network.transport(id));
        let host = host.engine::<E>().start().unwrap();
        let node = host.group(7, IDS, Sum(0)).start().unwrap();
        (host, node)
    };
    let [(host_1, node_1), (host_2, _node_2), (host_3, node_3)] = IDS.map(|id| start(id, &id.to_string()));
    count_to(&node_3, 1).await;
    host_3.shutdown().await;
    copy(&directory.path().join("3"), &directory.path().join("image"));

    let (host_3, _node_3) = start(3, "3");
    host_2.shutdown().await;
    count_to(&node_1, 5).await;
    // Node 1 must remember the durable state of node 3 even while its replica is quiescent.
    wait_while(|| E::CAPABILITIES.leader && host_1.resting(7).is_none()).await;
    host_3.shutdown().await;

    let (_host, rolled_back) = start(3, "image");
    wait_while(|| rolled_back.status().stopped.is_none()).await;
    let cause = rolled_back.status().stopped.unwrap();
    assert!(
        cause.contains("the disk of node 3 was rolled back") && cause.contains("node 1 has seen"),
        "{cause}"
    );
    assert_eq!(node_1.status().stopped, None);
}
