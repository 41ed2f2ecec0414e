//! Deprecated names that released programs still use. Each forwards to its replacement.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use std::path::Path;
use std::sync::Arc;

use consensus_api::StorageError;

use crate::config::{FileLogConfig, RecoveryMode};
use crate::disk::Folder;
use crate::format::segment;
use crate::groups::SharedFileLog;
use crate::log::FileLog;

/// Minimum segment size in bytes: twice the segment header.
const SEGMENT_BYTES_MIN: u64 = 2 * segment::HEADER_BYTES;

/// Former name of [`SharedFileLog`].
#[doc(hidden)]
#[deprecated(note = "use `SharedFileLog`")]
pub type FileLogs = SharedFileLog;

/// Former name of [`RecoveryMode`].
#[doc(hidden)]
#[deprecated(note = "use `RecoveryMode`")]
pub type Confirmed = RecoveryMode;

#[allow(
    non_upper_case_globals,
    reason = "the constants replace former enum variants"
)]
impl RecoveryMode {
    /// Former name of [`Strict`](Self::Strict).
    #[doc(hidden)]
    #[deprecated(note = "use `Strict`")]
    pub const Nothing: Self = Self::Strict;
    /// Former name of [`AcceptMoved`](Self::AcceptMoved).
    #[doc(hidden)]
    #[deprecated(note = "use `AcceptMoved`")]
    pub const Moved: Self = Self::AcceptMoved;
}

/// Former configuration of a [`FileLog`]. Programs set every field, so no field can be added.
/// [`FileLogConfig`] has all options.
#[doc(hidden)]
#[deprecated(note = "use `FileLogConfig`")]
#[derive(Clone, Copy, Debug)]
pub struct FileLogOptions {
    /// Size of a segment file in bytes: 64 MiB by default. Values below 8 KiB are raised to 8 KiB.
    pub segment_bytes: u64,
    /// Runs all file I/O on the polling thread, for deterministic simulation. Off by default.
    pub inline: bool,
    /// Recovery mode. [`RecoveryMode::Strict`] by default.
    pub confirmed: RecoveryMode,
}

impl Default for FileLogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            inline: false,
            confirmed: RecoveryMode::Strict,
        }
    }
}

impl From<FileLogOptions> for FileLogConfig {
    fn from(options: FileLogOptions) -> Self {
        let FileLogOptions {
            segment_bytes,
            inline,
            confirmed,
        } = options;
        let segment_bytes = segment_bytes.max(SEGMENT_BYTES_MIN);
        Self {
            segment_bytes,
            inline,
            confirmed,
            ..Self::default()
        }
    }
}

impl FileLog {
    /// Former form of [`open_with_config`](Self::open_with_config).
    #[doc(hidden)]
    #[deprecated(note = "use `FileLog::open_with_config`")]
    pub fn open_with(
        path: impl AsRef<Path>,
        options: FileLogOptions,
    ) -> Result<Self, StorageError> {
        Self::open_with_config(path, options.into())
    }

    /// Former form of [`open_in_with_config`](Self::open_in_with_config).
    #[doc(hidden)]
    #[deprecated(note = "use `FileLog::open_in_with_config`")]
    pub fn open_in(
        directory: Arc<dyn Folder>,
        options: FileLogOptions,
    ) -> Result<Self, StorageError> {
        Self::open_in_with_config(directory, options.into())
    }
}
