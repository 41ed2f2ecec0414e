//! Items that only quorate's own crates use. They may change in any release.

pub use crate::command_line::CommandLine;
pub use crate::exit_code::USAGE;
pub use crate::failure::Failure;
pub use crate::help::with_command_headings;
pub use crate::in_service::{run_in_service, service_commands, with_shared_flags};
pub use crate::options::{Options, ServiceKind};
pub use crate::run::{parse_and_run, run};
