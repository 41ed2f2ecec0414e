//! Compares `quorate-etcd` with etcd on an emulated network, with the same client and flags. Needs
//! Linux and root.
//!
//! Each member is a process on a host of its own, and a client runs on the host of its member. All
//! members sync to the disk of `TMPDIR`. The servers take turns, so that other load on the machine
//! affects them equally. The cases `faulty` and `overload` differ, and also measure a service that
//! is built on the library: see their modules.
//!
//! ```text
//! cargo bench -p quorate-etcd --profile release -- --help
//! ```

#![allow(
    unreachable_pub,
    reason = "nothing in a program is reached from outside"
)]
#![allow(clippy::cast_precision_loss, reason = "figures for people")]

mod baseline;
mod client;
mod cluster;
mod failover;
mod faulty;
mod ladder;
mod list;
mod options;
mod overload;
mod placement;
mod program;
mod requests;
mod service;
mod table;
mod watchers;
mod writer;

use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate_network::Network;
use tokio::runtime::{Builder, Runtime};

use failover::Fault;
use options::{Case, Options};
use program::Program;
use requests::{Role, Workload};
use table::Table;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The round trips within a rack, between the zones of a region, and across a continent.
const RACK: Duration = Duration::from_micros(200);
const REGION: Duration = Duration::from_millis(1);
const CONTINENT: Duration = Duration::from_millis(60);

fn runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

fn milliseconds(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e6
}

/// Describes the processors and the kernel, for the first line of the output.
fn machine() -> Result<String, Failure> {
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let model = processors
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = thread::available_parallelism()?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    Ok(format!(
        "{cores} cores ({}), Linux {}",
        model.unwrap_or_default().1,
        kernel.trim()
    ))
}

fn measure(case: Case, table: &mut Table<'_>) -> Result<(), Failure> {
    let mut workload =
        |round_trip, role, workload| requests::measure(table, round_trip, role, workload);
    match case {
        Case::Throughput => workload(REGION, Role::Leader, Workload::ManyWriters),
        Case::Write => workload(CONTINENT, Role::Leader, Workload::PacedWrites),
        Case::FollowerWrite => workload(CONTINENT, Role::Follower, Workload::PacedWrites),
        Case::Read => workload(CONTINENT, Role::Leader, Workload::PacedReads),
        Case::DistantThroughput => workload(CONTINENT, Role::Leader, Workload::ManyWriters),
        Case::Sequential => workload(RACK, Role::Leader, Workload::OneWriter),
        Case::Isolation => failover::measure(table, Fault::Isolation),
        Case::Kill => failover::measure(table, Fault::Kill),
        Case::Placement => placement::measure(table),
        Case::Members => requests::measure_cluster_sizes(table),
        Case::Watchers => watchers::measure(table),
        Case::Ladder => ladder::measure(table.programs, table.options),
        Case::List => list::measure(table.programs, table.options),
        Case::Faulty => faulty::measure(table),
        Case::Overload => overload::measure(table),
    }
}

/// Measures all chosen cases, even after a failure.
fn run(options: &Options) -> Result<(), Failure> {
    println!("{}", machine()?);
    match Network::new(1) {
        Ok(network) if network.is_real_time() => {}
        Ok(_) => {
            println!(
                "The network has no real-time priority, so busy processors add to its delays."
            );
        }
        Err(error) if options.short && error.kind() == ErrorKind::Unsupported => {
            println!("The benchmark is skipped: {error}");
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    }
    let programs = Program::all(options)?;
    let begin = Instant::now();
    let mut table = Table::new(&programs, options);
    let mut failures = Vec::new();
    for case in options.cases() {
        failures.extend(
            measure(case, &mut table)
                .err()
                .map(|error| format!("{case:?}: {error}")),
        );
    }
    println!("\nThe run took {} s.", begin.elapsed().as_secs());
    failures.append(&mut table.failures);
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n").into())
    }
}

fn main() -> ExitCode {
    let result = if env::args_os()
        .nth(1)
        .is_some_and(|it| it == service::COMMAND)
    {
        service::run()
    } else {
        run(&Options::read())
    };
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    ExitCode::FAILURE
}
