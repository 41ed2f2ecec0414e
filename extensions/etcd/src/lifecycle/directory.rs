//! [`DataDirectory`]: the files of a member, and their atomic replacement.
//!
//! | name | content |
//! |---|---|
//! | `origin.json` | the [`Origin`] |
//! | `log` | the log and its snapshots |
//! | `log.new` | the log of a recovered cluster, while it is written |
//! | `origin.new` | the origin of that cluster. It commits the recovery: from then on, each start completes the replacement |
//! | `log.old` | the log that was replaced last; never read again |
//! | `log.replay` | a copy of the log, during a snapshot without a majority |
//! | `restoring` | left by an interrupted restore of release 0.1.3 or earlier |
//!
//! With `--wal-dir`, the logs are in that directory.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate::internal::{RestoreMark, path_word};
use quorate::storage::StoppedLog;
use quorate_durable::Access;
use quorate_durable::internal::LockedFile;
use quorate_program::Explanation;

use super::format::decode_origin;
use super::origin::Origin;
use crate::wal_directory;

const ORIGIN: &str = "origin.json";
const NEW_ORIGIN: &str = "origin.new";
/// An origin while it is written.
const PARTIAL_ORIGIN: &str = "origin.tmp";
const NEW_LOG: &str = "log.new";
const OLD_LOG: &str = "log.old";
const RESTORING: &str = "restoring";
/// A file that every log has, and that the data directory itself must not have.
const LOG_IDENTITY: &str = "IDENTITY";

/// A data directory that this process has locked.
pub struct DataDirectory {
    path: PathBuf,
    log: PathBuf,
    _lock: LockedFile,
}

impl DataDirectory {
    /// Locks the directory of the member whose log is at `log`. Creates it and its parents with
    /// mode 0700 if they are missing.
    ///
    /// # Errors
    /// If the directory cannot be created, or another process uses it.
    pub fn open(path: &Path, log: &Path) -> Result<Self, Explanation> {
        quorate_durable::create_directory(path, Access::OwnerOnly)
            .map_err(|error| error.to_string())?;
        let handle =
            File::open(path).map_err(|error| format!("cannot open {}: {error}", path.display()))?;
        // Where a directory cannot be locked, the lock of the log keeps a second member out.
        let Some(lock) = LockedFile::directory(handle) else {
            let path = path.display();
            return Err(
                Explanation::new(format!("{path} is in use by another process"))
                    .with_remedy("stop it, or choose another --data-dir"),
            );
        };
        Ok(Self {
            path: path.to_owned(),
            log: log.to_owned(),
            _lock: lock,
        })
    }

    /// Opens the directory for a start, and completes or discards an interrupted recovery.
    pub(super) fn open_for_member(path: &Path, log: &Path) -> Result<Self, Explanation> {
        let directory = Self::open(path, log)?;
        let shown = path.display();
        if path.join("member").exists() {
            return Err(Explanation::new(format!(
                "{shown} holds the data of etcd itself, which has another format"
            ))
            .with_remedy(format!(
                "choose another --data-dir, and fill it with `quorate-etcd restore {}`",
                path_word(&path.join("member/snap/db"))
            )));
        }
        if path.join(LOG_IDENTITY).is_file() {
            return Err(Explanation::new(format!(
                "{shown} holds a log that another program has restored"
            ))
            .with_remedy("empty the directory, and restore with `quorate-etcd restore`"));
        }
        if path.join(RESTORING).exists() {
            return Err(
                Explanation::new(format!("a restore into {shown} was interrupted"))
                    .with_remedy("empty the directory, and restore again"),
            );
        }
        RestoreMark::check(log)?;
        directory.settle_recovery().map_err(at(path))?;
        Ok(directory)
    }

    pub fn log(&self) -> PathBuf {
        self.log.clone()
    }

    /// Returns the path at which the log of a recovered cluster is written.
    pub fn new_log(&self) -> PathBuf {
        self.log.with_file_name(NEW_LOG)
    }

    pub(super) fn old_log(&self) -> PathBuf {
        self.log.with_file_name(OLD_LOG)
    }

    /// Returns the files that a restore writes beside the log.
    pub fn files(&self) -> [PathBuf; 3] {
        [ORIGIN, PARTIAL_ORIGIN, wal_directory::RECORD].map(|name| self.path.join(name))
    }

    pub(super) fn has_log(&self) -> bool {
        StoppedLog::locate(&self.log()).is_some()
    }

    /// Returns whether the log was copied or moved since the member last wrote to it.
    pub(super) fn is_copy(&self) -> bool {
        StoppedLog::open(self.log()).is_ok_and(|log| log.is_copy())
    }

    /// Returns the saved origin, or `None` before the first start.
    pub(super) fn load_origin(&self) -> Result<Option<Origin>, String> {
        let file = self.path.join(ORIGIN);
        match fs::read(&file) {
            Ok(bytes) => decode_origin(&bytes).map_err(at(&file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(at(&file)(error)),
        }
    }

    /// Replaces the saved origin atomically and durably.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn save_origin(&self, origin: &Origin) -> Result<(), String> {
        self.write_origin(ORIGIN, origin).map_err(at(&self.path))
    }

    /// Replaces the log by [`new_log`](Self::new_log), and the origin by `origin`. A crash replaces
    /// both or neither.
    pub(super) fn commit_recovery(&self, origin: &Origin) -> Result<(), String> {
        self.write_origin(NEW_ORIGIN, origin)
            .and_then(|()| self.settle_recovery())
            .map_err(at(&self.path))
    }

    /// Renames the log to [`old_log`](Self::old_log), if there is a log.
    pub(super) fn set_log_aside(&self) -> Result<(), String> {
        self.rename_log().map_err(at(&self.path))
    }

    /// Completes a committed recovery, or removes the log of an uncommitted recovery. Each step can
    /// be repeated after a crash.
    fn settle_recovery(&self) -> io::Result<()> {
        if !self.path.join(NEW_ORIGIN).try_exists()? {
            return remove(&self.new_log());
        }
        // A missing disk of `--wal-dir` must not look like a completed rename.
        if !self.log.try_exists()? || self.new_log().try_exists()? {
            self.rename_log()?;
            quorate_durable::rename(&self.new_log(), &self.log)?;
        }
        Ok(quorate_durable::rename(
            &self.path.join(NEW_ORIGIN),
            &self.path.join(ORIGIN),
        )?)
    }

    fn rename_log(&self) -> io::Result<()> {
        if !self.log().try_exists()? {
            return Ok(());
        }
        remove(&self.old_log())?;
        Ok(quorate_durable::rename(&self.log, &self.old_log())?)
    }

    fn write_origin(&self, name: &str, origin: &Origin) -> io::Result<()> {
        let partial = self.path.join(PARTIAL_ORIGIN);
        let content = serde_json::to_vec_pretty(origin)?;
        Ok(quorate_durable::replace_file(
            &self.path.join(name),
            &partial,
            &content,
            Access::OwnerOnly,
        )?)
    }
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns a function that prefixes an error with `path`.
fn at<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "log";

    #[test]
    fn recovery_interrupted_at_any_step_keeps_log_and_origin_together() {
        // The files after each step, with the cluster that each belongs to; and the cluster of the
        // next start.
        for (files, expected) in [
            (
                &[
                    (ORIGIN, "old"),
                    (LOG, "old"),
                    (NEW_LOG, "new"),
                    (PARTIAL_ORIGIN, "new"),
                ][..],
                "old",
            ),
            (
                &[
                    (ORIGIN, "old"),
                    (LOG, "old"),
                    (NEW_LOG, "new"),
                    (NEW_ORIGIN, "new"),
                    (OLD_LOG, "older"),
                ],
                "new",
            ),
            (
                &[
                    (ORIGIN, "old"),
                    (OLD_LOG, "old"),
                    (NEW_LOG, "new"),
                    (NEW_ORIGIN, "new"),
                ],
                "new",
            ),
            (
                &[
                    (ORIGIN, "old"),
                    (OLD_LOG, "old"),
                    (LOG, "new"),
                    (NEW_ORIGIN, "new"),
                ],
                "new",
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (name, cluster) in files {
                fs::write(root.path().join(name), cluster).unwrap();
            }
            drop(DataDirectory::open_for_member(root.path(), &root.path().join(LOG)).unwrap());
            let read = |name| fs::read_to_string(root.path().join(name)).ok();
            assert_eq!(
                [read(ORIGIN), read(LOG)],
                [expected; 2].map(|it| Some(it.to_owned())),
                "{files:?}"
            );
            assert_eq!([read(NEW_ORIGIN), read(NEW_LOG)], [None, None], "{files:?}");
            assert_eq!(
                read(OLD_LOG).as_deref(),
                (expected == "new").then_some("old"),
                "{files:?}"
            );
        }
    }

    #[test]
    fn directory_in_use_or_partly_restored_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let refusal = || {
            DataDirectory::open_for_member(root.path(), &root.path().join(LOG))
                .err()
                .unwrap()
        };
        let first = DataDirectory::open(root.path(), &root.path().join(LOG)).unwrap();
        assert!(refusal().cause.contains("is in use by another process"));
        let mark = RestoreMark::lock(&first.log(), None).unwrap();
        mark.set(&[]).unwrap();
        drop(first);
        assert!(refusal().cause.contains("is incomplete"));
        mark.remove().unwrap();
        fs::write(root.path().join(RESTORING), "").unwrap();
        assert!(refusal().cause.contains("was interrupted"));
        fs::write(root.path().join("IDENTITY"), "").unwrap();
        assert!(refusal().cause.contains("another program has restored"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn data_directory_is_durable_on_any_file_system() {
        ::quorate_tests::strace::check_directory_creation(|path| {
            let directory = DataDirectory::open_for_member(path, &path.join(LOG))?;
            fs::create_dir(directory.log()).unwrap();
            directory.set_log_aside()
        });
    }
}
