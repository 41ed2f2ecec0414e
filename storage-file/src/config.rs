//! [`FileLogConfig`] and [`RecoveryMode`]: the configuration of a file log.

use consensus_api::options;

use crate::log::FileLogOptions;
use crate::segment;
use crate::validation::RecoveryMode;

const SEGMENT_BYTES_MIN: u64 = 2 * segment::HEADER_BYTES;

options! {
    /// Configuration of a [`FileLog`](crate::FileLog) or a [`SharedFileLog`](crate::SharedFileLog). Start from the default and use the
    /// setters:
    ///
    /// ```
    /// use quorate_storage_file::{RecoveryMode, FileLogConfig};
    /// let config = FileLogConfig::default().confirmed(RecoveryMode::Quarantine);
    /// ```
    #[derive(Clone, Copy, Debug)]
    pub struct FileLogConfig {
        /// Size of a segment file in bytes. Large segments rotate less often. Small segments free their space sooner after a compaction.
        /// A batch that is larger than a segment extends the segment.
        segment_bytes: u64 = [64 MiB] in [8 KiB ..= 64 GiB],
        /// Number of segments that the groups of a [`SharedFileLog`](crate::SharedFileLog) may fill before the oldest segment is freed.
        /// If a group has few live entries in that segment, they are copied forward. Otherwise the group is asked for a snapshot. More
        /// segments mean fewer snapshots and a slower start.
        shared_segments_max: u64 = [8] in [2 ..= 65536],
        /// Runs all file I/O on the polling thread instead of background threads. Meant for deterministic simulation.
        inline: bool = [false] in [any],
        /// Recovery mode: the operator's decision about a log that would otherwise be rejected at startup.
        confirmed: RecoveryMode = [RecoveryMode::Strict] in [any],
        /// Accepts a file system that may change inode numbers at any time, such as FAT, exFAT and some network shares. A copy of the log
        /// then cannot be detected, so you must make sure that no older copy is ever used.
        files_renumbered: bool = [false] in [any],
        /// New directories get mode 0700 and new files 0600. If `false`, the umask of the process alone limits their modes. Existing
        /// directories and files keep their modes. It has no effect on a [`Folder`](crate::disk::Folder) that the caller has opened.
        #[doc(alias("permissions", "umask"))]
        owner_only: bool = [true] in [any],
    }
}

impl FileLogConfig {
    /// Returns whether a directory that looks like a copy is accepted.
    pub(crate) fn takes_copies(&self) -> bool {
        self.files_renumbered || self.confirmed == RecoveryMode::AcceptMoved
    }
}

impl From<FileLogOptions> for FileLogConfig {
    fn from(options: FileLogOptions) -> Self {
        let FileLogOptions { segment_bytes, inline, confirmed } = options;
        let segment_bytes = segment_bytes.max(SEGMENT_BYTES_MIN);
        Self { segment_bytes, inline, confirmed, ..Self::default() }
    }
}
