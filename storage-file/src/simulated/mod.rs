//! An in-memory disk that tracks written and durable data separately. A crash loses a random part
//! of the difference.
//!
//! * Unsynced writes survive a crash **per sector of 512 bytes, in any combination**, and in any
//!   version written since the last sync. The file has either its old or its new length.
//! * Each creation, rename and removal survives **or not**, unless the directory was synced since.
//! * A failed sync leaves the data readable but marked clean, as on real systems: a crash loses the
//!   data, and no later sync writes it.
//! * Any operation can fail or be interrupted by a power failure. Syncs can be skipped, and bytes
//!   can be flipped.
//!
//! All randomness derives from one seed. After a crash, old handles fail and locks are released.

mod contents;
mod handles;
mod names;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_consensus_api::Prng;
use quorate_lock::lock;

use crate::disk::{Folder, Volume};
use contents::Contents;
use handles::SimulatedFolder;
use names::Names;

/// An in-memory disk. Clones are handles to the same disk.
#[derive(Clone, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The file table: the content of every file ever created. A file's position is its inode
    /// number.
    files: Vec<Contents>,
    directories: BTreeMap<PathBuf, Names>,
    /// The locked files, each with the value of `restarts` when it was locked.
    locks: BTreeMap<PathBuf, u64>,
    /// Number of crashes and kills so far. Handles opened before the latest restart are invalid.
    restarts: u64,
    prng: Prng,
    counts: Counts,
    faults: Faults,
    has_power: bool,
    volume: Volume,
}

/// Operation counters of a [`SimulatedDisk`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Number of mutating operations, including syncs. [`Faults`] refer to this counter.
    pub operations: u64,
    /// Number of file syncs.
    pub syncs: u64,
    /// Number of directory syncs.
    pub folder_syncs: u64,
    /// Number of writes.
    pub writes: u64,
}

/// Faults to inject into a [`SimulatedDisk`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Faults {
    /// Number of an operation that fails once, and its error.
    pub fail_at: Option<(u64, io::ErrorKind)>,
    /// Number of the operation during which the power fails. All later operations fail too, until
    /// [`crash`](SimulatedDisk::crash).
    pub power_off_at: Option<u64>,
    /// If true, file syncs report success and do nothing.
    pub skip_syncs: bool,
    /// If true, directory syncs report success and do nothing.
    pub skip_folder_syncs: bool,
}

impl SimulatedDisk {
    /// Creates an empty disk whose randomness derives from `seed`.
    pub fn new(seed: u64) -> Self {
        let state = State {
            prng: Prng(seed),
            has_power: true,
            ..State::default()
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Opens a directory, and creates it durably if it is missing.
    pub fn folder(&self, path: impl AsRef<Path>) -> Arc<dyn Folder> {
        let path = path.as_ref().to_owned();
        let mut state = self.state();
        state.directories.entry(path.clone()).or_default();
        Arc::new(SimulatedFolder {
            path,
            restarts: state.restarts,
            disk: self.clone(),
        })
    }

    /// Sets the file system properties. If `volume` renumbers files, as FAT does, a crash after an
    /// unsynced rename over an existing file may lose both files.
    pub fn set_volume(&self, volume: Volume) {
        self.state().volume = volume;
    }

    /// Returns the operation counters.
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Replaces the planned faults.
    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Simulates a power failure and a reboot: unsynced changes survive at random. Cancels all
    /// faults.
    pub fn crash(&self) {
        let mut state = self.state();
        let state = &mut *state;
        for file in &mut state.files {
            file.crash(&mut state.prng);
        }
        for names in state.directories.values_mut() {
            names.crash(&mut state.prng, state.volume.renumbers);
        }
        state.restart();
    }

    /// Simulates a killed process: nothing is lost, nothing becomes durable, and all handles become
    /// invalid. Cancels all faults.
    pub fn kill(&self) {
        self.state().restart();
    }

    /// Returns an independent image of the disk in its current state.
    #[must_use]
    pub fn fork(&self, seed: u64) -> Self {
        let state = self.state();
        let forked = State {
            files: state.files.clone(),
            directories: state.directories.clone(),
            prng: Prng(seed),
            has_power: true,
            volume: state.volume,
            ..State::default()
        };
        Self {
            state: Arc::new(Mutex::new(forked)),
        }
    }

    /// Returns a file-level copy of the disk, as restored from a backup: the files get new inode
    /// numbers.
    #[must_use]
    pub fn copied(&self, seed: u64) -> Self {
        let copy = self.fork(seed);
        let mut state = copy.state();
        let original_count = state.files.len();
        let copies: Vec<Contents> = state
            .files
            .iter()
            .map(|file| Contents::durable(&file.current))
            .collect();
        state.files.extend(copies);
        for names in state.directories.values_mut() {
            names.renumber(|file| file + original_count);
        }
        drop(state);
        copy
    }

    /// Returns the names in a directory, in ascending order.
    pub fn names(&self, directory: impl AsRef<Path>) -> Vec<String> {
        let state = self.state();
        state
            .directories
            .get(directory.as_ref())
            .map_or_default(|names| names.current.keys().cloned().collect())
    }

    /// Returns the content of a file, or `None` if the file is missing.
    pub fn bytes(&self, file: impl AsRef<Path>) -> Option<Vec<u8>> {
        let state = self.state();
        Some(state.files[state.find(file.as_ref())?].current.clone())
    }

    /// Returns the total number of bytes ever written to a file.
    pub fn written_bytes(&self, file: impl AsRef<Path>) -> u64 {
        let state = self.state();
        state
            .find(file.as_ref())
            .map_or(0, |id| state.files[id].written)
    }

    /// Changes a file's content durably with `how`, bypassing all handles. Does nothing if the file
    /// is missing.
    pub fn damage(&self, file: impl AsRef<Path>, how: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        if let Some(id) = state.find(file.as_ref()) {
            let contents = &mut state.files[id];
            how(&mut contents.current);
            contents.durable.clone_from(&contents.current);
            contents.unsynced.clear();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Counts an operation of a handle opened after `restarts` restarts, and applies `effect`
    /// unless a fault is planned. An operation that a power failure interrupts has begun, so its
    /// `effect` may still reach the disk.
    fn operate<T>(
        &self,
        restarts: u64,
        kind: Operation,
        effect: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.state();
        state.check(restarts)?;
        state.counts.operations += 1;
        match kind {
            Operation::Write => state.counts.writes += 1,
            Operation::Sync(_) => state.counts.syncs += 1,
            Operation::FolderSync => state.counts.folder_syncs += 1,
            Operation::Name => {}
        }
        let number = state.counts.operations;
        let is_sync = matches!(kind, Operation::Sync(_) | Operation::FolderSync);
        if state.faults.power_off_at == Some(number) {
            if !is_sync {
                drop(effect(&mut state));
            }
            state.has_power = false;
            return Err(io::Error::other("the power failed"));
        }
        if let Some((at, error)) = state.faults.fail_at
            && at == number
        {
            // After a failed sync the data is readable, marked clean, and never written.
            if let Operation::Sync(file) = kind {
                state.files[file].unsynced.clear();
            }
            return Err(error.into());
        }
        effect(&mut state)
    }
}

/// Kind of a mutating operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Write,
    /// A sync of the file at this position of the file table.
    Sync(usize),
    FolderSync,
    /// The creation, renaming or removal of a file.
    Name,
}

impl State {
    fn restart(&mut self) {
        self.restarts += 1;
        self.has_power = true;
        self.faults = Faults::default();
        self.locks.clear();
    }

    /// Fails if the power is off, or if the handle was opened before the latest restart.
    fn check(&self, restarts: u64) -> io::Result<()> {
        if self.has_power && restarts == self.restarts {
            Ok(())
        } else {
            Err(io::Error::other("the power failed"))
        }
    }

    /// Returns the position of the file `path` in the file table.
    fn find(&self, path: &Path) -> Option<usize> {
        let name = path.file_name()?.to_str()?;
        self.directories
            .get(path.parent()?)?
            .current
            .get(name)
            .copied()
    }

    fn names(&mut self, directory: &Path) -> &mut Names {
        self.directories.entry(directory.to_owned()).or_default()
    }
}
