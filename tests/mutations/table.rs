//! Runs the layers of tests against each seeded bug, and generates a table that shows which layers
//! detect the bug.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::catalogue::{ALL, Mutation};
use crate::simulated::{SearchResult, search_seeds};
use crate::tested;

/// The generated table, in Cargo's directory for the files of tests: `target/tmp`.
const PAGE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/seeded-bugs.md");

/// The bugs that a simulator could run, but for which [`undetected`] runs only the tests. The
/// simulators miss these bugs or have not been tried on them, and a futile search takes long.
pub(crate) const LEFT_TO_TESTS: &[&str] = &[
    "file/all-groups-told-durable",
    "file/copy-waits-for-space",
    "file/removals-forgotten",
    "host/quiesces-at-any-index",
    "host/silence-unnoticed",
    "node/any-disk-is-believed",
    "node/behind-for-ever",
    "node/bootstrap-without-all-members",
    "node/checksums-sent-only-once",
    "node/committed-entries-not-compared",
    "node/conflict-not-recorded",
    "node/conflict-stops-the-majority",
    "node/full-log-takes-commands",
    "node/held-message-sent-though-overwritten",
    "node/hint-overtakes-writes",
    "node/idle-watermark-not-written",
    "node/leaves-without-handing-over",
    "node/log-retained-on-low-disk",
    "node/log-retained-without-progress",
    "node/promoted-before-applied",
    "node/quarantine-keeps-its-vote",
    "node/relay-ended-by-another",
    "node/relay-not-made-ones-own",
    "node/relay-waited-for-without-end",
    "node/removal-from-any-sender",
    "node/removed-before-it-was-added",
    "node/removed-for-ever",
    "node/response-to-earlier-incarnation",
    "node/snapshot-before-commit-record",
    "node/stale-block-shipped",
    "node/truncated-entries-stay-cached",
    "paxos/ack-of-another-ballot",
    "paxos/any-hand-over-ends-a-lease",
    "paxos/any-quorum-sizes",
    "paxos/ballot-before-sync",
    "paxos/ballot-raised-while-leading",
    "paxos/ballots-tie",
    "paxos/beyond-the-window",
    "paxos/change-done-too-early",
    "paxos/change-in-force-at-once",
    "paxos/chosen-not-reported",
    "paxos/first-value-adopted",
    "paxos/lease-forgotten-in-a-crash",
    "paxos/lease-not-granted",
    "paxos/lowest-ballot-adopted",
    "paxos/new-voters-not-asked",
    "paxos/next-slot-by-votes-alone",
    "paxos/peer-outlives-its-disk",
    "paxos/promise-of-another-ballot",
    "paxos/quorums-may-miss",
    "paxos/reads-outlive-their-quorum",
    "paxos/register-answered-unfinished",
    "paxos/register-any-disk-is-believed",
    "paxos/register-attempts-outlive-a-return",
    "paxos/register-proposed-before-accepted",
    "paxos/register-read-from-one",
    "paxos/single-ballot-outlives-its-voters",
    "paxos/single-change-undoes-another",
    "paxos/single-chosen-by-a-rival-unseen",
    "paxos/single-membership-not-synced",
    "paxos/single-new-store-votes",
    "paxos/single-nothing-adopted",
    "paxos/single-read-of-what-is-known",
    "paxos/single-read-outlives-its-voters",
    "paxos/snapshot-ends-a-lease",
    "paxos/votes-not-voters",
    "paxos/window-frees-slots",
    "quorum/one-short",
    "raft/ack-of-another-term",
    "raft/leader-without-a-quorum",
    "raft/lease-forgotten-in-a-crash",
    "raft/lease-from-host-heartbeat",
    "raft/lease-from-the-answer",
    "raft/own-snapshot-drops-log",
    "raft/peer-outlives-its-disk",
    "raft/read-without-a-quorum",
    "raft/snapshot-keeps-a-conflict",
    "raft/snapshot-of-the-past",
    "raft/transfer-to-an-incomplete-log",
    "raft/vote-not-written",
    "raft/vote-under-a-live-leader",
];

/// Number of seeds for every bug. A bug that these seeds do not detect gets up to `SEEDS_MAX`
/// seeds.
const SEEDS: u64 = 20;
const SEEDS_MAX: u64 = 200;

const HEAD: &str = "\
# Seeded bugs

`docs/dev/testing.md` explains the method and the columns.

| bug | what it breaks | simulator | caught first by | tests |
|---|---|---|---|---|
";

/// Returns the bugs that `QUORATE_BUGS` selects; all by default.
fn chosen() -> Vec<Mutation> {
    let chosen = std::env::var("QUORATE_BUGS").unwrap_or_default();
    let is_chosen = |name: &str| chosen.split(',').any(|part| name.contains(part));
    ALL.iter()
        .filter(|bug| is_chosen(bug.name))
        .copied()
        .collect()
}

/// Calls `work` for each bug, on all processors. Returns the results by the name of the bug.
fn for_each<T: Send>(
    bugs: &[Mutation],
    work: impl Fn(Mutation) -> T + Sync,
) -> BTreeMap<&'static str, T> {
    std::panic::set_hook(Box::new(|_| {})); // the bugs are expected to fail assertions
    let next = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = work(*bug);
                    results
                        .lock()
                        .expect("no worker panics")
                        .insert(bug.name, result);
                }
            });
        }
    });
    drop(std::panic::take_hook());
    results.into_inner().expect("no worker panics")
}

/// Returns the bugs that no layer detects.
pub(crate) fn undetected() -> Vec<&'static str> {
    let detections = for_each(&chosen(), |bug| {
        let uses_simulator = bug.is_simulated() && !LEFT_TO_TESTS.contains(&bug.name);
        let detection = first_detection(bug, uses_simulator);
        eprintln!(
            "{}: {}",
            bug.name,
            detection.as_deref().unwrap_or("NOT DETECTED")
        );
        detection
    });
    detections
        .into_iter()
        .filter(|(_, detection)| detection.is_none())
        .map(|(name, _)| name)
        .collect()
}

/// Describes the first seed or test that detects `bug`.
fn first_detection(bug: Mutation, uses_simulator: bool) -> Option<String> {
    if uses_simulator && let Some((seed, engine, property)) = search_seeds(bug, 0, SEEDS_MAX).first
    {
        return Some(format!("seed {seed}, {engine}: {property}"));
    }
    [&[][..], &["--ignored"]].into_iter().find_map(|selection| {
        tested::suites(bug.part())
            .iter()
            .find_map(|(layer, suite)| {
                let test = tested::first_failure(suite, Some(bug.name), selection)?;
                let fails_without_bug =
                    tested::first_failure(suite, None, &["--include-ignored", "--exact", &test])
                        .is_some();
                (!fails_without_bug).then(|| format!("{layer}: {test}"))
            })
    })
}

fn is_detected_by_simulator(row: &str) -> bool {
    row.split(" | ")
        .nth(2)
        .is_some_and(|cell| !cell.starts_with("none") && cell != "–")
}

/// Runs every layer against every bug, and writes the page. A bug that is not selected keeps its
/// row from an earlier run.
pub(crate) fn write() {
    let bugs = chosen();
    let parts: BTreeSet<&str> = bugs.iter().map(|bug| bug.part()).collect();
    for suite in parts.into_iter().flat_map(tested::suites) {
        assert_eq!(
            tested::failing(suite.1, None),
            Some(0),
            "the tests must pass without bugs: {suite:?}"
        );
    }
    let rows = for_each(&bugs, |bug| {
        let row = row(bug);
        eprint!("{row}");
        row
    });
    let before = fs::read_to_string(PAGE).unwrap_or_default();
    let kept = |name: &str| {
        before
            .lines()
            .find(|line| line.starts_with(&format!("| `{name}` ")))
    };
    let all = ALL.iter().filter_map(|bug| match rows.get(bug.name) {
        Some(row) => Some(row.clone()),
        None => kept(bug.name).map(|row| format!("{row}\n")),
    });
    let page: String = std::iter::once(HEAD.to_owned()).chain(all).collect();
    fs::write(PAGE, &page).expect("the page can be written");
    eprintln!("wrote {PAGE}");
    let escaped: Vec<String> = self::rows(&page)
        .into_iter()
        .filter(|(_, caught)| !caught)
        .map(|(name, _)| name)
        .collect();
    assert!(escaped.is_empty(), "nothing finds {escaped:?}");
}

fn row(bug: Mutation) -> String {
    let (least, most) = if bug.is_simulated() {
        (SEEDS, SEEDS_MAX)
    } else {
        (0, 0)
    };
    let most = std::env::var("QUORATE_SEEDS")
        .ok()
        .and_then(|configured| configured.parse().ok())
        .map_or(most, |configured| most.min(configured));
    let SearchResult {
        seeds,
        caught,
        first,
    } = search_seeds(bug, least.min(most), most);
    let simulated = match (seeds, caught) {
        (0, _) => "–".to_owned(),
        (seeds, 0) => format!("none of {seeds}"),
        (seeds, caught) => format!("{caught} of {seeds}"),
    };
    let detected_by = first.map_or(String::new(), |(seed, engine, message)| {
        format!("seed {seed}, {engine}: {}", message.replace('|', "/"))
    });
    let mut tests = String::new();
    for (layer, suite) in tested::suites(bug.part()) {
        let failing = tested::failing(suite, Some(bug.name));
        let failing = failing.map_or("do not end".to_owned(), |count| {
            if count == 0 {
                "none".to_owned()
            } else {
                count.to_string()
            }
        });
        let comma = if tests.is_empty() { "" } else { ", " };
        let _ = write!(tests, "{comma}{layer}: {failing}");
    }
    if tests.is_empty() {
        tests.push('–');
    }
    format!(
        "| `{}` | {} | {simulated} | {detected_by} | {tests} |\n",
        bug.name, bug.what
    )
}

/// Parses the rows of the page: each bug's name, and whether any layer detected the bug.
fn rows(page: &str) -> Vec<(String, bool)> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.map(|row| {
        let cells: Vec<&str> = row.split(" | ").collect();
        let name = cells[0].trim_end_matches('`').to_owned();
        let tested = cells[4]
            .trim_end_matches(" |")
            .split(", ")
            .any(|layer| !layer.ends_with(": none") && layer != "–");
        (name, is_detected_by_simulator(row) || tested)
    })
    .collect()
}
