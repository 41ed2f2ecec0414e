//! Kills a restore or a recovery before each of its changes of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use quorate::Queryable;
use quorate::disk::OnDisk;
use quorate::local::LocalNetwork;
use quorate_tests::jobs::{DiskJobs, Jobs};
use quorate_tests::process::is_installed;

use super::{NUMBERS, Sources, start_member};
use crate::QUORATE;
use crate::until::{Service, expect, numbers};

/// The system calls that change a name, or that follow a change of content.
const CALLS: &str = "/^(mkdir|rename|unlink|rmdir|fsync|fdatasync)";

/// A system call on a path, and how often its thread has made that call so far.
pub(super) type Operation = (String, String, usize);

fn strace(arguments: &str, options: &[&str]) -> String {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-y", "-s", "999", "-e"]);
    strace.arg(format!("trace={CALLS}")).args(options);
    let output = strace.arg(QUORATE).args(arguments.split(' ')).output();
    String::from_utf8(output.unwrap().stderr).unwrap()
}

/// Runs `quorate`, and returns its operations on the paths in `directory`.
pub(super) fn operations(arguments: &str, directory: &Path) -> BTreeSet<Operation> {
    let trace = strace(arguments, &[]);
    let mut counts = BTreeMap::new();
    let mut operations = BTreeSet::new();
    // A line looks like `[pid 71] fsync(3</tmp/new/log>) = 0`.
    for line in trace.lines() {
        let (thread, call) = line.split_once("] ").unwrap_or(("", line));
        let (Some((name, _)), Some(start)) =
            (call.split_once('('), call.find(directory.to_str().unwrap()))
        else {
            continue;
        };
        let path = call[start..].split(['"', '>']).next().unwrap();
        let count = counts.entry((thread, name, path)).or_insert(0);
        *count += 1;
        operations.insert((name.to_owned(), path.to_owned(), *count));
    }
    assert!(operations.len() > 10, "{trace}");
    operations
}

/// Runs `quorate`, and kills it before `operation`.
pub(super) fn kill_before(arguments: &str, (call, path, count): &Operation) {
    let inject = format!("inject={call}:signal=KILL:when={count}");
    strace(arguments, &["-P", path, "-e", &inject]);
}

/// Interrupts the command with the `arguments` for a data directory at each operation.
async fn interrupt<S: Service + Queryable>(arguments: impl Fn(&Sources, &Path) -> String) {
    if !is_installed("strace", "interruptions") {
        return;
    }
    let sources = Sources::new::<S>().await;
    let data = sources.path("new");
    let arguments = arguments(&sources, &data);
    let start = || start_member::<S>(1, &[1], &data, &LocalNetwork::new());
    let mut refusals = 0;
    for operation in operations(&arguments, &data) {
        fs::remove_dir_all(&data).unwrap();
        kill_before(&arguments, &operation);
        let has_begun = fs::read_dir(data.join("log")).is_ok_and(|files| files.count() > 0);
        let node = match has_begun.then(start) {
            Some(Ok(node)) => node,
            refused => {
                if let Some(Err(error)) = refused {
                    let remedy = "run the same command again";
                    assert!(error.to_string().contains(remedy), "{operation:?}: {error}");
                    refusals += 1;
                }
                expect(&arguments, 0, "Done: ").await;
                start().unwrap()
            }
        };
        assert_eq!(numbers(&node).await, NUMBERS, "{operation:?}");
        quorate_tests::stop([node]).await;
    }
    assert!(refusals > 10, "only {refusals} kills took effect");
}

#[tokio::test]
async fn interrupted_restore_of_backup_is_refused_until_repeated() {
    interrupt::<Jobs>(|sources, data| sources.restore("backup", data)).await;
}

#[tokio::test]
async fn interrupted_recovery_on_disk_is_refused_until_repeated() {
    interrupt::<OnDisk<DiskJobs>>(Sources::recover).await;
}

#[tokio::test]
#[ignore = "starts several hundred processes"]
async fn other_interrupted_commands_are_refused_until_repeated() {
    let until = |sources: &Sources, data: &Path| sources.recover(data) + " --until end";
    interrupt::<Jobs>(|sources, data| sources.restore("archive", data)).await;
    interrupt::<Jobs>(Sources::recover).await;
    interrupt::<Jobs>(until).await;
    interrupt::<OnDisk<DiskJobs>>(|sources, data| sources.restore("backup", data)).await;
    interrupt::<OnDisk<DiskJobs>>(|sources, data| sources.restore("archive", data)).await;
    interrupt::<OnDisk<DiskJobs>>(until).await;
}
