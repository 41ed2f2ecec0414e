//! A durable log in a folder: a segmented write-ahead log with the hard state in the same stream, and snapshots beside
//! it. [`FileLog`] implements [`LogStorage`](consensus_api::LogStorage); [`SharedFileLog`] keeps the logs of many groups in the same files.
//!
//! ```
//! use consensus_api::{
//!     ClusterName, EngineName, Entry, Generation, Identity, Incarnation, Index, LogStorage, NodeId, Op, StoreId, WriteSeq,
//! };
//! use quorate_storage_file::FileLog;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path().join("node-1");
//! let mut log = FileLog::open(&dir)?;
//! let recovered = log.attach(&Identity {
//!     cluster: ClusterName::new("orders").ok_or("a name has 1 to 64 bytes")?,
//!     node: NodeId(1),
//!     engine: EngineName("raft"),
//!     store: StoreId::default(),
//!     incarnation: Incarnation(7),
//! })?;
//! let next = recovered.outline.last().next();
//! let entry = Entry::noop(Generation::new(1, NodeId(1)), next);
//! log.submit_and_wait(WriteSeq(1), [Op::Put(entry)].into_iter().collect())?; // it is durable now
//! # assert_eq!(next, Index(1));
//! # Ok(())
//! # }
//! ```
//!
//! # The files
//!
//! ```text
//! LOCK                      keeps a second process out
//! IDENTITY                  cluster, node, engine, store id, format version; written once
//! PLACE                     tells a copied folder from the original
//! 0000000000000001.wal      segments, oldest first: batches of changes, each under checksums
//! 0000000000000002.wal      the last one is written; one more may be a spare
//! snapshots/….snap           the newest snapshot
//! snapshots/7-…/….snap       that of group 7, on a host
//! ```
//!
//! `docs/log-format.md` specifies their bytes.
//!
//! # How a write becomes durable
//!
//! ```text
//! submit: encode ─► queue ─► log thread: take all that is queued ─► headers ─► one write ─► one sync ─► index
//!                                                                                ─► wake the owner, once
//! ```
//!
//! A batch is encoded when it is submitted, while its entries are in the cache. During a sync the next batches queue up, and then go out
//! together: that is the group commit, without any timer. Another thread fills segments with zeros beforehand, so that a sync writes only
//! data and no file metadata, and a new segment costs the log only a header. It works in small pieces at the pace of the log, so that the
//! disk is never busy with it for long. Segment files that a compaction frees are reused.
//!
//! A program without an async runtime that only waits for a batch can write it in its own thread, which saves two wake-ups:
//! [`FileLog::submit_and_wait`].
//!
//! # Recovery after a crash
//!
//! A crash may leave the end of the log torn: any mixture of written and unwritten sectors of the last writes. These were never reported
//! durable, so they are cut. But damage to *acknowledged* data looks just the same, and cutting it would forget votes and committed
//! entries. Recovery tells the two apart **by proof**: each batch states the last batch that was durable when it was written, and an idle
//! log marks its end in the same way. It is damage if anything after an invalid batch proves that the batch was durable, or if the batch
//! is not in the last segment. Then [`StorageError::Corrupt`](consensus_api::StorageError::Corrupt) names the file, the offset and the
//! entries, and nothing on disk is changed. One case remains: damage to the very last group before a power failure, within the 20 ms
//! before it is marked, is taken for a torn write.
//!
//! A node whose log is damaged can rejoin its cluster without it: [`RecoveryMode::Quarantine`].
//!
//! `docs/storage-errors.md` explains each message and its remedy. The operator chooses it with a [`RecoveryMode`].
//!
//! Nothing is ever written after a torn end: after a start the log continues in a new file. Either that follows the last segment, and
//! its header states where that one ends. Or it replaces the last segment, with a copy of its content, if that is small. Some file
//! systems, such as FAT, cannot replace a file safely. There the log continues in the last segment, if its end is not torn. So frequent
//! starts do not accumulate files.
//!
//! # When the disk fails
//!
//! After a failed write or sync the state of the disk is unknown, and another sync may report success for lost data. So the log is
//! *poisoned*: it reports the error once, and then fails every call with [`Poisoned`](consensus_api::StorageError::Poisoned) until it is
//! opened again. Opening first writes the end of the log again and syncs it, and only then validates it.
//!
//! A **full disk** is no failure, because space is allocated before it is written to. [`room`](consensus_api::LogStorage::room) reports
//! when there is no space for the segment after next, and again when the last segment nears its end. Batches submitted after that wait,
//! in order. A compaction needs no new file, and the files that it frees are reused. Up to four are kept for that, until a snapshot or a
//! batch longer than a segment needs their space. File systems that never write in place, such as btrfs, may have no space all the same;
//! then the write is retried until they do. Entries leave the end of a segment to hard state and compactions. But these still wait behind
//! a waiting entry, because a log is written in order.
//!
//! # Assumptions
//!
//! A sector of 512 bytes is written completely or not at all, and a sync that reports success is durable. Unix only, for positional reads
//! and writes.
//!
//! # The tool
//!
//! The feature `tool` adds `quorate-log`, which verifies, shows and exports the log of a stopped node: `cargo run -p quorate-storage-file
//! --features tool --bin quorate-log -- --help`. It opens nothing for writing, so it also works on a disk that was remounted read-only.
//!
//! # Modules
//!
//! * File layer: `disk`; for tests, with the feature `test-disks`, `simulated`, which loses unsynced data, and `faulty`, which injects faults.
//! * Accepting or refusing a folder: `validation`, with `copy_guard` and `aside`.
//! * Byte forms: `operation`, `batch`, `segment`, `identity`, `snapshot_file`.
//! * Writing: `write_group`, `queue` and `parts` take batches in; `writer_thread`, `writer`, `spare` and `recycled` write them.
//! * Recovery: `window`, `scan`, `contents`, `recovery`, `attach`. Reading: `logs`, `extents`, `reader`. Examination: `inspect`, `read_only`.
//! * Interface: `log`, `groups`, `config`, `snapshots`.

mod aside;
mod attach;
mod batch;
mod config;
mod contents;
mod copy_guard;
pub mod disk;
mod extents;
#[cfg(any(test, feature = "test-disks"))]
#[doc(hidden)]
pub mod faulty;
mod groups;
mod identity;
#[cfg(feature = "tool")]
pub mod inspect;
mod io_thread;
mod log;
mod logs;
mod operation;
mod parts;
mod queue;
#[cfg(feature = "tool")]
mod read_only;
mod reader;
mod recovery;
mod recycled;
mod scan;
mod segment;
mod shared;
#[cfg(any(test, feature = "test-disks"))]
#[doc(hidden)]
pub mod simulated;
mod snapshot_file;
mod snapshots;
mod spare;
#[cfg(feature = "tool")]
pub mod tool;
mod validation;
mod window;
mod write_group;
mod writer;
mod writer_thread;

pub use config::FileLogConfig;
pub use groups::{GroupLog, SharedFileLog};
pub use log::{FileLog, FileLogOptions};
pub use reader::FileReader;
pub use snapshots::FileSnapshots;
#[allow(deprecated, reason = "the former name")]
pub use validation::Confirmed;
pub use validation::RecoveryMode;

#[doc(hidden)]
#[deprecated(note = "use `SharedFileLog`")]
pub type FileLogs = SharedFileLog;
