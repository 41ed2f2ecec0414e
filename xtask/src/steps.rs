//! The table of steps. Each step builds what it needs, so it can run alone.

use anyhow::{Context, Result, ensure};

use self::Lane::{Background, Foreground};
use self::Tier::{Ci, Full};
use crate::project::Project;
use crate::tlc::Bounds;
use crate::{
    bench, book, foreign, lint, mutants, nemesis, outside, packages, platforms, simulation,
    specifications, suites, threads,
};

/// A set of steps, by when they must pass.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// For every change.
    Ci,
    /// Before a release.
    Full,
}

impl Tier {
    /// The subcommand that runs the tier.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ci => "ci",
            Full => "full",
        }
    }
}

/// A sequence of steps, in the order of the table. The two lanes run at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// For steps that depend on real time, or that build in `target/debug`.
    Foreground,
    /// For steps that only compute. They get the processor time that the foreground lane leaves.
    Background,
}

/// A named check.
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) tier: Tier,
    pub(crate) lane: Lane,
    pub(crate) run: fn(&Project) -> Result<()>,
    /// The description that `--list` prints.
    pub(crate) about: &'static str,
}

#[rustfmt::skip]
const STEPS: &[Step] = &[
    step(Ci, Background, "format", lint::format, "rustfmt on all code"),
    step(Ci, Background, "dependencies", lint::dependencies, "cargo-deny: licences, sources and duplicate versions"),
    step(Ci, Background, "workflow", lint::workflow, "actionlint on the GitHub Actions workflow"),
    step(Ci, Background, "book", book::build, "the manual builds as a book, without dead links"),
    step(Ci, Background, "clippy", lint::clippy, "clippy on the workspace with all features"),
    step(Ci, Background, "rustdoc", lint::rustdoc, "the API documentation, without warnings"),
    step(Ci, Background, "clippy-outside", lint::clippy_outside, "clippy on the fixtures and on the benchmarks of peers"),
    step(Ci, Foreground, "readme", suites::readme, "the README's test command, which tests the default members"),
    step(Ci, Foreground, "tests", suites::remaining, "all other tests, in one build with all features"),
    step(Ci, Foreground, "doctests", suites::doctests, "the code in the API documentation and in the manual"),
    step(Ci, Foreground, "simulation", simulation::sample, "a fixed range of seeds on each engine"),
    step(Ci, Foreground, "nemesis", nemesis::short, "faults in real processes of the bank, the carts, partitions on disk, kv, quorate-etcd and SQLite"),
    step(Ci, Foreground, "released", outside::released, "programs and data of all releases, and rolling upgrades from the last release"),
    step(Ci, Foreground, "tutorial", |project| outside::tutorial(project, &["raft", "paxos"]), "the commands of the two tutorials, with real processes; the second on Raft and leaderless Paxos"),

    step(Full, Background, "features", lint::features, "clippy on the library with each feature alone, on each program alone, and on a service with and without TLS"),
    step(Full, Background, "features-all-targets", lint::features_of_all_targets, "clippy on tests, examples and benchmarks with each feature alone, and on each package alone"),
    step(Full, Background, "platforms", platforms::check, "the oldest supported Rust, for Linux, macOS and Windows"),
    step(Full, Background, "docs-rs", packages::document, "the documentation of each archive builds as on docs.rs, without warnings"),
    step(Full, Background, "proofs", simulation::proofs, "model checking and all simulation tests, optimised"),
    step(Full, Background, "simulation-long", simulation::long, "more seeds of clusters and of hosts on each engine"),
    step(Full, Background, "threads", |project| threads::check(project, &[]), "loom checks the synchronisation between threads"),
    step(Full, Background, "threads-deep", |project| threads::check(project, &["--deep"]), "loom's models with more preemptions"),
    step(Full, Background, "seeded-bugs", simulation::seeded_bugs, "a sample of the seeded bugs must be caught"),
    step(Full, Background, "specifications", |project| specifications::check(project, Bounds::Small), "TLC on the TLA+ specifications and their seeded bugs"),
    step(Full, Background, "specifications-long", |project| specifications::check(project, Bounds::Large), "TLC with larger bounds and further seeded bugs"),
    step(Full, Foreground, "tests-default-members", suites::default_members, "the tests of the README's command again, with all features"),
    step(Full, Foreground, "tests-multi-paxos", |project| suites::on_engine(project, "multi-paxos"), "the tests that select their engine at run time, on Multi-Paxos"),
    step(Full, Foreground, "tests-paxos", |project| suites::on_engine(project, "paxos"), "the same tests on leaderless Paxos"),
    step(Full, Foreground, "tests-ignored", suites::ignored, "the other ignored tests: crashes, damage, random schedules, fixtures"),
    step(Full, Foreground, "nemesis-long", nemesis::long, "all kinds of faults, for each of these systems on each of its engines"),
    step(Full, Foreground, "traces", |project| specifications::traces(project, Bounds::Small), "TLC validates simulated transactions against their specification"),
    step(Full, Foreground, "traces-long", |project| specifications::traces(project, Bounds::Large), "more traces, on each engine and with further seeded bugs"),
    step(Full, Foreground, "discovery-long", simulation::discovery, "10 simulated hours of failure detection"),
    step(Full, Foreground, "build-raft", |project| suites::single_engine_build(project, "raft"), "the long tests, in a build with Raft alone and without TLS"),
    step(Full, Foreground, "build-multi-paxos", |project| suites::single_engine_build(project, "multi-paxos"), "the same with Multi-Paxos alone"),
    step(Full, Foreground, "build-paxos", |project| suites::single_engine_build(project, "paxos"), "the same with leaderless Paxos alone"),
    step(Full, Foreground, "readme-programs", outside::readme_programs, "the README's first command and its example, with the default settings"),
    step(Full, Foreground, "outside", outside::from_git, "the manual's two tutorials, with quorate from a git URL; the second on each engine"),
    step(Full, Foreground, "packages", packages::build, "every crate builds from its archive, and the manual's first service runs on these crates"),
    step(Full, Foreground, "install", outside::install, "`cargo install --git` of quorate-kv"),
    step(Full, Foreground, "redis-clients", foreign::redis_clients, "redis-py, node-redis and ioredis against quorate-kv"),
    step(Full, Foreground, "etcd-clients", foreign::etcd_clients, "etcdctl and three client libraries against quorate-etcd and etcd"),
    step(Full, Foreground, "etcd-3.5", foreign::etcd_3_5, "etcdctl, two client libraries and the JSON gateway against quorate-etcd and etcd 3.5"),
    step(Full, Foreground, "patroni", foreign::patroni, "Patroni and PostgreSQL fail over while a member of quorate-etcd is down"),
    step(Full, Foreground, "kubernetes", foreign::kubernetes, "Kubernetes on members of quorate-etcd that are killed and paused"),
    step(Full, Foreground, "benchmarks", bench::ours, "each benchmark of the workspace runs briefly"),
    step(Full, Foreground, "benchmarks-peers", bench::peers, "each comparison with another library runs briefly"),
    step(Full, Foreground, "seeded-bugs-all", simulation::all_seeded_bugs, "every seeded bug must be caught"),
    step(Full, Foreground, "mutants", mutants::check, "cargo-mutants: the engines' tests catch every mutant that is not listed as equivalent"),
    step(Full, Foreground, "file-systems", foreign::file_systems, "quorate-kv on 10 file systems, in a virtual machine"),
];

const fn step(
    tier: Tier,
    lane: Lane,
    name: &'static str,
    run: fn(&Project) -> Result<()>,
    about: &'static str,
) -> Step {
    Step {
        name,
        tier,
        lane,
        run,
        about,
    }
}

/// Returns the step with this name.
pub(crate) fn named(name: &str) -> Result<&'static Step> {
    let step = STEPS.iter().find(|step| step.name == name);
    step.with_context(|| {
        format!("no step is named {name:?}; `cargo xtask full --list` shows all steps")
    })
}

/// Returns the named steps, or all steps of the tier if `names` is empty.
pub(crate) fn select(tier: Tier, names: &[String]) -> Result<Vec<&'static Step>> {
    if names.is_empty() {
        return Ok(STEPS.iter().filter(|step| step.tier <= tier).collect());
    }
    let in_tier = |name: &String| {
        let step = named(name)?;
        ensure!(
            step.tier <= tier,
            "{name} is a step of the full tier; run `cargo xtask full {name}`"
        );
        Ok(step)
    };
    names.iter().map(in_tier).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(tier: Tier, name: &str) -> Option<String> {
        select(tier, &[name.to_owned()])
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn select_unknown_name_fails() {
        assert!(error_of(Full, "clip").is_some_and(|error| error.contains("--list")));
    }

    #[test]
    fn select_full_step_in_ci_tier_names_the_command() {
        assert!(
            error_of(Ci, "proofs").is_some_and(|error| error.contains("cargo xtask full proofs"))
        );
        assert_eq!(error_of(Full, "clippy"), None);
    }

    #[test]
    fn contributing_lists_every_step_in_order() {
        let page = include_str!("../../CONTRIBUTING.md");
        let section = page
            .split("\n## ")
            .find(|section| section.starts_with("Checks\n"))
            .unwrap();
        let listed = section
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        assert_eq!(listed.collect::<Vec<_>>(), names);
    }
}
