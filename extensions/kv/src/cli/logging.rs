//! Writes the `tracing` events of a member to standard error.

use program::{LogOptions, Logging};

use crate::console;

/// Installs the global subscriber. From then on, the messages of [`console::warn`] are log lines, too.
pub(crate) fn init(options: LogOptions) {
    Logging::new(options.log_format).rewrite(console::with_cli_remedies).init();
    console::log_from_now_on(options.log_format);
}
