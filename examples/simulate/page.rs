//! Writes the HTML timeline of a run, for `--html`.

use std::fs;

use quorate::engine::Engine;
use quorate_testkit::recording::Recording;
use quorate_testkit::simulator::{Plan, Run};

use crate::{Arguments, failure};

/// Enables recording on `run` if `--html` is given.
pub(crate) fn recorded(arguments: &Arguments, run: Run) -> Run {
    if arguments.html.is_some() {
        run.recording(Recording::default())
    } else {
        run
    }
}

/// Reruns the first seed and writes its page, if `--html` is given. For a campaign without
/// violations.
pub(crate) fn write_first_seed<E: Engine>(arguments: &Arguments) {
    if arguments.html.is_some() {
        let plan = arguments.plan(arguments.from);
        let mut run = recorded(arguments, arguments.run(&plan));
        drop(run.go_with::<E>(arguments.options::<E>(&plan)));
        write::<E>(arguments, &plan, &[], &mut run);
    }
}

/// Writes the page of a recorded run. Prints the path, or the error.
pub(crate) fn write<E: Engine>(
    arguments: &Arguments,
    plan: &Plan,
    without: &[&str],
    run: &mut Run,
) {
    let Some((path, mut recording)) = arguments.html.as_ref().zip(run.recorded.take()) else {
        return;
    };
    let title = format!("{}, seed {}, {} steps", E::NAME, plan.seed, plan.steps);
    recording.set_title(title, failure::command::<E>(arguments, plan, without));
    match fs::write(path, recording.page()) {
        Ok(()) => println!("  page:    {}", path.display()),
        Err(error) => println!("  no page: {}: {error}", path.display()),
    }
}
