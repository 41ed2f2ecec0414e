//! The items that only the programs of this project use. They may change in any release.

pub use crate::command_line::CommandLine;
pub use crate::run::{parse_and_run, run};
