//! The names in a folder, the durable ones, and what a crash leaves of the difference.

use std::collections::BTreeMap;

use consensus_api::Prng;

#[derive(Clone, Default)]
pub(super) struct Names {
    pub(super) now: BTreeMap<String, usize>,
    durable: BTreeMap<String, usize>,
    unsynced: Vec<NameChange>,
}

#[derive(Clone)]
pub(super) enum NameChange {
    Created(String, usize),
    Renamed(String, String, usize),
    Removed(String),
}

impl Names {
    pub(super) fn change(&mut self, change: NameChange) {
        change.apply(&mut self.now);
        self.unsynced.push(change);
    }

    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
        self.durable.clone_from(&self.now);
    }

    /// Gives every file a new number, and makes all names durable.
    pub(super) fn renumber(&mut self, other: impl Fn(usize) -> usize) {
        self.now.values_mut().for_each(|file| *file = other(*file));
        self.sync();
    }

    /// Keeps or loses each change since the last sync, at random. If `loses_replaced`, a file that replaces another may be lost with it.
    pub(super) fn crash(&mut self, prng: &mut Prng, loses_replaced: bool) {
        for change in std::mem::take(&mut self.unsynced) {
            if !prng.roll().is_multiple_of(2) {
                continue;
            }
            let replaced = change.apply(&mut self.durable);
            if let Some(name) = replaced.filter(|_| loses_replaced && prng.roll().is_multiple_of(2)) {
                self.durable.remove(name);
            }
        }
        self.now.clone_from(&self.durable);
    }
}

impl NameChange {
    /// Returns the name of the file that was replaced, if one was.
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
