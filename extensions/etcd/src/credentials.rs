//! The command `credentials`: creates the secrets and the certificates of a cluster.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::{CommandFactory, Parser};
use quorate_program::credentials::{ABOUT, CredentialsOptions, Program};
use quorate_program::{Explanation, command_line};

#[derive(Parser)]
#[command(bin_name = "quorate-etcd credentials", about = ABOUT, long_about = None)]
#[command(mut_arg("permission", |flag| flag.hide(true)))]
struct Command {
    #[command(flatten)]
    options: CredentialsOptions,
}

/// Runs the command. `words` begin with `credentials`. Exits on `--help` and on invalid arguments.
///
/// # Errors
/// A message with the file or the flag, and the remedy.
pub fn create(words: impl Iterator<Item = OsString>) -> Result<(), Explanation> {
    let Command { options } =
        command_line::try_parse(Command::command(), words).unwrap_or_else(|error| error.exit());
    let report = options.run(Program::Etcd, None)?;
    // The files exist even if the reader has closed the pipe.
    write!(io::stdout(), "{report}").or(Ok(()))
}
