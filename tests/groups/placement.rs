//! Leader placement in virtual time, with a delay for each link.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::config::{LeaderPlacement, RaftConfig};
use quorate::engine::Engine;
use quorate::host::Host;
use quorate::runtime::{MoveReason, Node, PlacementReason, PlacementStatus, Role};
use quorate::{NodeConfig, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_testkit::hosts::{Boot, BootError, Setup, Simulation};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::sum::Sum;

const SECOND: Duration = Duration::from_secs(1);
/// A group whose first leader is node 1, in clusters of three and of five.
const GROUP: u32 = 15;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Hosts with a single group, and the latencies of its writes.
struct PlacementSimulation<E: Engine> {
    simulation: Simulation<(Host<(), E>, Node<Sum, ()>)>,
    latencies: Arc<Mutex<Vec<Duration>>>,
}

impl<E: Engine> PlacementSimulation<E> {
    /// Starts a member for each configuration.
    fn start(configs: &[NodeConfig]) -> Self {
        Self::start_with(configs, 0, |_| E::Options::default())
    }

    fn start_with(
        configs: &[NodeConfig],
        seed: u64,
        options: impl Fn(NodeId) -> E::Options + 'static,
    ) -> Self {
        let (configs, mut setup) = (configs.to_vec(), Setup::new(seed, configs.len() as u64));
        setup.network_faults.delay = Duration::from_micros(50)..=Duration::from_micros(100);
        setup.disk_delay = Duration::from_micros(500)..=ms(1);
        let boot = move |Boot {
                             process,
                             storage,
                             transport,
                         }|
              -> Result<_, BootError> {
            let id = process.id();
            let config = configs[id.0 as usize - 1].clone();
            let builder = process.host_builder("placement", storage, transport);
            let host = builder.engine::<E>().group_config(config).start()?;
            let group = host.group(GROUP, 1..=configs.len() as u64, Sum::default());
            let node = group.engine_options(options(id)).start()?;
            Ok((host, node))
        };
        let large_segments = |seed| {
            let files = Files::new(seed);
            Files {
                config: files.config.segment_bytes(256 << 10),
                ..files
            }
        };
        let simulation = Simulation::new(setup, large_segments, move |parts| ready(boot(parts)));
        Self {
            simulation,
            latencies: Arc::default(),
        }
    }

    /// Starts three members that place by latency, with the round trips 1-2, 1-3 and 2-3 in
    /// milliseconds. Node 1 leads.
    fn at_distances(config: impl Fn(u64) -> NodeConfig, round_trips_ms: [u64; 3]) -> Self {
        let mut cluster =
            Self::start(&[1, 2, 3].map(|id| config(id).leader_placement(LeaderPlacement::Latency)));
        for ((one, other), round_trip) in [(1, 2), (1, 3), (2, 3)].into_iter().zip(round_trips_ms) {
            cluster
                .simulation
                .set_link_delay(one, other, ms(round_trip) / 2..=ms(round_trip) / 2);
        }
        cluster.await_leader(&[1], 10 * SECOND);
        cluster
    }

    fn node(&self, id: u64) -> Node<Sum, ()> {
        self.simulation.app(id).unwrap().1
    }

    fn placement(&self, id: u64) -> PlacementStatus {
        self.node(id).leader_placement().unwrap()
    }

    /// Returns the leader with the highest term, and that term.
    fn leader(&self) -> Option<(u64, u64)> {
        let nodes = self
            .simulation
            .nodes()
            .into_iter()
            .filter_map(|id| self.simulation.app(id));
        let leaders = nodes
            .map(|(_, node)| node.status())
            .filter(|status| status.role == Role::Leader);
        leaders
            .map(|status| (status.node.0, status.generation.round))
            .max_by_key(|(_, term)| *term)
    }

    /// Runs until one of `wanted` leads, and returns it.
    #[track_caller]
    fn await_leader(&mut self, wanted: &[u64], limit: Duration) -> u64 {
        let end = self.simulation.now() + limit;
        loop {
            match self.leader() {
                Some((leader, _)) if wanted.contains(&leader) => return leader,
                leader => assert!(
                    self.simulation.now() < end,
                    "{leader:?} leads, and none of {wanted:?}"
                ),
            }
            self.simulation.run_for(ms(50));
        }
    }

    /// Asserts that leader and term do not change for `duration`.
    #[track_caller]
    fn assert_stable(&mut self, duration: Duration) {
        let before = self.leader().unwrap();
        self.simulation.run_for(duration);
        assert_eq!(self.leader(), Some(before));
    }

    /// Starts a client on each of `nodes`, which begins a write every 100 ms for `duration`. A
    /// failed write has the latency `Duration::MAX`.
    fn write_at(&mut self, nodes: &[u64], duration: Duration) {
        for &id in nodes {
            let latencies = self.latencies.clone();
            self.simulation.spawn(id, async move |(_, node), process| {
                let end = process.now() + duration;
                while process.now() < end {
                    let write = node.propose(1);
                    let begun = process.now();
                    let clock = process.clone();
                    let latencies = latencies.clone();
                    tokio::spawn(async move {
                        let latency = write
                            .await
                            .map_or(Duration::MAX, |_| clock.now().saturating_sub(begun));
                        latencies.lock().unwrap().push(latency);
                    });
                    process.sleep(ms(100)).await;
                }
            });
        }
    }

    /// Returns the median latency of the writes since the last call. Asserts that none has failed.
    fn median_latency(&self) -> Duration {
        let mut latencies = std::mem::take(&mut *self.latencies.lock().unwrap());
        latencies.sort_unstable();
        assert_ne!(latencies.last(), Some(&Duration::MAX), "a write has failed");
        latencies[latencies.len() / 2]
    }

    fn is_quiescent(&self) -> bool {
        self.simulation
            .nodes()
            .into_iter()
            .all(|id| self.simulation.app(id).unwrap().0.status().quiescent == 1)
    }
}

fn priorities<const N: usize>(priorities: [u8; N]) -> [NodeConfig; N] {
    priorities.map(|priority| NodeConfig::default().leader_priority(priority))
}

fn idle_group_moves_once_to_highest_priority_and_quiesces<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::start(&priorities([0, 5, 9]));
    cluster.await_leader(&[3], 5 * SECOND);
    cluster.assert_stable(5 * SECOND);
    for id in [2, 3] {
        let PlacementStatus {
            reason, last_move, ..
        } = cluster.placement(id);
        assert_eq!(reason, Some(PlacementReason::Priority));
        assert_eq!(
            last_move.map(|it| (it.from.0, it.to.0, it.reason)),
            Some((1, 3, MoveReason::Priority))
        );
    }
    assert_eq!(cluster.node(1).leader_placement(), None);
    assert!(cluster.is_quiescent());
    let mut unplaced = PlacementSimulation::<E>::start(&priorities([0; 3]));
    unplaced.simulation.run_for(10 * SECOND);
    let [placed, unplaced] = [cluster, unplaced].map(|mut cluster| {
        let before = cluster.simulation.traffic().frames;
        cluster.simulation.run_for(20 * SECOND);
        cluster.simulation.traffic().frames - before
    });
    assert!(
        placed <= unplaced + 6,
        "{placed} frames instead of {unplaced}"
    );
}

fn preferred_zone_ranks_above_priority_and_fails_over_within_zone<E: Engine>() {
    let members = [("a", 0), ("a", 200), ("b", 1), ("b", 2), ("c", 0)];
    let configs = members.map(|(zone, priority)| {
        NodeConfig::default()
            .zone(zone)
            .preferred_zone(Some("b".to_owned()))
            .leader_priority(priority)
    });
    let mut cluster = PlacementSimulation::<E>::start(&configs);
    cluster.write_at(&[1], 60 * SECOND);
    cluster.await_leader(&[4], 5 * SECOND);
    cluster.assert_stable(2 * SECOND);
    assert_eq!(cluster.placement(5).reason, Some(PlacementReason::Zone));
    assert_eq!(
        cluster.placement(5).last_move.unwrap().reason,
        MoveReason::Zone
    );
    cluster.simulation.crash(4);
    cluster.await_leader(&[3], 10 * SECOND);
    cluster.simulation.start(4);
    cluster.await_leader(&[4], 10 * SECOND);
}

fn members_that_prefer_different_zones_do_not_flap<E: Engine>() {
    let zones = [("a", "b"), ("b", "a"), ("c", "a")];
    let configs = zones.map(|(zone, preferred)| {
        NodeConfig::default()
            .zone(zone)
            .preferred_zone(Some(preferred.to_owned()))
    });
    let mut cluster = PlacementSimulation::<E>::start(&configs);
    cluster.write_at(&[1], 30 * SECOND);
    cluster.await_leader(&[1], 5 * SECOND);
    cluster.assert_stable(20 * SECOND);
}

fn dead_or_lagging_preferred_member_is_not_chosen<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::start(&priorities([1, 0, 9]));
    cluster.await_leader(&[1], 5 * SECOND);
    cluster.simulation.crash(3);
    cluster.write_at(&[1], 60 * SECOND);
    cluster.assert_stable(10 * SECOND);
    cluster.simulation.start(3);
    cluster.simulation.run_for(ms(50));
    cluster.simulation.stall_disk(3, 10 * SECOND);
    cluster.assert_stable(9 * SECOND);
    assert_eq!(
        cluster.placement(1).reason,
        Some(PlacementReason::Waiting { node: NodeId(3) })
    );
    let slowest = cluster
        .latencies
        .lock()
        .unwrap()
        .iter()
        .max()
        .copied()
        .unwrap();
    assert!(
        slowest < ms(200),
        "a transfer has delayed a write by {slowest:?}"
    );
    cluster.await_leader(&[3], 5 * SECOND);
}

fn operator_transfer_suspends_placement_for_5_minutes<E: Engine>() {
    for to in [Some(NodeId(2)), None] {
        let mut cluster = PlacementSimulation::<E>::start(&priorities([9, 0, 0]));
        cluster.await_leader(&[1], 5 * SECOND);
        cluster
            .simulation
            .call(3, async move |(_, node), _| {
                node.transfer_leadership(to).await
            })
            .unwrap()
            .unwrap();
        cluster.write_at(&[1], 10 * SECOND);
        cluster.assert_stable(290 * SECOND);
        assert_eq!(cluster.placement(1).reason, Some(PlacementReason::Operator));
        cluster.write_at(&[1], 20 * SECOND);
        cluster.assert_stable(5 * SECOND);
        cluster.await_leader(&[1], 10 * SECOND);
    }
}

fn distant_leader_moves_to_writers_within_10_seconds<E: Engine>() {
    let mut cluster =
        PlacementSimulation::<E>::at_distances(|_| NodeConfig::default(), [80, 80, 1]);
    cluster.write_at(&[2, 3], 60 * SECOND);
    cluster.assert_stable(2 * SECOND);
    let before = cluster.median_latency();
    let leader = cluster.await_leader(&[2, 3], 8 * SECOND);
    cluster.simulation.run_for(SECOND);
    // Multi-Paxos cannot tell the outcome of the writes that were on their way to the former
    // leader. That period has up to two round trips of 80 ms: the successor catches up, and is then
    // told to campaign. Each of the two clients begins at most two writes in that time.
    let during = std::mem::take(&mut *cluster.latencies.lock().unwrap());
    let failed = during
        .iter()
        .filter(|latency| **latency == Duration::MAX)
        .count();
    assert!(
        failed <= if E::CAPABILITIES.holes { 4 } else { 0 },
        "{failed} writes have failed"
    );
    cluster.assert_stable(45 * SECOND);
    let after = cluster.median_latency();
    assert!(
        before > ms(160) && after <= ms(5),
        "from {before:?} to {after:?}"
    );
    let PlacementStatus {
        reason, last_move, ..
    } = cluster.placement(leader);
    assert!(
        matches!(reason, Some(PlacementReason::Latency { estimate }) if estimate < ms(3)),
        "{reason:?}"
    );
    assert!(
        matches!(last_move.unwrap().reason, MoveReason::Latency { before, .. } if before >= ms(160))
    );
}

fn latency_gain_moves_leader_only_above_thresholds<E: Engine>() {
    // The estimates fall from 7 + 40 to 40 ms, from 14 + 40 to 40 ms, and from 2.4 to 1.2 ms.
    for (round_trips, moves) in [
        ([40, 7, 40], false),
        ([40, 14, 40], true),
        ([1, 1, 1], false),
    ] {
        let mut cluster =
            PlacementSimulation::<E>::at_distances(|_| NodeConfig::default(), round_trips);
        cluster.write_at(&[2], 30 * SECOND);
        cluster.assert_stable(2 * SECOND);
        let before = cluster.median_latency();
        cluster.simulation.run_for(18 * SECOND);
        assert_eq!(
            cluster.leader().unwrap().0,
            if moves { 2 } else { 1 },
            "{round_trips:?}"
        );
        let after = cluster.median_latency();
        assert!(
            !moves || after <= before * 9 / 10,
            "from {before:?} to {after:?}"
        );
    }
}

fn equal_noisy_delays_cause_no_move<E: Engine>() {
    for seed in 0..3 {
        let config = NodeConfig::default().leader_placement(LeaderPlacement::Latency);
        let mut cluster =
            PlacementSimulation::<E>::start_with(&vec![config; 3], seed, |_| E::Options::default());
        for (one, other) in [(1, 2), (1, 3), (2, 3)] {
            cluster
                .simulation
                .set_link_delay(one, other, ms(10)..=ms(50));
        }
        cluster.await_leader(&[1, 2, 3], 10 * SECOND);
        cluster.write_at(&[1, 2, 3], 25 * SECOND);
        cluster.assert_stable(25 * SECOND);
    }
}

fn latency_move_needs_sustained_writes_and_waits_for_hold_off<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::at_distances(|_| NodeConfig::default(), [40; 3]);
    cluster.write_at(&[3], ms(1500));
    cluster.assert_stable(10 * SECOND);
    cluster.write_at(&[2], 5 * SECOND);
    cluster.await_leader(&[2], 6 * SECOND);
    cluster.write_at(&[3], 60 * SECOND);
    cluster.assert_stable(29 * SECOND);
    cluster.await_leader(&[3], 10 * SECOND);
}

fn placed_group_with_sparse_writes_stays_awake<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::at_distances(|_| NodeConfig::default(), [1; 3]);
    for _ in 0..5 {
        cluster.write_at(&[1], ms(1));
        cluster.simulation.run_for(ms(800));
        assert!(!cluster.is_quiescent());
    }
}

fn unplaced_group_quiesces_early_and_frees_cache_later<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::start(&priorities([0; 3]));
    cluster.simulation.run_for(5 * SECOND);
    for _ in 0..2 {
        cluster.write_at(&[1], ms(1));
        for has_cache in [true, false] {
            cluster.simulation.run_for(ms(700));
            assert!(cluster.is_quiescent());
            for id in 1..=3 {
                let families = cluster
                    .simulation
                    .call(id, async move |(_, node), _| node.metric_families().await);
                let families = families.unwrap().unwrap();
                let cached = families.iter().find(|it| it.name == "quorate_cached_bytes");
                assert_eq!(cached.unwrap().samples[0].value.number() > 0.0, has_cache);
            }
        }
    }
}

fn priority_ranks_above_latency<E: Engine>() {
    let mut cluster = PlacementSimulation::<E>::at_distances(
        |id| NodeConfig::default().leader_priority((id == 1).into()),
        [80, 80, 1],
    );
    cluster.write_at(&[2, 3], 20 * SECOND);
    cluster.assert_stable(20 * SECOND);
}

#[test]
fn raft_priority_ranks_above_leader_priority() {
    let options = |id: NodeId| RaftConfig::default().priority((id.0 == 2).into());
    let mut cluster =
        PlacementSimulation::<quorate::Raft>::start_with(&priorities([0, 0, 9]), 0, options);
    cluster.write_at(&[1], 30 * SECOND);
    cluster.await_leader(&[2], 5 * SECOND);
    cluster.assert_stable(25 * SECOND);
}

with_leaders! {
    idle_group_moves_once_to_highest_priority_and_quiesces,
    preferred_zone_ranks_above_priority_and_fails_over_within_zone,
    members_that_prefer_different_zones_do_not_flap,
    dead_or_lagging_preferred_member_is_not_chosen,
    operator_transfer_suspends_placement_for_5_minutes,
    distant_leader_moves_to_writers_within_10_seconds,
    latency_gain_moves_leader_only_above_thresholds,
    equal_noisy_delays_cause_no_move,
    latency_move_needs_sustained_writes_and_waits_for_hold_off,
    placed_group_with_sparse_writes_stays_awake,
    unplaced_group_quiesces_early_and_frees_cache_later,
    priority_ranks_above_latency,
}
