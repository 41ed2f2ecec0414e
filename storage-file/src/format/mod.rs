//! Encoding of the files in a data directory, as specified in `FORMAT.md`. Snapshot files
//! are encoded in `snapshots::file`.
//!
//! | format | fixture |
//! |---|---|
//! | segments of version 5 | `tests/golden/v5`, and `60d44a7` in the workspace's `tests/released/data` |
//! | segments of version 6 | `tests/golden/v6-groups`, and `9168742` there |
//! | `PLACE` of version 2 | `60d44a7` there |
//! | `PLACE` of version 3 | `1465d44` there |

pub(crate) mod batch;
pub(crate) mod copy_guard;
pub(crate) mod decode_error;
pub(crate) mod identity;
pub(crate) mod operation;
pub(crate) mod segment;
pub(crate) mod stop_file;
pub(crate) mod synced;
