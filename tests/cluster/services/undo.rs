//! The past states that the directory of a stopped node reaches after backups and snapshots.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate::changes::ChangePosition;
use quorate::engine::Engine;
use quorate::offline::{History, NewMember, ReplayBuilder, Survivor, Until, replay, restore_until};
use quorate::{Node, NodeConfig, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};

/// A state that depends on the members, and on the position and the time of each command.
type State = Jobs<true>;

/// Adds `number`. Returns the position after that command, and the state there.
async fn add(node: &Node<State>, number: u64) -> (ChangePosition, State) {
    let (index, _) = node.propose_indexed(Command::Add(number)).await.unwrap();
    let mut state = node.read(State::clone).await.unwrap();
    state.members.retain(|(at, _)| *at <= index.0);
    (ChangePosition::after_entry(index), state)
}

/// Asserts that a replay of `source` has each of the `states` at its position.
fn assert_reaches(source: &ReplayBuilder, states: &[(ChangePosition, State)]) {
    for (position, expected) in states {
        let replay = source.clone().from(*position).open(State::default());
        let found = replay.unwrap().into_state();
        assert_eq!(found.numbers, expected.numbers);
        assert_eq!(found.members, expected.members);
    }
}

/// Returns the number of snapshots with data in the log's `directory`.
pub(super) fn count_snapshots(directory: &Path) -> usize {
    let files = fs::read_dir(directory.join("snapshots")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == "snap"))
        .count()
}

pub(crate) async fn undo_after_backups_and_restarts_reaches_every_position<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1]).on_files();
    let mut states = Vec::new();
    for round in 0..3 {
        let node = setup.start_node(1, State::default());
        for number in 0..2 {
            states.push(add(&node, round * 2 + number).await);
            node.backup(tokio::io::sink()).await.unwrap();
        }
        stop([node]).await;
    }
    let directory = setup.directory(1);
    assert_eq!(count_snapshots(&directory), 2);
    assert_reaches(&replay(&directory), &states);
    let whole = replay(&directory).open(State::default()).unwrap();
    assert_eq!(whole.position(), ChangePosition::START);
    drop(whole);

    // The first snapshot of the recovered cluster is a base too.
    let survivor = Survivor::open(&directory).await.unwrap();
    let engine = survivor.engine();
    let member = NewMember::new("new", NodeId(2), [], setup.directory(2));
    let until = Until::Position(states[0].0);
    restore_until(survivor, until, engine, &member, State::default())
        .await
        .unwrap();
    let recovered = setup.other_cluster("new", [2]);
    let node = recovered.start_node(2, State::default());
    let first = add(&node, 7).await;
    assert_eq!(first.1.numbers, [0, 7]);
    add(&node, 8).await;
    node.take_snapshot().await.unwrap();
    stop([node]).await;
    assert_reaches(&replay(&member.directory), &[first]);
}

pub(crate) async fn undo_after_change_of_members_begins_with_initial_members<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", 1..=3).on_files();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, State::default()));
    let has_members = async || nodes[0].read(|state| !state.members.is_empty()).await == Ok(true);
    eventually("the members", has_members).await;
    let before = add(&nodes[0], 1).await;
    assert_eq!(before.1.members[0].1.len(), 3);
    eventually("the removal", async || nodes[0].remove(3).await).await;
    let after = add(&nodes[0], 2).await;
    nodes[0].take_snapshot().await.unwrap();
    stop(nodes).await;
    assert_reaches(&replay(setup.directory(1)), &[before, after]);
}

pub(crate) async fn undo_of_hosted_group_survives_snapshots_and_restarts<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1]).for_hosts_on_files();
    let mut states = Vec::new();
    for number in 0..3 {
        let host = setup.start_host(1);
        let node = host.group(7, [1], State::default()).start().unwrap();
        states.push(add(&node, number).await);
        node.take_snapshot().await.unwrap();
        host.shutdown().await;
    }
    assert_reaches(&replay(setup.directory(1)).group(7), &states);
}

pub(crate) async fn undo_after_received_snapshot_begins_at_that_snapshot<E: Engine>() {
    let mut setup = ClusterSetup::<E>::new("jobs", 1..=3).on_files();
    let lagging = setup.builder(3, State::default());
    setup.config = NodeConfig::default().keep_bytes(0).keep_bytes_max(0);
    let others = [1, 2].map(|id| setup.start_node(id, State::default()));
    let lagging = lagging.start().unwrap();
    let (before_gap, _) = add(&lagging, 1).await;
    lagging.take_snapshot().await.unwrap();
    stop([lagging]).await;
    for _ in 0..3 {
        let write = async || others[0].propose_noop(vec![0; 4 << 10].into()).await;
        eventually("a write", write).await;
    }
    for node in &others {
        eventually("a read", async || node.read(|_| ()).await).await;
        node.take_snapshot().await.unwrap();
    }
    setup.config = NodeConfig::default();
    let node = setup.start_node(3, State::default());
    eventually("the snapshot", async || node.read(|_| ()).await).await;
    let after_gap = add(&node, 2).await;
    add(&node, 3).await;
    node.take_snapshot().await.unwrap();
    stop(others.into_iter().chain([node])).await;
    let source = replay(setup.directory(3));
    assert_reaches(&source, &[after_gap]);
    let refused = source.from(before_gap).open(State::default()).unwrap_err();
    assert!(refused.to_string().contains("cannot go back"), "{refused}");
    assert_eq!(count_snapshots(&setup.directory(3)), 2);
}

pub(crate) async fn undo_within_moving_history_needs_few_snapshots<E: Engine>() {
    // Each round takes an hour and writes 4 KiB, and each option retains more than two rounds.
    let by_bytes = NodeConfig::default().keep_bytes(10 << 10);
    let by_time = NodeConfig::default()
        .keep_bytes(0)
        .keep_duration(Duration::from_mins(150));
    for config in [by_bytes, by_time] {
        let setup = ClusterSetup::<E>::new("jobs", [1]).config(config);
        let setup = setup.on_files();
        let directory = setup.directory(1);
        let clock = SkewedClock::default();
        let mut states = Vec::new();
        for round in 0..9 {
            clock.set_ahead_ms(round * 3_600_000);
            let builder = setup.builder(1, State::default());
            let node = builder.clock(clock.clone()).start().unwrap();
            states.push(add(&node, round.cast_unsigned()).await);
            node.propose_noop(vec![0; 4 << 10].into()).await.unwrap();
            node.take_snapshot().await.unwrap();
            // A node that stops at once may not have measured its log, and then compacts nothing.
            if let 4 | 8 = round {
                let (compacted, _) = &states[usize::from(round == 8)];
                eventually("the compaction", async || {
                    node.changes(*compacted).next().await.is_err()
                })
                .await;
            }
            stop([node]).await;
            assert!(count_snapshots(&directory) <= 3);
            assert_reaches(
                &replay(&directory),
                &states[states.len().saturating_sub(2)..],
            );
        }
        let too_early = replay(&directory).from(states[0].0).open(State::default());
        let refused = too_early.unwrap_err().to_string();
        assert!(refused.contains("cannot go back"), "{refused}");
    }
}

pub(crate) async fn node_without_history_keeps_one_snapshot<E: Engine>() {
    let mut setup = ClusterSetup::<E>::new("jobs", [1]).on_files();
    for (keep_bytes, count) in [(1 << 20, 2), (0, 1)] {
        setup.config.keep_bytes = keep_bytes;
        let node = setup.start_node(1, State::default());
        for number in 0..2 {
            add(&node, number).await;
            node.take_snapshot().await.unwrap();
        }
        stop([node]).await;
        assert_eq!(count_snapshots(&setup.directory(1)), count);
    }
}

pub(crate) async fn clean_stop_records_commit_index_on_every_member<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", 1..=3).on_files();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, <Jobs>::default()));
    let (index, _) = nodes[0].propose_indexed(Command::Add(1)).await.unwrap();
    for node in &nodes {
        eventually("a read", async || node.read(|_| ()).await).await;
    }
    stop(nodes).await;
    for id in 1..=3 {
        let survivor = Survivor::open(setup.directory(id)).await.unwrap();
        assert!(survivor.info().committed >= index, "{survivor}");
    }
}
