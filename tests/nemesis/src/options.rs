//! [`Options`]: the command line.

use std::path::{self, PathBuf};
use std::{env, fmt};

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum, value_parser};

use crate::faults::Fault;
use crate::systems::Change;

/// Injects faults into a cluster of real processes, and checks the histories of its clients
#[derive(Parser)]
#[allow(clippy::struct_excessive_bools, reason = "command-line flags")]
pub(crate) struct Options {
    /// The system under test
    #[arg(long)]
    pub(crate) system: SystemName,
    /// The consensus engine
    #[arg(long, default_value = "raft")]
    pub(crate) engine: Engine,
    /// Selects the faults and the operations. Their timing differs between runs
    #[arg(long, default_value_t = 0)]
    pub(crate) seed: u64,
    /// The minimum time of faults. The run continues until each kind of fault has occurred
    #[arg(long, default_value_t = 0)]
    pub(crate) seconds: u64,
    /// The maximum number of operations per second of each client
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    /// The kinds of faults, separated by commas. All kinds by default
    #[arg(long, value_delimiter = ',')]
    pub(crate) faults: Vec<Fault>,
    /// The kinds of changes, separated by commas. By default, all kinds that the system supports
    #[arg(long, value_delimiter = ',')]
    pub(crate) changes: Vec<Change>,
    /// For the bank: gives each host a zone, and lets the planner split the ranges and move the
    /// replicas
    #[arg(long)]
    pub(crate) planner: bool,
    /// For partitions: finally destroys a majority of some replicas, and rebuilds their groups with
    /// the unsafe recovery
    #[arg(long)]
    pub(crate) recover: bool,
    /// Tests the checkers: the clients of kv read with READONLY, and the run passes only if the
    /// checkers reject its history
    #[arg(long)]
    pub(crate) stale_reads: bool,
    /// Keeps the logs and the histories of a run that passes
    #[arg(long)]
    pub(crate) keep: bool,
    /// The directory of the run. Only the nemesis passes this option, to its own process in the
    /// sandbox.
    #[arg(long, hide = true)]
    pub(crate) sandboxed: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SystemName {
    Bank,
    Carts,
    DiskPartitions,
    Kv,
    Etcd,
    Sqlite,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Engine {
    Raft,
    MultiPaxos,
    Paxos,
}

impl fmt::Display for SystemName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// Returns the directory of the programs under test: `QUORATE_PROGRAMS`, or else the directory of
/// the nemesis.
pub(crate) fn programs() -> Result<PathBuf> {
    match env::var_os("QUORATE_PROGRAMS") {
        Some(directory) => Ok(path::absolute(directory)?),
        None => Ok(env::current_exe()?
            .parent()
            .context("the nemesis has no directory")?
            .to_owned()),
    }
}
