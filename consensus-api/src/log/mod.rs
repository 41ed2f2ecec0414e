//! The content of the log: entries, session headers, batches of changes, and the summary of a log.

pub(crate) mod batch;
pub(crate) mod change_position;
pub(crate) mod entry;
pub(crate) mod session;
pub(crate) mod summary;
