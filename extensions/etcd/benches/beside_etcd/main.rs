//! Compares `quorate-etcd` with etcd on an emulated network, with the same client and flags. Needs
//! Linux and root.
//!
//! Each member is a process on a host of its own, and a client runs on the host of its member. All
//! members sync to the disk of `TMPDIR`. The servers take turns, so that other load on the machine
//! affects them equally. The cases `faulty` and `overload` differ, and also measure a service that
//! is built on the library: see their modules.
//!
//! ```text
//! cargo xtask bench etcd
//! cargo bench -p quorate-etcd --profile release -- --help
//! ```

#![allow(
    unreachable_pub,
    reason = "nothing in a program is reached from outside"
)]
#![allow(clippy::cast_precision_loss, reason = "figures for people")]

mod client;
mod cluster;
mod comparison;
mod failover;
mod faulty;
mod list;
mod memory;
mod options;
mod overload;
mod placement;
mod program;
mod requests;
mod scans;
mod service;
mod snapshots;
mod sustained;
mod watchers;
mod writer;

use std::env;
use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::Duration;

use quorate_network::Network;
use tokio::runtime::{Builder, Runtime};

use cluster::ComparedCluster;
use comparison::Comparison;
use options::{Case, Options};
use program::Program;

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

/// Measures `case`. The cases with a large state share the clusters in `large`, and start them.
fn measure(
    case: Case,
    comparison: &mut Comparison<'_>,
    large: &mut Vec<ComparedCluster>,
) -> Result<(), Failure> {
    if !case.has_large_state() {
        large.clear();
    } else if large.is_empty() {
        let programs = comparison.programs;
        let tuned = programs.iter().filter_map(Program::tuned);
        let programs: Vec<_> = programs.iter().cloned().chain(tuned).collect();
        *large = requests::start_filled(&programs, 3, comparison.options.keys)?;
    }
    match case {
        Case::Memory => memory::measure(large),
        Case::Sustained => sustained::measure(comparison, large),
        Case::Snapshots => snapshots::measure(comparison, &large[0]),
        Case::Requests => requests::measure(comparison, large),
        Case::List => list::measure(comparison, large),
        Case::Failover => failover::measure(comparison),
        Case::Placement => placement::measure(comparison),
        Case::Members => requests::measure_cluster_sizes(comparison),
        Case::Watchers => watchers::measure(comparison),
        Case::Scans => scans::measure(comparison),
        Case::Faulty => faulty::measure(comparison),
        Case::Overload => overload::measure(comparison),
    }
}

/// Measures all chosen cases, even after a failure.
fn run(options: &Options) -> Result<(), Failure> {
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
    let mut comparison = Comparison {
        programs: &programs,
        options,
        failures: Vec::new(),
    };
    let mut large = Vec::new();
    for case in options.cases() {
        if let Err(error) = measure(case, &mut comparison, &mut large) {
            comparison.failures.push(format!("{case:?}: {error}"));
        }
    }
    let failures = comparison.failures;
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
