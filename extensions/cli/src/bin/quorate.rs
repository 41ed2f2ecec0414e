//! `quorate`: the command-line tool for inspecting and changing any cluster that runs on quorate.

use std::env;
use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    quorate_program::signals::exit_by_default();
    quorate_cli::internal::parse_and_run(env::args_os().collect()).await
}
