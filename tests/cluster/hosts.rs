//! Hosts with many groups, on real runtimes, sockets and files. `tests/groups` tests hosts under
//! faults in a simulator.

use std::fs;
use std::io::Write;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate::config::{ApplyOn, HostConfig, RecoveryMode};
use quorate::engine::Engine;
use quorate::host::{GroupId, SharedFileLog};
use quorate::local::SharedMemoryLog;
use quorate::machine::Index;
use quorate::storage::GroupStorage;
use quorate::transport::{ConnectionState, Transport};
use quorate::{Error, FileLog, Host, Node, NodeConfig, ReadLevel, StartError};
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, lone_node, short_segments};

const IDS: [u64; 3] = [1, 2, 3];

fn short_heartbeat() -> NodeConfig {
    NodeConfig::default().heartbeat(Duration::from_millis(20))
}

fn shop<E: Engine>() -> ClusterSetup<E, SharedMemoryLog> {
    ClusterSetup::new("shop", IDS)
        .config(short_heartbeat())
        .for_hosts()
}

fn start_all<E: Engine>(
    setup: &ClusterSetup<E, impl GroupStorage, impl Transport>,
) -> [Host<E>; 3] {
    IDS.map(|id| setup.start_host(id))
}

fn group<E: Engine>(hosts: &[Host<E>], group: u32) -> Vec<Node<Sum>> {
    hosts
        .iter()
        .map(|host| host.group(group, IDS, Sum(0)).start().unwrap())
        .collect()
}

async fn add(node: &Node<Sum>, add: u64) -> u64 {
    read_sum(node).await;
    node.propose(add).await.unwrap()
}

pub(crate) async fn groups_sharing_port_and_log_stay_isolated_across_restart<E: Engine>() {
    // The 36 replicas share one thread, so a busy machine exceeds the default timeout.
    let config = short_heartbeat().request_timeout(Duration::from_secs(20));
    let setup = shop::<E>().config(config).for_hosts_on_files().on_tcp();
    for incarnation in 1..=2 {
        let hosts = start_all(&setup);
        assert!(
            hosts[0]
                .groups()
                .into_iter()
                .eq((0..12).map(GroupId).filter(|_| incarnation == 2))
        );
        let groups: Vec<_> = (0..12).map(|number| group(&hosts, number)).collect();
        let visits = (0..).zip(&groups).map(async |(number, members)| {
            assert_eq!(members[0].group(), GroupId(number as u32));
            assert_eq!(
                add(&members[number % 3], number as u64).await,
                incarnation * number as u64
            );
            assert_eq!(
                read_sum(&members[(number + 1) % 3]).await,
                incarnation * number as u64
            );
            if number % 2 == 0 {
                members[number % 3].take_snapshot().await.unwrap();
            }
        });
        join_all(visits).await;
        assert_eq!(hosts[0].status().groups, 12);
        join_all(hosts.iter().map(Host::shutdown)).await;
        assert!(
            groups
                .iter()
                .flatten()
                .all(|node| node.status().stopped.is_some())
        );
    }
}

pub(crate) async fn group_0_started_after_connections_records_addresses<E: Engine>() {
    let setup = shop::<E>().for_hosts_on_files().on_tcp();
    let hosts = start_all(&setup);
    let open_connections = |host: &Host<E>| {
        host.status()
            .connections
            .iter()
            .filter(|it| it.reach == ConnectionState::Open)
            .count()
    };
    eventually("all connections open", async || {
        hosts.iter().all(|host| open_connections(host) >= 2)
    })
    .await;
    // Once another group has a leader, the hosts have handled their connection events.
    read_sum(&group(&hosts, 1)[0]).await;

    let members = group(&hosts, 0);
    let has_addresses = |(host, member): (&Host<E>, &Node<Sum>)| {
        let membership = member.status().membership;
        host.status()
            .connections
            .iter()
            .all(|it| membership.address(it.peer) == Some(&*it.address))
    };
    eventually("the leader records all addresses", async || {
        hosts.iter().zip(&members).all(has_addresses)
    })
    .await;
}

pub(crate) async fn idle_groups_quiesce_and_wake_on_request<E: Engine>() {
    let hosts = start_all(&shop::<E>());
    let groups: Vec<_> = (1..=6).map(|number| group(&hosts, number)).collect();
    for round in 0..3 {
        eventually("all groups quiesce", async || {
            hosts.iter().all(|host| host.status().quiescent >= 6)
        })
        .await;
        for (number, members) in (1..).zip(&groups) {
            let stale = ReadLevel::AtLeast(members[round].status().applied);
            assert_eq!(
                members[round].read_at(stale, |sum| sum.0).await,
                Ok(round as u64 * number)
            );
            assert_eq!(
                members[round].propose(number).await,
                Ok((round as u64 + 1) * number)
            );
        }
    }
    let leaders = || {
        hosts
            .iter()
            .map(|host| host.status().leading)
            .sum::<usize>()
    };
    eventually("a leader for each group", async || leaders() == 6).await;
    let is_quiescent = |host: &Host<E>| host.quiescent(3) == Some(groups[2][0].status().generation);
    eventually("group 3 quiesces", async || hosts.iter().all(is_quiescent)).await;

    // A read that the local state can serve does not prevent quiescence.
    add(&groups[0][0], 1).await;
    let read_until_quiescent = async {
        while hosts.iter().any(|host| host.quiescent(1).is_none()) {
            let reads = groups[0]
                .iter()
                .map(|node| node.read_at(ReadLevel::AtLeast(Index(1)), |_| ()));
            try_join_all(reads).await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), read_until_quiescent)
        .await
        .unwrap();
}

pub(crate) async fn host_heartbeat_does_not_confirm_stopped_replica<E: Engine>() {
    let hosts = start_all(&shop::<E>());
    let members = group(&hosts, 1);
    add(&members[0], 1).await;
    let leader = members[0].wait_for_leader().await.unwrap().0 as usize - 1;
    let dead = &members[(leader + 1) % 3];
    let third = &members[(leader + 2) % 3];
    dead.shutdown().await;
    eventually("the leader quiesces", async || {
        hosts[leader].quiescent(1).is_some()
    })
    .await;
    tokio::time::sleep(Duration::from_millis(1100)).await; // let the stopped replica's last response age
    let refusal = members[leader]
        .remove(third.id())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refusal.contains(&format!("node {} does not answer", dead.id())),
        "{refusal}"
    );
    eventually("the leader quiesces", async || {
        hosts[leader].quiescent(1).is_some()
    })
    .await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    members[leader].remove(dead.id()).await.unwrap();
}

pub(crate) async fn stopped_learner_on_running_host_is_not_promoted<E: Engine>() {
    let hosts = start_all(&shop::<E>());
    let builder = |host: usize| hosts[host].group(1, [1], Sum(0));
    let leader = builder(0).start().unwrap();
    let [stopped, running] = [1, 2].map(|host| builder(host).join().start().unwrap());
    for learner in [&stopped, &running] {
        leader.add_learner(learner.id(), "").await.unwrap();
    }
    let is_quiescent = async || hosts.iter().all(|host| host.quiescent(1).is_some());
    eventually("quiescence", is_quiescent).await;
    tokio::time::sleep(Duration::from_millis(1100)).await; // let the last responses age
    leader.promote(running.id()).await.unwrap();

    // Two of three voters would be a quorum, so only the catch-up can refuse this promotion.
    eventually("quiescence", is_quiescent).await;
    stopped.shutdown().await;
    eventually("quiescence", async || hosts[0].quiescent(1).is_some()).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    leader.promote(stopped.id()).await.unwrap_err();
    assert!(!leader.status().membership.is_voter(stopped.id()));
}

pub(crate) async fn quiescent_group_removal_after_replica_failure_is_refused<E: Engine>() {
    let hosts = start_all(&shop::<E>());
    let members = group(&hosts, 1);
    add(&members[0], 1).await;
    eventually("quiescence", async || {
        hosts.iter().all(|host| host.quiescent(1).is_some())
    })
    .await;
    let leader = members[0].wait_for_leader().await.unwrap().0 as usize - 1;
    let failed = &members[(leader + 1) % 3];
    let healthy = &members[(leader + 2) % 3];
    failed.shutdown().await;
    let refusal = healthy.remove(healthy.id()).await.unwrap_err().to_string();
    assert!(
        refusal.contains(&format!("node {} does not answer", failed.id())),
        "{refusal}"
    );
    add(healthy, 1).await;
    eventually("the leader quiesces", async || {
        hosts[leader].quiescent(1).is_some()
    })
    .await;
    healthy.remove(failed.id()).await.unwrap();
}

pub(crate) async fn host_with_damaged_log_does_not_bootstrap_group<E: Engine>() {
    let setup = shop::<E>().logs(|path| {
        SharedFileLog::open_with_config(path, short_segments().confirmed(RecoveryMode::Quarantine))
            .unwrap()
    });
    let start = || setup.start_host(1);
    let host = start();
    add(&host.group(7, [1], Sum(0)).start().unwrap(), 5).await;
    host.shutdown().await;
    for file in fs::read_dir(setup.directory(1))
        .unwrap()
        .map(|file| file.unwrap().path())
    {
        if file.extension().is_some_and(|it| it == "wal") {
            fs::OpenOptions::new()
                .write(true)
                .open(file)
                .unwrap()
                .write_all(&[7; 1 << 14])
                .unwrap();
        }
    }
    // The group is not started in the incarnation that detects the damage.
    start().shutdown().await;
    let node = start().group(7, [1], Sum(0)).start().unwrap();
    let is_refused = || {
        node.status()
            .warnings
            .iter()
            .any(|note| note.contains("was damaged"))
    };
    eventually("a refusal or a commit", async || {
        is_refused() || node.status().commit.0 > 0
    })
    .await;
    assert!(
        is_refused(),
        "the group has bootstrapped again without its data: {:?}",
        node.status()
    );
}

pub(crate) async fn group_restarts_only_after_stop_or_removal<E: Engine>() {
    let host = shop::<E>().start_host(1);
    let start = || host.group(7, [1], Sum(0)).start();
    let node = start().unwrap();
    assert_eq!(add(&node, 5).await, 5);
    assert!(matches!(
        start(),
        Err(StartError::Group {
            group: GroupId(7),
            ..
        })
    ));
    node.shutdown().await;
    let node = start().unwrap();
    assert_eq!(read_sum(&node).await, 5);
    let store = node.status().membership.store(1.into());
    host.remove(7).await.unwrap();
    assert!(node.status().stopped.is_some() && host.groups().is_empty());
    let node = start().unwrap();
    assert_eq!(add(&node, 1).await, 1);
    eventually("the new store ID", async || {
        node.status().membership.store(1.into())
    })
    .await;
    assert_ne!(node.status().membership.store(1.into()), store);
    drop(node);
    eventually("the group stops", async || host.status().groups == 0).await;
}

pub(crate) async fn standalone_node_is_member_of_group_0<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).config(short_heartbeat());
    let hosts = [1, 2].map(|id| {
        setup
            .other_cluster("shop", IDS)
            .config(short_heartbeat())
            .for_hosts()
            .start_host(id)
    });
    let alone = setup.start_node(3, Sum(0));
    let first = group(&hosts, 0);
    let others = hosts
        .each_ref()
        .map(|host| host.group(1, [1, 2], Sum(0)).start().unwrap());
    assert_eq!((add(&alone, 2).await, add(&others[0], 3).await), (2, 3));
    if E::CAPABILITIES.leader {
        eventually("quiescence", async || {
            hosts.iter().all(|host| host.quiescent(1).is_some())
        })
        .await;
    }
    assert_eq!(hosts.each_ref().map(|host| host.quiescent(0)), [None; 2]);
    assert_eq!(read_sum(&first[1]).await, 2);
    assert!(
        !alone
            .status()
            .warnings
            .iter()
            .any(|note| note.contains("invalid frame"))
    );
}

/// Blocks the state machine until the sender of `until` is dropped. Returns once the state machine
/// is blocked.
async fn hang(node: &Node<Sum>, until: Arc<Mutex<Receiver<()>>>) {
    let (hangs, hung) = tokio::sync::oneshot::channel();
    read_sum(node).await;
    tokio::spawn(node.read(move |_| (hangs.send(()), until.lock().unwrap().recv())));
    hung.await.unwrap();
}

pub(crate) async fn hung_state_machine_blocks_no_other_group<E: Engine>() {
    let host = shop::<E>()
        .host_builder(1)
        .config(HostConfig::default().threads(1))
        .start()
        .unwrap();
    let start = |number| {
        host.group(number, [1], Sum(0))
            .config(short_heartbeat().apply_on(Some(ApplyOn::Thread)))
            .start()
            .unwrap()
    };
    let [a, b, c] = [1, 2, 3].map(start);
    let (release, until) = channel();
    let until = Arc::new(Mutex::new(until));
    hang(&a, until.clone()).await;
    hang(&b, until).await;
    assert_eq!(add(&c, 4).await, 4);
    drop(release);
    assert_eq!(add(&a, 1).await, 1);
}

pub(crate) async fn groups_share_request_budget_of_host<E: Engine>() {
    let host = shop::<E>()
        .host_builder(1)
        .config(HostConfig::default().request_bytes_max(1 << 10))
        .start()
        .unwrap();
    let groups: Vec<_> = (1..=4)
        .map(|number| host.group(number, [1], Sum(0)).start().unwrap())
        .collect();
    join_all(groups.iter().map(read_sum)).await;
    // Each request uses at least 128 bytes of the budget.
    let admitted: Vec<_> = (0..7).map(|_| groups[0].try_propose(1)).collect();
    assert!(matches!(
        groups[1].try_propose(1).await,
        Err(Error::Busy { .. })
    ));
    let waiting = (0..200).map(|number| groups[1 + number % 3].propose(1));
    try_join_all(waiting.collect::<Vec<_>>()).await.unwrap();
    try_join_all(admitted).await.unwrap();
    assert_eq!(join_all(groups.iter().map(read_sum)).await, [7, 67, 67, 66]);
    // A group that stops releases its share of the budget.
    let refused: Vec<_> = (0..20).map(|_| groups[0].propose(1)).collect();
    groups[0].fail("stopped by the test".to_owned());
    join_all(refused).await;
    groups[0].shutdown().await;
    try_join_all((0..7).map(|_| groups[1].try_propose(1)).collect::<Vec<_>>())
        .await
        .unwrap();
}

pub(crate) async fn host_invalid_call_fails_with_remedy<E: Engine>() {
    let host = shop::<E>().start_host(1);
    let refusal = |group: Result<Node<Sum>, StartError>| group.unwrap_err().to_string();
    assert!(refusal(host.group(1, [2, 3], Sum(0)).start()).contains("not among the members"));
    assert!(
        refusal(
            host.group(1, [1], Sum(0))
                .config(NodeConfig::default())
                .start()
        )
        .contains("`group_config`")
    );
    assert_eq!(host.groups(), [], "a start that is refused leaves no log");
    let _channel = host.channel(9).unwrap();
    assert!(refusal(host.group(9, [1], Sum(0)).start()).contains("group 9 is in use"));
    assert!(matches!(host.remove(9).await, Err(Error::Refused { .. })));
    assert!(matches!(host.remove(0).await, Err(Error::Refused { .. })) && host.channel(0).is_err());
    host.shutdown().await;
    assert!(refusal(host.group(1, [1], Sum(0)).start()).contains("its host has stopped"));
}

pub(crate) async fn host_after_last_group_dropped_unlocks_directory<E: Engine>() {
    let setup = shop::<E>().for_hosts_on_files();
    let host = setup.start_host(1);
    let node = host.group(0, [1], Sum(0)).start().unwrap();
    drop(host);
    assert_eq!(add(&node, 3).await, 3, "the group keeps its host");
    drop(node);
    let log = eventually("the directory is unlocked", async || {
        FileLog::open(setup.directory(1))
    })
    .await;
    let alone = lone_node("shop", Sum(0))
        .storage(log)
        .engine::<E>()
        .start()
        .unwrap();
    assert_eq!(
        read_sum(&alone).await,
        3,
        "a standalone node can open a directory with only group 0"
    );
}
