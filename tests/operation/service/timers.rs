//! The metrics of timers, and the problem of a timer that fires in a loop.

use std::time::Duration;

use quorate::health::ProblemKind::TimerLoop;
use quorate::{Node, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_tests::wait::eventually;
use tokio::time::sleep;

use super::tasks::{Command, Tasks, Timer};
use super::{
    problems, start_group, start_hosts, start_nodes, start_on_disk, values, wait_for_problems,
};

async fn set_timer(node: &Node<Tasks>, timer: Option<Timer>) {
    node.propose(Command::SetTimer(timer)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn timer_loop_is_a_problem_until_the_timer_is_removed() {
    let (nodes, _links) = start_nodes().await;
    set_timer(&nodes[0], Some(Timer::Loop)).await;
    sleep(Duration::from_secs(65)).await;
    for node in &nodes {
        let health = node.health().await;
        let kinds: Vec<_> = health.problems.iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, [TimerLoop]);
        assert!(health.can_stop(node.id()) && !node.is_impaired().await.unwrap());
        let warnings = health.warnings.iter();
        assert_eq!(
            warnings
                .filter(|(_, text)| text.contains("a timer"))
                .count(),
            1
        );
    }
    let overdue = values(&nodes, "quorate_timer_overdue_seconds").await;
    assert!(
        overdue.iter().all(|seconds| (60..70).contains(seconds)),
        "{overdue:?}"
    );

    set_timer(&nodes[0], None).await;
    wait_for_problems(&nodes, TimerLoop, 0).await;
    assert_eq!(
        values(&nodes, "quorate_timer_overdue_seconds").await,
        [0; 3]
    );
}

#[tokio::test(start_paused = true)]
async fn backlog_in_equal_steps_across_an_outage_is_no_problem() {
    let (nodes, links) = start_nodes().await;
    set_timer(&nodes[0], Some(Timer::Backlog(300))).await;
    sleep(Duration::from_secs(2)).await;
    (1..=3).for_each(|id| links.cut_off(NodeId(id)));
    sleep(Duration::from_secs(90)).await;
    assert!(values(&nodes, "quorate_timer_overdue_seconds").await[0] >= 90);
    links.heal();
    eventually("the end of the backlog", async || {
        assert_eq!(problems(&nodes[0], TimerLoop).await, []);
        values(&nodes, "quorate_timers_fired_total").await == [300; 3]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn periodic_timer_that_catches_up_is_no_problem() {
    let (nodes, _links) = start_nodes().await;
    set_timer(&nodes[0], Some(Timer::Periodic(0))).await;
    sleep(Duration::from_secs(65)).await;
    assert_eq!(problems(&nodes[0], TimerLoop).await, []);
    assert!(values(&nodes, "quorate_timers_fired_total").await[0] > 100);
}

#[tokio::test(start_paused = true)]
async fn timer_loop_of_a_group_shows_in_group_0() {
    let hosts = start_hosts();
    let group_0 = start_group(&hosts, 0).await;
    let nodes = start_group(&hosts, 7).await;
    set_timer(&nodes[0], Some(Timer::Loop)).await;
    sleep(Duration::from_secs(65)).await;
    wait_for_problems(&group_0, TimerLoop, 1).await;
    let problem = problems(&group_0[2], TimerLoop).await.remove(0);
    assert!(
        problem.cause.starts_with("In group 7, a timer"),
        "{problem}"
    );
    set_timer(&nodes[0], None).await;
    wait_for_problems(&group_0, TimerLoop, 0).await;
}

#[tokio::test]
async fn timer_loop_on_disk_is_a_problem_until_the_timer_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = [start_on_disk(directory.path())];
    for (timer, count) in [(Some(Timer::Loop), 1), (None, 0)] {
        let set_timer = async || nodes[0].propose(Command::SetTimer(timer)).await;
        eventually("the timer is set", set_timer).await;
        wait_for_problems(&nodes, TimerLoop, count).await;
    }
    nodes[0].shutdown().await;
}
