//! [`Reloadable`]: a TLS configuration whose files can be reloaded.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, Weak};

use quorate_consensus_api::TransportError;
use quorate_lock::lock;

/// The inputs of a configuration, such as certificate files.
pub(crate) trait Sources: Clone {
    type Loaded: Clone + Debug;

    /// Reads the inputs and builds the configuration.
    fn load(&self) -> Result<Self::Loaded, TransportError>;

    /// Checks that `loaded` may replace a working configuration.
    fn check(loaded: &Self::Loaded) -> Result<(), TransportError>;
}

/// A configuration, and the sources that it was loaded from.
#[derive(Debug)]
struct Entry<S: Sources> {
    sources: S,
    loaded: S::Loaded,
}

type SharedEntry<S> = Mutex<Entry<S>>;

/// A configuration, linked to all live configurations derived from the same original. The whole
/// family is reloaded together. An addition affects only the configuration that it was made to: a
/// CA that grants admin rights on one listener must not grant them on another.
#[derive(Clone, Debug)]
pub(crate) struct Reloadable<S: Sources> {
    current: Arc<SharedEntry<S>>,
    family: Arc<Mutex<Vec<Weak<SharedEntry<S>>>>>,
}

impl<S: Sources> Reloadable<S> {
    pub(crate) fn new(sources: S) -> Result<Self, TransportError> {
        let loaded = sources.load()?;
        let current = Arc::new(Mutex::new(Entry { sources, loaded }));
        Ok(Self {
            family: Arc::new(Mutex::new(vec![Arc::downgrade(&current)])),
            current,
        })
    }

    /// Derives a new configuration in the same family, with `add` applied to its sources.
    pub(crate) fn derive(self, add: impl FnOnce(&mut S)) -> Result<Self, TransportError> {
        let mut sources = lock(&self.current).sources.clone();
        add(&mut sources);
        let loaded = sources.load()?;
        let Self {
            current: before,
            family,
        } = self;
        drop(before); // leaves the family, unless a clone exists
        let current = Arc::new(Mutex::new(Entry { sources, loaded }));
        {
            let mut family = lock(&family);
            family.retain(|entry| entry.strong_count() > 0);
            family.push(Arc::downgrade(&current));
        }
        Ok(Self { current, family })
    }

    /// Applies `change` to the sources of the whole family and reloads them. If any source is
    /// invalid, nothing changes.
    pub(crate) fn reload(&self, change: impl Fn(&mut S)) -> Result<(), TransportError> {
        let family: Vec<_> = lock(&self.family)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let mut renewed = Vec::new();
        for entry in &family {
            let mut sources = lock(entry).sources.clone();
            change(&mut sources);
            let loaded = sources.load()?;
            S::check(&loaded)?;
            renewed.push(Entry { sources, loaded });
        }
        for (entry, renewed) in family.iter().zip(renewed) {
            *lock(entry) = renewed;
        }
        Ok(())
    }

    /// Calls `pick` with the loaded configuration.
    pub(crate) fn loaded<T>(&self, pick: impl FnOnce(&S::Loaded) -> T) -> T {
        pick(&lock(&self.current).loaded)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Mock files; `false` means that the file was deleted.
    #[derive(Clone)]
    struct Files(Vec<Arc<AtomicBool>>);

    impl Sources for Files {
        type Loaded = usize;

        fn load(&self) -> Result<usize, TransportError> {
            let are_there = self.0.iter().all(|file| file.load(Ordering::Relaxed));
            are_there
                .then_some(self.0.len())
                .ok_or_else(|| TransportError("a file is gone".to_owned()))
        }

        fn check(_: &usize) -> Result<(), TransportError> {
            Ok(())
        }
    }

    #[test]
    fn reload_skips_dropped_configurations() {
        let file = || Arc::new(AtomicBool::new(true));
        let entry = file();
        let other = file();
        let original = Reloadable::new(Files(vec![entry])).unwrap();
        let derived = original
            .clone()
            .derive(|files| files.0.push(other.clone()))
            .unwrap();
        assert_eq!(
            (
                original.loaded(|count| *count),
                derived.loaded(|count| *count)
            ),
            (1, 2)
        );
        other.store(false, Ordering::Relaxed);
        assert!(
            original.reload(|_| ()).is_err(),
            "a live configuration needs the deleted file"
        );
        drop(derived);
        original.reload(|_| ()).unwrap();
    }
}
