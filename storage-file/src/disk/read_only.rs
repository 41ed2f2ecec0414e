//! [`ReadOnlyFolder`]: a directory in which nothing is created, changed or opened for writing. The
//! directory may be on a read-only mount or belong to another user.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_durable::internal::LockedFile;

use crate::disk::{File, Folder, Lock, RealFolder, Volume, lock_unless_held};

/// Read-only view of a real directory. A missing directory is treated as empty, because it cannot
/// be created.
pub(crate) struct ReadOnlyFolder(RealFolder);

impl ReadOnlyFolder {
    pub(crate) const fn new(path: PathBuf) -> Self {
        Self(RealFolder::unchecked(path))
    }
}

fn read_only_error<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Folder for ReadOnlyFolder {
    fn path(&self) -> &Path {
        self.0.path()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        match self.0.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed,
        }
    }

    fn create(&self, _: &str) -> io::Result<Arc<dyn File>> {
        read_only_error()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(fs::File::open(self.path().join(name))?))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only_error()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        read_only_error()
    }

    fn sync(&self) -> io::Result<()> {
        read_only_error()
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        Ok(Arc::new(Self::new(self.path().join(name))))
    }

    /// Takes a shared lock, which excludes writers but not other readers. Every writer creates the
    /// lock file, so a missing file means that there is no writer.
    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        let file = match fs::File::open(self.path().join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Some(Box::new(NoLock)));
            }
            opened => opened?,
        };
        lock_unless_held(LockedFile::shared(file))
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        self.0.file_number(name)
    }

    fn volume(&self) -> io::Result<Volume> {
        self.0.volume()
    }

    fn random(&self) -> io::Result<u128> {
        self.0.random()
    }
}

/// No-op lock for a directory in which no node has ever run.
struct NoLock;

impl Lock for NoLock {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_directory_rejects_all_changes() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), b"as it was").unwrap();
        let directory = ReadOnlyFolder::new(dir.path().to_owned());
        let file = directory.open("a").unwrap();
        assert!(
            file.write_at(b"x", 0).is_err(),
            "the file is not open for writing"
        );
        assert!(file.set_size(1).is_err());
        assert!(directory.create("b").is_err());
        assert!(directory.rename("a", "b").is_err());
        assert!(directory.remove("a").is_err());
        assert_eq!(
            directory.folder("b").unwrap().list().unwrap(),
            Vec::<String>::new()
        );
        assert!(directory.lock("LOCK").unwrap().is_some());
        assert_eq!(directory.list().unwrap(), ["a"]);
        assert_eq!(fs::read(dir.path().join("a")).unwrap(), b"as it was");
    }

    #[test]
    fn shared_and_exclusive_locks_exclude_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let inspected = ReadOnlyFolder::new(dir.path().to_owned());
        let written = RealFolder::open(dir.path()).unwrap();
        let writer = written.lock("LOCK").unwrap().unwrap();
        assert!(inspected.lock("LOCK").unwrap().is_none());
        drop(writer);
        let readers = [
            inspected.lock("LOCK").unwrap().unwrap(),
            inspected.lock("LOCK").unwrap().unwrap(),
        ];
        assert!(written.lock("LOCK").unwrap().is_none());
        drop(readers);
        assert!(written.lock("LOCK").unwrap().is_some());
    }
}
