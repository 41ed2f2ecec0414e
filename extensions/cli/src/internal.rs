//! Items that only quorate's own crates use. They may change in any release.

pub use crate::command_line::CommandLine;
pub use crate::exit_code::USAGE;
pub use crate::failure::Failure;
pub use crate::help::with_command_headings;
#[cfg(feature = "partitions")]
pub use crate::in_partitioned_service::{host_commands, run_in_partitioned_service};
pub use crate::in_service::{run_in_service, service_commands, with_shared_flags};
pub use crate::options::{Options, ServiceKind};
#[cfg(feature = "partitions")]
pub use crate::partitions::parse_key;
pub use crate::run::{parse_and_run, run};
