//! One command per table: `cargo run --release -- cluster`, `-- engines`, `-- wal`, `-- damage`.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_peers::cluster::{self, Plan, Threading};
use quorate_peers::{Failure, engines, wal};

/// Compares quorate with other libraries, and prints Markdown tables.
#[derive(Parser)]
struct Options {
    #[command(subcommand)]
    table: Table,
}

#[derive(Args, Clone, Copy)]
struct Effort {
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Number of rounds. Each round measures each system once.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

impl Effort {
    fn time(self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

#[derive(Subcommand)]
enum Table {
    /// Measures the writes per second of 3 in-memory nodes in one process.
    Cluster {
        #[command(flatten)]
        effort: Effort,
        /// Numbers of concurrent clients.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 1024, 4096])]
        clients: Vec<usize>,
        /// Size of a command, in bytes.
        #[arg(long, default_value_t = 256)]
        payload: usize,
        /// Runs the clients on a separate runtime.
        #[arg(long)]
        apart: bool,
        /// Uses the setup of openraft's own benchmark: empty commands, clients on a separate thread, and nodes on `--workers` threads.
        #[arg(long, conflicts_with_all = ["payload", "apart"])]
        like_openraft: bool,
        /// Number of worker threads of the nodes' runtime. The default of openraft's benchmark is 16.
        #[arg(long, requires = "like_openraft", default_value = "16")]
        workers: NonZeroUsize,
    },
    /// Measures the synced batches per second of durable logs with one writer.
    Wal {
        #[command(flatten)]
        effort: Effort,
        /// Numbers of entries per batch.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 256])]
        batches: Vec<usize>,
    },
    /// Checks whether durable logs lose entries when a file is damaged.
    Damage {
        /// Distance in bytes between the offsets at which a bit is flipped or the file is truncated. A distance of 1 tries every offset.
        #[arg(long, default_value_t = 61)]
        step: u64,
    },
    /// Measures the commands per second of CPU time of 3 engines in one thread, without a runtime.
    Engines {
        #[command(flatten)]
        effort: Effort,
    },
}

fn main() -> Result<(), Failure> {
    match Options::parse().table {
        Table::Cluster { effort, clients, payload, apart, like_openraft, workers } => {
            let (payload, threading) = match (like_openraft, apart) {
                (true, _) => (0, Threading::LikeOpenraft(workers.get())),
                (false, true) => (payload, Threading::SeparateThreads),
                (false, false) => (payload, Threading::SharedThread),
            };
            let plan = Plan { rounds: effort.rounds, time: effort.time(), payload, threading };
            cluster::table(plan, &clients)
        }
        Table::Wal { effort, batches } => wal::table(effort.rounds, effort.time(), &batches),
        Table::Damage { step } => wal::damage::table(step),
        Table::Engines { effort } => engines::table(effort.rounds, effort.time()),
    }
}
