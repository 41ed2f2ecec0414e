//! A durable log in a directory: a segmented write-ahead log that also holds the hard state, with
//! snapshots beside it. [`FileLog`] implements [`LogStorage`](quorate_consensus_api::LogStorage).
//! [`SharedFileLog`] keeps the logs of many groups in the same files. [`FileLogConfig`] configures
//! both.
//!
//! ```
//! use quorate_consensus_api::{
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
//! log.submit_and_wait(WriteSeq(1), [Op::Put(entry)].into_iter().collect())?; // the entry is durable now
//! # assert_eq!(next, Index(1));
//! # Ok(())
//! # }
//! ```
//!
//! # Files
//!
//! ```text
//! LOCK                      excludes other processes
//! IDENTITY                  cluster, node, engine, store ID, format version; written once
//! PLACE                     detects copies of the directory
//! 0000000000000001.wal      segments, oldest first: checksummed batches of operations
//! 0000000000000002.wal      the current segment; a preallocated spare may follow
//! snapshots/….snap          the newest snapshot, and up to two older snapshots for a replay
//! snapshots/7-…/….snap      the snapshots of group 7, on a host
//! ```
//!
//! `FORMAT.md` specifies the encoding.
//!
//! # How a write becomes durable
//!
//! ```text
//! submit: encode ─► queue ─► writer thread: take all queued batches ─► headers ─► one write ─► one sync ─► index
//!                                                                                      ─► wake the polling task once
//! ```
//!
//! A batch is encoded on submission, while its entries are in the CPU cache. Batches that queue up
//! during a sync are written together: group commit without a timer. A background thread
//! preallocates the next segment (the *spare*) by filling it with zeros. A sync therefore writes no
//! file metadata, and rotating to a new segment costs only a header. Preallocation proceeds in
//! small chunks at the log's write rate, so it never occupies the disk for long. Segment files
//! freed by a compaction are recycled.
//!
//! A program without an async runtime can write a batch on its own thread with
//! [`FileLog::submit_and_wait`], which saves two wake-ups.
//!
//! # Recovery after a crash
//!
//! A crash may leave a torn tail: any mixture of written and unwritten sectors of the last writes.
//! Those writes were never reported durable, so recovery truncates them. Damage to *acknowledged*
//! data looks the same, but truncating it would lose votes and committed entries.
//!
//! Recovery distinguishes the two cases by evidence in the log. Each batch records the last batch
//! that was durable when it was written, and an idle log writes an end marker with the same
//! information. An invalid batch is damage if a later batch records it as durable, or if it is not
//! in the last segment. [`StorageError::Corrupt`](quorate_consensus_api::StorageError::Corrupt) then names
//! the file, the offset and the entries, and nothing on disk is changed. One case remains
//! ambiguous: if the power fails within the 20 ms before the end marker is written, damage to the
//! very last write looks like a torn write. Recovery truncates that write, and records its entries
//! as a [`LostTail`](quorate_consensus_api::LostTail), so that the node does not deny them.
//!
//! A node whose log is damaged can rejoin its cluster without the log: see
//! [`RecoveryMode::Quarantine`].
//!
//! `docs/troubleshooting.md` lists the errors and their remedies. The operator selects a
//! remedy with a [`RecoveryMode`].
//!
//! Nothing is ever written after a torn tail, because the log continues in a new file after a
//! start. The new file either follows the last segment and records where that segment ends, or
//! replaces a small last segment with a copy of its content. Some file systems, such as FAT, cannot
//! replace a file safely. On those, the log continues in the last segment unless the tail is torn.
//! Frequent restarts therefore do not accumulate files.
//!
//! # When the disk fails
//!
//! After a failed write or sync the state of the disk is unknown, and another sync may report
//! success for lost data. The log is therefore *poisoned*: it reports the error once, and then
//! fails every call with [`Poisoned`](quorate_consensus_api::StorageError::Poisoned) until it is reopened.
//! Reopening rewrites and syncs the end of the log before the node relies on it.
//!
//! A **full disk** is not a failure, because space is allocated before it is written to.
//! [`room`](quorate_consensus_api::LogStorage::room) reports when there is no space for the segment after
//! next, and again when the last segment is nearly full. Batches that do not fit wait in order. A
//! compaction needs no new file, and the files that it frees are recycled. Up to four such files
//! are kept, until a snapshot or a batch larger than a segment needs their space. Copy-on-write
//! file systems such as btrfs may run out of space even for an overwrite; the write is then retried
//! until it succeeds. The end of each segment is reserved for hard state and compactions. These
//! still queue behind a waiting entry, because the log is written in order.
//!
//! # Damage in a running log
//!
//! A rate-limited *scrub* reads the segments and the snapshots in the background. The log reports
//! damage in [`check_health`](quorate_consensus_api::LogStorage::check_health), and asks its node for the
//! snapshot that makes the damaged file obsolete. `docs/recovery.md` says what the operator does.
//!
//! ## What the scrub checks
//!
//! The scrub verifies every segment up to the last sync, the newest snapshot of each group, and
//! `IDENTITY`. A missing or truncated file counts as damaged, and so does an I/O error. The scrub
//! skips bytes that no start needs: padding, spares, and the second copy of a segment's header. It
//! does not run with the option `inline`, or in a custom `Folder` unless its `is_real` returns
//! `true`.
//!
//! The scrub also verifies the older snapshots that are kept for a replay. No start needs them, so
//! it removes a damaged file, and logs a warning.
//!
//! On Linux, the scrub reads with `O_DIRECT`, so it checks the disk itself and evicts nothing from
//! the page cache. On other systems, and on file systems that reject that flag, it reads through
//! the page cache. A read has at most 256 KiB, and counts as at least 32 KiB towards
//! `scrub_bytes_per_second`. A shutdown waits for at most one read.
//!
//! The node also repairs damage that it finds while it sends entries or a snapshot, writes a
//! backup, or starts. These repairs work with the scrub disabled. A backup that reads the damage
//! fails, and must be repeated. On a host, every group reports the damaged segments and its own
//! snapshot, and group 0 also reports the snapshots of the other groups.
//!
//! ## Repairs
//!
//! * **A snapshot, while the node runs.** The node takes a new snapshot. If no entry follows the
//!   damaged snapshot, the node first commits an empty entry, which needs a majority. The
//!   replacement needs a higher index because two snapshots of one state may differ in their bytes,
//!   and a resumed transfer must not combine parts of both.
//! * **A segment.** The node continues in a new segment, which repeats its votes. Once it has
//!   applied the entries of the damaged segment, it takes a snapshot, compacts the log and deletes
//!   the file. On a host, every group with entries in that segment must be running. The node stops
//!   if it has to read a damaged entry that it has not applied yet.
//! * **A snapshot, at startup.** The node starts with its log, and asks the other nodes in turn for
//!   a newer snapshot. This needs a node with an intact state, and a majority, which may include
//!   this node. The node refuses to start if no other node can have the state.
//! * **The checkpoint of a state on disk, at startup.** The node starts from its database, and
//!   writes a new checkpoint. If the database is behind the checkpoint, another node sends a copy.
//!
//! A repair takes its snapshot even if automatic snapshots are disabled, and ignores `keep_bytes`.
//! So a lagging node may need a snapshot afterwards, and a change stream may find its position
//! compacted. A failed snapshot is retried after 5 s, and then at doubling intervals of up to
//! 160 s.
//!
//! # Assumptions
//!
//! A sector of 512 bytes is written atomically, and data is durable once a sync reports success.
//! The crate needs Unix, for positional reads and writes.
//!
//! # The tool
//!
//! The feature `tool` adds the commands of `quorate log`, which verify, inspect, export and repair
//! the log of a stopped node.
//! Only a repair writes, so the rest also works on a disk that was remounted read-only.
//!
//! # Source layout
//!
//! Each layer uses only the layers listed before it.
//!
//! * `disk`: the file system abstraction. The feature `test-disks` adds `simulated`, which loses
//!   unsynced data, and `faulty`, which injects faults.
//! * `format`: the encoding of operations, batches, segments, `IDENTITY` and `PLACE`.
//! * `index`: the in-memory summary and entry index of each log.
//! * `damage`, `shared`, `io_thread`, `reader`: known damage, state shared between threads,
//!   background I/O, and reads.
//! * `recovery`: reads the segments, and distinguishes a torn tail from damage.
//! * `write`: the queue, group commit, segment rotation, preallocation and recycling.
//! * `snapshots`: snapshot files.
//! * `scrub`: verifies the files in the background, and measures the disk usage.
//! * `startup`: validates the directory, applies the recovery mode, and starts the writer.
//! * `log`, `groups`, `stopped`, `inspect`, `tool`: the public interfaces.

mod config;
mod damage;
pub mod disk;
mod error;
#[cfg(any(test, feature = "test-disks"))]
mod faulty;
mod format;
mod groups;
mod index;
#[cfg(feature = "tool")]
pub mod inspect;
#[doc(hidden)]
pub mod internal;
mod io_thread;
mod kept_bases;
mod location;
mod log;
mod notes;
mod owner;
mod reader;
mod recovery;
mod replacement;
mod restore_mark;
mod scrub;
mod shared;
#[cfg(any(test, feature = "test-disks"))]
mod simulated;
mod snapshots;
mod startup;
mod stopped;
#[cfg(feature = "tool")]
pub mod tool;
mod write;

pub use config::{FileLogConfig, RecoveryMode};
pub use groups::{GroupLog, SharedFileLog};
pub use log::FileLog;
pub use owner::log_owner;
pub use quorate_consensus_api::CopyId;
pub use reader::FileReader;
pub use snapshots::FileSnapshots;
pub use stopped::StoppedLog;
