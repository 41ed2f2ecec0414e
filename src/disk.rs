//! A state in an embedded database: implement [`DiskStateMachine`], and give the node an
//! [`OnDisk`].
//!
//! # Batches and records
//!
//! A batch has the committed entries that have accumulated, up to `apply_bytes_max`. Its
//! transaction usually has one or two records of a few hundred bytes, even if the batch has no
//! commands. Idempotency keys add two records of up to 4 KiB.
//!
//! # The state directory
//!
//! | name | content |
//! |---|---|
//! | `db-N` | The database. N rises whenever a received copy replaces it. |
//! | `set-aside-…` | A database whose files were lost or replaced. Delete it when you no longer need it. |
//! | `tmp-…`, `received-…` | A copy that is being made, sent or received. |
//! | `LOCK` | Prevents a second process from opening the directory. |
//! | `.export-cost` | The measured cost of an export. Delete it on a stopped node to measure again. |
//!
//! # Exports and transfers
//!
//! The view of an [`Export`] keeps the database open until the copy is complete. Every file of the
//! copy is sent at its full length, with a checksum, so avoid large preallocated files. Concurrent
//! transfers share a copy, unless a checkpoint or a backup lies between their starts. A transfer
//! starts again if the receiver restarts, and an interrupted installation is completed at the next
//! start. To provoke a transfer in a test, lower `keep_bytes`, `keep_bytes_max` and
//! `snapshot_every_entries`.
//!
//! Without [`DiskStateMachine::export_bytes`], the node expects an [`Export::new`] to take the same
//! share of the database as the last export. If there was no export, or the database has doubled
//! since, the health checks assume a full copy, and the node runs the export to measure it. If that
//! export reaches the disk's reserve, the node removes its directory, and commits on that disk wait
//! until the space is free again. The export can still fill the disk for a moment through an open
//! file. A commit that is already running, or a background write of the database, may then fail.
//!
//! # Restore and recovery in a program
//!
//! `restore_backup` takes an empty [`OnDisk`]. The restored log holds a second copy of the state
//! until its first checkpoint. For `unsafe_bootstrap`, pass an [`OnDisk`] on a *copy* of the
//! survivor's state directory, and start the new node with that copy. `quorate recover` makes that
//! copy itself.
//!
//! # Requirements for the database
//!
//! Beside the contract of [`DiskStateMachine`], a transaction must read its own writes, so a plain
//! write batch is enough only if commands never read. A consistent view must stay open while writes
//! continue, and dropping your value must close the database. Your commands must not be able to
//! change the records.
//!
//! The node calls `next_timer` after each batch, so make it a single indexed lookup.

#[doc(inline)]
pub use quorate_node::{
    ApplyBatch, Cancellation, DigestView, DiskError, DiskQueryable, DiskSnapshot, DiskStateMachine,
    Export, OnDisk, RowDigest,
};
