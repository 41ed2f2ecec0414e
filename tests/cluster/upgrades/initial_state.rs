//! Clusters whose initial members start with a non-empty state, as after a restore from a backup.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use futures::future::{join, join_all};
use quorate::engine::Engine;
use quorate::local::MemoryLog;
use quorate::machine::Index;
use quorate::{ApplyContext, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_tests::nodes::{wait_for_warning, wait_until_stopped};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

use super::{add, first, on_files, version_0};

/// A list of jobs whose snapshot write blocks until the test opens `gate`.
#[derive(Clone, Serialize, Deserialize)]
struct Slow {
    jobs: Vec<String>,
    #[serde(serialize_with = "wait_at_gate", skip_deserializing)]
    gate: Arc<Gate>,
}

/// The number of snapshots that may still be written; unlimited if `None`.
#[derive(Default)]
struct Gate {
    writes_left: Mutex<Option<u32>>,
    changed: Condvar,
}

fn wait_at_gate<S: Serializer>(gate: &Arc<Gate>, into: S) -> Result<S::Ok, S::Error> {
    let mut left = gate
        .changed
        .wait_while(gate.writes_left.lock().unwrap(), |left| *left == Some(0))
        .unwrap();
    *left = left.map(|left| left - 1);
    into.serialize_unit()
}

impl Gate {
    fn set(&self, left: Option<u32>) {
        *self.writes_left.lock().unwrap() = left;
        self.changed.notify_all();
    }
}

impl Slow {
    fn of(jobs: &[&str]) -> Self {
        Self {
            jobs: owned(jobs),
            gate: Arc::default(),
        }
    }
}

/// Starts three initial members that write the snapshot of their initial state, and no further
/// snapshot until their gates open.
fn start_gated(
    initial_jobs: &[&str],
    start: impl Fn(u64, Slow) -> Node<Slow>,
) -> ([Node<Slow>; 3], [Arc<Gate>; 3]) {
    let machines = [1, 2, 3].map(|id| (id, Slow::of(initial_jobs)));
    let gates = machines.each_ref().map(|(_, slow)| slow.gate.clone());
    let nodes = machines.map(|(id, slow)| start(id, slow));
    // The runtime has one thread, so no node has run yet.
    gates.iter().for_each(|gate| gate.set(Some(1)));
    (nodes, gates)
}

impl StateMachine for Slow {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _at: ApplyContext, job: String) -> usize {
        self.jobs.push(job);
        self.jobs.len()
    }

    snapshot_with_serde!();
}

fn owned(jobs: &[&str]) -> Vec<String> {
    jobs.iter().map(|job| (*job).to_owned()).collect()
}

async fn until_bootstrapped<S: StateMachine>(node: &Node<S>) {
    let mut status = node.watch();
    status
        .wait_for(|status| status.membership.store(node.id()).is_some())
        .await
        .unwrap();
}

/// The initial state also reaches a member that joins while the first regular snapshot is being
/// written.
pub(crate) async fn initial_state_of_three_members_reaches_new_node<E: Engine>() {
    let setup = ClusterSetup::<E>::new("restored", 1..=3);
    let start = |id, slow| setup.start_node(id, slow);
    let (initial_members, gates) = start_gated(&["a", "b"], start);
    assert_eq!(initial_members[0].propose("c".to_owned()).await, Ok(3));
    let joined = start(4, Slow::of(&[]));
    initial_members[1].add_learner(4, "").await.unwrap();
    sleep(Duration::from_millis(500)).await; // time to replicate the log to node 4
    gates.iter().for_each(|gate| gate.set(None));
    assert_eq!(
        joined.read(|slow| slow.jobs.concat()).await.as_deref(),
        Ok("abc")
    );
    stop(initial_members.into_iter().chain([joined])).await;
}

/// The members stop during their first regular snapshot. So their logs still begin at entry 1, and
/// record many later commits.
pub(crate) async fn initial_state_after_interrupted_snapshot_reaches_new_node<E: Engine>() {
    let setup = on_files::<E>();
    let start = |id, slow| setup.start_node(id, slow);
    let (nodes, gates) = start_gated(&["given"], start);
    for _ in 0..200 {
        let _unknown_after_an_election = nodes[0].propose(String::new()).await;
    }
    nodes
        .iter()
        .for_each(|node| node.fail("the test stops it".to_owned()));
    join_all(nodes.iter().map(wait_until_stopped)).await;
    gates.iter().for_each(|gate| gate.set(None));
    stop(nodes).await;

    let nodes = [1, 2, 3].map(|id| start(id, Slow::of(&[])));
    let joined = setup
        .builder_on(4, Slow::of(&[]), MemoryLog::new())
        .config(NodeConfig::default())
        .start()
        .unwrap();
    while nodes[0].add_learner(4, "").await.is_err() {}
    assert_eq!(
        joined.read(|slow| slow.jobs.concat()).await.as_deref(),
        Ok("given")
    );
    stop(nodes.into_iter().chain([joined])).await;
}

/// A lagging initial member has the initial state, so it needs only the log. A snapshot would leave
/// the outcome of its commands unknown.
pub(crate) async fn initial_member_lagging_at_first_entry_gets_responses<E: Engine>() {
    // With a leader, the first entry is the no-op of the election and not a command.
    if E::CAPABILITIES.leader {
        return;
    }
    let mut setup = on_files::<E>();
    setup.config.election_timeout_min = Duration::from_secs(10);
    setup.config.election_timeout_max = Duration::from_secs(20);
    let initial_jobs = || first::Jobs {
        waiting: owned(&["a"]),
    };
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, initial_jobs()));
    join_all(nodes.iter().map(until_bootstrapped)).await;
    setup.network.isolate(NodeId(3));
    let has_snapshot = |node: &Node<_>| node.status().snapshot > Index::ZERO;
    let meanwhile = async {
        assert_eq!(nodes[0].propose(add("b")).await, Ok(2));
        eventually("the first snapshots", async || {
            nodes[..2].iter().all(has_snapshot)
        })
        .await;
        setup.network.heal();
    };
    assert_eq!(join(nodes[2].propose(add("c")), meanwhile).await.0, Ok(3));
    stop(nodes).await;
}

/// An operator has restored a backup on only one of three initial members. If the cluster
/// bootstrapped, the replicas would differ permanently.
pub(crate) async fn initial_members_with_different_states_do_not_bootstrap<E: Engine>() {
    let setup = on_files::<E>();
    let initial_jobs = |jobs: &[&str]| first::Jobs {
        waiting: owned(jobs),
    };
    let one = setup.start_node(1, initial_jobs(&["a", "b"]));
    let two = version_0(&setup, 2);
    let three = version_0(&setup, 3);
    let request = two.propose(add("c"));
    for (node, others) in [(&one, "2, 3"), (&two, "1"), (&three, "1")] {
        let fragment =
            format!("was given another state than the initial members {others}; give all the same");
        wait_for_warning(node, &fragment).await;
    }
    one.shutdown().await;
    let one = setup.start_node(1, initial_jobs(&[]));
    assert_eq!(
        request.await,
        Ok(1),
        "the cluster bootstraps once all initial states are equal"
    );
    for node in [&one, &two, &three] {
        assert_eq!(node.read(|jobs| jobs.waiting.len()).await, Ok(1));
    }
    stop([one, two, three]).await;
}

/// The log does not contain the initial state, so a member that joins must receive a snapshot.
pub(crate) async fn initial_state_of_single_member_reaches_new_node<E: Engine>() {
    let setup = ClusterSetup::<E>::new("restored", [1]).on_files();
    let start = |id, waiting: &[&str]| {
        setup.start_node(
            id,
            first::Jobs {
                waiting: owned(waiting),
            },
        )
    };
    let initial_member = start(1, &["a", "b"]);
    assert_eq!(initial_member.propose(add("c")).await, Ok(3));
    initial_member.shutdown().await;
    let initial_member = start(1, &[]);
    let joined = start(2, &[]);
    initial_member.add_learner(2, "").await.unwrap();
    for node in [&initial_member, &joined] {
        assert_eq!(
            node.read(|jobs| jobs.waiting.join("")).await.as_deref(),
            Ok("abc")
        );
    }
    stop([joined, initial_member]).await;
}

/// An initial member is given its state only at its first start. The state must survive a restart
/// even before the first write.
pub(crate) async fn initial_members_keep_the_state_they_bootstrapped_with<E: Engine>() {
    let mut setup = on_files::<E>();
    // Delay the first election.
    setup.config.election_timeout_min = Duration::from_secs(3);
    setup.config.election_timeout_max = Duration::from_secs(4);
    let start = |id, jobs: &[&str]| {
        setup.start_node(
            id,
            first::Jobs {
                waiting: owned(jobs),
            },
        )
    };
    let [one, two, three] = [1, 2, 3].map(|id| start(id, &["a", "b"]));
    let snapshot_file = setup.directory(3).join("snapshots/0000000000000000.snap");
    let is_stored = async || snapshot_file.exists() || three.status().commit > Index::ZERO;
    eventually("the state is written down", is_stored).await;
    three.shutdown().await;
    let three = start(3, &[]);
    // A write before the node has caught up may have an unknown outcome.
    three.read(|_| ()).await.unwrap();
    assert_eq!(three.propose(add("c")).await, Ok(3));
    for node in [&one, &two, &three] {
        assert_eq!(
            node.read(|jobs| jobs.waiting.concat()).await,
            Ok("abc".to_owned())
        );
    }
    stop([one, two, three]).await;
}
