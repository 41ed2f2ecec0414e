//! [`Folder`], [`File`] and [`Lock`] handles of the simulated disk. The next crash or kill
//! invalidates them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::contents::Contents;
use super::names::NameChange;
use super::{Operation, SimulatedDisk, State};
use crate::disk::{File, Folder, Lock, Volume};

/// An open directory of a simulated disk.
pub(super) struct SimulatedFolder {
    pub(super) path: PathBuf,
    /// The disk's number of crashes and kills when this handle was opened.
    pub(super) restarts: u64,
    pub(super) disk: SimulatedDisk,
}

impl SimulatedFolder {
    fn handle(&self, file: usize) -> Arc<dyn File> {
        Arc::new(SimulatedFile {
            file,
            restarts: self.restarts,
            disk: self.disk.clone(),
        })
    }

    /// Performs the directory operation that `change` returns, unless a fault is planned.
    fn change(&self, change: impl FnOnce(&mut State) -> io::Result<NameChange>) -> io::Result<()> {
        self.disk.operate(self.restarts, Operation::Name, |state| {
            let change = change(state)?;
            state.names(&self.path).change(change);
            Ok(())
        })
    }
}

impl Folder for SimulatedFolder {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.state().check(self.restarts)?;
        Ok(self.disk.names(&self.path))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut id = 0;
        self.change(|state| {
            if state.names(&self.path).current.contains_key(name) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            id = state.files.len();
            state.files.push(Contents::default());
            Ok(NameChange::Created(name.to_owned(), id))
        })?;
        Ok(self.handle(id))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let state = self.disk.state();
        state.check(self.restarts)?;
        let id = state
            .find(&self.path.join(name))
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(self.handle(id))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|state| {
            let id = state
                .find(&self.path.join(from))
                .ok_or(io::ErrorKind::NotFound)?;
            Ok(NameChange::Renamed(from.to_owned(), to.to_owned(), id))
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|state| {
            state
                .find(&self.path.join(name))
                .ok_or(io::ErrorKind::NotFound)?;
            Ok(NameChange::Removed(name.to_owned()))
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.disk
            .operate(self.restarts, Operation::FolderSync, |state| {
                if !state.faults.skip_folder_syncs {
                    state.names(&self.path).sync();
                }
                Ok(())
            })
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        self.disk.state().check(self.restarts)?;
        Ok(self.disk.folder(self.path.join(name)))
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let state = self.disk.state();
        state.check(self.restarts)?;
        let within = state
            .directories
            .keys()
            .filter(|path| path.parent() == Some(&self.path));
        Ok(within
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn remove_folder(&self, name: &str) -> io::Result<()> {
        self.disk.operate(self.restarts, Operation::Name, |state| {
            state.directories.remove(&self.path.join(name));
            Ok(())
        })
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        let mut state = self.disk.state();
        state.check(self.restarts)?;
        let path = self.path.join(name);
        if state.locks.contains_key(&path) {
            return Ok(None);
        }
        let restarts = state.restarts;
        state.locks.insert(path.clone(), restarts);
        Ok(Some(Box::new(SimulatedLock {
            path,
            restarts,
            disk: self.disk.clone(),
        })))
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        let state = self.disk.state();
        state.check(self.restarts)?;
        let file = state
            .find(&self.path.join(name))
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(Some((file as u128) << 64))
    }

    fn volume(&self) -> io::Result<Volume> {
        Ok(self.disk.state().volume)
    }

    fn random(&self) -> io::Result<u128> {
        let prng = &mut self.disk.state().prng;
        Ok(u128::from(prng.roll()) << 64 | u128::from(prng.roll()))
    }
}

/// The lock of a directory on a simulated disk.
struct SimulatedLock {
    path: PathBuf,
    restarts: u64,
    disk: SimulatedDisk,
}

impl Lock for SimulatedLock {}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.locks.get(&self.path) == Some(&self.restarts) {
            state.locks.remove(&self.path);
        }
    }
}

/// An open file of a simulated disk.
struct SimulatedFile {
    /// Position of the file in the disk's file table.
    file: usize,
    restarts: u64,
    disk: SimulatedDisk,
}

impl File for SimulatedFile {
    fn size(&self) -> io::Result<u64> {
        let state = self.disk.state();
        state.check(self.restarts)?;
        Ok(state.files[self.file].current.len() as u64)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.disk.state();
        state.check(self.restarts)?;
        let from = state.files[self.file]
            .current
            .get(offset as usize..)
            .unwrap_or_default();
        into.copy_from_slice(from.get(..into.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.disk.operate(self.restarts, Operation::Write, |state| {
            state.files[self.file].write(bytes, offset as usize);
            Ok(())
        })
    }

    fn set_size(&self, bytes: u64) -> io::Result<()> {
        self.disk.operate(self.restarts, Operation::Write, |state| {
            let contents = &mut state.files[self.file];
            contents.set_len(bytes as usize);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.disk
            .operate(self.restarts, Operation::Sync(self.file), |state| {
                if !state.faults.skip_syncs {
                    state.files[self.file].sync();
                }
                Ok(())
            })
    }
}
