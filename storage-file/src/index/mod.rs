//! In-memory state of the logs: the summary of each log, and the index from entries to their
//! positions in the segments.

pub(crate) mod extents;
pub(crate) mod logs;
pub(crate) mod parts;
