//! Syncs of files and directories, with the exceptions for file systems that lack an operation.

use std::fs::File;
use std::io;
use std::path::Path;

#[cfg(unix)]
use rustix::io::Errno;

use crate::error::Error;

/// Bytes after which the writer of a large file syncs it. A sync of a log on the same disk waits
/// behind the data of each such sync. Smaller pieces slow the writer down severely.
pub const SYNC_BYTES: u64 = 1 << 20;

/// Makes all earlier creations, renames and removals in a directory durable. Succeeds without an
/// effect if the file system cannot sync a directory.
pub fn sync_directory(path: &Path) -> Result<(), Error> {
    if cfg!(windows) {
        return Ok(());
    }
    let failed = |cause| Error::new("cannot sync", path, cause);
    let directory = File::open(path).map_err(failed)?;
    match sync_all(&directory) {
        Err(cause) if is_unsupported(&cause) => Ok(()),
        synced => synced.map_err(failed),
    }
}

/// Makes the content and the metadata of an open file durable, like [`File::sync_all`].
pub fn sync_all(file: &File) -> io::Result<()> {
    or_plain_fsync(file.sync_all(), || plain_fsync(file))
}

/// Makes the content and the length of an open file durable, like [`File::sync_data`].
pub fn sync_data(file: &File) -> io::Result<()> {
    or_plain_fsync(file.sync_data(), || plain_fsync(file))
}

/// Returns `synced`, or on macOS the result of `plain` if the full sync is unsupported.
///
/// On macOS, `std` syncs also flush the disk's write cache. Network shares do not support that and
/// get a plain `fsync`, as in SQLite.
fn or_plain_fsync(
    synced: io::Result<()>,
    plain: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    match synced {
        Err(error) if cfg!(any(target_vendor = "apple", test)) && is_unsupported(&error) => plain(),
        synced => synced,
    }
}

#[cfg(unix)]
fn plain_fsync(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fsync(file)?)
}

#[cfg(not(unix))]
fn plain_fsync(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Returns whether `error` means that the file system does not support the operation.
#[cfg(unix)]
fn is_unsupported(error: &io::Error) -> bool {
    let unsupported_codes = [
        Errno::INVAL,
        Errno::BADF,
        Errno::NOTSUP,
        Errno::OPNOTSUPP,
        Errno::NOSYS,
        Errno::NOTTY,
    ];
    Errno::from_io_error(error).is_some_and(|error| unsupported_codes.contains(&error))
}

#[cfg(not(unix))]
fn is_unsupported(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn directory_without_sync_support_is_no_error() {
        let refusal = File::open("/proc").unwrap().sync_all().unwrap_err();
        assert_eq!(refusal.raw_os_error(), Some(Errno::INVAL.raw_os_error()));
        sync_directory(Path::new("/proc")).unwrap();
    }

    #[test]
    fn full_sync_unsupported_falls_back_to_fsync() {
        let failed = |errno: Errno| Err(io::Error::from(errno));
        or_plain_fsync(failed(Errno::NOTSUP), || Ok(())).unwrap();
        or_plain_fsync(failed(Errno::IO), || Ok(()))
            .expect_err("a failed sync must not be retried");
        or_plain_fsync(failed(Errno::NOTSUP), || failed(Errno::IO)).unwrap_err();
    }
}
