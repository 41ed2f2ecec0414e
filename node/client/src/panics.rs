//! Logging of panics that occur while a client is served. Such a panic fails only that client's
//! request or connection.

use std::any::Any;

/// Logs a panic in `work`. The panic message may reveal application state, so it is never sent to
/// clients.
pub(crate) fn log_panic(work: &str, panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let message = text
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    tracing::error!("{work} panicked: {message}");
}
