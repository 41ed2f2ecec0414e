//! Timers, members, change streams and the outbox.

use std::io::Cursor;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::backup::restore_backup;
use quorate::changes::{ChangeError, ChangePosition, Changes};
use quorate::config::HostConfig;
use quorate::engine::Engine;
use quorate::machine::{Index, Member};
use quorate::outbox::Delivery;
use quorate::{Node, NodeId, ReadLevel, StateMachine};
use quorate_node::internal::{NodeInternals, RecoveryInternals};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::sleep;

use super::disk::add_all;
use super::site::{DiskNode, Site, add_once, numbers, open_session};

const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

async fn in_memory<E: Engine, const WANTS_MEMBERS: bool>(
    site: &Site,
    id: u64,
) -> Node<Jobs<WANTS_MEMBERS>> {
    site.start_with::<E, _>(id, Jobs::default()).await.unwrap()
}

async fn three<E: Engine>(site: &Site) -> Vec<Node<Jobs>> {
    vec![
        in_memory::<E, _>(site, 1).await,
        in_memory::<E, _>(site, 2).await,
        in_memory::<E, _>(site, 3).await,
    ]
}

/// Waits until the local state of `node` satisfies `holds`, and returns that state. It wakes no
/// group.
async fn wait_for<S: StateMachine + Clone>(node: &Node<S>, holds: impl Fn(&S) -> bool) -> S {
    let state = async || Some(node.read_at(LOCAL, S::clone).await.unwrap()).filter(&holds);
    eventually("a state of the node", state).await
}

/// Returns the position in `nodes` of the member that proposes timers and delivers events.
async fn first_in_rank<E: Engine>(nodes: &[Node<Jobs>]) -> usize {
    if E::CAPABILITIES.leader {
        nodes[0].wait_for_leader().await.unwrap().0 as usize - 1
    } else {
        0
    }
}

pub(crate) async fn timers_across_failover_fire_once_in_order<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let mut nodes = three::<E>(&site).await;
    let timers = (0..20).map(|number| Command::Schedule(number * 30, number));
    nodes[0].propose_batch(timers).await.unwrap();
    let first = nodes.remove(first_in_rank::<E>(&nodes).await);
    wait_for(&first, |jobs| jobs.numbers.len() >= 5).await;
    site.setup.network.isolate(first.id());
    wait_for(&nodes[0], |jobs| jobs.timers.is_empty()).await;
    site.setup.network.heal();
    nodes.push(first);
    for node in &nodes {
        assert!(
            node.read(Jobs::clone)
                .await
                .unwrap()
                .numbers
                .into_iter()
                .eq(0..20)
        );
    }
    stop(nodes).await;
}

pub(crate) async fn timers_overdue_are_proposed_by_one_member<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let nodes = three::<E>(&site).await;
    let before = nodes[0]
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap();
    nodes[0]
        .propose_batch((0..40).map(|number| Command::Schedule(0, number)))
        .await
        .unwrap();
    wait_for(&nodes[0], |jobs| jobs.numbers.len() == 40).await;
    let entries = nodes[0]
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap()
        .0
        - before.0;
    assert!(entries < 60, "40 timers took {entries} entries");
    stop(nodes).await;
}

pub(crate) async fn timer_on_disk_fires_after_restart<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    node.propose(Command::Schedule(500, 7)).await.unwrap();
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let node = site.start::<E>(1).await;
    eventually("the timer fires", async || {
        node.query(LOCAL, ()).await.unwrap() == [7]
    })
    .await;
    node.shutdown().await;
}

pub(crate) async fn timer_wakes_quiescent_group<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", 1..=3).for_hosts();
    let config = HostConfig::default().quiesce_after_heartbeats(2);
    let hosts = [1, 2, 3].map(|id| setup.host_builder(id).config(config).start().unwrap());
    let nodes = hosts.each_ref().map(|host| {
        host.group(1, [1, 2, 3], Jobs::<false>::default())
            .start()
            .unwrap()
    });
    let is_quiescent = || hosts.iter().all(|host| host.status().quiescent == 1);
    // On a loaded machine, a timer may fire before the group has become quiescent.
    for round in 0.. {
        nodes[0]
            .propose(Command::Schedule(1500 << round, round))
            .await
            .unwrap();
        let written = nodes[0].read_barrier(LOCAL).await.unwrap();
        eventually("quiescence", async || is_quiescent()).await;
        let is_pending = nodes[0].status().applied == written;
        wait_for(&nodes[0], |jobs| jobs.numbers.contains(&round)).await;
        if is_pending {
            break;
        }
    }
    stop(nodes).await;
}

pub(crate) async fn host_groups_on_disk_send_database_and_fire_timers<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", 1..=3).for_hosts();
    let hosts = [1, 2, 3].map(|id| setup.start_host(id));
    let mut sites = [Site::new(&[]), Site::new(&[])];
    for (group, site) in (0..).zip(&mut sites) {
        site.setup.config.keep_bytes_max = 0;
        let nodes = [1, 2, 3].map(|id| {
            let builder = hosts[id as usize - 1].group(group, [1, 2, 3], site.state(id));
            builder.config(site.setup.config.clone()).start().unwrap()
        });
        add_all(&nodes[2], 0..5).await;
        nodes[2].shutdown().await;
        add_all(&nodes[0], 5..20).await;
        for node in &nodes[..2] {
            numbers(node).await;
            node.take_snapshot().await.unwrap();
        }
        nodes[0].propose(Command::Schedule(100, 20)).await.unwrap();
        let builder = hosts[2].group(group, [1, 2, 3], site.state(3));
        let restarted = builder.config(site.setup.config.clone()).start().unwrap();
        eventually("the timer fires", async || {
            numbers(&restarted).await.into_iter().eq(0..21)
        })
        .await;
        assert!(
            site.has_received_database(3),
            "no database was sent: {:?}",
            site.names(3)
        );
        stop(nodes.into_iter().chain([restarted]).collect::<Vec<_>>()).await;
    }
}

fn zones(members: &[Member]) -> Vec<&str> {
    members
        .iter()
        .filter_map(|member| member.labels.get("zone"))
        .map(String::as_str)
        .collect()
}

/// Waits until the last members that the state machine got have these zones.
async fn wait_for_zones(node: &Node<Jobs<true>>, wanted: &[&str]) -> Jobs<true> {
    wait_for(node, |jobs| {
        jobs.members
            .last()
            .is_some_and(|(_, members)| zones(members) == wanted)
    })
    .await
}

pub(crate) async fn members_and_labels_reach_all_replicas_alike<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(in_memory::<E, true>(&site, id).await);
    }
    // Each announcement passes the members, and so does an agreement that follows one.
    let jobs = wait_for(&nodes[0], |jobs| matches!(jobs.members.len(), 3 | 4)).await;
    assert!(
        jobs.members[0]
            .1
            .iter()
            .map(|member| (member.id.0, member.is_voter))
            .eq([1, 2, 3].map(|id| (id, true)))
    );
    for (id, zone, wanted) in [
        (1, "a", &["a"][..]),
        (2, "b", &["a", "b"]),
        (1, "c", &["c", "b"]),
    ] {
        nodes[id - 1].take_snapshot().await.unwrap();
        nodes[id - 1].shutdown().await;
        site.setup.config = site.setup.config.label("zone", zone);
        nodes[id - 1] = in_memory::<E, true>(&site, id as u64).await;
        wait_for_zones(&nodes[id - 1], wanted).await;
    }
    let jobs = wait_for_zones(&nodes[2], &["c", "b"]).await;
    for node in &nodes {
        assert_eq!(node.read(Jobs::clone).await.unwrap(), jobs);
        assert_eq!(
            zones(&node.members_with_labels(LOCAL).await.unwrap()),
            ["c", "b"]
        );
    }
    stop(nodes).await;
}

pub(crate) async fn unsafe_recovery_replays_same_members<E: Engine>() {
    let old = Site::new(&[1]);
    let nodes = [
        in_memory::<E, true>(&old, 1).await,
        in_memory::<E, true>(&old, 2).await,
    ];
    wait_for(&nodes[0], |jobs| !jobs.members.is_empty()).await;
    nodes[0].add_learner(2, "").await.unwrap();
    let history = wait_for(&nodes[0], |jobs| jobs.members.len() > 1)
        .await
        .members;
    stop(nodes).await;
    let survivor = UnsafeRecovery::<E, _>::open("jobs", 1, old.setup.log(1))
        .await
        .unwrap();
    for is_deferred in [false, true] {
        let mut site = Site::new(&[1]);
        site.setup.name = "new";
        let new = NewCluster {
            name: "new".to_owned(),
            members: vec![NodeId(1)],
        };
        let to = (NodeId(1), site.setup.log(1));
        if is_deferred {
            survivor
                .unsafe_bootstrap_deferred(&new, to, survivor.store())
                .await
                .unwrap();
        } else {
            survivor
                .unsafe_bootstrap(&new, to, survivor.store(), Jobs::<true>::default())
                .await
                .unwrap();
        }
        let node = in_memory::<E, true>(&site, 1).await;
        assert_eq!(
            node.read(Jobs::clone).await.unwrap().members[..history.len()],
            history
        );
        node.shutdown().await;
    }
}

pub(crate) async fn new_member_replaying_log_gets_same_members<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config = site.setup.config.label("zone", "a");
    let nodes = [
        in_memory::<E, true>(&site, 1).await,
        in_memory::<E, true>(&site, 2).await,
    ];
    wait_for_zones(&nodes[0], &["a"]).await;
    nodes[0].add_learner(2, "").await.unwrap();
    let jobs = wait_for_zones(&nodes[1], &["a", "a"]).await;
    assert_eq!(
        (nodes[1].status().snapshot, &jobs),
        (Index::ZERO, &nodes[0].read(Jobs::clone).await.unwrap())
    );
    nodes[0].remove(2).await.unwrap();
    let jobs = wait_for_zones(&nodes[0], &["a"]).await;
    assert!(
        jobs.members
            .last()
            .unwrap()
            .1
            .iter()
            .map(|member| member.id)
            .eq([NodeId(1)])
    );
    stop(nodes).await;
}

/// Returns the next `count` commands.
async fn take<S: StateMachine>(changes: &mut Changes<S>, count: usize) -> Vec<S::Command> {
    let mut commands = Vec::new();
    for _ in 0..count {
        commands.push(changes.next().await.unwrap().command);
    }
    commands
}

pub(crate) async fn changes_omit_retries_and_resume_on_any_member<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    site.setup.config.keep_bytes = 1 << 20;
    let mut nodes = site.start_all::<E>().await;
    let mut changes = nodes[0].changes(ChangePosition::START);
    let session = open_session(&nodes[0]).await;
    for number in [0, 0, 1, 0, 1, 2] {
        add_once(&nodes[number as usize], session, number, number).await;
    }
    nodes[0]
        .propose_batch([3, 4].map(Command::Add))
        .await
        .unwrap();
    let all: Vec<_> = (0..5).map(Command::Add).collect();
    assert_eq!(take(&mut changes, 4).await, all[..4]);
    // After the restart, the retries are known only from the database, and the entries are only in
    // the log.
    nodes[1]
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap();
    nodes[1].take_snapshot().await.unwrap();
    nodes[1].shutdown().await;
    nodes[1] = site.start::<E>(2).await;
    assert_eq!(
        take(&mut nodes[1].changes(changes.position()), 1).await,
        all[4..]
    );
    assert_eq!(
        take(&mut nodes[1].changes(ChangePosition::START), 5).await,
        all
    );
    stop(nodes).await;
    assert_eq!(take(&mut changes, 1).await, all[4..]);
    assert!(matches!(
        changes.next().await,
        Err(ChangeError::Node(quorate::Error::Stopped { .. }))
    ));
}

pub(crate) async fn changes_at_compacted_position_fail_with_first_position<E: Engine>() {
    let site = Site::new(&[1]);
    let node = in_memory::<E, false>(&site, 1).await;
    let mut slow = node.changes(ChangePosition::START);
    for number in 0..50 {
        node.propose(Command::Add(number)).await.unwrap();
    }
    node.take_snapshot().await.unwrap();
    node.propose(Command::Add(50)).await.unwrap();
    let Err(ChangeError::Compacted { wanted, first }) = slow.next().await else {
        panic!("not compacted")
    };
    assert_eq!(
        (wanted, slow.position()),
        (ChangePosition::START, ChangePosition::START)
    );
    let mut resumed = node.changes(first);
    while resumed.next().await.unwrap().command != Command::Add(50) {}
    node.shutdown().await;
}

pub(crate) async fn changes_after_last_command_survive_compaction_and_restore<E: Engine>() {
    /// Asserts that a stream at `position` returns the next command, which is proposed after a
    /// compaction.
    async fn assert_continues(node: &DiskNode, position: ChangePosition) -> ChangePosition {
        node.propose_noop(Vec::new().into()).await.unwrap();
        node.take_snapshot().await.unwrap();
        node.propose(Command::Add(7)).await.unwrap();
        let change = node.changes(position).next().await.unwrap();
        assert_eq!(change.command, Command::Add(7));
        change.position
    }
    let old = Site::new(&[1]);
    let mut backup = Vec::new();
    let node = old.start::<E>(1).await;
    let (index, _) = node.propose_indexed(Command::Add(0)).await.unwrap();
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let node = old.start::<E>(1).await;
    let last = assert_continues(&node, ChangePosition { index, offset: 1 }).await;
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;

    let mut site = Site::new(&[1]);
    site.setup.name = "new";
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), site.setup.log(1));
    restore_backup::<E, _>("jobs", Cursor::new(backup), &new, to, site.state(1))
        .await
        .unwrap();
    let node = site.start::<E>(1).await;
    assert!(matches!(
        node.changes(last).next().await,
        Err(ChangeError::Compacted { .. })
    ));
    assert_continues(&node, last.next()).await;
    node.shutdown().await;
}

pub(crate) async fn changes_at_cursor_from_before_restore_are_refused<E: Engine>() {
    let old = Site::new(&[1]);
    let mut backup = Vec::new();
    let node = in_memory::<E, false>(&old, 1).await;
    node.propose(Command::Add(0)).await.unwrap();
    let mut changes = node.changes(ChangePosition::after_entry(
        node.backup(&mut backup).await.unwrap().index,
    ));
    node.propose_batch([1, 2].map(Command::Add)).await.unwrap();
    assert_eq!(changes.next().await.unwrap().command, Command::Add(1));
    let cursor = changes.cursor().unwrap();
    assert_eq!(
        node.resume_changes(cursor).next().await.unwrap().command,
        Command::Add(2)
    );
    node.shutdown().await;

    let mut site = Site::new(&[1]);
    site.setup.name = "new";
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), site.setup.log(1));
    restore_backup::<E, _>(
        "jobs",
        Cursor::new(backup),
        &new,
        to,
        Jobs::<false>::default(),
    )
    .await
    .unwrap();
    let node = in_memory::<E, false>(&site, 1).await;
    // The log has not reached the position in the first round, and has passed it in the second
    // round.
    for _ in 0..2 {
        let refused = node.resume_changes(cursor).next().await;
        assert_eq!(
            refused,
            Err(ChangeError::OtherCluster {
                cluster: cursor.cluster
            })
        );
        for number in 0..5 {
            node.propose(Command::Add(number)).await.unwrap();
        }
    }
    node.shutdown().await;
}

pub(crate) async fn outbox_across_failures_delivers_in_order_with_tokens<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let nodes = three::<E>(&site).await;
    nodes[0]
        .propose_batch((1..=9).map(Command::Emit))
        .await
        .unwrap();
    let first = nodes[first_in_rank::<E>(&nodes).await].id();
    let deliveries = Arc::new(Mutex::new(Vec::<Delivery<u64>>::new()));
    let tasks: Vec<_> = nodes
        .iter()
        .cloned()
        .map(|node| {
            let deliveries = deliveries.clone();
            let network = site.setup.network.clone();
            let id = node.id();
            // The second attempt fails, and the first deliverer is cut off at event 5.
            let deliver = move |delivery: Delivery<u64>| {
                let mut deliveries = deliveries.lock().unwrap();
                let is_cut_off = id == first && delivery.event == 5;
                is_cut_off.then(|| network.isolate(id));
                deliveries.push(delivery);
                std::future::ready(if deliveries.len() == 2 || is_cut_off {
                    Err("unavailable")
                } else {
                    Ok(())
                })
            };
            tokio::spawn(async move { node.deliver_outbox(deliver).await })
        })
        .collect();
    let survivor = nodes.iter().find(|node| node.id() != first).unwrap();
    survivor
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap();
    wait_for(survivor, |jobs| jobs.outbox.is_empty()).await;
    let cluster = survivor.cluster_id().unwrap();
    site.setup.network.heal();
    stop(nodes).await;
    for task in tasks {
        assert!(matches!(
            task.await.unwrap(),
            quorate::Error::Stopped { .. }
        ));
    }
    let deliveries = deliveries.lock().unwrap();
    let mut highest = 0;
    for Delivery {
        event,
        sequence,
        idempotency_key,
        ..
    } in deliveries.iter()
    {
        assert!(*event <= highest + 1 && event == sequence, "{deliveries:?}");
        assert_eq!(*idempotency_key, format!("{cluster}-{event}"));
        highest = highest.max(*event);
    }
    assert_eq!(
        (
            highest,
            deliveries.iter().filter(|it| it.event == 2).count() > 1
        ),
        (9, true),
        "{deliveries:?}"
    );
    assert!(
        deliveries.last().unwrap().fencing_token > deliveries[0].fencing_token,
        "{deliveries:?}"
    );
}

pub(crate) async fn outbox_with_slow_receiver_acknowledges_before_batch_ends<E: Engine>() {
    let site = Site::new(&[1]);
    let node = in_memory::<E, false>(&site, 1).await;
    node.propose_batch((1..=200).map(Command::Emit))
        .await
        .unwrap();
    let deliver = |_| async {
        sleep(Duration::from_millis(50)).await;
        Ok::<_, String>(())
    };
    tokio::select! {
        stopped = node.deliver_outbox(deliver) => panic!("{stopped}"),
        jobs = wait_for(&node, |jobs| jobs.outbox.len() < 200) => assert!(!jobs.outbox.is_empty()),
    }
    node.shutdown().await;
}

pub(crate) async fn changes_from_start_follow_the_initial_state<E: Engine>() {
    let site = Site::new(&[1]);
    let initial = Jobs::<false> {
        numbers: vec![7],
        ..Jobs::default()
    };
    let node = site.start_with::<E, _>(1, initial).await.unwrap();
    let mut changes = node.changes(ChangePosition::START);
    node.propose(Command::Add(8)).await.unwrap();
    assert_eq!(take(&mut changes, 1).await, [Command::Add(8)]);
    node.shutdown().await;
}
