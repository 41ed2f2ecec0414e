//! Injects faults into a cluster of real processes, and checks the histories of its clients.
//! `docs/dev/nemesis.md` describes the program.

#![cfg(target_os = "linux")]

mod cluster;
mod faults;
mod http;
mod options;
mod run;
mod sandbox;
mod systems;
mod workloads;

use std::process::ExitCode;

use clap::Parser;

use crate::options::Options;
use crate::sandbox::Unsupported;

/// The exit status if this machine lacks a program or a privilege. `cargo xtask` then shows the
/// step as skipped.
const SKIPPED: u8 = 77;

/// Runs the program.
pub fn main() -> ExitCode {
    let options = Options::parse();
    let outcome = match &options.sandboxed {
        None => sandbox::run(&options),
        Some(directory) => sandbox::prepare()
            .and_then(|()| run::run(&options, directory))
            .map(|()| ExitCode::SUCCESS),
    };
    outcome.unwrap_or_else(|error| {
        let is_skipped = error.is::<Unsupported>();
        eprintln!(
            "{}: {error:#}",
            if is_skipped { "skipped" } else { "error" }
        );
        if is_skipped {
            ExitCode::from(SKIPPED)
        } else {
            ExitCode::FAILURE
        }
    })
}
