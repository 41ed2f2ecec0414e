//! Clusters whose initial members start with a non-empty state, as after a restore from a backup.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use futures::future::{join, join_all};
use quorate::config::Timing;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::{ApplyContext, FileLog, Node, NodeId, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize, Serializer};
use tests::nodes::local_node;
use tests::stop;
use tokio::time::{sleep, timeout};

use super::{FAST_TIMING, Members, add, first, short_segments};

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
    let mut left =
        gate.changed.wait_while(gate.writes_left.lock().unwrap(), |left| *left == Some(0)).unwrap();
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
        Self { jobs: owned(jobs), gate: Arc::default() }
    }
}

/// Starts 3 initial members that write the snapshot of their initial state, and no further snapshot until their gates open.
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
    status.wait_for(|status| status.membership.store(node.id()).is_some()).await.unwrap();
}

/// The initial state also reaches a member that joins while the first regular snapshot is being written.
pub(crate) async fn initial_state_of_three_members_reaches_new_node<E: Engine>() {
    if !E::CAPABILITIES.membership_change {
        return;
    }
    let network = LocalNetwork::new();
    let start =
        |id, slow| local_node(&network, "restored", id, &[1, 2, 3], slow).engine::<E>().start().unwrap();
    let (initial_members, gates) = start_gated(&["a", "b"], start);
    assert_eq!(initial_members[0].propose("c".to_owned()).await, Ok(3));
    let joined = start(4, Slow::of(&[]));
    initial_members[1].add_learner(4, "").await.unwrap();
    sleep(Duration::from_millis(500)).await; // time to replicate the log to node 4
    gates.iter().for_each(|gate| gate.set(None));
    assert_eq!(joined.read(|slow| slow.jobs.concat()).await.as_deref(), Ok("abc"));
    stop(initial_members.into_iter().chain([joined])).await;
}

/// The members stop during their first regular snapshot. So their logs still begin at entry 1, and record many later commits.
pub(crate) async fn initial_state_after_interrupted_snapshot_reaches_new_node<E: Engine>() {
    if !E::CAPABILITIES.membership_change {
        return;
    }
    let members = Members::new();
    let start = |id, slow| members.start::<_, E>(id, slow).unwrap();
    let (nodes, gates) = start_gated(&["given"], start);
    for _ in 0..200 {
        let _unknown_after_an_election = nodes[0].propose(String::new()).await;
    }
    nodes.iter().for_each(|node| node.fail("the test stops it".to_owned()));
    tests::wait_while(|| nodes.iter().any(|node| node.status().stopped.is_none())).await;
    gates.iter().for_each(|gate| gate.set(None));
    stop(nodes).await;

    let nodes = [1, 2, 3].map(|id| start(id, Slow::of(&[])));
    let joined = local_node(&members.network, "jobs", 4, &[1, 2, 3], Slow::of(&[])).engine::<E>();
    let joined = joined.start().unwrap();
    while nodes[0].add_learner(4, "").await.is_err() {}
    assert_eq!(joined.read(|slow| slow.jobs.concat()).await.as_deref(), Ok("given"));
    stop(nodes.into_iter().chain([joined])).await;
}

/// A lagging initial member has the initial state, so it needs only the log. A snapshot would leave the outcome of its commands unknown.
pub(crate) async fn initial_member_lagging_at_first_entry_gets_responses<E: Engine>() {
    // With a leader, the first entry is the no-op of the election and not a command.
    if E::CAPABILITIES.leader {
        return;
    }
    let (members, long) = (Members::new(), Duration::from_secs(10));
    let slow_elections = Timing { election_timeout_min: long, election_timeout_max: 2 * long, ..FAST_TIMING };
    let initial_jobs = || first::Jobs { waiting: owned(&["a"]) };
    let nodes = [1, 2, 3].map(|id| members.start_with::<_, E>(id, initial_jobs(), slow_elections).unwrap());
    join_all(nodes.iter().map(until_bootstrapped)).await;
    members.network.isolate(NodeId(3));
    let meanwhile = async {
        assert_eq!(nodes[0].propose(add("b")).await, Ok(2));
        tests::wait_while(|| nodes[..2].iter().any(|node| node.status().snapshot == Index::ZERO)).await;
        members.network.heal();
    };
    assert_eq!(join(nodes[2].propose(add("c")), meanwhile).await.0, Ok(3));
    stop(nodes).await;
}

/// An operator has restored a backup on only 1 of 3 initial members. If the cluster bootstrapped, the replicas would differ permanently.
pub(crate) async fn initial_members_with_different_states_do_not_bootstrap<E: Engine>() {
    let members = Members::new();
    let initial_jobs = |jobs: &[&str]| first::Jobs { waiting: owned(jobs) };
    let one = members.start::<_, E>(1, initial_jobs(&["a", "b"])).unwrap();
    let (two, three) = (members.first::<E>(2), members.first::<E>(3));
    let request = two.propose(add("c"));
    for (node, others) in [(&one, "2, 3"), (&two, "1"), (&three, "1")] {
        let fragment =
            format!("was given another state than the initial members {others}; give all the same");
        let mut status = node.watch();
        let warned = status.wait_for(|status| status.notes.iter().any(|note| note.contains(&fragment)));
        timeout(Duration::from_secs(60), warned).await.expect("the node warns").unwrap();
    }
    one.shutdown().await;
    let one = members.start::<_, E>(1, initial_jobs(&[])).unwrap();
    assert_eq!(request.await, Ok(1), "the cluster bootstraps once all initial states are equal");
    for node in [&one, &two, &three] {
        assert_eq!(node.read(|jobs| jobs.waiting.len()).await, Ok(1));
    }
    stop([one, two, three]).await;
}

/// The log does not contain the initial state, so a member that joins must receive a snapshot.
pub(crate) async fn initial_state_of_single_member_reaches_new_node<E: Engine>() {
    if !E::CAPABILITIES.membership_change {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let network = LocalNetwork::new();
    let start = |id: u64, waiting: &[&str]| {
        let jobs = first::Jobs { waiting: owned(waiting) };
        let log = FileLog::open_with_config(dir.path().join(id.to_string()), short_segments()).unwrap();
        let builder = local_node(&network, "restored", id, &[id], jobs).storage(log).engine::<E>();
        if id == 1 { builder.start() } else { builder.join().start() }.unwrap()
    };
    let initial_member = start(1, &["a", "b"]);
    assert_eq!(initial_member.propose(add("c")).await, Ok(3));
    initial_member.shutdown().await;
    let initial_member = start(1, &[]);
    let joined = start(2, &[]);
    initial_member.add_learner(2, "").await.unwrap();
    for node in [&initial_member, &joined] {
        assert_eq!(node.read(|jobs| jobs.waiting.join("")).await.as_deref(), Ok("abc"));
    }
    stop([joined, initial_member]).await;
}

/// An initial member is given its state only at its first start. The state must survive a restart even before the first write.
pub(crate) async fn initial_members_keep_the_state_they_bootstrapped_with<E: Engine>() {
    let members = Members::new();
    // Delay the first election.
    let slow = Timing {
        election_timeout_min: Duration::from_secs(3),
        election_timeout_max: Duration::from_secs(4),
        ..FAST_TIMING
    };
    let start = |id, jobs: &[&str]| {
        let jobs = first::Jobs { waiting: owned(jobs) };
        members.start_with::<_, E>(id, jobs, slow).unwrap()
    };
    let [one, two, three] = [1, 2, 3].map(|id| start(id, &["a", "b"]));
    let snapshot_file = members.dir.path().join("3/snapshots/0000000000000000.snap");
    let bootstrapped = tests::wait_while(|| !snapshot_file.exists() && three.status().commit == Index::ZERO);
    timeout(Duration::from_secs(60), bootstrapped).await.expect("the state is written down");
    three.shutdown().await;
    let three = start(3, &[]);
    // A write before the node has caught up may have an unknown outcome.
    three.read(|_| ()).await.unwrap();
    assert_eq!(three.propose(add("c")).await, Ok(3));
    for node in [&one, &two, &three] {
        assert_eq!(node.read(|jobs| jobs.waiting.concat()).await, Ok("abc".to_owned()));
    }
    stop([one, two, three]).await;
}
