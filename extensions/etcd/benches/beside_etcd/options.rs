//! [`Options`]: the command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};

use crate::faulty::Fault;
use crate::requests::Role;

/// The cases, in the order of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// The memory of a member
    Memory,
    /// The highest sustained rate, 256 writers, and the latency at half of the sustained rate
    Sustained,
    /// The p99 latency of quorate-etcd with and without a snapshot
    Snapshots,
    /// Writes and reads with a round trip of 60 ms, and a single writer
    Requests,
    /// Writes during a list of all keys
    List,
    /// The gap in writes when the leader is killed or cut off
    Failover,
    /// A leader that is 80 ms away from the clients, with and without leader placement
    Placement,
    /// Clusters of three, five and seven members
    Members,
    /// Events for 1,000 watchers
    Watchers,
    /// Paged lists and lagging watchers, at two sizes of the store
    Scans,
    /// Throughput and longest gap with one faulty member of three
    Faulty,
    /// Goodput at the capacity, and at ten times the capacity
    Overload,
}

impl Case {
    /// Returns whether the clusters of the case hold `Options::keys` keys.
    pub const fn has_large_state(self) -> bool {
        matches!(
            self,
            Self::Memory | Self::Sustained | Self::Snapshots | Self::Requests | Self::List
        )
    }
}

/// Compares quorate-etcd with etcd on an emulated network, and prints Markdown tables. Needs root.
#[derive(Parser)]
pub struct Options {
    /// The cases to measure [default: all]
    #[arg(long, value_name = "CASE", value_delimiter = ',')]
    only: Vec<Case>,
    /// The duration of one measurement
    #[arg(long, default_value = "3", default_value_if("short", "true", "0.2"), value_parser = seconds)]
    pub seconds: Duration,
    /// The number of measurements for each figure
    #[arg(long, default_value = "5", default_value_if("short", "true", "1"))]
    pub rounds: NonZeroUsize,
    /// The program quorate-etcd. Repeat the option to compare builds
    #[arg(long, value_name = "PROGRAM", default_value = env!("CARGO_BIN_EXE_quorate-etcd"))]
    pub quorate: Vec<PathBuf>,
    /// The program etcd [default: etcd, if it is installed]
    #[arg(long, value_name = "PROGRAM")]
    pub etcd: Option<PathBuf>,
    /// The engine of quorate-etcd and of the service on the library
    #[arg(long, default_value = "raft", value_parser = ["raft", "multi-paxos", "paxos"])]
    pub engine: String,
    /// The number of keys in the cases `memory` to `list`
    #[arg(
        long,
        default_value = "1000000",
        default_value_if("short", "true", "500"),
        value_parser = RangedU64ValueParser::<usize>::new().range(1..)
    )]
    pub keys: usize,
    /// The faults of the case `faulty`
    #[arg(long, value_name = "FAULT", value_delimiter = ',', default_values = ["stuck-apply", "slow-disk", "full-disk", "thin-link", "frozen"])]
    pub faults: Vec<Fault>,
    /// The roles of the faulty member
    #[arg(long, value_name = "ROLE", value_delimiter = ',', default_values = ["leader", "follower"], default_value_if("short", "true", "leader"))]
    pub roles: Vec<Role>,
    /// The duration of a fault. Its last 3/8 count as the throughput with the fault
    #[arg(long, value_name = "SECONDS", default_value = "8", default_value_if("short", "true", "1"), value_parser = seconds)]
    pub fault_seconds: Duration,
    /// Runs all cases briefly, only to show that they work
    #[arg(long)]
    pub short: bool,
    /// Cargo passes this flag.
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    pub fn read() -> Self {
        Self::parse()
    }

    pub fn cases(&self) -> impl Iterator<Item = Case> {
        let all = Case::value_variants().iter().copied();
        all.filter(|case| self.only.is_empty() || self.only.contains(case))
    }
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text
        .parse()
        .ok()
        .filter(|seconds| (0.01..=3600.0).contains(seconds));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or("use 0.01 to 3600 seconds")
}
