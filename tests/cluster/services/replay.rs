//! The offline replay of stopped nodes and backups.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::changes::{Change, ChangePosition};
use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::machine::{Index, Payload};
use quorate::offline::{Replay, ReplayBuilder, ReplayError, Step, Until, replay};
use quorate::runtime::SessionAnswer;
use quorate::{ApplyContext, Error, Node, StateMachine};
use quorate_consensus_api::SessionOp;
use quorate_tests::jobs::{Command, DiskJobs, Jobs, Response};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::sleep;

use super::site::{Site, add_once, open_session};

/// The last command of [`fill`].
const LAST: Command = Command::Emit(99);

/// A state machine with the commands of [`Jobs`].
trait Service: StateMachine<Command = Command, Response = Response> {
    fn to_jobs(&self) -> Jobs;
}

impl Service for Jobs {
    fn to_jobs(&self) -> Jobs {
        self.clone()
    }
}

impl Service for OnDisk<DiskJobs> {
    fn to_jobs(&self) -> Jobs {
        self.jobs()
    }
}

/// Proposes a batch, retries, commands of an expired session and a timer. Returns the applied
/// commands and the state.
async fn fill<S: Service>(node: &Node<S>) -> (Vec<Change<Command>>, Jobs) {
    let batch = (10..15).map(Command::Add);
    node.propose_batch(batch).await.unwrap();
    let session = open_session(node).await;
    for number in [0, 0, 1, 0, 1, 2] {
        add_once(node, session, number, number).await;
    }
    let (_, SessionAnswer::Opened(session)) = node.open_session(1).await.unwrap() else {
        panic!("no session")
    };
    for sequence in 0.. {
        sleep(Duration::from_millis(10)).await;
        let op = SessionOp::Command {
            session,
            sequence,
            acknowledged: 0,
        };
        let command = Command::Add(7).into_bytes().unwrap();
        if let Err(Error::SessionExpired { .. }) = node.propose_in_session(op, command).await {
            break;
        }
    }
    node.propose(Command::Schedule(0, 20)).await.unwrap();
    let jobs = async || node.read(S::to_jobs).await.unwrap();
    eventually("the timer", async || jobs().await.timers.is_empty()).await;
    node.propose(LAST).await.unwrap();
    let mut stream = node.changes(ChangePosition::START);
    let mut changes: Vec<Change<Command>> = Vec::new();
    while changes.last().is_none_or(|change| change.command != LAST) {
        changes.push(stream.next().await.unwrap());
    }
    (changes, jobs().await)
}

/// Returns the content of all files below `directory`.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap();
    let of_path = |path: PathBuf| match fs::read(&path) {
        Ok(content) => [(path, content)].into(),
        Err(_) => files(&path),
    };
    paths
        .flat_map(|path| of_path(path.unwrap().path()))
        .collect()
}

fn steps_of<S: Service>(replay: &mut Replay<S>) -> Vec<Step<Command, Response>> {
    let mut steps = Vec::new();
    let keep = |step| {
        steps.push(step);
        Ok::<_, ReplayError<Command>>(())
    };
    replay.steps_until(Until::End, keep).unwrap();
    steps
}

/// Compares each way to replay `source` with the result of [`fill`].
fn check<S: Service>(
    source: &ReplayBuilder,
    mut open: impl FnMut(ReplayBuilder) -> Replay<S>,
    (changes, last_state): &(Vec<Change<Command>>, Jobs),
) {
    let mut replay = open(source.clone());
    let mut model = <Jobs>::default();
    let mut states = Vec::new();
    let mut steps = Vec::new();
    for change in changes {
        states.push(model.clone());
        let at = ApplyContext {
            index: change.position.index,
            offset: change.position.offset,
            time: change.time.unwrap(),
        };
        let response = model.apply(at, change.command.clone());
        let step = replay.step().unwrap().unwrap();
        assert_eq!(
            (step.position, step.time, &step.command, &step.response),
            (change.position, at.time, &change.command, &response)
        );
        assert_eq!(replay.state().to_jobs(), model);
        steps.push(step);
    }
    assert_eq!((replay.step().unwrap(), &model), (None, last_state));
    assert_eq!(steps_of(&mut open(source.clone())), steps);

    // Both ends of the first range are within the batch.
    assert!(steps[3].position.offset > 0);
    for (from, until) in [(1, 3), (3, 7), (0, steps.len() - 1)] {
        let range = source.clone().from(steps[from].position);
        let mut replay = open(range.until(steps[until].position));
        assert_eq!(replay.state().to_jobs(), states[from]);
        assert_eq!(steps_of(&mut replay), steps[from..until]);
        assert_eq!(replay.into_state().to_jobs(), states[until]);
    }
    let time = steps[steps.len() - 1].time;
    let first = steps.iter().position(|step| step.time == time).unwrap();
    assert_eq!(
        steps_of(&mut open(source.clone().from(time))),
        steps[first..]
    );
    assert_eq!(
        steps_of(&mut open(source.clone().until(time))),
        steps[..first]
    );
}

fn in_memory(source: ReplayBuilder) -> Replay<Jobs> {
    source.open(<Jobs>::default()).unwrap()
}

pub(crate) async fn replay_in_memory_yields_what_the_cluster_applied<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", 1..=3).on_files();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, <Jobs>::default()));
    let applied = fill(&nodes[1]).await;
    let mut backup = Vec::new();
    nodes[0].backup(&mut backup).await.unwrap();
    let directory = setup.directory(2);
    let in_use = replay(&directory).open(<Jobs>::default());
    assert!(in_use.unwrap_err().to_string().contains("in use"));
    stop(nodes).await;
    let before = files(&directory);
    check(&replay(&directory), in_memory, &applied);
    assert!(files(&directory) == before, "a file has changed");
    let too_late = replay(&directory).from(ChangePosition::after_entry(Index(9999)));
    let refused = too_late.open(<Jobs>::default()).unwrap_err();
    assert!(refused.to_string().contains("ends before"), "{refused}");

    let file = setup.directory("backup");
    fs::write(&file, backup).unwrap();
    let mut of_backup = in_memory(replay(&file));
    assert_eq!(of_backup.step().unwrap(), None);
    assert_eq!(of_backup.state(), &applied.1);
    let too_early = replay(&file).until(applied.0[0].position);
    let refused = too_early.open(<Jobs>::default()).unwrap_err();
    assert!(refused.to_string().contains("holds only"), "{refused}");
}

pub(crate) async fn replay_on_disk_yields_what_the_cluster_applied<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    let applied = fill(&node).await;
    stop([node]).await;
    let source = replay(site.setup.directory(1));
    let mut scratches = (0..).map(|number| site.setup.directory(format!("scratch-{number}")));
    let open = |source: ReplayBuilder| {
        let scratch = scratches.next().unwrap();
        source.open_on_disk(scratch, site.opener(2)).unwrap()
    };
    check(&source, open, &applied);

    let own = source
        .clone()
        .open_on_disk(site.state_directory(1), site.opener(1));
    assert!(own.unwrap_err().to_string().contains("is not empty"));
    let used = OnDisk::open(site.setup.directory("scratch-0"), site.opener(2)).unwrap();
    let refused = source.open(used).unwrap_err();
    assert!(refused.to_string().contains("of its own"), "{refused}");
}

pub(crate) async fn replay_of_hosted_group_yields_only_its_commands<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1]).for_hosts_on_files();
    let host = setup.start_host(1);
    let nodes = [4, 5].map(|group| host.group(group, [1], <Jobs>::default()).start().unwrap());
    nodes[0].propose(Command::Add(1)).await.unwrap();
    let applied = fill(&nodes[1]).await;
    host.shutdown().await;
    drop((nodes, host));
    check(&replay(setup.directory(1)).group(5), in_memory, &applied);
}

pub(crate) async fn replay_after_checkpoint_begins_at_copy_of_database<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    node.propose(Command::Add(1)).await.unwrap();
    node.take_snapshot().await.unwrap();
    let (index, _) = node.propose_indexed(Command::Add(2)).await.unwrap();
    stop([node]).await;
    let before = files(&site.state_directory(1));
    let source = replay(site.setup.directory(1)).state_directory(site.state_directory(1));
    let scratch = |name| site.setup.directory(name);
    let mut replay = (source.clone().open_on_disk(scratch("a"), site.opener(2))).unwrap();
    replay.skip_until(Until::End).unwrap();
    assert_eq!(replay.state().jobs().numbers, [1, 2]);
    assert!(
        files(&site.state_directory(1)) == before,
        "a file has changed"
    );
    drop(replay);

    // A flush moves the database beyond the checkpoint.
    let node = site.start::<E>(1).await;
    node.propose(Command::Add(3)).await.unwrap();
    let flush = |state: &OnDisk<DiskJobs>| quorate::disk::DiskStateMachine::flush(&**state).is_ok();
    assert!(node.read(flush).await.unwrap());
    stop([node]).await;
    let earlier = source.from(ChangePosition { index, offset: 0 });
    let refused = earlier
        .open_on_disk(scratch("b"), site.opener(2))
        .unwrap_err();
    assert!(
        refused.to_string().contains("the replay begins at"),
        "{refused}"
    );
}

pub(crate) async fn replay_of_panicking_command_names_it<E: Engine>() {
    const PANICS: Command = Command::Fire(0, 5);
    for is_in_session in [false, true] {
        let setup = ClusterSetup::<E>::new("jobs", [1]).on_files();
        let node = setup.start_node(1, <Jobs>::default());
        if is_in_session {
            let session = open_session(&node).await;
            add_once(&node, session, 0, 1).await;
            let op = SessionOp::Command {
                session,
                sequence: 1,
                acknowledged: 0,
            };
            drop(
                node.propose_in_session(op, PANICS.into_bytes().unwrap())
                    .await,
            );
        } else {
            drop(
                node.propose_batch([Command::Add(1), PANICS, Command::Add(2)])
                    .await,
            );
        }
        node.shutdown().await;
        drop(node);
        let source = replay(setup.directory(1));
        let mut stepped = in_memory(source.clone());
        assert_eq!(stepped.step().unwrap().unwrap().command, Command::Add(1));
        let skipped = in_memory(source.clone()).skip_until(Until::End).err();
        for error in [stepped.step().err(), stepped.step().err(), skipped] {
            let Some(ReplayError::Command(failed)) = error else {
                panic!("{error:?}")
            };
            assert_eq!(failed.command, Some(PANICS));
            assert!(failed.cause.contains("a timer fires twice"));
            let before = in_memory(source.clone().from(failed.position));
            assert_eq!(before.state().numbers, [1]);
        }
    }
}
