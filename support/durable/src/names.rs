//! Durable creation, renaming and replacement of the names in directories.

use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use crate::error::Error;
use crate::sync::{sync_all, sync_directory};

/// The users who may access a new file or directory. Has an effect only on Unix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Only the owner: directories get mode 0700, and files 0600.
    OwnerOnly,
    /// All users that the umask of the process permits.
    Umask,
}

#[cfg(unix)]
impl Access {
    const fn directory_mode(self) -> u32 {
        match self {
            Self::OwnerOnly => 0o700,
            Self::Umask => 0o777,
        }
    }

    const fn file_mode(self) -> u32 {
        match self {
            Self::OwnerOnly => 0o600,
            Self::Umask => 0o666,
        }
    }
}

/// Creates the directory `path` and its missing parents, and makes the name of each durable.
/// An existing directory is no error, and keeps its mode.
pub fn create_directory(path: &Path, access: Access) -> Result<(), Error> {
    if !path.is_dir() {
        if let Some(parent) = named_parent(path) {
            create_directory(parent, access)?;
        }
        create_level(path, access)?;
    }
    // Sync even if the directory existed: its creator may have been killed before this sync.
    match sync_parent(path) {
        // Permission to use a directory does not imply permission to read its parent.
        Err(error) if error.cause.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Creates a directory whose parent exists, without a sync.
#[cfg_attr(
    not(unix),
    allow(unused_mut, unused_variables, reason = "only Unix has modes")
)]
fn create_level(path: &Path, access: Access) -> Result<(), Error> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(access.directory_mode());
    let cause = match builder.create(path) {
        Ok(()) => return Ok(()),
        // Another thread or process has just created it.
        Err(_) if path.is_dir() => return Ok(()),
        Err(cause) if cause.kind() == ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
        Err(cause) => cause,
    };
    Err(Error::new("cannot create the directory", path, cause))
}

/// Creates or replaces the file `path` atomically: after a crash it has either its old content or
/// all of `content`.
///
/// The content is first written to `temporary`, which must be in the same directory. A crash may
/// leave that file behind, and the next call overwrites it.
#[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]
pub fn replace_file(
    path: &Path,
    temporary: &Path,
    content: &[u8],
    access: Access,
) -> Result<(), Error> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    options.mode(access.file_mode());
    let mut file = options
        .open(temporary)
        .map_err(|cause| Error::new("cannot create", temporary, cause))?;
    file.write_all(content)
        .map_err(|cause| Error::new("cannot write", temporary, cause))?;
    sync_all(&file).map_err(|cause| Error::new("cannot sync", temporary, cause))?;
    drop(file);
    rename(temporary, path)
}

/// Renames a file or a directory within its parent, and makes the new name durable. The content of
/// `from` must be durable already. Replaces a file with the name `to`.
pub fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(|cause| Error::new("cannot rename", from, cause))?;
    sync_name(to)
}

/// Makes the name of a file or a directory durable, after its creation or a rename.
pub fn sync_name(path: &Path) -> Result<(), Error> {
    // On FAT, a new directory entry has no length until the file is synced again.
    if cfg!(unix) && path.is_file() {
        let failed = |cause| Error::new("cannot sync", path, cause);
        let file = File::open(path).map_err(failed)?;
        sync_all(&file).map_err(failed)?;
    }
    sync_parent(path)
}

/// Syncs the directory that contains `path`.
fn sync_parent(path: &Path) -> Result<(), Error> {
    sync_directory(named_parent(path).unwrap_or(Path::new(".")))
}

/// Returns the parent of `path`, or `None` for the root and for a name in the current directory.
fn named_parent(path: &Path) -> Option<&Path> {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    #[cfg(target_os = "linux")]
    use quorate_test_base::strace;

    /// Creates `directory`, and the file `vote` in it.
    fn save(directory: &Path, content: &[u8], access: Access) -> Result<(), Error> {
        create_directory(directory, access)?;
        replace_file(
            &directory.join("vote"),
            &directory.join("vote.tmp"),
            content,
            access,
        )
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn new_directory_is_durable_on_any_file_system() {
        strace::check_directory_creation(|directory| save(directory, b"7", Access::OwnerOnly));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn replacement_syncs_content_before_name() {
        let Some(synced) =
            strace::synced_paths(|directory| save(directory, b"7", Access::OwnerOnly))
        else {
            return;
        };
        let expected = ["a/x/y/state/vote.tmp", "a/x/y/state/vote", "a/x/y/state"];
        assert!(synced.ends_with(&expected.map(str::to_owned)), "{synced:?}");
    }

    #[test]
    fn replacement_overwrites_file_and_leftover_of_crash() {
        let root = tempfile::tempdir().unwrap();
        save(root.path(), b"old", Access::OwnerOnly).unwrap();
        fs::write(root.path().join("vote.tmp"), "a longer leftover").unwrap();
        save(root.path(), b"new", Access::OwnerOnly).unwrap();
        assert_eq!(fs::read(root.path().join("vote")).unwrap(), b"new");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }

    #[cfg(unix)]
    #[test]
    fn owner_only_applies_to_every_new_level_and_file() {
        use std::os::unix::fs::PermissionsExt;

        let root = tempfile::tempdir().unwrap();
        save(&root.path().join("a/b"), b"", Access::OwnerOnly).unwrap();
        let mode = |name| {
            fs::metadata(root.path().join(name))
                .unwrap()
                .permissions()
                .mode()
                & 0o777
        };
        assert_eq!(["a", "a/b", "a/b/vote"].map(mode), [0o700, 0o700, 0o600]);
    }

    #[test]
    fn error_names_operation_and_path_and_keeps_kind() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = create_directory(&file.path().join("below"), Access::Umask).unwrap_err();
        let error = io::Error::from(error);
        let expected = format!(
            "cannot create the directory {}: not a directory",
            file.path().display()
        );
        assert_eq!(error.to_string(), expected);
        assert_eq!(error.kind(), ErrorKind::NotADirectory);
    }
}
