//! The log time of the commands in a change stream.

use std::time::Duration;

use futures::future::join_all;
use quorate::changes::{Change, ChangePosition};
use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::{ApplyContext, Node, StateMachine};
use quorate_tests::jobs::{Command, DiskJobs, Jobs};
use quorate_tests::links::Links;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::sleep;

use super::site::Site;

const WRITES: u32 = 240;

/// Writes through all nodes at once, so that entries with earlier timestamps follow later entries.
async fn write<S: StateMachine<Command = Command>>(nodes: &[Node<S>]) {
    nodes[0].propose(Command::Add(0)).await.unwrap();
    let writes = (0..WRITES).map(|number| async move {
        sleep(Duration::from_millis(2) * number).await;
        // The caller reads which writes were applied.
        drop(nodes[number as usize % 3].propose(Command::Add(0)).await);
    });
    join_all(writes).await;
}

/// Returns all changes, and asserts that they give `jobs`, which hashes the time of each command.
async fn changes_of<S>(node: &Node<S>, jobs: &Jobs) -> Vec<Change<Command>>
where
    S: StateMachine<Command = Command>,
{
    let mut stream = node.changes(ChangePosition::START);
    let mut model = <Jobs>::default();
    let mut changes = Vec::new();
    while model.numbers.len() < jobs.numbers.len() {
        let change = stream.next().await.unwrap();
        let at = ApplyContext {
            index: change.position.index,
            offset: change.position.offset,
            time: change.time.unwrap(),
        };
        model.apply(at, change.command.clone());
        changes.push(change);
    }
    assert_eq!(&model, jobs);
    changes
}

async fn assert_resumes_at_each<S>(node: &Node<S>, changes: &[Change<Command>])
where
    S: StateMachine<Command = Command>,
{
    for change in changes {
        let resumed = node.changes(change.position).next().await;
        assert_eq!(resumed.as_ref(), Ok(change));
    }
}

async fn check<E: Engine, S>(state: impl Fn(u64) -> S, jobs: fn(&S) -> Jobs)
where
    S: StateMachine<Command = Command>,
{
    let links = Links::with_round_trip(3, Duration::from_millis(40));
    let mut setup = ClusterSetup::<E>::new("jobs", 1..=3)
        .on_files()
        .transports(move |id| links.transport(id));
    setup.config = setup.config.keep_bytes(1 << 20);
    let start = async |setup: &ClusterSetup<E, _, _>, id| {
        setup.builder(id, state(id)).start_async().await.unwrap()
    };
    let nodes = join_all([1, 2, 3].map(|id| start(&setup, id))).await;
    write(&nodes).await;
    let changes = changes_of(&nodes[0], &nodes[0].read(jobs).await.unwrap()).await;
    assert_resumes_at_each(&nodes[1], &changes).await;
    nodes[1].take_snapshot().await.unwrap();
    stop(nodes).await;

    let nodes = join_all([1, 2, 3].map(|id| start(&setup, id))).await;
    assert_resumes_at_each(&nodes[1], &changes).await;
    stop(nodes).await;
}

pub(crate) async fn changes_in_memory_resume_with_time_of_apply<E: Engine>() {
    check::<E, Jobs>(|_| <Jobs>::default(), Jobs::clone).await;
}

pub(crate) async fn changes_on_disk_resume_with_time_of_apply<E: Engine>() {
    let site = Site::new(&[]);
    check::<E, OnDisk<DiskJobs>>(|id| site.state(id), |state| state.jobs()).await;
}
