//! Generates `docs/dev/seeded-bugs.md`, which shows the layers of tests that detect each seeded
//! bug.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::catalogue::{ALL, Mutation};
use crate::simulated::{SearchResult, search_seeds};
use crate::tested;

pub(crate) const PAGE: &str = "docs/dev/seeded-bugs.md";

/// Number of seeds for every bug. A bug that these seeds do not detect gets up to `SEEDS_MAX`
/// seeds.
const SEEDS: u64 = 20;
const SEEDS_MAX: u64 = 200;

const HEAD: &str = "\
# Seeded bugs

A test that cannot fail proves nothing. So the code contains bugs that can be switched on, one at a time (`consensus_api::mutation`;
ordinary builds contain none of them), and each must be caught by at least one layer of the [tests](testing.md).

* *Simulator*: the number of seeds, of 3,000 events each, that caught the bug; and the first seed, engine and property that caught it. Bugs
  that need several groups are looked for by the [simulator of hosts](testing.md#hosts-with-many-groups), on Raft. So are bugs that need
  [several incarnations](testing.md#incarnations), and bugs that need [a service](../testing-a-service.md) with a database or timers.
  Bugs that need a slow or full member are looked for by [degraded runs](testing.md#slow-and-full-members), in the seeds of one case.
* *Tests*: how many tests of the crate with the bug fail. For a bug of the host, how many [incidents of groups](incidents.md#many-groups-in-one-process).

The simulator misses most bugs of leases, though it asks at every step whether a leader that has been succeeded would still answer from its
lease. They need several rare events within a tenth of a second, such as a voter that restarts, and a candidate that is partitioned from the leader and asks this voter
before the leader reaches it again. Tests of the protocol stage them.

The [store for coordination](testing.md#the-store-for-coordination) has bugs of its own, which only its unit tests can switch on.
[Their table](../../extensions/coordination/src/tests/bugs.rs) names the property that catches each.

`cargo xtask full seeded-bugs-all` checks that each bug is caught, and stops at the first seed or test that catches it.
A program that runs all layers writes this page, which takes hours. Run it after a change of the catalogue (`tests/mutations/catalogue.rs`):

```sh
QUORATE_BLESS=1 cargo test --profile proof --all-features --test mutations full_table -- --ignored
```

`QUORATE_BUGS=raft/vote,quorum` tries only the bugs whose names contain one of these, and updates their rows. `QUORATE_SEEDS=50` limits the seeds.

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
    let page = fs::read_to_string(tests::root().join(PAGE)).expect("the page exists");
    let detections = for_each(&chosen(), |bug| {
        let row = page
            .lines()
            .find(|line| line.starts_with(&format!("| `{}` ", bug.name)));
        let detection = first_detection(bug, row.is_some_and(is_detected_by_simulator));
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

/// Describes the first seed or test that detects `bug`. The simulator runs only if the page says
/// that it can detect the bug.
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

/// Runs every layer against every bug, and writes the page if `QUORATE_BLESS` is set.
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
    let file = tests::root().join(PAGE);
    let before = fs::read_to_string(&file).unwrap_or_default();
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
    if std::env::var("QUORATE_BLESS").is_ok() {
        fs::write(file, &page).expect("the page can be written");
    }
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
pub(crate) fn rows(page: &str) -> Vec<(String, bool)> {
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
