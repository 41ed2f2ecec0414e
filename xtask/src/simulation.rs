//! The steps that simulate clusters, check models and seed bugs.

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::project::{ENGINES, Project, set_default};
use crate::suites::{TestBuild, Which, allow_long_tests, run_tests, targets};

/// The suites whose ignored tests need an optimised build.
pub(crate) const PROOF_SUITES: [&str; 3] = ["model", "simulation", "groups"];

/// The arguments of Cargo for the optimised build that all long simulations share.
const PROOF_BUILD: [&str; 5] = [
    "--profile=proof",
    "--package=quorate-tests",
    "--package=quorate-paxos",
    "--no-default-features",
    "--features=raft,multi-paxos,paxos,file,__mutations",
];

/// Simulates the same seeds in every run, with the build of the tests.
pub(crate) fn sample(project: &Project) -> Result<()> {
    let build = TestBuild::new(project)?;
    simulate(
        &build.sh,
        build.programs.join("examples/simulate").as_str(),
        "16",
        "23",
    )
}

/// Simulates more seeds of single clusters and of hosts.
pub(crate) fn long(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    cmd!(sh, "cargo build -q {PROOF_BUILD...} --example simulate").run()?;
    simulate(
        &sh,
        project.target().join("proof/examples/simulate").as_str(),
        "400",
        "460",
    )?;
    set_default(&sh, "QUORATE_SEEDS", "0..40");
    run_optimised(&sh, &["groups"], Which::Named("all_properties"))
}

fn simulate(sh: &Shell, simulator: &str, seeds: &str, degraded_seeds: &str) -> Result<()> {
    let directory = sh.create_temp_dir()?;
    let page = directory.path().join("run.html");
    cmd!(
        sh,
        "{simulator} --engine raft --seeds 1 --steps 2000 --html {page}"
    )
    .run()?;
    ensure!(
        sh.read_file(&page)?.contains(r#""kind":"send""#),
        "the page of the run shows no message"
    );
    for engine in ENGINES {
        cmd!(
            sh,
            "{simulator} --engine {engine} --seeds {seeds} --steps 10000"
        )
        .run()?;
        cmd!(
            sh,
            "{simulator} --engine {engine} --seeds {degraded_seeds} --degraded"
        )
        .run()?;
    }
    Ok(())
}

/// Runs all tests of the model checkers and of the simulators.
pub(crate) fn proofs(project: &Project) -> Result<()> {
    run_optimised(&project.shell()?, &PROOF_SUITES, Which::All)
}

/// Checks that the simulators catch a sample of the seeded bugs.
pub(crate) fn seeded_bugs(project: &Project) -> Result<()> {
    run_optimised(&project.shell()?, &["mutations"], Which::Default)
}

/// Checks that a simulator or a test catches each seeded bug.
pub(crate) fn all_seeded_bugs(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    // The test prints its progress, which nextest would hide.
    let test = "each_bug_is_detected_by_some_layer";
    let output = cmd!(
        sh,
        "cargo test -q {PROOF_BUILD...} --test mutations {test} -- --ignored --nocapture"
    )
    .read()?;
    ensure!(output.contains(" 1 passed"), "no test is named {test}");
    Ok(())
}

fn run_optimised(sh: &Shell, suites: &[&str], which: Which) -> Result<()> {
    allow_long_tests(sh);
    run_tests(
        sh,
        &[
            PROOF_BUILD.map(String::from).to_vec(),
            targets(suites.iter().copied()),
        ]
        .concat(),
        which,
    )
}

/// Runs the simulations of discovery for 10 simulated hours.
pub(crate) fn discovery(project: &Project) -> Result<()> {
    let TestBuild {
        sh, mut arguments, ..
    } = TestBuild::new(project)?;
    set_default(&sh, "QUORATE_SIMULATED_SECONDS", "36000");
    allow_long_tests(&sh);
    arguments.push("--lib".to_owned());
    run_tests(
        &sh,
        &arguments,
        Which::Named("live_machine_is_never_suspected"),
    )
}
