//! Tests of `recover --until` and `restore --until`, and of the record of a failed command.

use std::future::pending;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures::future::join_all;
use quorate::client::InProcess;
use quorate::config::ClientConfig;
use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskStateMachine, Export, OnDisk};
use quorate::local::LocalNetwork;
use quorate::machine::{Failure, LogTime};
use quorate::offline::{NewMember, Survivor, Until, restore_until};
use quorate::runtime::EngineChoice;
use quorate::{
    ApplyContext, Client, FileLog, MultiPaxos, Node, NodeId, Paxos, Raft, StartError, StateMachine,
};
use quorate_tests::jobs::{Command, DiskJobs, Jobs, Probe};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, copy_directory, short_segments, stop};

use crate::json::json_output;
use crate::quorate;

/// A command that panics, because the state has no such timer.
const PANICS: Command = Command::Fire(0, 0);

/// A state machine of the jobs, in memory or on disk.
pub(crate) trait Service: StateMachine<Command = Command> {
    /// Whether a stopped node can go back before its newest snapshot.
    const HAS_BASE: bool = false;

    fn open(directory: &Path) -> Self;
    fn numbers(&self) -> Vec<u64>;
}

impl Service for Jobs {
    const HAS_BASE: bool = true;

    fn open(_: &Path) -> Self {
        Self::default()
    }

    fn numbers(&self) -> Vec<u64> {
        self.numbers.clone()
    }
}

impl Service for OnDisk<DiskJobs> {
    fn open(directory: &Path) -> Self {
        on_disk(directory, Arc::default())
    }

    fn numbers(&self) -> Vec<u64> {
        self.jobs().numbers
    }
}

fn on_disk(directory: &Path, probe: Arc<Probe>) -> OnDisk<DiskJobs> {
    probe.commits_per_write.store(1, SeqCst);
    probe.omits_padding.store(true, SeqCst);
    OnDisk::open(directory.join("state"), move |path| {
        DiskJobs::open(path, &probe)
    })
    .unwrap()
}

/// Starts the only member of `cluster`, with its log in `directory/log`.
pub(crate) fn start<S: StateMachine>(
    cluster: &str,
    directory: &Path,
    machine: S,
) -> Result<Node<S>, StartError> {
    Node::builder(cluster, 1, [1], machine)
        .engine::<Raft>()
        .storage(log_in(directory))
        .transport(LocalNetwork::new().transport(1))
        .start()
}

pub(crate) fn log_in(directory: &Path) -> FileLog {
    FileLog::open_with_config(directory.join("log"), short_segments()).unwrap()
}

pub(crate) async fn numbers<S: Service>(node: &Node<S>) -> Vec<u64> {
    eventually("a read", async || node.read(S::numbers).await).await
}

/// Waits until `node` has stopped by itself. Returns its exit message, and the arguments of the
/// command that the message names.
async fn exit_message<S: StateMachine>(node: &Node<S>) -> (String, String) {
    let stopped = node.run_until(pending::<()>()).await.unwrap_err();
    node.shutdown().await;
    let message = stopped.to_string();
    let (_, command) = message.split_once("`quorate ").expect(&message);
    let arguments = command.split_once('`').unwrap().0.to_owned();
    (message, arguments)
}

/// Runs `quorate`, checks its exit code and a part of its output, and returns the output.
pub(crate) async fn expect(arguments: &str, code: i32, part: &str) -> String {
    let (found, output) = quorate("", arguments).await;
    assert!(
        found == code && output.contains(part),
        "{arguments}: {found}: {output}"
    );
    output
}

/// Runs the inspection `arguments`, and then the command that it prints, for the cluster `new` in
/// `into`. Returns the output of that command.
pub(crate) async fn accept(arguments: &str, into: &Path, flags: &str) -> String {
    let shown = expect(arguments, 0, "Nothing was done.").await;
    let (_, command) = shown.trim_end().rsplit_once(": quorate ").unwrap();
    let into = into.display().to_string();
    let command = command
        .replace(" NAME ", " new ")
        .replace("EMPTY-DIRECTORY", &into)
        .replace("HOST-DIRECTORY", &into);
    expect(&(command + flags), 0, "Done: ").await
}

async fn recover_from_panic<E: EngineChoice + 'static, S: Service>() {
    let old = ClusterSetup::<E>::new("old", 1..=3);
    let start_all = |setup: &ClusterSetup<E>| {
        [1, 2, 3].map(|id| {
            let directory = setup.directory(format!("{}-{id}", setup.name));
            let builder = setup.builder_on(id, S::open(&directory), log_in(&directory));
            builder.start().unwrap()
        })
    };
    let nodes = start_all(&old);
    numbers(&nodes[0]).await;
    nodes[0].propose(Command::Add(1)).await.unwrap();
    nodes[0].take_snapshot().await.unwrap();
    let commands = [Command::Add(2), PANICS, Command::Add(3)];
    join_all(commands.map(|command| nodes[0].propose(command))).await;
    let (message, recover) = exit_message(&nodes[0]).await;
    stop(nodes).await;
    assert!(recover.ends_with(".1"), "the entry is cut: {message}");

    let directory = old.directory("old-1").display().to_string();
    for command in ["log verify", "recover"] {
        let shown = expect(&format!("{command} {directory}"), 0, &recover).await;
        assert!(shown.contains("a timer fires twice"), "{shown}");
    }
    let shown = expect(&recover, 0, "this source has 2 commands of it").await;
    assert!(shown.contains("none of it was acknowledged"), "{shown}");
    let mut refusals = vec![("999", "ends before")];
    if S::HAS_BASE {
        let before_snapshot = format!("recover {directory} --until 2");
        expect(&before_snapshot, 0, "this source has 4 commands of it").await;
    } else {
        refusals.push(("1", "cannot go back"));
    }
    for (until, cause) in refusals {
        let refused = expect(&format!("recover {directory} --until {until}"), 1, cause).await;
        assert!(refused.contains("use a position from "), "{refused}");
    }
    for id in 1..=3 {
        let into = old.directory(format!("new-{id}"));
        accept(
            &recover,
            &into,
            &format!(" --id {id} --initial-members 1,2,3"),
        )
        .await;
    }
    let nodes = start_all(&old.other_cluster("new", 1..=3));
    assert_eq!(numbers(&nodes[1]).await, [1, 2]);
    nodes[1].propose(Command::Add(4)).await.unwrap();
    assert_eq!(numbers(&nodes[2]).await, [1, 2, 4]);
    stop(nodes).await;
}

#[tokio::test]
async fn recover_until_panic_in_memory_keeps_earlier_commands() {
    recover_from_panic::<Raft, Jobs>().await;
    recover_from_panic::<MultiPaxos, Jobs>().await;
    recover_from_panic::<Paxos, Jobs>().await;
}

#[tokio::test]
async fn recover_until_panic_on_disk_keeps_earlier_commands() {
    recover_from_panic::<Raft, OnDisk<DiskJobs>>().await;
    recover_from_panic::<MultiPaxos, OnDisk<DiskJobs>>().await;
    recover_from_panic::<Paxos, OnDisk<DiskJobs>>().await;
}

/// Adds 1 and, at a later log time, 2. Returns the index of the second command.
async fn add_twice<S: Service>(node: &Node<S>) -> u64 {
    node.propose(Command::Add(1)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    node.propose_indexed(Command::Add(2)).await.unwrap().0.0
}

#[tokio::test]
async fn recover_until_time_stops_before_first_entry_of_that_time() {
    let root = tempfile::tempdir().unwrap();
    let [old, new, typed] = ["old", "new", "typed"].map(|name| root.path().join(name));
    let node = start("old", &old, Jobs::open(&old)).unwrap();
    let second = add_twice(&node).await;
    node.shutdown().await;
    let recover = format!("recover {} --until", old.display());
    let loss = &json_output("", &format!("{recover} {second}")).await["loss"];
    assert_eq!(loss["commands"], 1);
    let time = Until::Time(LogTime(loss["first_time_ms"].as_u64().unwrap()));
    let local = time.to_string().replace('Z', "");
    expect(&format!("{recover} {local}"), 2, "add the time zone").await;
    let done = accept(&format!("{recover} {time}"), &new, "").await;
    assert!(done.contains("acknowledged writes are lost too"), "{done}");
    let node = start("new", &new, Jobs::open(&new)).unwrap();
    assert_eq!(numbers(&node).await, [1]);

    let survivor = Survivor::open(&old).await.unwrap();
    let engine = survivor.engine();
    let member = NewMember::new("typed", NodeId(1), [], typed.join("log"));
    let restored = restore_until(survivor, time, engine, &member, Jobs::open(&typed)).await;
    assert_eq!(restored.unwrap().numbers, [1]);
    let node = start("typed", &typed, Jobs::open(&typed)).unwrap();
    assert_eq!(numbers(&node).await, [1]);
}

#[tokio::test]
async fn recover_until_position_that_database_has_passed_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| root.path().join(name));
    let node = start("old", &old, on_disk(&old, Arc::default())).unwrap();
    let second = add_twice(&node).await;
    node.shutdown().await;
    // Without a checkpoint, the log holds the whole state.
    let recover = format!("recover {} --until {second}", old.display());
    accept(&recover, &new, "").await;
    let refused = start("new", &new, on_disk(&old, Arc::default())).unwrap_err();
    let earliest = format!("its earliest possible position is {}.0", second + 1);
    assert!(refused.to_string().contains(&earliest), "{refused}");
    let node = start("new", &new, on_disk(&new, Arc::default())).unwrap();
    assert_eq!(numbers(&node).await, [1]);

    node.take_snapshot().await.unwrap();
    let second = add_twice(&node).await;
    node.shutdown().await;
    let recover = format!("recover {} --until {second}", new.display());
    expect(&recover, 1, "remedy: restore a backup or an archive").await;
}

#[tokio::test]
async fn stop_record_after_successful_restart_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path();
    let probe = Arc::new(Probe::default());
    probe.fails_commands.store(true, SeqCst);
    let node = start("old", directory, on_disk(directory, probe)).unwrap();
    node.propose(Command::Add(1)).await.unwrap_err();
    exit_message(&node).await;
    drop(node);
    let verify = format!("log verify {}", directory.display());
    expect(&verify, 0, "has stopped at position").await;
    let node = start("old", directory, on_disk(directory, Arc::default())).unwrap();
    assert_eq!(numbers(&node).await, [1]);
    node.shutdown().await;
    assert!(!expect(&verify, 0, "clean").await.contains("has stopped"));
}

/// Version 1 of [`DiskJobs`], whose migration panics.
struct FaultyMigration(DiskJobs);

impl DiskStateMachine for FaultyMigration {
    type Command = Command;
    type Response = quorate_tests::jobs::Response;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        assert_eq!(batch.version(), 0, "the migration fails");
        batch.apply(|_, _| Ok((0, String::new()))).map(drop)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        self.0.record(key)
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.0.flush()
    }

    fn export(&self) -> Result<Export, DiskError> {
        self.0.export()
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        self.0.digest_view()
    }

    fn machine_version(&self) -> u32 {
        1
    }
}

/// A program for the log of [`Jobs`] that reads all commands of an entry before it applies them.
/// Its `version_agreed` panics.
#[derive(Default)]
struct Faulty(Jobs);

impl StateMachine for Faulty {
    type Command = Command;
    type Response = quorate_tests::jobs::Response;
    type Snapshot = <Jobs as StateMachine>::Snapshot;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Self::Response {
        self.0.apply(at, command)
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, Command), Failure>>,
        reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        let commands: Vec<_> = commands.collect();
        self.0.apply_batch(commands.into_iter(), reply)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.0.restore(from)
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }

    fn machine_version(&self) -> u32 {
        self.0.version
    }

    fn version_agreed(&mut self, _: u32) {
        panic!("the migration fails");
    }
}

async fn recover_from_migration<S: Service, New: StateMachine>(upgraded: impl Fn(&Path) -> New) {
    let root = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| root.path().join(name));
    let node = start("old", &old, S::open(&old)).unwrap();
    node.propose(Command::Add(1)).await.unwrap();
    node.take_snapshot().await.unwrap();
    stop([node]).await;
    let (message, recover) = exit_message(&start("old", &old, upgraded(&old)).unwrap()).await;
    assert!(message.contains("the migration fails"), "{message}");
    let done = accept(&recover, &new, "").await;
    assert!(done.contains("program from before the upgrade"), "{done}");
    let node = start("new", &new, S::open(&new)).unwrap();
    assert_eq!(numbers(&node).await, [1]);
}

#[tokio::test]
async fn recover_until_failed_migration_lets_old_program_start() {
    recover_from_migration::<Jobs, _>(|_| {
        Faulty(Jobs {
            version: 1,
            ..Jobs::default()
        })
    })
    .await;
    recover_from_migration::<OnDisk<DiskJobs>, _>(|directory| {
        let open = |path: &Path| DiskJobs::open(path, &Arc::default()).map(FaultyMigration);
        OnDisk::open(directory.join("state"), open).unwrap()
    })
    .await;
}

#[tokio::test]
async fn stop_record_of_batch_that_reads_ahead_names_failed_command() {
    let root = tempfile::tempdir().unwrap();
    let node = start("old", root.path(), Faulty::default()).unwrap();
    node.propose(Command::Add(1)).await.unwrap();
    let commands = [Command::Add(2), PANICS, Command::Add(3)];
    join_all(commands.map(|command| node.propose(command))).await;
    let (message, recover) = exit_message(&node).await;
    assert!(recover.ends_with(".1"), "{message}");
}

#[tokio::test]
async fn recover_until_timer_or_session_warns_that_it_returns() {
    let root = tempfile::tempdir().unwrap();
    let node = start("old", root.path(), Jobs::open(root.path())).unwrap();
    let members = InProcess::members([node.clone()]);
    let client = Client::<Jobs>::with_config(members, ClientConfig::default());
    client.execute(&Command::Schedule(0, 7)).await.unwrap();
    eventually("the timer", async || numbers(&node).await == [7]).await;
    node.shutdown().await;
    let survivor = Survivor::open(root.path()).await.unwrap();
    let describe = |index: u64| survivor.loss(index.to_string().parse().unwrap()).unwrap();
    let texts: Vec<_> = (1..=survivor.log().last().0)
        .map(|index| describe(index).to_string())
        .collect();
    for warning in ["Its client may retry it", "The timer fires again"] {
        assert!(texts.concat().contains(warning), "{texts:?}");
    }
}

#[tokio::test]
async fn recover_group_replaces_only_that_group_on_each_host() {
    let setup = ClusterSetup::<Raft>::new("tenants", 1..=3).for_hosts_on_files();
    let start_all = || {
        let hosts = [1, 2, 3].map(|id| setup.start_host(id));
        let groups = [1, 7].map(|group| {
            let start = |host: &quorate::Host<Raft>| {
                let machine: Jobs = Jobs::default();
                host.group(group, [1, 2, 3], machine).start().unwrap()
            };
            hosts.each_ref().map(start)
        });
        (hosts, groups)
    };
    let (hosts, [other, group]) = start_all();
    numbers(&group[0]).await;
    group[0].propose(Command::Add(1)).await.unwrap();
    group[0].take_snapshot().await.unwrap();
    let mut backup = Vec::new();
    let backed_up = group[0].backup(&mut backup).await.unwrap().index.0;
    group[0].propose(Command::Add(2)).await.unwrap();
    group[0].propose(PANICS).await.unwrap_err();
    let (_, recover) = exit_message(&group[0]).await;
    numbers(&other[0]).await;
    other[0].propose(Command::Add(9)).await.unwrap();
    join_all(hosts.each_ref().map(quorate::Host::shutdown)).await;

    let [first, copy, file] = ["1", "copy", "backup"].map(|name| setup.directory(name));
    expect(&format!("log verify {}", first.display()), 0, &recover).await;
    let shown = expect(&recover, 0, "--replace-in-host").await;
    let store = shown.split_whitespace().next_back().unwrap();
    let in_place = format!(
        "{recover} --replace-in-host {} --initial-members 1 --accept-loss-of {store}",
        first.display()
    );
    expect(&in_place, 1, "recover from the copy").await;
    copy_directory(&first, &copy);
    let recover = recover.replace(first.to_str().unwrap(), copy.to_str().unwrap());
    for id in 1..=3 {
        accept(&recover, &setup.directory(id), "").await;
    }
    let (hosts, [other, group]) = start_all();
    assert_eq!(numbers(&group[1]).await, [1, 2]);
    assert_eq!(numbers(&other[1]).await, [9]);
    join_all(hosts.each_ref().map(quorate::Host::shutdown)).await;

    std::fs::write(&file, backup).unwrap();
    let restore = |id: u64, until: u64| {
        format!(
            "--yes --group 7 restore {} --until {until} --replace-in-host {} --initial-members 1,2,3",
            file.display(),
            setup.directory(id).display()
        )
    };
    let remedy = format!("use the position {}.0", backed_up + 1);
    expect(&restore(1, backed_up), 1, &remedy).await;
    let into = format!(
        "--new-cluster new --into {}",
        setup.directory("new").display()
    );
    expect(
        &format!("restore {} --until 1 {into}", file.display()),
        1,
        &remedy,
    )
    .await;
    let unconfirmed = restore(1, backed_up + 1).replace("--yes ", "");
    expect(&unconfirmed, 1, "add --yes").await;
    for id in 1..=3 {
        expect(&restore(id, backed_up + 1), 0, "Done: ").await;
    }
    let (_hosts, [other, group]) = start_all();
    assert_eq!(numbers(&group[1]).await, [1]);
    assert_eq!(numbers(&other[1]).await, [9]);
}
