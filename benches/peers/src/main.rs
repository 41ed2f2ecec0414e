//! One command per table: `cargo run --release -- cluster`, `-- engines`, `-- wal`, `-- damage`.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorate_peers::cluster::{self, Place, Plan};
use quorate_peers::{Failure, engines, wal};

/// quorate beside its peers: prints tables in Markdown.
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
    /// Rounds; each system is measured once in each.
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
    /// Three nodes in one process, in memory: writes per second.
    Cluster {
        #[command(flatten)]
        effort: Effort,
        /// How many clients at once.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 1024, 4096])]
        clients: Vec<usize>,
        /// Bytes of a command.
        #[arg(long, default_value_t = 256)]
        payload: usize,
        /// Clients on a runtime of their own.
        #[arg(long)]
        apart: bool,
        /// In the shape of openraft's own benchmark: empty commands, clients on a thread of their own, nodes on `--workers`.
        #[arg(long, conflicts_with_all = ["payload", "apart"])]
        like_openraft: bool,
        /// The workers of the nodes' runtime. openraft's benchmark has 16, unless it is told otherwise.
        #[arg(long, requires = "like_openraft", default_value = "16")]
        workers: NonZeroUsize,
    },
    /// Durable logs, one writer: synced batches per second.
    Wal {
        #[command(flatten)]
        effort: Effort,
        /// Entries in a batch.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 256])]
        batches: Vec<usize>,
    },
    /// Durable logs: what a damaged file costs.
    Damage {
        /// Flip a bit and cut the file at each byte of this number; 1 tries them all.
        #[arg(long, default_value_t = 61)]
        step: u64,
    },
    /// Engines bare, three nodes in one thread: commands per second of processor time.
    Engines {
        #[command(flatten)]
        effort: Effort,
    },
}

fn main() -> Result<(), Failure> {
    match Options::parse().table {
        Table::Cluster { effort, clients, payload, apart, like_openraft, workers } => {
            let (payload, place) = match (like_openraft, apart) {
                (true, _) => (0, Place::LikeOpenraft(workers.get())),
                (false, true) => (payload, Place::Apart),
                (false, false) => (payload, Place::Together),
            };
            let plan = Plan { rounds: effort.rounds, time: effort.time(), payload, place };
            cluster::table(plan, &clients)
        }
        Table::Wal { effort, batches } => wal::table(effort.rounds, effort.time(), &batches),
        Table::Damage { step } => wal::damage::table(step),
        Table::Engines { effort } => engines::table(effort.rounds, effort.time()),
    }
}
