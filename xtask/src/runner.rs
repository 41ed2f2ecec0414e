//! Runs steps in two lanes, each step in a process of its own, and reports their results and
//! times.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;
use std::{env, thread};

use anyhow::{Context, Result, anyhow};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};

use crate::project::{Project, SKIPPED, Skipped};
use crate::steps::{Lane, Step};

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Skipped,
    Failed,
}

impl Outcome {
    fn label(self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Skipped => "skipped",
            Self::Failed => "FAILED",
        }
    }
}

/// A line of the summary.
struct Report {
    name: &'static str,
    outcome: Outcome,
    seconds: u64,
    /// The processor time of the step's programs, if the system reports it. Unlike `seconds`, it
    /// hardly depends on the other lane.
    cpu_seconds: Option<u64>,
}

/// Returns the table of the summary, with a line for each step.
fn table(reports: &[Report]) -> String {
    let line = |name: &str, outcome: &str, seconds: &str, cpu_seconds: &str| {
        format!("{name:<24}{outcome:<8}{seconds:>8}{cpu_seconds:>13}\n")
    };
    let mut table = line("step", "result", "seconds", "cpu-seconds");
    for report in reports {
        let seconds = report.seconds.to_string();
        let cpu_seconds = match report.cpu_seconds {
            Some(seconds) => seconds.to_string(),
            None => "-".to_owned(),
        };
        table += &line(report.name, report.outcome.label(), &seconds, &cpu_seconds);
    }
    table
}

/// Returns the file in which the process of a step leaves its processor time for the runner.
fn cpu_time_file(project: &Project, step: &Step) -> Utf8PathBuf {
    project
        .target()
        .join(format!("xtask/logs/{}.cpu", step.name))
}

/// Runs all `steps`, even after a failure, so that one run shows every failure.
///
/// A skipped step fails the run unless `may_skip` is true. The summary is also written to
/// `target/xtask/times.txt`.
pub(crate) fn run_all(project: &Project, steps: &[&Step], may_skip: bool) -> Result<ExitCode> {
    let start = Instant::now();
    let has_foreground = steps.iter().any(|step| step.lane == Lane::Foreground);
    // Cargo may replace this program during the run. `current_exe` then returns a path that does
    // not exist.
    let xtask = env::current_exe()?;
    let logs = project.target().join("xtask/logs");
    fs::create_dir_all(&logs)?;
    let run_lane = |lane: Lane| -> Result<Vec<Report>> {
        let has_log = lane == Lane::Background && has_foreground;
        let run = |step: &&Step| {
            let log = has_log.then(|| logs.join(format!("{}.log", step.name)));
            run_process(project, &xtask, step, log.as_deref())
        };
        steps
            .iter()
            .filter(|step| step.lane == lane)
            .map(run)
            .collect()
    };
    let reports = thread::scope(|scope| {
        let background = scope.spawn(|| run_lane(Lane::Background));
        let foreground = run_lane(Lane::Foreground)?;
        let background = background
            .join()
            .map_err(|_| anyhow!("the background lane panicked"))??;
        anyhow::Ok(background.into_iter().chain(foreground).collect::<Vec<_>>())
    })?;

    let [passed, skipped, failed] =
        [Outcome::Passed, Outcome::Skipped, Outcome::Failed].map(|outcome| {
            reports
                .iter()
                .filter(|report| report.outcome == outcome)
                .count()
        });
    let summary = format!(
        "{}== {passed} passed, {skipped} skipped, {failed} failed, {} s\n",
        table(&reports),
        start.elapsed().as_secs()
    );
    print!("\n== summary\n{summary}");
    let times = project.target().join("xtask/times.txt");
    fs::write(&times, summary).with_context(|| format!("cannot write {times}"))?;
    Ok(if failed == 0 && (skipped == 0 || may_skip) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs a step in a child process. With a `log`, the step has the lowest priority, and its output
/// is printed at its end.
fn run_process(
    project: &Project,
    xtask: &Path,
    step: &Step,
    log: Option<&Utf8Path>,
) -> Result<Report> {
    let start = Instant::now();
    let cpu_time = cpu_time_file(project, step);
    fs::write(&cpu_time, "").with_context(|| format!("cannot write {cpu_time}"))?;
    let mut command = Command::new("nice");
    command.args(["-n", if log.is_some() { "19" } else { "0" }]);
    command.arg(xtask).args(["step", step.name]);
    if let Some(log) = log {
        let file = File::create(log).with_context(|| format!("cannot create {log}"))?;
        command.stdout(file.try_clone()?).stderr(file);
    }
    // `cargo run` has set these variables for xtask. Build scripts that watch them would run again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    let outcome = match command.status().context("cannot start `nice`")?.code() {
        Some(0) => Outcome::Passed,
        Some(code) if code == i32::from(SKIPPED) => Outcome::Skipped,
        _ => Outcome::Failed,
    };
    if let Some(log) = log {
        print!("{}", String::from_utf8_lossy(&fs::read(log)?));
    }
    Ok(Report {
        name: step.name,
        outcome,
        seconds: start.elapsed().as_secs(),
        cpu_seconds: fs::read_to_string(cpu_time)?.parse().ok(),
    })
}

/// Runs a step in this process, and returns the exit status that [`run_all`] expects.
pub(crate) fn run_here(project: &Project, step: &Step) -> ExitCode {
    println!("== {}: {}", step.name, step.about);
    let start = Instant::now();
    let result = (step.run)(project);
    let mut took = format!("{} s", start.elapsed().as_secs());
    if let Some(seconds) = cpu_seconds() {
        took = format!("{took}, {seconds} CPU s");
        // Without the file, the summary only lacks this time.
        let _ = fs::write(cpu_time_file(project, step), seconds.to_string());
    }
    match result {
        Ok(()) => {
            println!("== {}: ok, {took}", step.name);
            ExitCode::SUCCESS
        }
        Err(error) if error.is::<Skipped>() => {
            println!("== {}: skipped: {error}", step.name);
            ExitCode::from(SKIPPED)
        }
        Err(error) => {
            println!("== {}: FAILED after {took}: {error:#}", step.name);
            ExitCode::FAILURE
        }
    }
}

/// Returns the processor time of the child processes that have ended, on Linux.
fn cpu_seconds() -> Option<u64> {
    const TICKS_PER_SECOND: u64 = 100;
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // `cutime` and `cstime` are fields 16 and 17. Field 2 ends with the parenthesis.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(13).take(2);
    Some(
        times
            .map(|ticks| ticks.parse::<u64>().ok())
            .sum::<Option<u64>>()?
            / TICKS_PER_SECOND,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_four_words_for_each_step() {
        let report = |name, outcome, cpu_seconds| Report {
            name,
            outcome,
            seconds: 12,
            cpu_seconds,
        };
        let table = table(&[
            report("features-all-targets", Outcome::Passed, Some(20)),
            report("book", Outcome::Skipped, None),
        ]);
        let lines: Vec<Vec<_>> = table
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(
            lines[1..],
            [
                ["features-all-targets", "ok", "12", "20"],
                ["book", "skipped", "12", "-"]
            ]
        );
    }
}
