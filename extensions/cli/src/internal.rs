//! Items that only quorate's own crates use. They may change in any release.

pub use crate::command_line::CommandLine;
pub use crate::run::{parse_and_run, run};
