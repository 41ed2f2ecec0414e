//! Tests logs on a simulated SMB share.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use quorate_storage_file::FileLogConfig;
use quorate_storage_file::disk::{File, Folder, Lock, Volume};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::harness::{DIRECTORY, entry, inline_config, open_in, put, read_all, write};

/// A directory that behaves like an SMB share mounted on Linux. A rename over an open file fails
/// and deletes that file. The name is usable again once the file is closed.
struct Share {
    inner: Arc<dyn Folder>,
    open: Mutex<Vec<(String, Weak<dyn File>)>>,
    removed: Mutex<Vec<String>>,
}

impl Share {
    fn new() -> Arc<Self> {
        let inner = SimulatedDisk::new(1).folder(DIRECTORY);
        Arc::new(Self {
            inner,
            open: Mutex::default(),
            removed: Mutex::default(),
        })
    }

    fn is_open(&self, name: &str) -> bool {
        self.open
            .lock()
            .unwrap()
            .iter()
            .any(|(open_name, file)| open_name == name && file.strong_count() > 0)
    }

    /// Returns whether `name` was deleted but is still open. Completes the deletion of files that
    /// are closed.
    fn is_removed(&self, name: &str) -> bool {
        let mut removed = self.removed.lock().unwrap();
        removed.retain(|name| self.is_open(name) || self.inner.remove(name).is_err());
        removed.iter().any(|removed| removed == name)
    }

    fn track_open_file(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        self.open
            .lock()
            .unwrap()
            .push((name.to_owned(), Arc::downgrade(&file)));
        file
    }
}

impl Folder for Share {
    fn path(&self) -> &Path {
        self.inner.path()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.is_removed("");
        self.inner.list()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.track_open_file(name, self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        if self.is_removed(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(self.track_open_file(name, self.inner.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if self.is_removed(to) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if self.is_open(to) {
            self.removed.lock().unwrap().push(to.to_owned());
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let mut open = self.open.lock().unwrap();
        open.retain(|(_, file)| file.strong_count() > 0);
        open.iter_mut()
            .filter(|(name, _)| name == from)
            .for_each(|(name, _)| to.clone_into(name));
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        self.inner.folder(name)
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        self.inner.lock(name)
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        self.inner.file_number(name)
    }

    fn volume(&self) -> io::Result<Volume> {
        Ok(Volume::renumbering())
    }

    fn random(&self) -> io::Result<u128> {
        self.inner.random()
    }
}

/// Returns a configuration whose segments have space for several starts, so that a start would
/// replace the last segment.
fn log_config() -> FileLogConfig {
    inline_config().segment_bytes(64 << 10)
}

/// Opens the log and appends an entry. Returns the number of entries before the append.
fn use_log(share: &Arc<Share>) -> Result<usize, String> {
    let (mut log, _) = open_in(share.clone(), log_config()).map_err(|error| error.to_string())?;
    let entry_count = read_all(&log).map_err(|error| error.to_string())?.len();
    write(&mut log, 1, put([entry(entry_count as u64 + 1, 1, 50)]));
    Ok(entry_count)
}

#[test]
fn log_on_smb_share_survives_restarts() {
    let share = Share::new();
    for restarts in 0..5 {
        assert_eq!(use_log(&share), Ok(restarts));
    }
}

#[test]
fn log_on_smb_share_restarts_while_files_are_open_elsewhere() {
    let share = Share::new();
    assert_eq!(use_log(&share), Ok(0));
    let names = share
        .list()
        .unwrap()
        .into_iter()
        .filter(|name| name.strip_suffix(".wal").is_some());
    let scanned: Vec<_> = names.map(|name| share.open(&name).unwrap()).collect();
    assert_eq!(use_log(&share), Ok(1));
    drop(scanned);
    assert_eq!(use_log(&share), Ok(2));
}
