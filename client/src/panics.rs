//! Panics while a listener serves a client: they are logged, and cost that client a request or its connection.

use std::any::Any;

/// Logs that this work has panicked. The panic's words may show the state, so clients are not sent them.
pub(crate) fn log_panic(work: &str, panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let message = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    tracing::error!("{work} panicked: {message}");
}
