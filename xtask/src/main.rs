//! The task runner of this workspace: `cargo xtask --help`.
//!
//! [`steps`] has the table of all checks, and [`runner`] runs them. The other modules implement the
//! steps.

mod bench;
mod book;
mod foreign;
mod lint;
mod mutants;
mod nemesis;
mod outside;
mod packages;
mod platforms;
mod project;
mod runner;
mod server;
mod simulation;
mod size;
mod specifications;
mod stable;
mod steps;
mod suites;
mod threads;
mod tlc;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser};

use crate::project::{ENGINES, Project};
use crate::steps::Tier;

/// Runs the checks of quorate.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Runs the steps that every change must pass.
    Ci(Selection),
    /// Runs the steps that a release must pass, including those of `ci`.
    Full(Selection),
    /// Runs the benchmarks, and writes their tables and plots into the manual. Needs Linux, root
    /// and an idle machine.
    Bench(bench::publish::Options),
    /// Prints the size of each crate and of each page of the manual, beside the last release.
    Size {
        /// The commit to compare with.
        #[arg(long, value_name = "COMMIT", default_value = size::LAST_RELEASE)]
        base: String,
    },
    /// Runs one step in this process. The runner starts a process for each step.
    #[command(hide = true)]
    Step { name: String },
}

#[derive(Args)]
struct Selection {
    /// The steps to run. The default is all steps of the tier.
    #[arg(value_name = "STEP")]
    steps: Vec<String>,
    /// Runs the steps that these engines must pass to be called stable.
    #[arg(long, value_name = "ENGINE", value_delimiter = ',', value_parser = ENGINES, conflicts_with = "steps")]
    stable: Vec<String>,
    /// Lists the steps instead of running them.
    #[arg(long)]
    list: bool,
}

impl Selection {
    fn run(&self, tier: Tier) -> Result<ExitCode> {
        let names = [self.steps.clone(), stable::steps(&self.stable)].concat();
        let steps = steps::select(tier, &names)?;
        if self.list {
            steps.iter().for_each(|step| {
                println!("{:<24}{:<6}{}", step.name, step.tier.name(), step.about);
            });
            return Ok(ExitCode::SUCCESS);
        }
        runner::run_all(&Project::open()?, &steps, names.is_empty())
    }
}

fn main() -> ExitCode {
    run(Task::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(task: Task) -> Result<ExitCode> {
    match task {
        Task::Ci(selection) => selection.run(Tier::Ci),
        Task::Full(selection) => selection.run(Tier::Full),
        Task::Bench(options) => bench::publish::run(&Project::open()?, &options),
        Task::Size { base } => size::report(&Project::open()?, &base).map(|()| ExitCode::SUCCESS),
        Task::Step { name } => Ok(runner::run_here(&Project::open()?, steps::named(&name)?)),
    }
}
