//! A cluster that begins with a state: each initial member was given it, as with a backup.

use std::thread;
use std::time::Duration;

use quorate::{
    ApplyContext, Engine, FileLog, Index, LocalNetwork, StateMachine, Timing, snapshot_with_serde,
};
use serde::{Deserialize, Serialize, Serializer};
use tests::nodes::local_node;
use tests::stop;
use tokio::time::timeout;

use crate::{BRISK, Members, SHORT_SEGMENTS, add, first};

/// Jobs whose snapshots take a while once there are several.
#[derive(Clone, Serialize, Deserialize)]
struct Slow {
    #[serde(serialize_with = "slowly")]
    jobs: Vec<String>,
}

fn slowly<S: Serializer>(jobs: &[String], into: S) -> Result<S::Ok, S::Error> {
    if jobs.len() > 1 {
        thread::sleep(Duration::from_secs(1));
    }
    jobs.serialize(into)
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

/// Where several found a cluster with one state, it is on all members; also on one that joins while the first snapshot is being written.
pub(crate) async fn a_state_given_to_all_initial_members_reaches_new_nodes<E: Engine>() {
    if !E::CAPABILITIES.membership_change {
        return;
    }
    let network = LocalNetwork::new();
    let start = |id: u64, jobs: &[&str]| {
        let slow = Slow { jobs: owned(jobs) };
        local_node(&network, "restored", id, &[1, 2, 3], slow).engine::<E>().start().unwrap()
    };
    let initial_members = [1, 2, 3].map(|id| start(id, &["a", "b"]));
    assert_eq!(initial_members[0].propose("c".to_owned()).await, Ok(3));
    let joined = start(4, &[]);
    initial_members[1].add_learner(4, "").await.unwrap();
    assert_eq!(joined.read(|slow| slow.jobs.concat()).await.as_deref(), Ok("abc"));
    stop(initial_members.into_iter().chain([joined])).await;
}

/// An operator has restored a backup on one of three initial members: reads would differ for ever.
pub(crate) async fn initial_members_with_different_states_do_not_bootstrap<E: Engine>() {
    let members = Members::new();
    let given = |jobs: &[&str]| first::Jobs { waiting: owned(jobs) };
    let one = members.start::<_, E>(1, given(&["a", "b"])).unwrap();
    let (two, three) = (members.first::<E>(2), members.first::<E>(3));
    let request = two.propose(add("c"));
    for (node, others) in [(&one, "2, 3"), (&two, "1"), (&three, "1")] {
        let words = format!("was given another state than the initial members {others}; give all the same");
        let mut status = node.watch();
        let told = status.wait_for(|status| status.notes.iter().any(|note| note.contains(&words)));
        timeout(Duration::from_secs(60), told).await.expect("it says so").unwrap();
    }
    one.shutdown().await;
    let one = members.start::<_, E>(1, given(&[])).unwrap();
    assert_eq!(request.await, Ok(1), "once all were given the same");
    for node in [&one, &two, &three] {
        assert_eq!(node.read(|jobs| jobs.waiting.len()).await, Ok(1));
    }
    stop([one, two, three]).await;
}

/// Members that join get a log without the state from before its first entry.
pub(crate) async fn a_state_given_at_the_bootstrap_reaches_new_nodes<E: Engine>() {
    if !E::CAPABILITIES.membership_change {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let network = LocalNetwork::new();
    let start = |id: u64, waiting: &[&str]| {
        let jobs = first::Jobs { waiting: owned(waiting) };
        let log = FileLog::open_with(dir.path().join(id.to_string()), SHORT_SEGMENTS).unwrap();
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

/// An initial member is started with a backup once, and without one from then on, even before the first write.
pub(crate) async fn initial_members_keep_the_state_they_bootstrapped_with<E: Engine>() {
    let members = Members::new();
    // There is no leader for a while.
    let slow = Timing {
        election_timeout_min: Duration::from_secs(3),
        election_timeout_max: Duration::from_secs(4),
        ..BRISK
    };
    let start = |id, jobs: &[&str]| {
        let jobs = first::Jobs { waiting: owned(jobs) };
        members.start_with::<_, E>(id, jobs, slow).unwrap()
    };
    let [one, two, three] = [1, 2, 3].map(|id| start(id, &["a", "b"]));
    let kept = members.dir.path().join("3/snapshots/0000000000000000.snap");
    let founded = tests::wait_while(|| !kept.exists() && three.status().commit == Index::ZERO);
    timeout(Duration::from_secs(60), founded).await.expect("the state is written down");
    three.shutdown().await;
    let three = start(3, &[]);
    // A write before it has caught up may have an unknown outcome.
    three.read(|_| ()).await.unwrap();
    assert_eq!(three.propose(add("c")).await, Ok(3));
    for node in [&one, &two, &three] {
        assert_eq!(node.read(|jobs| jobs.waiting.concat()).await, Ok("abc".to_owned()));
    }
    stop([one, two, three]).await;
}
