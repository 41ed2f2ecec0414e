//! [`FileLogConfig`] and [`RecoveryMode`]: the configuration of a file log.

use std::time::Duration;

use quorate_consensus_api::{CopyId, StoreId};
use quorate_mutation::mutated;
use quorate_options::options;

options! {
    /// Configuration of a [`FileLog`](crate::FileLog) or a [`SharedFileLog`](crate::SharedFileLog).
    /// Start from the default and use the setters:
    ///
    /// ```
    /// use quorate::config::{FileLogConfig, RecoveryMode};
    /// let config = FileLogConfig::default().confirmed(RecoveryMode::Quarantine);
    /// ```
    #[derive(Clone, Copy, Debug)]
    pub struct FileLogConfig {
        /// Size of a segment file in bytes. Large segments rotate less often. Small segments free
        /// their space sooner after a compaction. A batch that is larger than a segment extends the
        /// segment.
        segment_bytes: u64 = [64 MiB] in [8 KiB ..= 64 GiB],
        /// Number of segments that the groups of a [`SharedFileLog`](crate::SharedFileLog) may fill
        /// before the oldest segment is freed. If a group has few live entries in that segment,
        /// they are copied forward. Otherwise the group is asked for a snapshot. More segments mean
        /// fewer snapshots and a slower start.
        shared_segments_max: u64 = [8] in [2 ..= 65536],
        /// Maximum rate at which the scrub reads the segments and the snapshots to find damage. 0
        /// disables the scrub.
        #[doc(alias("checksum", "corruption"))]
        scrub_bytes_per_second: u64 = [8 MiB] in [0 ..],
        /// Time between the end of a pass of the scrub and the start of the next pass. The first
        /// pass starts after at most 10 minutes.
        scrub_interval: Duration = [6 h] in [1 ms ..= 1_000_000 days],
        /// Runs all file I/O on the polling thread instead of background threads. Meant for
        /// deterministic simulation. The log then has no scrub, and reports no disk usage.
        inline: bool = [false] in [any],
        /// Recovery mode: the operator's decision about a log that would otherwise be rejected at
        /// startup.
        confirmed: RecoveryMode = [RecoveryMode::Strict] in [any],
        /// Accepts a file system that may change inode numbers at any time, such as FAT, exFAT and
        /// some network shares. A copy of the log then cannot be detected, so you must make sure
        /// that no older copy is ever used.
        files_renumbered: bool = [false] in [any],
        /// New directories get mode 0700 and new files 0600. If `false`, the umask of the process
        /// alone limits their modes. Existing directories and files keep their modes. It has no
        /// effect on a [`Folder`](crate::disk::Folder) that the caller has opened.
        #[doc(alias("permissions", "umask"))]
        owner_only: bool = [true] in [any],
    }
}

/// The operator's decision about a log that would be rejected at startup. Each error about a
/// damaged log names the store ID.
///
/// A node that loses its votes or acknowledgements can make the cluster lose committed entries: the
/// node may vote for two leaders in one term, or promise the same slot twice. Replicating the log
/// again does not help, because the log does not contain votes. Only a **membership change** helps.
/// Once a membership without the node is committed, the node's earlier votes no longer count. When
/// the node is added again, it cannot vote until it holds the whole log. A damaged, lost or
/// outdated log must therefore never be replaced by an empty log without such a change. With
/// [`Quarantine`](Self::Quarantine), the cluster makes that change.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum RecoveryMode {
    /// Accepts only an intact log in its original directory. The default.
    #[default]
    Strict,
    /// Accepts the moved or copied directory with this ID, which
    /// [`StorageError::Moved`](quorate_consensus_api::StorageError::Moved) names. The directory must
    /// hold the node's newest state, and no other copy may ever be used again. A later copy has
    /// another ID, and is refused even if the mode stays set.
    AcceptMoved(CopyId),
    /// Lets a node with a damaged log rejoin the cluster automatically, without the log's content.
    /// All files but the snapshots are renamed to `*.aside`, and the node starts a new store in
    /// quarantine. The node cannot vote, and its messages do not count, until the cluster has
    /// readmitted it and the leader has replicated everything to it. Readmission requires a
    /// majority without this node, and an engine that supports membership changes.
    ///
    /// A directory that was copied or moved, a log of a newer version, and a log whose content is
    /// invalid although its checksums are right are still refused. They have lost no data, and can
    /// affect all nodes at once, which would leave no node to send the state.
    ///
    /// This mode can be set permanently. Each start then reads the whole log instead of only its
    /// summary.
    Quarantine,
    /// **Unsafe.** Truncates the log of the given store before the first damage. Later votes,
    /// promises and entries are lost although they were acknowledged: the cluster may lose
    /// acknowledged writes, and its members may diverge permanently. Use this mode to save what is
    /// left after the loss of a majority, and remove it after one start. The truncated data is kept
    /// in `*.aside` files.
    ///
    /// If the newest snapshot covers later entries, the log continues after that snapshot. On a
    /// host, all logs are cut at the same position, and groups that were removed after that
    /// position reappear. There, a snapshot cannot replace missing segments, so a truncation that
    /// would need them is refused.
    UnsafeTruncate(StoreId),
}

impl RecoveryMode {
    /// Returns whether this mode accepts the directory `copy`.
    pub(crate) fn accepts(self, copy: CopyId) -> bool {
        if mutated("file/confirmation-admits-any-copy") {
            return matches!(self, Self::AcceptMoved(_));
        }
        self == Self::AcceptMoved(copy)
    }

    /// Returns whether this mode allows truncating a damaged log of `store`.
    pub(crate) fn truncates(self, store: StoreId) -> bool {
        self == Self::UnsafeTruncate(store)
    }
}
