//! Entries of a simulated directory: current names, durable names, and the effect of a crash.

use std::collections::BTreeMap;

use quorate_consensus_api::Prng;

/// Entries of a simulated directory. Each name maps to a file's position in the disk's file table.
#[derive(Clone, Default)]
pub(super) struct Names {
    pub(super) current: BTreeMap<String, usize>,
    durable: BTreeMap<String, usize>,
    unsynced: Vec<NameChange>,
}

/// A change of a directory's entries. `usize` is the file's position in the disk's file table.
#[derive(Clone)]
pub(super) enum NameChange {
    Created(String, usize),
    /// The old name, the new name and the file.
    Renamed(String, String, usize),
    Removed(String),
}

impl Names {
    pub(super) fn change(&mut self, change: NameChange) {
        change.apply(&mut self.current);
        self.unsynced.push(change);
    }

    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
        self.durable.clone_from(&self.current);
    }

    /// Maps every file to a new number, and makes all names durable.
    pub(super) fn renumber(&mut self, other: impl Fn(usize) -> usize) {
        for file in self.current.values_mut() {
            *file = other(*file);
        }
        self.sync();
    }

    /// Keeps or drops each unsynced change at random. If `loses_replaced` is set, a rename over an
    /// existing file may lose both files.
    pub(super) fn crash(&mut self, prng: &mut Prng, loses_replaced: bool) {
        for change in std::mem::take(&mut self.unsynced) {
            if !prng.roll().is_multiple_of(2) {
                continue;
            }
            let replaced = change.apply(&mut self.durable);
            if let Some(name) = replaced
                && loses_replaced
                && prng.roll().is_multiple_of(2)
            {
                self.durable.remove(name);
            }
        }
        self.current.clone_from(&self.durable);
    }
}

impl NameChange {
    /// Applies the change to `names`. Returns the target name if a rename replaced an existing
    /// file.
    fn apply(&self, names: &mut BTreeMap<String, usize>) -> Option<&str> {
        match self {
            Self::Created(name, file) => {
                names.insert(name.clone(), *file);
            }
            Self::Renamed(from, to, file) => {
                names.remove(from);
                return names.insert(to.clone(), *file).map(|_| to.as_str());
            }
            Self::Removed(name) => {
                names.remove(name);
            }
        }
        None
    }
}
