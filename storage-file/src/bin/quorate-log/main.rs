//! `quorate-log`: examines and repairs the log of a stopped node.
//!
//! ```text
//! quorate-log verify DIR           checks whether a node would start from the log, and what it would report
//! quorate-log verify --copy DIR    checks a copy of a log, from which no node would start
//! quorate-log inspect DIR          lists the segments; --batches and --records add detail, --json prints JSON
//! quorate-log export DIR           prints the live entries, one JSON object per line
//! quorate-log accept-moved DIR     confirms that a copied or moved directory replaces the original
//! quorate-log quarantine DIR       sets a damaged log aside, so that the node rejoins its cluster
//! quorate-log truncate DIR         UNSAFE: cuts a damaged log off before the damage
//! ```
//!
//! In the data directory of a host, `verify` checks all groups. `inspect` and `export` show the
//! group named by `--group`.

use std::process::ExitCode;

use clap::Parser;
use quorate_storage_file::tool::Action;

/// Examines or repairs the log of a stopped node. Exits with 0 on success, 1 if a node would reject
/// the log, and 2 if it cannot be examined.
#[derive(Parser)]
#[command(name = "quorate-log", version)]
struct Arguments {
    #[command(subcommand)]
    command: Action,
}

fn main() -> ExitCode {
    Arguments::parse().command.run("quorate-log")
}
