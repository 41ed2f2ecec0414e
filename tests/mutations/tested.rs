//! Runs a crate's tests in a child process, with one seeded bug enabled.

use std::io::Read;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Timeout of a suite. A suite that hangs counts as having detected the bug.
const TIME_MAX: Duration = Duration::from_secs(240);

/// Returns the suites that run against a bug in `part`: the name of each layer, and its arguments for `cargo test`.
pub(crate) fn suites(part: &str) -> &'static [(&'static str, &'static [&'static str])] {
    const ON: &str = "--features=consensus-api/mutations";
    const ROOT_ON: &str = "--features=__mutations";
    const RAFT: (&str, &[&str]) = ("protocol tests", &["-p", "quorate-raft", ON]);
    const PAXOS: (&str, &[&str]) =
        ("protocol tests", &["-p", "quorate-paxos", ON, "--test", "protocol", "--test", "registers"]);
    const NODE: (&str, &[&str]) =
        ("unit tests", &["-p", "quorate-node", "-p", "quorate-replica", ON, "--lib"]);
    const REPLICA: (&str, &[&str]) =
        ("replica tests", &["-p", "quorate-tests", ROOT_ON, "--test", "replica"]);
    const VOCABULARY: (&str, &[&str]) =
        ("unit tests", &["-p", "quorate-consensus-api", "--features=mutations"]);
    const FILE: (&str, &[&str]) = ("storage tests", &["-p", "quorate-storage-file", ON]);
    const CONFORMANCE: (&str, &[&str]) =
        ("conformance", &["-p", "quorate-tests", ROOT_ON, "--test", "conformance", "file"]);
    const FILES_OF_GROUPS: (&str, &[&str]) =
        ("storage tests of groups", &["-p", "quorate-storage-file", ON, "--test", "storage", "groups::"]);
    const HOST: (&str, &[&str]) =
        ("incidents of groups", &["-p", "quorate-tests", ROOT_ON, "--test", "groups", "incidents::raft::"]);
    match part {
        "host" => &[HOST],
        "files of groups" => &[FILES_OF_GROUPS],
        "raft" => &[RAFT],
        "paxos" => &[PAXOS],
        "node" => &[NODE, REPLICA],
        "quorum" => &[VOCABULARY],
        "reads" => &[VOCABULARY, RAFT],
        "file" => &[FILE, CONFORMANCE],
        other => panic!("no tests are named for {other}"),
    }
}

/// Returns the number of tests in `suite` that fail with `mutation` enabled, or `None` if the suite times out.
pub(crate) fn failing(suite: &[&str], mutation: Option<&str>) -> Option<u64> {
    let cargo_test = |option: &str| {
        let mut command = Command::new(env!("CARGO"));
        command
            .args(["--config", ".cargo/optimised.toml", "test", option])
            .args(suite)
            .current_dir(tests::root());
        command
    };
    // The build must not count towards the time limit.
    assert!(
        cargo_test("--no-run").output().expect("cargo runs").status.success(),
        "{suite:?} does not build"
    );
    let mut command = cargo_test("--no-fail-fast");
    // The long tests of groups would take minutes for each bug.
    if !suite.contains(&"groups::") {
        command.args(["--", "--include-ignored"]);
    }
    command.env_remove("QUORATE_MUTATION").env_remove("QUORATE_SEEDS"); // the suites expect a range in QUORATE_SEEDS, not a count
    command.stdin(Stdio::null()).stderr(Stdio::null()).stdout(Stdio::piped());
    if let Some(name) = mutation {
        command.env("QUORATE_MUTATION", name);
    }
    let mut child = command.spawn().expect("cargo runs");
    let mut message = child.stdout.take().expect("it is piped");
    let reader = thread::spawn(move || {
        let mut text = String::new();
        message.read_to_string(&mut text).map(|_| text)
    });
    let begin = Instant::now();
    while child.try_wait().expect("it can be waited for").is_none() {
        if begin.elapsed() > TIME_MAX {
            child.kill().expect("it can be stopped");
            return None;
        }
        thread::sleep(Duration::from_millis(50));
    }
    let text = reader.join().expect("it only reads").expect("cargo's output is UTF-8");
    let results = text.lines().filter(|line| line.starts_with("test result:"));
    let failed = |line: &str| {
        line.split_once(" failed").and_then(|(before, _)| before.rsplit(' ').next()?.parse::<u64>().ok())
    };
    let counts: Vec<u64> = results.filter_map(failed).collect();
    assert!(!counts.is_empty(), "no test ran: cargo test {suite:?}");
    Some(counts.iter().sum())
}
