//! Paxos registers on real nodes: disk loss, full disks, and the validation of options.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::local::{LocalNetwork, MemoryLog};
use quorate::registers::{Change, RegisterError, Registers, RegistersConfig};
use quorate::storage::StorageError;
use quorate::transport::SystemClock;
use quorate::{FileLog, StartError};
use quorate_tests::TcpNetwork;
use quorate_tests::faulty_log::{DiskFaults, FaultyLog};
use quorate_tests::wait::eventually;
use quorate_tests::{virtual_clock::VirtualClock, watched::Watched};

async fn start(
    network: &LocalNetwork,
    directory: &Path,
    node: u64,
    members: [u64; 3],
) -> Result<Registers, StartError> {
    let config = RegistersConfig::new("registers", node, members).deadline(Duration::from_secs(1));
    let log = FileLog::open(directory.join(node.to_string())).unwrap();
    Registers::start(config, log, network.transport(node), SystemClock::new()).await
}

/// Stops a node, and waits until its task has released the log.
async fn stop(node: Registers, directory: &Path, id: u64) {
    drop(node);
    let log = directory.join(id.to_string());
    let is_locked = || matches!(FileLog::open(&log), Err(StorageError::Locked { .. }));
    eventually("the log is released", async || !is_locked()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_after_disk_loss_recovers_from_peers() {
    let network = LocalNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let all = [1, 2, 3];
    let one = start(&network, dir.path(), 1, all).await.unwrap();
    let two = start(&network, dir.path(), 2, all).await.unwrap();
    let alone = one.read("a").await.unwrap_err();
    assert!(
        alone
            .to_string()
            .ends_with("node 3 has not answered; start it"),
        "{alone}"
    );

    let three = start(&network, dir.path(), 3, all).await.unwrap();
    // Enough changes that the journal is rewritten.
    for number in 0..5000 {
        one.change("count", Change::Put(number.to_string().into()))
            .await
            .unwrap();
    }
    stop(three, dir.path(), 3).await;
    one.change("a", Change::Put("kept".into())).await.unwrap();

    // Only node 1 has the value, and node 1 is down. So the other nodes must not serve reads.
    stop(two, dir.path(), 2).await;
    std::fs::remove_dir_all(dir.path().join("2")).unwrap();
    stop(one, dir.path(), 1).await;
    let two = start(&network, dir.path(), 2, all).await.unwrap();
    let three = start(&network, dir.path(), 3, all).await.unwrap();
    assert!(matches!(
        two.read("a").await,
        Err(RegisterError::TakesNoPart { .. })
    ));
    assert_eq!(three.read("a").await, Err(RegisterError::NotDone));

    let one = start(&network, dir.path(), 1, all).await.unwrap();
    while two.read("a").await.is_err() {}
    stop(one, dir.path(), 1).await;
    assert_eq!(two.read("a").await.unwrap().value, Some("kept".into()));
    assert_eq!(three.read("count").await.unwrap().version, 5000);

    stop(two, dir.path(), 2).await;
    let refused = start(&network, dir.path(), 2, [1, 2, 4]).await.unwrap_err();
    assert!(
        refused.to_string().contains("name the former ones"),
        "{refused}"
    );
    let two = start(&network, dir.path(), 2, all).await.unwrap();
    assert_eq!(
        two.read("a").await.unwrap().value,
        Some("kept".into()),
        "the node is accepted with its new disk"
    );
}

async fn refusal(config: impl Into<RegistersConfig>) -> String {
    let transport = LocalNetwork::new().transport(1);
    Registers::start(config, MemoryLog::new(), transport, SystemClock::new())
        .await
        .unwrap_err()
        .to_string()
}

#[tokio::test]
async fn timeout_out_of_range_is_refused_with_name_and_range() {
    let config = RegistersConfig::new("registers", 1, [1]);
    assert_eq!(
        refusal(config.clone().retry_after(Duration::ZERO)).await,
        "the option retry_after is 0ns; it may be 1 ms to 1_000_000 days (100 ms by default)"
    );
    let refused = refusal(config.deadline(Duration::MAX)).await;
    assert!(
        refused.starts_with("the option deadline is 18446744073709551615."),
        "{refused}"
    );
}

const RETRY_MAX: Duration = Duration::from_secs(600);

#[tokio::test(start_paused = true)]
async fn options_at_range_bounds_serve_and_go_idle() {
    let mut options = Vec::new();
    let _ = RegistersConfig::default().choose(&mut |option, range| {
        // With a retry interval of a year, a lost message would stall requests for a year.
        let maximum = if option == "retry_after" {
            RETRY_MAX.as_nanos()
        } else {
            *range.end()
        };
        options.extend([(option, *range.start()), (option, maximum)]);
        None
    });
    assert!(options.len() >= 4, "{options:?}");
    for (name, value) in options {
        let network = LocalNetwork::new();
        let clock = VirtualClock::begin();
        let io_count = Arc::new(AtomicU64::new(0));
        let mut nodes = Vec::new();
        for id in 1..=3_u64 {
            let config = RegistersConfig::new("registers", id, [1_u64, 2, 3]);
            let config = config.choose(&mut |option, _| (option == name).then_some(value));
            let writes = io_count.clone();
            let frames = io_count.clone();
            let log = Watched(MemoryLog::new(), move |_: &_| {
                writes.fetch_add(1, Ordering::Relaxed);
                Ok(())
            });
            let transport = Watched(network.transport(id), move |_, _: &_| {
                frames.fetch_add(1, Ordering::Relaxed);
            });
            nodes.push(
                Registers::start(config, log, transport, clock.clone())
                    .await
                    .unwrap(),
            );
        }
        // The first node contacted its peers before they started, so wait for its retry.
        tokio::time::sleep(RETRY_MAX * 2).await;
        for (node, version) in nodes.iter().zip(1..) {
            let changed = node.change("a", Change::Put("b".into())).await;
            assert_eq!(
                changed.map(|answer| answer.version),
                Ok(version),
                "{name} of {value}"
            );
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(io_count.swap(0, Ordering::Relaxed) > 0);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(
            io_count.load(Ordering::Relaxed),
            0,
            "writes and frames while idle, with {name} of {value}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_and_panic_are_reported() {
    let network = LocalNetwork::new();
    let disk = Arc::<DiskFaults>::default();
    let mut nodes = Vec::new();
    for id in 1..=3_u64 {
        let log = FaultyLog(
            MemoryLog::new(),
            if id == 1 {
                disk.clone()
            } else {
                Arc::default()
            },
        );
        let settings = RegistersConfig::new("registers", id, [1_u64, 2, 3]);
        nodes.push(
            Registers::start(settings, log, network.transport(id), SystemClock::new())
                .await
                .unwrap(),
        );
    }
    let put = |value: &'static str| Change::Put(value.into());
    while nodes[0].change("a", put("1")).await.is_err() {}

    disk.used_percent.store(100, Ordering::Relaxed);
    assert_eq!(
        nodes[0].change("a", put("2")).await,
        Err(RegisterError::StorageFull)
    );
    let change_id = Registers::new_change_id().unwrap();
    let again = nodes[0].retry_change("a", change_id, put("1")).await;
    assert_eq!(
        again,
        Err(RegisterError::Unknown),
        "the first attempt may have taken effect"
    );
    assert_eq!(
        nodes[1].change("a", put("2")).await.unwrap().version,
        2,
        "the others continue"
    );
    disk.used_percent.store(0, Ordering::Relaxed);
    assert_eq!(nodes[0].change("a", put("3")).await.unwrap().version, 3);

    assert_eq!(nodes[0].stopped(), None);
    disk.panics.store(true, Ordering::Relaxed);
    assert_eq!(
        nodes[0].change("a", put("4")).await,
        Err(RegisterError::Stopped)
    );
    let cause = nodes[0].stopped().unwrap();
    assert_eq!(&*cause, "a part of it panicked: the disk has failed");
}

/// Nodes of two different clusters have each other's addresses. Neither finds a majority, and both
/// report the reason.
#[tokio::test]
async fn peer_of_other_cluster_is_refused_with_reason() {
    let network = TcpNetwork::new([1, 2]);
    let mut nodes = Vec::new();
    for (id, cluster) in [(1_u64, "north"), (2, "south")] {
        let settings = RegistersConfig::new(cluster, id, [1_u64, 2]);
        let node = Registers::start(
            settings,
            MemoryLog::new(),
            network.transport(id),
            SystemClock::new(),
        );
        nodes.push(node.await.unwrap());
    }
    for node in &nodes {
        let find = async || node.connections().into_iter().find_map(|peer| peer.refusal);
        let refusal = eventually("a refusal", find).await;
        assert!(
            refusal.reason.contains("belongs to the cluster"),
            "{}",
            refusal.reason
        );
    }
}
