//! The parts that the programs of quorate share: one parser for each kind of command-line value,
//! the logging setup, and [`print_error`] for the message with which a program exits.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_program::{LogOptions, address, command_line, duration, size};
//!
//! #[derive(clap::Parser)]
//! struct Options {
//!     #[arg(long, value_parser = address::listen)]
//!     listen: String,
//!     #[arg(long, value_delimiter = ',', value_parser = address::connect)]
//!     peers: Vec<String>,
//!     #[arg(long, default_value = "1m30s", value_parser = duration::seconds)]
//!     timeout: Duration,
//!     #[arg(long, default_value = "512Mi", value_parser = size::bytes)]
//!     cache: u64,
//!     #[command(flatten)]
//!     log: LogOptions,
//! }
//!
//! let options: Options = command_line::parse();
//! options.log.init();
//! ```
//!
//! | module | accepts |
//! |---|---|
//! | [`duration`] | `1.5s`, `1h30m`, `1d`, `500ms`, or a number in the flag's unit |
//! | [`size`] | `512Mi`, `1.5GB`, `64k`, or a number of bytes; counts such as `10_000` |
//! | [`address`] | `host:port`, `[::1]:7000`, a port alone, `http://` and `tcp://` prefixes |
//! | [`list`] | items between commas or spaces |
//! | [`node_id`] | any number from 0 on |
//! | [`name`] | names with surrounding whitespace |
//! | [`command_line`] | for clap: lists, empty environment variables, and the carriage return of a script with Windows line endings |
//!
//! Every parser ignores surrounding whitespace, and its error shows an accepted form.
//! [`memory_limit_bytes`] returns the memory limit of the process, and `usage` has its resource
//! usage. [`replay`] has the flags of the commands that replay a history, `signals` has the handlers
//! of signals, `life_cycle` starts and stops a server, and `systemd` notifies the service manager.
//! [`variables`] refuses an environment variable that is nearly a setting. `credentials` is the
//! command that creates secrets and certificates.

pub mod address;
pub mod command_line;
#[cfg(feature = "credentials")]
pub mod credentials;
mod decimal;
pub mod duration;
mod exit_message;
mod id;
#[cfg(all(unix, feature = "signals"))]
pub mod life_cycle;
pub mod list;
mod logging;
pub mod name;
pub mod replay;
#[cfg(all(unix, feature = "signals"))]
pub mod signals;
pub mod size;
#[cfg(unix)]
pub mod systemd;
#[cfg(test)]
mod tests;
#[cfg(feature = "usage")]
pub mod usage;
pub mod variables;

pub use exit_message::{print_error, report_error};
pub use id::node_id;
pub use logging::{LogFormat, LogOptions, Logging};
#[doc(inline)]
pub use quorate_consensus_api::internal::{Explain, Explanation};
pub use quorate_memory::memory_limit_bytes;
#[doc(inline)]
pub use quorate_text::{printable, printable_path, shell_word};
