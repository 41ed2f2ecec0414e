//! Kills `quorate` before one of its file operations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use crate::QUORATE;

/// The system calls that change a name, or that follow a change of content.
const CALLS: &str = "/^(mkdir|rename|unlink|rmdir|fsync|fdatasync)";

/// A system call on a path, and how often its thread has made that call so far.
pub(super) type Operation = (String, String, usize);

fn strace(arguments: &str, calls: &str, options: &[&str]) -> String {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-y", "-s", "999", "-e"]);
    strace.arg(format!("trace={calls}")).args(options);
    let output = strace.arg(QUORATE).args(arguments.split(' ')).output();
    String::from_utf8(output.unwrap().stderr).unwrap()
}

/// Runs `quorate`, and returns its operations on the paths in `directory`.
pub(super) fn operations(arguments: &str, directory: &Path) -> BTreeSet<Operation> {
    let trace = strace(arguments, CALLS, &[]);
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
    strace(arguments, call, &["-P", path, "-e", &inject]);
}
