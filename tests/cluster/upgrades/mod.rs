//! Rolling upgrades of a state machine whose second version has another command and a larger state. Also clusters with an initial state.

/// Defines a state machine `Jobs`, without a declared version, for the enum `Command` in scope. Each arm maps a command to its job.
macro_rules! jobs_with {
    ($($pattern:pat => $job:expr,)+) => {
        #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
        pub(super) struct Jobs {
            pub(super) waiting: Vec<String>,
        }

        impl quorate::StateMachine for Jobs {
            type Command = Command;
            type Response = u64;

            fn apply(&mut self, _at: quorate::ApplyContext, command: Command) -> u64 {
                self.waiting.push(match command { $($pattern => $job,)+ });
                self.waiting.len() as u64
            }

            quorate::snapshot_with_serde!();
        }
    };
}

mod initial_state;
mod nested_enums;
mod unversioned;

use std::time::Duration;

use quorate::config::Timing;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::{Error, FileLog, Node, NodeConfig, StartError, StateMachine};
use tempfile::TempDir;
use tests::nodes::local_node;
use tests::stop;
use tokio::time::{sleep, timeout};

use self::initial_state::{
    initial_member_lagging_at_first_entry_gets_responses,
    initial_members_keep_the_state_they_bootstrapped_with,
    initial_members_with_different_states_do_not_bootstrap,
    initial_state_after_interrupted_snapshot_reaches_new_node,
    initial_state_of_single_member_reaches_new_node, initial_state_of_three_members_reaches_new_node,
};
use self::nested_enums::nested_enum_may_grow_but_not_change;
use self::unversioned::{
    appended_variant_is_refused_until_all_members_know_it, command_undecodable_by_peers_is_refused,
};
use crate::harness::ledger::short_segments;

/// Defines a `#[test]` on one engine for each listed function, with a timeout of 3 minutes.
macro_rules! on_engine {
    ($name:ident, $engine:ty, $($test:ident,)+) => {
        mod $name {
            $(#[test]
            fn $test() {
                tests::in_time(180, super::$test::<$engine>());
            })+
        }
    };
}

tests::on_every_engine! { on_engine:
    new_command_is_refused_until_last_member_is_upgraded,
    downgrade_after_all_members_upgraded_is_refused,
    cluster_bootstrapped_on_version_1_serves_first_request,
    versioned_command_without_cluster_times_out,
    initial_state_of_three_members_reaches_new_node,
    initial_state_of_single_member_reaches_new_node,
    initial_state_after_interrupted_snapshot_reaches_new_node,
    initial_member_lagging_at_first_entry_gets_responses,
    initial_members_keep_the_state_they_bootstrapped_with,
    command_undecodable_by_peers_is_refused,
    appended_variant_is_refused_until_all_members_know_it,
    nested_enum_may_grow_but_not_change,
    initial_members_with_different_states_do_not_bootstrap,
}

/// Version 0 of the job queue.
mod first {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub(super) enum Command {
        Add { job: String },
    }

    jobs_with!(Command::Add { job } => job,);
}

/// Version 1 of the job queue, which adds urgent jobs.
mod second {
    use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
    use serde::{Deserialize, Serialize};

    use super::first;

    #[derive(Serialize, Deserialize)]
    pub(super) enum Command {
        Add { job: String },
        AddUrgent { job: String, urgency: u8 },
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Jobs {
        pub(super) waiting: Vec<(String, u8)>,
        pub(super) urgent: u64,
    }

    impl From<Jobs> for first::Jobs {
        fn from(jobs: Jobs) -> Self {
            Self { waiting: jobs.waiting.into_iter().map(|(job, _)| job).collect() }
        }
    }

    impl From<first::Jobs> for Jobs {
        fn from(jobs: first::Jobs) -> Self {
            Self { waiting: jobs.waiting.into_iter().map(|job| (job, 0)).collect(), urgent: 0 }
        }
    }

    impl StateMachine for Jobs {
        type Command = Command;
        type Response = u64;

        fn apply(&mut self, _at: ApplyContext, command: Command) -> u64 {
            match command {
                Command::Add { job } => self.waiting.push((job, 0)),
                Command::AddUrgent { job, urgency } => {
                    self.waiting.push((job, urgency));
                    self.urgent += 1;
                }
            }
            self.waiting.len() as u64
        }

        fn machine_version(&self) -> u32 {
            1
        }

        fn version_needed(command: &Command) -> u32 {
            match command {
                Command::Add { .. } => 0,
                Command::AddUrgent { .. } => 1,
            }
        }

        snapshot_with_serde!(0 => first::Jobs, 1 => Self);
    }
}

/// Short election timeouts, because these tests restart members often.
const FAST_TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(30),
    election_timeout_min: Duration::from_millis(300),
    election_timeout_max: Duration::from_millis(600),
};

/// A factory for the 3 members of a cluster, each with its own data directory.
struct Members {
    dir: TempDir,
    network: LocalNetwork,
}

impl Members {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), network: LocalNetwork::new() }
    }

    fn start<S: StateMachine, E: Engine>(&self, id: u64, machine: S) -> Result<Node<S>, StartError> {
        self.start_with::<S, E>(id, machine, FAST_TIMING)
    }

    fn start_with<S: StateMachine, E: Engine>(
        &self,
        id: u64,
        machine: S,
        timing: Timing,
    ) -> Result<Node<S>, StartError> {
        let log = FileLog::open_with_config(self.dir.path().join(id.to_string()), short_segments())?;
        let config = NodeConfig::default()
            .heartbeat(timing.heartbeat)
            .election_timeout_min(timing.election_timeout_min)
            .election_timeout_max(timing.election_timeout_max)
            .request_deadline(Duration::from_secs(30));
        local_node(&self.network, "jobs", id, &[1, 2, 3], machine)
            .storage(log)
            .engine::<E>()
            .config(config)
            .start()
    }

    fn first<E: Engine>(&self, id: u64) -> Node<first::Jobs> {
        self.start::<_, E>(id, first::Jobs::default()).unwrap()
    }

    fn second<E: Engine>(&self, id: u64) -> Node<second::Jobs> {
        self.start::<_, E>(id, second::Jobs::default()).unwrap()
    }
}

fn add(job: &str) -> first::Command {
    first::Command::Add { job: job.to_owned() }
}

fn add_as_before(job: &str) -> second::Command {
    second::Command::Add { job: job.to_owned() }
}

fn add_urgent(job: &str) -> second::Command {
    second::Command::AddUrgent { job: job.to_owned(), urgency: 7 }
}

/// Asserts that a version 1 command is refused because of node 1, at the latest once node 1 has reported its version.
async fn assert_urgent_job_is_refused(node: &Node<second::Jobs>) {
    let fragment =
        "the command needs version 1 of the state machine: node 1 runs version 0; upgrade it first";
    let refused_for_version = async {
        loop {
            match node.propose(add_urgent("early")).await {
                Err(Error::Refused { reason }) if reason.contains(fragment) => return,
                Err(Error::Refused { .. } | Error::NoLeader { .. }) => sleep(Duration::from_millis(10)).await,
                other => panic!("the command was not refused: {other:?}"),
            }
        }
    };
    timeout(Duration::from_secs(60), refused_for_version).await.expect("node 1 is named");
}

async fn stop_cause<S: StateMachine>(node: &Node<S>) -> String {
    let mut status = node.watch();
    let stopped = timeout(Duration::from_secs(60), status.wait_for(|status| status.stopped.is_some())).await;
    stopped.expect("the node stops").unwrap().stopped.clone().unwrap().to_string()
}

/// A complete rolling upgrade, with requests at each member between the steps.
async fn new_command_is_refused_until_last_member_is_upgraded<E: Engine>() {
    let members = Members::new();
    let (one, two, three) = (members.first::<E>(1), members.first::<E>(2), members.first::<E>(3));
    assert_eq!(one.propose(add("a")).await, Ok(1));

    three.shutdown().await;
    let three = members.second::<E>(3);
    assert_urgent_job_is_refused(&three).await;
    assert_eq!(three.propose(add_as_before("b")).await, Ok(2));
    assert_eq!(two.propose(add("c")).await, Ok(3));
    // The snapshot must stay readable for the members that run version 0.
    three.take_snapshot().await.unwrap();

    two.shutdown().await;
    let two = members.second::<E>(2);
    assert_urgent_job_is_refused(&two).await;
    assert_eq!(one.propose(add("d")).await, Ok(4));

    one.shutdown().await;
    let one = members.second::<E>(1);
    for (node, count) in [(&one, 5), (&two, 6), (&three, 7)] {
        assert_eq!(node.propose(add_urgent("e")).await, Ok(count));
    }
    for node in [&one, &two, &three] {
        let jobs = node.read(|jobs| (jobs.waiting.len(), jobs.urgent)).await;
        assert_eq!(jobs, Ok((7, 3)));
        assert_eq!((node.upgrade().agreed.machine, node.upgrade().behind), (1, Vec::new()));
    }
    stop([one, two, three]).await;
}

/// A member can be downgraded while any member runs version 0. After all members are upgraded, a downgrade is refused.
async fn downgrade_after_all_members_upgraded_is_refused<E: Engine>() {
    let members = Members::new();
    let (one, two, three) = (members.first::<E>(1), members.second::<E>(2), members.second::<E>(3));
    assert_eq!(two.propose(add_as_before("a")).await, Ok(1));
    two.take_snapshot().await.unwrap();
    two.shutdown().await;
    let two = members.first::<E>(2);
    assert_eq!(two.propose(add("b")).await, Ok(2));

    two.shutdown().await;
    one.shutdown().await;
    let (one, two) = (members.second::<E>(1), members.second::<E>(2));
    assert_eq!(one.propose(add_urgent("c")).await, Ok(3));
    one.shutdown().await;
    let downgraded = members.first::<E>(1);
    let cause = stop_cause(&downgraded).await;
    assert!(cause.contains("this node runs version 0; start it with version 1 or a later one"), "{cause}");
    assert_eq!(two.read(|jobs| jobs.urgent).await, Ok(1), "the others continue");
    assert_eq!(two.propose(add_urgent("d")).await, Ok(4), "the others keep the agreed version");

    two.take_snapshot().await.unwrap();
    two.shutdown().await;
    let refused = members.start::<_, E>(2, first::Jobs::default()).unwrap_err().to_string();
    assert!(
        refused.contains("this node runs version 0; start it with version 1 or a later one"),
        "{refused}"
    );
    let (one, two) = (members.second::<E>(1), members.second::<E>(2));
    assert_eq!(two.read(|jobs| jobs.urgent).await, Ok(2));
    stop([one, two, three]).await;
}

/// The first request waits until the members have agreed on the version.
async fn cluster_bootstrapped_on_version_1_serves_first_request<E: Engine>() {
    let members = Members::new();
    let nodes = [1, 2].map(|id| members.second::<E>(id));
    let first = nodes[0].propose(add_urgent("a"));
    sleep(Duration::from_millis(20)).await;
    let last = members.second::<E>(3);
    assert_eq!(first.await, Ok(1));
    assert_eq!(last.propose(add_urgent("b")).await, Ok(2));
    stop(nodes.into_iter().chain([last])).await;
}

/// Without other members no version can be agreed, so the request must time out.
async fn versioned_command_without_cluster_times_out<E: Engine>() {
    let members = Members::new();
    let alone = members.second::<E>(1);
    let response = alone.propose(add_urgent("a")).await;
    assert!(matches!(response, Err(Error::NoLeader { .. })), "{response:?}");
    alone.shutdown().await;
}
