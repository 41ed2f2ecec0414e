//! A bank whose accounts are in a partitioned table. `docs/partitions-tutorial.md` runs it on three
//! hosts, and then on five.
//!
//! | module | contents |
//! |---|---|
//! | `accounts` | the transactions |
//! | `host` | `bank host`: a process that stores partitions and serves clients |
//! | `client` | `bank transfer` and the other commands of a remote client |
//! | `demo` | `cargo run -p bank`: three hosts in a single process, which are killed in turn |

mod accounts;
mod client;
mod demo;
mod host;

use std::process::ExitCode;

use quorate_program::{LogOptions, command_line, print_error};
use quorate_transactions::Error;
use tokio::runtime::Runtime;

type Failure = Box<dyn std::error::Error>;

const CLUSTER: &str = "bank";
/// The exit code of a command that may have taken effect. After any other failure, the command had
/// no effect.
const OUTCOME_UNKNOWN: u8 = 3;

/// A bank on a partitioned table. Without a command, runs three hosts in this process, and kills
/// them in turn
#[derive(clap::Parser)]
#[command(version)]
struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    client: client::Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run a host
    Host {
        #[command(flatten)]
        log: LogOptions,
        #[command(flatten)]
        options: Box<host::Options>,
    },
    #[command(flatten)]
    Client(client::Command),
}

fn run(options: Options) -> Result<(), Failure> {
    match options.command {
        None => demo::run(),
        Some(Command::Host { log, options }) => {
            log.init();
            Runtime::new()?.block_on(host::run(*options))
        }
        Some(Command::Client(command)) => {
            Runtime::new()?.block_on(client::run(options.client, command))
        }
    }
}

fn main() -> ExitCode {
    let Err(error) = run(command_line::parse()) else {
        return ExitCode::SUCCESS;
    };
    print_error("bank", &*error);
    let is_unknown = error.downcast_ref().is_some_and(Error::may_have_happened);
    if is_unknown {
        ExitCode::from(OUTCOME_UNKNOWN)
    } else {
        ExitCode::FAILURE
    }
}
