//! The metrics of the outbox, and the problem of an outbox that is stuck.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::health::ProblemKind::OutboxStuck;
use quorate::outbox::Outbox;
use quorate::{Node, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::selected;
use quorate_tests::wait::eventually;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::tasks::Command;
use super::{
    problems, start_group, start_hosts, start_nodes, start_on_disk, values, wait_for_problems,
};

#[derive(Clone, Copy)]
enum Behaviour {
    AcceptsAfter(Duration),
    Fails,
    Hangs,
}

const ACCEPTS: Behaviour = Behaviour::AcceptsAfter(Duration::ZERO);

/// The receiver of events. Clones share the behaviour.
#[derive(Clone)]
struct Receiver(Arc<Mutex<Behaviour>>);

impl Receiver {
    fn new(behaviour: Behaviour) -> Self {
        Self(Arc::new(Mutex::new(behaviour)))
    }

    fn set(&self, behaviour: Behaviour) {
        *self.0.lock().unwrap() = behaviour;
    }

    async fn receive(&self) -> Result<(), &'static str> {
        let behaviour = *self.0.lock().unwrap();
        match behaviour {
            Behaviour::AcceptsAfter(delay) => {
                sleep(delay).await;
                Ok(())
            }
            Behaviour::Fails => Err("503\nretry"),
            Behaviour::Hangs => pending().await,
        }
    }

    /// Delivers the outboxes of `nodes` to this receiver.
    fn serve<S>(&self, nodes: &[Node<S>]) -> Vec<JoinHandle<quorate::Error>>
    where
        S: StateMachine<Command = Command, Response = usize> + Outbox<Command>,
    {
        let spawn = |node: &Node<S>| {
            let node = node.clone();
            let receiver = self.clone();
            tokio::spawn(async move { node.deliver_outbox(|_| receiver.receive()).await })
        };
        nodes.iter().map(spawn).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn failing_receiver_is_a_problem_until_it_accepts() {
    let (nodes, _links) = start_nodes().await;
    let receiver = Receiver::new(Behaviour::Fails);
    receiver.serve(&nodes);
    nodes[0].propose(Command::Emit).await.unwrap();
    sleep(Duration::from_secs(8)).await;
    assert_eq!(problems(&nodes[0], OutboxStuck).await, []);
    sleep(Duration::from_secs(4)).await;
    for node in &nodes {
        let health = node.health().await;
        let [problem] = &health.problems[..] else {
            panic!("{:?}", health.problems);
        };
        assert_eq!(problem.kind, OutboxStuck);
        assert!(
            problem.cause.ends_with(r#""event 1: 503\nretry"."#),
            "{problem}"
        );
        assert!(health.can_stop(node.id()) && !node.is_impaired().await.unwrap());
    }
    assert!(values(&nodes, "quorate_outbox_wait_seconds").await[2] >= 11);
    assert!(values(&nodes, "quorate_outbox_failures_total").await[2] > 1);
    assert_eq!(
        values(&nodes, "quorate_outbox_deliveries_total").await,
        [0; 3]
    );

    receiver.set(ACCEPTS);
    wait_for_problems(&nodes, OutboxStuck, 0).await;
    assert_eq!(values(&nodes, "quorate_outbox_wait_seconds").await, [0; 3]);
    assert!(values(&nodes, "quorate_outbox_deliveries_total").await[2] > 0);
    let warnings = nodes.iter().flat_map(|node| node.status().warnings);
    assert!(warnings.into_iter().any(|note| note.contains("503")));
}

#[tokio::test(start_paused = true)]
async fn hanging_receiver_is_a_problem_until_the_outbox_moves() {
    let (nodes, _links) = start_nodes().await;
    let deliverers = Receiver::new(Behaviour::Hangs).serve(&nodes);
    nodes[0].propose(Command::Emit).await.unwrap();
    wait_for_problems(&nodes, OutboxStuck, 1).await;
    let problem = problems(&nodes[0], OutboxStuck).await.remove(0);
    assert!(problem.cause.contains("has not returned"), "{problem}");
    // With a leaderless engine, another deliverer may send this command.
    nodes[0].propose(Command::Delivered(1)).await.unwrap();
    wait_for_problems(&nodes, OutboxStuck, 0).await;

    nodes[0].propose(Command::Emit).await.unwrap();
    wait_for_problems(&nodes, OutboxStuck, 1).await;
    deliverers.iter().for_each(JoinHandle::abort);
    wait_for_problems(&nodes, OutboxStuck, 0).await;
}

#[tokio::test(start_paused = true)]
async fn outbox_that_never_empties_but_moves_is_no_problem() {
    let (nodes, _links) = start_nodes().await;
    Receiver::new(Behaviour::AcceptsAfter(Duration::from_secs(1))).serve(&nodes);
    nodes[0].propose_batch([Command::Emit; 100]).await.unwrap();
    for _ in 0..30 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(problems(&nodes[0], OutboxStuck).await, []);
    }
    assert!(nodes[0].propose(Command::Emit).await.unwrap() > 1);
}

#[tokio::test(start_paused = true)]
async fn stuck_outboxes_of_quiescent_groups_show_in_group_0() {
    let hosts = start_hosts();
    let group_0 = start_group(&hosts, 0).await;
    let nodes = start_group(&hosts, 7).await;
    Receiver::new(Behaviour::Hangs).serve(&nodes);
    nodes[0].propose(Command::Emit).await.unwrap();
    wait_for_problems(&group_0, OutboxStuck, 1).await;
    // The groups of a leaderless engine do not quiesce.
    let is_quiescent = || hosts.iter().all(|host| host.quiescent(7).is_some());
    for _ in 0..20 {
        sleep(Duration::from_millis(200)).await;
        let problem = problems(&group_0[1], OutboxStuck).await.remove(0);
        assert!(
            problem.cause.starts_with("In group 7, the outbox"),
            "{problem}"
        );
        assert!(is_quiescent() || !selected::capabilities().leader);
    }
    for node in nodes {
        node.shutdown().await;
    }
    wait_for_problems(&group_0, OutboxStuck, 0).await;
}

#[tokio::test]
async fn stuck_outbox_on_disk_is_a_problem_until_it_moves() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = [start_on_disk(directory.path())];
    let receiver = Receiver::new(Behaviour::Fails);
    receiver.serve(&nodes);
    eventually("an event", async || nodes[0].propose(Command::Emit).await).await;
    wait_for_problems(&nodes, OutboxStuck, 1).await;
    receiver.set(ACCEPTS);
    wait_for_problems(&nodes, OutboxStuck, 0).await;
    nodes[0].shutdown().await;
}
