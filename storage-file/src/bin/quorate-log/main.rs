//! `quorate-log`: examines the log of a stopped node.
//!
//! ```text
//! quorate-log verify DIR           checks whether a node would start from the log, and what it would report
//! quorate-log verify --copy DIR    checks a copy of a log, from which no node would start
//! quorate-log inspect DIR          lists the segments; --batches and --records add detail, --json prints JSON
//! quorate-log export DIR           prints the live entries, one JSON object per line
//! ```
//!
//! In the data directory of a host, `verify` checks all groups. `inspect` and `export` show the group named by `--group`.

use std::process::ExitCode;

use clap::Parser;
use quorate_storage_file::tool::Command;

/// Examines the log of a stopped node without changing it. Exits with 0 if the log is intact, 1 if a node would reject it, and 2 if it
/// cannot be examined.
#[derive(Parser)]
#[command(name = "quorate-log", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

fn main() -> ExitCode {
    Arguments::parse().command.run("quorate-log")
}
