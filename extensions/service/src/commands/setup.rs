//! The first steps of the commands: their flags, and the logging.

use clap::{ArgMatches, FromArgMatches};
use quorate_program::{LogFormat, Logging};

use crate::commands::exit::{Code, Exit};

/// Converts the matches of a command to some of its flags.
pub(super) fn flags<F: FromArgMatches>(matches: &ArgMatches) -> Result<F, Exit> {
    F::from_arg_matches(matches).map_err(|error| Exit::new(Code::Invalid, error.to_string()))
}

/// Shows the progress and the warnings of the libraries on standard error.
pub(super) fn init_logging() -> Result<(), Exit> {
    Logging::new(LogFormat::from_environment()?).init();
    Ok(())
}
