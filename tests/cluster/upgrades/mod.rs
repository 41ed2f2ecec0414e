//! Rolling upgrades of a state machine whose second version has another command and a larger state.
//! Also clusters with an initial state.

/// Defines a state machine `Jobs`, without a declared version, for the enum `Command` in scope.
/// Each arm maps a command to its job.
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

#[cfg(all(feature = "json", feature = "client"))]
mod changed_types;
mod finalize;
mod initial_state;
#[cfg(feature = "client")]
mod last_release;
mod migration;
mod nested_enums;
mod unversioned;

use std::time::Duration;

use quorate::engine::Engine;
use quorate::{Error, FileLog, Node, NodeConfig};
use quorate_tests::nodes::wait_until_stopped;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::sleep;

use self::finalize::{
    finalize_on_any_member_ends_rollback_and_is_idempotent,
    finalize_with_old_or_absent_member_is_refused,
    groups_that_await_finalize_quiesce_and_finalize_separately,
    new_cluster_with_manual_finalize_begins_at_own_version,
    one_member_with_manual_finalize_holds_back_the_others,
    restored_or_recovered_cluster_awaits_finalize,
    state_on_disk_rolls_back_after_checkpoint_of_new_program,
};
use self::initial_state::{
    initial_member_lagging_at_first_entry_gets_responses,
    initial_members_keep_the_state_they_bootstrapped_with,
    initial_members_with_different_states_do_not_bootstrap,
    initial_state_after_interrupted_snapshot_reaches_new_node,
    initial_state_of_single_member_reaches_new_node,
    initial_state_of_three_members_reaches_new_node,
};
use self::migration::{
    migration_in_steps_serves_and_survives_restart,
    migration_that_panics_is_rolled_back_before_finalize,
};
use self::nested_enums::nested_enum_may_grow_but_not_change;
use self::unversioned::{
    appended_variant_is_refused_until_all_members_know_it, command_undecodable_by_peers_is_refused,
};

quorate_tests::on_every_engine! { on_engine:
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
    finalize_on_any_member_ends_rollback_and_is_idempotent,
    one_member_with_manual_finalize_holds_back_the_others,
    finalize_with_old_or_absent_member_is_refused,
    new_cluster_with_manual_finalize_begins_at_own_version,
    restored_or_recovered_cluster_awaits_finalize,
    state_on_disk_rolls_back_after_checkpoint_of_new_program,
    groups_that_await_finalize_quiesce_and_finalize_separately,
    migration_that_panics_is_rolled_back_before_finalize,
    migration_in_steps_serves_and_survives_restart,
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
            Self {
                waiting: jobs.waiting.into_iter().map(|(job, _)| job).collect(),
            }
        }
    }

    impl From<first::Jobs> for Jobs {
        fn from(jobs: first::Jobs) -> Self {
            Self {
                waiting: jobs.waiting.into_iter().map(|job| (job, 0)).collect(),
                urgent: 0,
            }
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

/// Describes three members with logs in files. The election timeouts are short, because members
/// restart often.
fn on_files<E>() -> ClusterSetup<E, FileLog> {
    let config = NodeConfig::default()
        .heartbeat(Duration::from_millis(30))
        .election_timeout_min(Duration::from_millis(300))
        .election_timeout_max(Duration::from_millis(600))
        .request_timeout(Duration::from_secs(30));
    ClusterSetup::new("jobs", 1..=3).config(config).on_files()
}

fn version_0<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64) -> Node<first::Jobs> {
    setup.start_node(id, first::Jobs::default())
}

fn version_1<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64) -> Node<second::Jobs> {
    setup.start_node(id, second::Jobs::default())
}

fn add(job: &str) -> first::Command {
    first::Command::Add {
        job: job.to_owned(),
    }
}

fn add_as_before(job: &str) -> second::Command {
    second::Command::Add {
        job: job.to_owned(),
    }
}

fn add_urgent(job: &str) -> second::Command {
    second::Command::AddUrgent {
        job: job.to_owned(),
        urgency: 7,
    }
}

/// Asserts that a version 1 command is refused because of node 1, at the latest once node 1 has
/// reported its version.
async fn assert_urgent_job_is_refused(node: &Node<second::Jobs>) {
    let fragment =
        "the command needs version 1 of the state machine: node 1 runs version 0; upgrade it first";
    eventually("node 1 is named", async || {
        match node.propose(add_urgent("early")).await {
            Err(Error::Refused { reason }) => reason.contains(fragment),
            Err(Error::NoLeader { .. }) => false,
            other => panic!("the command was not refused: {other:?}"),
        }
    })
    .await;
}

/// A complete rolling upgrade, with requests at each member between the steps.
async fn new_command_is_refused_until_last_member_is_upgraded<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two, three] = setup.start(first::Jobs::default).into_nodes();
    assert_eq!(one.propose(add("a")).await, Ok(1));

    three.shutdown().await;
    let three = version_1(&setup, 3);
    assert_urgent_job_is_refused(&three).await;
    assert_eq!(three.propose(add_as_before("b")).await, Ok(2));
    assert_eq!(two.propose(add("c")).await, Ok(3));
    // The snapshot must stay readable for the members that run version 0.
    three.take_snapshot().await.unwrap();

    two.shutdown().await;
    let two = version_1(&setup, 2);
    assert_urgent_job_is_refused(&two).await;
    assert_eq!(one.propose(add("d")).await, Ok(4));

    one.shutdown().await;
    let one = version_1(&setup, 1);
    for (node, count) in [(&one, 5), (&two, 6), (&three, 7)] {
        assert_eq!(node.propose(add_urgent("e")).await, Ok(count));
    }
    for node in [&one, &two, &three] {
        let jobs = node.read(|jobs| (jobs.waiting.len(), jobs.urgent)).await;
        assert_eq!(jobs, Ok((7, 3)));
        assert_eq!(
            (node.upgrade().agreed.machine, node.upgrade().behind),
            (1, Vec::new())
        );
    }
    stop([one, two, three]).await;
}

/// A member can be downgraded while any member runs version 0. After all members are upgraded, a
/// downgrade is refused.
async fn downgrade_after_all_members_upgraded_is_refused<E: Engine>() {
    let setup = on_files::<E>();
    let one = version_0(&setup, 1);
    let two = version_1(&setup, 2);
    let three = version_1(&setup, 3);
    assert_eq!(two.propose(add_as_before("a")).await, Ok(1));
    two.take_snapshot().await.unwrap();
    two.shutdown().await;
    let two = version_0(&setup, 2);
    assert_eq!(two.propose(add("b")).await, Ok(2));

    two.shutdown().await;
    one.shutdown().await;
    let one = version_1(&setup, 1);
    let two = version_1(&setup, 2);
    assert_eq!(one.propose(add_urgent("c")).await, Ok(3));
    one.shutdown().await;
    let downgraded = version_0(&setup, 1);
    let cause = wait_until_stopped(&downgraded).await.stopped.unwrap();
    assert!(
        cause
            .to_string()
            .contains("this node runs version 0; start it with version 1 or a later one"),
        "{cause}"
    );
    assert_eq!(
        two.read(|jobs| jobs.urgent).await,
        Ok(1),
        "the others continue"
    );
    assert_eq!(
        two.propose(add_urgent("d")).await,
        Ok(4),
        "the others keep the agreed version"
    );

    two.take_snapshot().await.unwrap();
    two.shutdown().await;
    let refused = setup
        .builder(2, first::Jobs::default())
        .start()
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("this node runs version 0; start it with version 1 or a later one"),
        "{refused}"
    );
    let one = version_1(&setup, 1);
    let two = version_1(&setup, 2);
    assert_eq!(two.read(|jobs| jobs.urgent).await, Ok(2));
    stop([one, two, three]).await;
}

/// The first request waits until the members have agreed on the version.
async fn cluster_bootstrapped_on_version_1_serves_first_request<E: Engine>() {
    let setup = on_files::<E>();
    let nodes = [1, 2].map(|id| version_1(&setup, id));
    let first = nodes[0].propose(add_urgent("a"));
    sleep(Duration::from_millis(20)).await;
    let last = version_1(&setup, 3);
    assert_eq!(first.await, Ok(1));
    assert_eq!(last.propose(add_urgent("b")).await, Ok(2));
    stop(nodes.into_iter().chain([last])).await;
}

/// Without other members no version can be agreed, so the request must time out.
async fn versioned_command_without_cluster_times_out<E: Engine>() {
    let setup = on_files::<E>();
    let alone = version_1(&setup, 1);
    let response = alone.propose(add_urgent("a")).await;
    assert!(
        matches!(response, Err(Error::NoLeader { .. })),
        "{response:?}"
    );
    alone.shutdown().await;
}
