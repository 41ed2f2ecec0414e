//! Partial connectivity: the topologies of `docs/engines.md`, with the members that still serve and
//! the problems that they report.

use std::time::Duration;

use quorate::Node;
use quorate::health::{Health, ProblemKind};
use quorate_tests::ClusterSetup;
use quorate_tests::links::Links;
use quorate_tests::selected::{self, Selected};
use quorate_tests::sum::Sum;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use tokio::time::sleep;

/// Time in which every election that is possible has ended.
const SETTLING_TIME: Duration = Duration::from_secs(30);

/// A cluster in virtual time. Its members are numbered from 0, and member 0 is the first leader.
struct Topology {
    nodes: Vec<Node<Sum>>,
    links: Links,
}

impl Topology {
    async fn start(size: u64) -> Self {
        let links = Links::new(size);
        let clock = VirtualClock::begin();
        let setup = ClusterSetup::<Selected>::new("links", 1..=size);
        let start = |id| {
            let config = inline_config().seed(Some(id));
            setup
                .builder(id, Sum(0))
                .transport(links.transport(id))
                .clock(clock.clone())
                .config(config)
                .start()
        };
        let mut nodes: Vec<_> = (1..=size).map(|id| start(id).unwrap()).collect();
        sleep(SETTLING_TIME).await;
        nodes[0].propose(1).await.unwrap();
        let leader = nodes[0].known_leader().unwrap();
        nodes.sort_by_key(|node| node.id() != leader);
        Self { nodes, links }
    }

    fn id(&self, member: usize) -> u64 {
        self.nodes[member].id().0
    }

    /// Cuts every link for which `is_cut` returns true, given the lower and the higher number of
    /// its members.
    fn cut(&self, is_cut: impl Fn(usize, usize) -> bool) {
        let pairs = (0..self.nodes.len()).flat_map(|high| (0..high).map(move |low| (low, high)));
        pairs
            .filter(|(low, high)| is_cut(*low, *high))
            .for_each(|(a, b)| self.links.cut(self.id(a), self.id(b)));
    }

    /// Returns the members that accept writes once the cluster has settled.
    async fn writable(&self) -> Vec<usize> {
        sleep(SETTLING_TIME).await;
        let mut writable = Vec::new();
        for (member, node) in self.nodes.iter().enumerate() {
            writable.extend(node.propose(1).await.is_ok().then_some(member));
        }
        writable
    }

    /// Repairs the network, and checks that all members serve and that all problems disappear.
    async fn assert_heals(&self) {
        self.links.heal();
        assert_eq!(self.writable().await.len(), self.nodes.len());
        for node in &self.nodes {
            let health = node.health().await;
            assert_eq!(
                (health.failures_tolerated(), &health.problems[..]),
                (Some(self.nodes.len() / 2), &[][..])
            );
        }
    }
}

fn kinds(health: &Health) -> Vec<ProblemKind> {
    let mut kinds: Vec<_> = health.problems.iter().map(|problem| problem.kind).collect();
    kinds.dedup();
    kinds
}

fn has_leader() -> bool {
    selected::capabilities().leader
}

#[tokio::test(start_paused = true)]
async fn link_between_followers_down_keeps_all_members_serving() {
    let cluster = Topology::start(3).await;
    cluster.cut(|low, high| (low, high) == (1, 2));
    assert_eq!(cluster.writable().await, [0, 1, 2]);
    for node in &cluster.nodes {
        let health = node.health().await;
        assert_eq!(
            (kinds(&health), health.failures_tolerated()),
            (vec![ProblemKind::BrokenLink], Some(0))
        );
        let age = health.checked_at.millis_since(health.problems[0].since);
        assert!(
            (27_000..=31_000).contains(&age),
            "the problem started with the cut: {age}"
        );
    }
    let health = cluster.nodes[0].health().await;
    assert_eq!(
        [0, 1, 2].map(|member| health.can_stop(cluster.nodes[member].id())),
        [false, true, true]
    );
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn link_from_leader_to_follower_down_causes_no_election() {
    let cluster = Topology::start(3).await;
    let generation = cluster.nodes[0].status().generation;
    cluster.cut(|low, high| (low, high) == (0, 2));
    assert_eq!(
        cluster.writable().await,
        if has_leader() {
            vec![0, 1]
        } else {
            vec![0, 1, 2]
        }
    );
    assert!(!has_leader() || cluster.nodes[0].status().generation == generation);
    for node in &cluster.nodes {
        let health = node.health().await;
        assert!(
            kinds(&health).contains(&ProblemKind::BrokenLink),
            "{:?}",
            health.problems
        );
        assert!(
            !kinds(&health).contains(&ProblemKind::MemberUnreachable),
            "{:?}",
            health.problems
        );
    }
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn star_around_current_follower_elects_that_follower() {
    let cluster = Topology::start(5).await;
    sleep(SETTLING_TIME).await;
    cluster.cut(|low, high| low != 1 && high != 1);
    assert_eq!(
        cluster.writable().await,
        if has_leader() {
            vec![0, 1, 2, 3, 4]
        } else {
            vec![1]
        }
    );
    assert_eq!(cluster.nodes[1].known_leader(), Some(cluster.nodes[1].id()));
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn star_around_stale_follower_serves_or_says_why_not() {
    let cluster = Topology::start(5).await;
    cluster.cut(|low, high| low == 1 || high == 1);
    for _ in 0..3 {
        cluster.nodes[0].propose(1).await.unwrap();
    }
    sleep(Duration::from_millis(200)).await;
    cluster.links.heal();
    cluster.cut(|low, high| low == 0 || (low != 1 && high != 1));
    let writable = cluster.writable().await;
    if selected::name().0 == "raft" {
        assert_eq!(writable, [0; 0]);
        let health = cluster.nodes[1].health().await;
        let cause = format!(
            "majority is reachable only from node {}, whose log lacks entries",
            cluster.id(1)
        );
        assert!(
            health.problems[0].cause.contains(&cause),
            "{:?}",
            health.problems
        );
    } else {
        assert_eq!(
            writable,
            if has_leader() {
                vec![1, 2, 3, 4]
            } else {
                vec![1]
            }
        );
    }
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_receives_nothing_is_replaced() {
    let cluster = Topology::start(3).await;
    (1..3).for_each(|member| cluster.links.cut_one_way(cluster.id(member), cluster.id(0)));
    assert_eq!(cluster.writable().await, [1, 2]);
    for node in &cluster.nodes {
        let health = node.health().await;
        let mut links = health
            .problems
            .iter()
            .filter(|problem| problem.kind == ProblemKind::BrokenLink);
        assert_eq!(
            links.next().and_then(|problem| problem.node),
            Some(cluster.nodes[0].id()),
            "{:?}",
            health.problems
        );
    }
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_sends_nothing_is_replaced() {
    let cluster = Topology::start(3).await;
    (1..3).for_each(|member| cluster.links.cut_one_way(cluster.id(0), cluster.id(member)));
    assert_eq!(cluster.writable().await, [1, 2]);
    assert!(kinds(&cluster.nodes[1].health().await).contains(&ProblemKind::BrokenLink));
    cluster.assert_heals().await;
}

#[tokio::test(start_paused = true)]
async fn split_into_minorities_reports_no_voter_reaches_majority() {
    let cluster = Topology::start(5).await;
    cluster.cut(|low, high| ![(0, 1), (2, 3)].contains(&(low, high)));
    assert_eq!(cluster.writable().await, [0; 0]);
    let mut checks = Vec::new();
    for node in &cluster.nodes {
        checks.push(node.health().await);
    }
    let health = Health::merge(checks).unwrap();
    assert!(
        health.problems[0]
            .cause
            .contains("no voter reaches a majority"),
        "{:?}",
        health.problems
    );
    assert!(
        !kinds(&health).contains(&ProblemKind::MemberUnreachable),
        "{:?}",
        health.problems
    );
    cluster.assert_heals().await;
}

#[cfg(feature = "multi-paxos")]
#[tokio::test(start_paused = true)]
async fn flexible_quorums_tolerate_failures_beyond_larger_quorum_only() {
    let links = Links::new(5);
    let clock = VirtualClock::begin();
    let quorums = quorate::config::MultiPaxosConfig::default()
        .phase_1_quorum(Some(4))
        .phase_2_quorum(Some(2));
    let setup = ClusterSetup::<quorate::MultiPaxos>::new("links", 1..=5)
        .config(inline_config())
        .transports(move |id| links.transport(id));
    let nodes = [1, 2, 3, 4, 5].map(|id| {
        setup
            .builder(id, Sum(0))
            .engine_options(quorums.clone())
            .clock(clock.clone())
            .start()
            .unwrap()
    });
    sleep(SETTLING_TIME).await;
    assert_eq!(nodes[0].health().await.failures_tolerated(), Some(1));
    nodes[4].shutdown().await;
    sleep(SETTLING_TIME).await;
    assert!(
        !nodes[0].health().await.can_stop(nodes[1].id()),
        "three voters could not elect a leader"
    );
}
