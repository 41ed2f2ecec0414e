//! [`LockedFile`]: an advisory lock that ends when its owner drops it.

use std::fs::{File, TryLockError};

/// An open file or directory with an advisory lock, which is released on drop.
///
/// Closing a file does not release its lock while a copy of the descriptor exists. A child process
/// has such a copy from its creation until it executes its program.
#[derive(Debug)]
pub struct LockedFile(File);

impl LockedFile {
    /// Locks `file` exclusively, without waiting.
    ///
    /// # Errors
    /// If `file` has another lock, or cannot be locked.
    pub fn exclusive(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }

    /// Takes a shared lock on `file`, without waiting.
    ///
    /// # Errors
    /// If `file` has an exclusive lock, or cannot be locked.
    pub fn shared(file: File) -> Result<Self, TryLockError> {
        file.try_lock_shared()?;
        Ok(Self(file))
    }

    /// Locks the open `directory` exclusively, without waiting. Returns `None` if the directory has
    /// another lock. Some file systems cannot lock a directory, and the result then excludes nobody.
    pub fn directory(directory: File) -> Option<Self> {
        match directory.try_lock() {
            Ok(()) | Err(TryLockError::Error(_)) => Some(Self(directory)),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Returns the file.
    pub const fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        let _ = self.0.unlock(); // an error is harmless, because the file is closed next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_releases_lock_while_copy_of_descriptor_exists() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || LockedFile::exclusive(file.reopen().unwrap());
        for constructor in [LockedFile::exclusive, LockedFile::shared] {
            let locked = constructor(file.reopen().unwrap()).unwrap();
            let _inherited = locked.file().try_clone().unwrap();
            assert!(matches!(lock(), Err(TryLockError::WouldBlock)));
            drop(locked);
            lock().unwrap();
        }
    }

    #[cfg(unix)]
    #[test]
    fn directory_has_one_owner_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let lock = || LockedFile::directory(File::open(directory.path()).unwrap());
        let locked = lock().unwrap();
        assert!(lock().is_none());
        drop(locked);
        assert!(lock().is_some());
    }
}
