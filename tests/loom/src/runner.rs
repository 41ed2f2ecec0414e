//! Runs each model in a process of its own. A failed model ends its process, because loom cannot
//! unwind through destructors that synchronise, and because the checked code catches panics.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::backtrace::Backtrace;
use std::process::{self, Command, ExitCode};
use std::{env, panic, thread};

const USAGE: &str = "usage: loom-models [--deep] [PART_OF_NAME]";
/// The variable that tells a child process which model to check.
const MODEL_VARIABLE: &str = "QUORATE_LOOM_MODEL";
/// Maximum number of steps in an execution. Loom reports a longer execution as a livelock.
const STEPS_MAX: usize = 20_000;

/// Number of executions so far. Loom does not see the atomics of `core`.
static EXECUTIONS: AtomicUsize = AtomicUsize::new(0);

/// A function that starts threads, and asserts their results.
#[derive(Clone, Copy)]
pub(crate) struct Model {
    pub(crate) name: &'static str,
    pub(crate) run: fn(),
    /// Maximum number of preemptions in an execution: by default, and with `--deep`.
    pub(crate) preemptions_max: [usize; 2],
    /// A part of the message with which the model must fail.
    pub(crate) failure: Option<&'static str>,
}

/// Checks the models that the command line selects.
pub(crate) fn run(models: &[Model]) -> ExitCode {
    let mut arguments: Vec<String> = env::args().skip(1).collect();
    let is_deep = arguments
        .extract_if(.., |argument| argument == "--deep")
        .count()
        > 0;
    if let Ok(name) = env::var(MODEL_VARIABLE) {
        let model = models
            .iter()
            .find(|model| model.name == name)
            .expect("the parent names a model");
        explore(model, model.preemptions_max[usize::from(is_deep)]);
        return ExitCode::SUCCESS;
    }
    let is_selected = |model: &&Model| arguments.iter().all(|part| model.name.contains(part));
    let results: Vec<bool> = models
        .iter()
        .filter(is_selected)
        .map(check_in_child)
        .collect();
    let failed = results.iter().filter(|has_passed| !**has_passed).count();
    if results.is_empty() {
        eprintln!("no model matches {arguments:?}\n{USAGE}");
        return ExitCode::FAILURE;
    }
    println!("{} passed, {failed} failed", results.len() - failed);
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Checks `model` in a child process, prints the result, and returns whether the result is the
/// expected result.
fn check_in_child(model: &Model) -> bool {
    let mut child = Command::new(env::current_exe().expect("the program has a path"));
    let output = child
        .args(env::args().skip(1))
        .env(MODEL_VARIABLE, model.name)
        .output();
    let output = output.expect("the program starts");
    let [summary, error] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let (has_passed, text) = match model.failure {
        None if output.status.success() => (true, summary.trim().to_owned()),
        None => (false, format!("{}\n{error}", output.status)),
        Some(failure) if error.contains(failure) => (true, "fails as expected".to_owned()),
        Some(failure) => (false, format!("must fail with {failure:?}\n{error}")),
    };
    println!(
        "{} {}: {text}",
        if has_passed { "ok    " } else { "FAILED" },
        model.name
    );
    has_passed
}

/// Runs `model` under each schedule with at most `preemptions_max` preemptions.
fn explore(model: &Model, preemptions_max: usize) {
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}\n{}", Backtrace::capture());
        process::exit(1);
    }));
    let mut builder = loom::model::Builder::new();
    // Loom reads its own bound from `LOOM_MAX_PREEMPTIONS`.
    let preemptions_max = builder.preemption_bound.unwrap_or(preemptions_max);
    (builder.preemption_bound, builder.max_branches) = (Some(preemptions_max), STEPS_MAX);
    let run = model.run;
    builder.check(move || {
        EXECUTIONS.fetch_add(1, Relaxed);
        std::reset_clock();
        // The stack of loom's first thread is too small for the file log.
        thread::spawn(run);
    });
    println!(
        "{} executions with at most {preemptions_max} preemptions",
        EXECUTIONS.load(Relaxed)
    );
}
