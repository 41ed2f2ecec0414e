//! Encoding of the files in a data directory, as specified in `FORMAT.md`. Snapshot files
//! are encoded in `snapshots::file`.

pub(crate) mod batch;
pub(crate) mod copy_guard;
pub(crate) mod decode_error;
pub(crate) mod identity;
pub(crate) mod operation;
pub(crate) mod segment;
pub(crate) mod stop_file;
