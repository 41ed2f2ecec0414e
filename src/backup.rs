//! Backups: their description, and how a new cluster is bootstrapped from a backup.
//! [`Node::backup`](crate::runtime::Node::backup) takes a backup. The module `offline` has a table
//! of the ways to restore a backup.

#[cfg(feature = "client")]
#[doc(inline)]
pub use quorate_client::{BackupUpload, RestoreListener};
#[doc(inline)]
pub use quorate_node::{BackupError, BackupInfo, OpenBackup, restore_backup, write_backup};
