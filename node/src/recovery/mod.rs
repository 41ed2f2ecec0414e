//! The copies of a cluster's past, and the ways back to it.
//!
//! | module | contents |
//! |---|---|
//! | [`backup`] | a snapshot in a single file |
//! | [`archive`] | backups, and all entries since the oldest backup |
//! | [`history`] | a past state with the entries after it, from a backup, an archive or a log |
//! | [`replay`] | applies a history step by step, to inspect it or to rehearse an upgrade |
//! | [`restore`] | writes the first log of a new cluster |

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod history;
pub(crate) mod replay;
pub(crate) mod restore;
