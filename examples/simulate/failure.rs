//! Reports a failing seed: the violated property, a shrunk schedule, its last events, and the
//! commands that reproduce it.

use std::fmt::Write as _;

use quorate::engine::Engine;
use quorate_testkit::simulator::{Plan, Violation, shrink};

use crate::{Arguments, page};

/// Maximum number of runs for shrinking the schedule.
const RUNS_MAX: u64 = 300;
/// Number of final events to print.
const LINES_MAX: usize = 80;

pub(crate) fn report<E: Engine>(arguments: &Arguments, seed: u64, violation: Violation) {
    println!(
        "seed {seed} on {} violates: {}: {}",
        E::NAME,
        violation.property,
        violation.what
    );
    let plan = arguments.plan(seed);
    println!("  again:   {}", command::<E>(arguments, &plan, &[]));
    let fails = |plan: Plan| {
        arguments
            .run(&plan)
            .go_with::<E>(arguments.options::<E>(&plan))
            .err()
            .map(|failed| failed.0)
    };
    let shrunk = shrink(plan, violation, RUNS_MAX, fails);
    println!(
        "  simpler: {}",
        command::<E>(arguments, &shrunk.plan, &shrunk.without)
    );
    let faults = shrunk.plan.faults();
    let runs = shrunk.runs;
    println!(
        "  found in {runs} runs: {} steps, {} nodes, {faults:?}",
        shrunk.plan.steps,
        shrunk.plan.nodes()
    );
    println!("  what happened there, towards its end:");
    let mut run = page::recorded(arguments, arguments.run(&shrunk.plan).logging());
    drop(run.go_with::<E>(arguments.options::<E>(&shrunk.plan)));
    let from = run.journal.len().saturating_sub(LINES_MAX);
    run.journal[from..]
        .iter()
        .for_each(|line| println!("    {line}"));
    println!(
        "    violated: {}: {}",
        shrunk.violation.property, shrunk.violation.what
    );
    page::write::<E>(arguments, &shrunk.plan, &shrunk.without, &mut run);
}

/// Returns the command line that runs `plan`.
pub(crate) fn command<E: Engine>(arguments: &Arguments, plan: &Plan, without: &[&str]) -> String {
    let mut command = format!(
        "cargo run --profile proof --all-features --example simulate -- --engine {} --from {} --seeds 1 --steps {}",
        E::NAME,
        plan.seed,
        plan.steps
    );
    let _ = write!(
        command,
        " --{}",
        if arguments.on_files(plan.seed) {
            "files"
        } else if arguments.degraded {
            "degraded"
        } else {
            "model"
        }
    );
    if let Some(nodes) = plan.nodes {
        let _ = write!(command, " --nodes {nodes}");
    }
    let mut without: Vec<&str> = without
        .iter()
        .copied()
        .chain(arguments.without.iter().map(String::as_str))
        .collect();
    without.dedup();
    if !without.is_empty() {
        let _ = write!(command, " --without {}", without.join(","));
    }
    let skip = plan.faults().skip;
    if skip != 0 {
        let _ = write!(command, " --skip {skip}");
    }
    command
}
