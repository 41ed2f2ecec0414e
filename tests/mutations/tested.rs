//! Runs a crate's tests in a child process, with one seeded bug enabled.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout of a suite. A suite that hangs counts as having detected the bug.
const TIME_MAX: Duration = Duration::from_secs(240);

/// The name of a layer of tests, and its arguments for `cargo test`.
type Suite = (&'static str, &'static [&'static str]);

const ON: &str = "--features=quorate-mutation/mutations";
const ROOT_ON: &str = "--features=__mutations";
const RAFT: Suite = ("protocol tests", &["-p", "quorate-raft", ON]);
const PAXOS: Suite = (
    "protocol tests",
    &["-p", "quorate-paxos", ON, "--test", "protocol"],
);
const NODE: Suite = (
    "unit tests",
    &["-p", "quorate-node", "-p", "quorate-replica", ON, "--lib"],
);
const REPLICA: Suite = (
    "replica tests",
    &[
        "-p",
        "quorate-tests",
        ROOT_ON,
        "--test",
        "components",
        "replica::",
    ],
);
const VOCABULARY: Suite = ("unit tests", &["-p", "quorate-consensus-api", ON]);
const ENGINE_PARTS: Suite = ("unit tests", &["-p", "quorate-engine", ON]);
const FILE: Suite = ("storage tests", &["-p", "quorate-storage-file", ON]);
const CONFORMANCE: Suite = (
    "conformance",
    &[
        "-p",
        "quorate-tests",
        ROOT_ON,
        "--test",
        "components",
        "conformance::file",
    ],
);
const FILES_OF_GROUPS: Suite = (
    "storage tests of groups",
    &[
        "-p",
        "quorate-storage-file",
        ON,
        "--test",
        "storage",
        "groups::",
    ],
);
const HOST: Suite = (
    "incidents of groups",
    &[
        "-p",
        "quorate-tests",
        ROOT_ON,
        "--test",
        "groups",
        "incidents::raft::",
    ],
);
const TORN: Suite = (
    "model checker",
    &[
        "-p",
        "quorate-tests",
        ROOT_ON,
        "--test",
        "model",
        "torn::raft",
    ],
);
const PORT: Suite = ("unit tests", &["-p", "quorate-net", ON, "--lib"]);
const DISCOVERY: Suite = (
    "discovery tests",
    &[
        "-p",
        "quorate-discovery",
        ON,
        "--test",
        "machines",
        "old_image",
    ],
);

/// Returns the suites that run against a bug in `part`.
pub(crate) fn suites(part: &str) -> &'static [Suite] {
    macro_rules! cluster {
        ($filter:literal) => {
            &[(
                "cluster tests",
                &["-p", "quorate-tests", ROOT_ON, "--test", "cluster", $filter],
            )]
        };
    }
    match part {
        "services" | "degraded runs" => &[],
        "slow state machines" => cluster!("slow_apply::"),
        "abandoned reads" => cluster!("abandoned_reads::"),
        "disk reserve" => cluster!("export_is_abandoned_once_only_reserve_is_left"),
        "shutdown" => cluster!("shutdown_during_command_fails_requests_and_skips_backlog"),
        "rollbacks" => cluster!("restarted_witness_still_finds_the_rollback"),
        "rollback marks" => cluster!("node_on_an_older_image"),
        "discovery" => &[DISCOVERY],
        "port" => &[PORT],
        "host" => &[HOST],
        "files of groups" => &[FILES_OF_GROUPS],
        "raft" => &[RAFT],
        "paxos" => &[PAXOS],
        "node" => &[NODE, REPLICA],
        "quorum" => &[VOCABULARY, TORN],
        "reads" => &[ENGINE_PARTS, RAFT],
        "file" => &[FILE, CONFORMANCE],
        other => panic!("no tests are named for {other}"),
    }
}

/// Builds `suite`, so that the build does not count towards the timeout. Returns the command that
/// runs the suite with `mutation` enabled.
fn cargo_test(suite: &[&str], mutation: Option<&str>) -> Command {
    let cargo = || {
        let mut command = Command::new(env!("CARGO"));
        command
            .arg("test")
            .args(suite)
            .current_dir(quorate_tests::root());
        command
    };
    let built = cargo().arg("--no-run").output().expect("cargo runs");
    assert!(
        built.status.success(),
        "{suite:?} does not build: {}",
        String::from_utf8_lossy(&built.stderr)
    );
    let mut command = cargo();
    // The suites expect a range in QUORATE_SEEDS, not a count.
    command
        .env_remove("QUORATE_MUTATION")
        .env_remove("QUORATE_SEEDS");
    command.envs(mutation.map(|name| ("QUORATE_MUTATION", name)));
    command
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .stdout(Stdio::piped())
        .process_group(0);
    command
}

/// Kills Cargo and the test binary that it runs.
fn kill(mut cargo: Child) {
    let group = format!("kill -s KILL -- -{}", cargo.id());
    Command::new("sh")
        .args(["-c", &group])
        .stderr(Stdio::null())
        .status()
        .expect("sh runs");
    cargo.wait().expect("cargo can be waited for");
}

/// Runs `suite` until a test fails, and returns the name of that test. `arguments` go to the test
/// binaries.
pub(crate) fn first_failure(
    suite: &[&str],
    mutation: Option<&str>,
    arguments: &[&str],
) -> Option<String> {
    let mut child = cargo_test(suite, mutation)
        .arg("--")
        .args(arguments)
        .spawn()
        .expect("cargo runs");
    let lines = BufReader::new(child.stdout.take().expect("it is piped"))
        .lines()
        .map_while(Result::ok);
    let (sender, failure) = mpsc::channel();
    thread::spawn(move || {
        let name = |line: String| {
            Some(
                line.strip_prefix("test ")?
                    .strip_suffix(" ... FAILED")?
                    .to_owned(),
            )
        };
        sender.send({ lines }.find_map(name))
    });
    let failure = failure.recv_timeout(TIME_MAX).ok().flatten();
    kill(child);
    failure
}

/// Returns the number of tests in `suite` that fail with `mutation` enabled, or `None` if the suite
/// times out.
pub(crate) fn failing(suite: &[&str], mutation: Option<&str>) -> Option<u64> {
    let mut command = cargo_test(suite, mutation);
    command.arg("--no-fail-fast");
    // The long tests of groups would take minutes for each bug.
    if !suite.contains(&"groups::") {
        command.args(["--", "--include-ignored"]);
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
            kill(child);
            return None;
        }
        thread::sleep(Duration::from_millis(50));
    }
    let text = reader
        .join()
        .expect("it only reads")
        .expect("cargo's output is UTF-8");
    let results = text.lines().filter(|line| line.starts_with("test result:"));
    let failed = |line: &str| {
        line.split_once(" failed")
            .and_then(|(before, _)| before.rsplit(' ').next()?.parse::<u64>().ok())
    };
    let counts: Vec<u64> = results.filter_map(failed).collect();
    assert!(!counts.is_empty(), "no test ran: cargo test {suite:?}");
    Some(counts.iter().sum())
}
