//! [`FileLogConfig`]: the options of a log in files, each with its default and its range.

use consensus_api::options;

use crate::log::FileLogOptions;
use crate::segment;
use crate::validation::RecoveryMode;

/// The shortest segment: twice the length of a header.
const SEGMENT_BYTES_MIN: u64 = 2 * segment::HEADER_BYTES;

options! {
    /// Options of a [`FileLog`](crate::FileLog). Start from the default and change what you need:
    ///
    /// ```
    /// use quorate_storage_file::{RecoveryMode, FileLogConfig};
    /// let config = FileLogConfig::default().confirmed(RecoveryMode::Quarantine);
    /// ```
    #[derive(Clone, Copy, Debug)]
    pub struct FileLogConfig {
        /// The length of a segment. Large segments are begun less often; small ones free their space sooner after a compaction. A batch
        /// that is larger extends its segment.
        segment_bytes: u64 = [64 MiB] in [8 KiB ..= 64 GiB],
        /// How many segments the groups of [`SharedFileLog`](crate::SharedFileLog) fill before the oldest is freed. A group with entries in it has
        /// them copied forward if they are few, and is asked for a snapshot otherwise. More segments mean fewer snapshots, and a slower start.
        shared_segments_max: u64 = [8] in [2 ..= 65536],
        /// Do all file work in the polling thread: for a simulator, which needs the same operations in the same order in each run.
        inline: bool = [false] in [any],
        /// What the operator confirms after a log was refused.
        confirmed: RecoveryMode = [RecoveryMode::Strict] in [any],
        /// The file system may renumber its files at any time, as FAT, exFAT and some network shares do. So a copy of the log cannot be
        /// detected and is not refused: make sure yourself that no older copy is ever used.
        files_renumbered: bool = [false] in [any],
        /// New directories get mode 0700 and new files 0600. If `false`, the umask of the process alone limits their modes. Existing
        /// directories and files keep their modes. It has no effect on a [`Folder`](crate::disk::Folder) that the caller has opened.
        #[doc(alias("permissions", "umask"))]
        owner_only: bool = [true] in [any],
    }
}

impl FileLogConfig {
    /// Whether a folder that looks like a copy is accepted.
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
