//! [`Options`]: the command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::faulty::Fault;
use crate::requests::Role;

/// The cases, in the order of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// 256 writers, with a round trip of 1 ms
    Throughput,
    /// 500 writes/s at the leader, with a round trip of 60 ms
    Write,
    /// 500 writes/s at a follower, with a round trip of 60 ms
    FollowerWrite,
    /// 500 linearizable reads/s at the leader, with a round trip of 60 ms
    Read,
    /// 256 writers, with a round trip of 60 ms
    DistantThroughput,
    /// The processor time for 1 sequential writer
    Sequential,
    /// The gap in writes when the leader is cut off
    Isolation,
    /// The gap in writes when the leader's process is killed
    Kill,
    /// A leader that is 80 ms away from the clients, with and without leader placement
    Placement,
    /// Clusters of 3, 5 and 7 members
    Members,
    /// Events for 1,000 watchers; not in the default run
    Watchers,
    /// Latency against rate, up to the knee
    Ladder,
    /// The memory for a million keys, and writes during a list of all keys; not in the default run
    List,
    /// Throughput and longest gap with 1 faulty member of 3; not in the default run
    Faulty,
    /// Goodput at 1 and 10 times the capacity; not in the default run
    Overload,
}

/// Compares quorate-etcd with etcd on an emulated network, and prints Markdown tables. Needs root.
#[derive(Parser)]
pub struct Options {
    /// The cases to measure
    #[arg(long, value_name = "CASE", value_delimiter = ',')]
    only: Vec<Case>,
    /// The duration of one measurement
    #[arg(long, default_value = "1.5", default_value_if("short", "true", "0.2"), value_parser = seconds)]
    pub seconds: Duration,
    /// The number of measurements for each figure. The ladder measures each rate once
    #[arg(long, default_value = "3", default_value_if("short", "true", "1"))]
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
    /// The ladder's bound on the p99 latency [default: 25, and 100 for the round trip of 60 ms]
    #[arg(long, value_name = "MS", default_value_if("short", "true", "1000"))]
    pub bound_ms: Option<u64>,
    /// The file for the plot of the ladder
    #[arg(long, value_name = "FILE", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/beside-etcd.svg"))]
    pub plot: PathBuf,
    /// The number of keys in the case `list`
    #[arg(
        long,
        default_value = "1000000",
        default_value_if("short", "true", "500")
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
        Case::value_variants().iter().copied().filter(|case| {
            let is_default = self.short
                || !matches!(
                    case,
                    Case::Watchers | Case::List | Case::Faulty | Case::Overload
                );
            if self.only.is_empty() {
                is_default
            } else {
                self.only.contains(case)
            }
        })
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
