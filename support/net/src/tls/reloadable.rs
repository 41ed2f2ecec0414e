//! [`Reloadable`]: a TLS configuration whose files can be reloaded.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, Weak};

use quorate_consensus_api::TransportError;
use quorate_lock::lock;

use crate::auth::{Changes, Grant};
use crate::tls::audit::CertificateAudit;

/// The inputs of a TLS configuration, such as certificate files.
pub trait Sources: Clone {
    /// The configuration that is built from the inputs.
    type Loaded: Debug;

    /// Reads the inputs and builds the configuration. Adds the certificates in use to `audit`.
    ///
    /// # Errors
    /// If an input cannot be read or has the wrong content.
    fn load(&self, audit: &mut CertificateAudit) -> Result<Self::Loaded, TransportError>;
}

/// A configuration, with its sources and their audit.
#[derive(Debug)]
struct Entry<S: Sources> {
    sources: S,
    loaded: S::Loaded,
    audit: CertificateAudit,
}

impl<S: Sources> Entry<S> {
    fn load(sources: S) -> Result<Self, TransportError> {
        let mut audit = CertificateAudit::default();
        let loaded = sources.load(&mut audit)?;
        Ok(Self {
            sources,
            loaded,
            audit,
        })
    }
}

type SharedEntry<S> = Mutex<Entry<S>>;

/// A configuration, linked to all live configurations derived from the same original. The whole
/// family is reloaded together. An addition affects only the configuration that it was made to: a
/// CA that grants admin rights on one listener must not grant them on another.
#[derive(Clone, Debug)]
pub struct Reloadable<S: Sources> {
    current: Arc<SharedEntry<S>>,
    family: Arc<Mutex<Vec<Weak<SharedEntry<S>>>>>,
    /// The changes of the certificates in the family.
    changes: Changes,
}

impl<S: Sources> Reloadable<S> {
    /// Loads `sources`. A fault in the [audit](Self::audit) is not an error.
    pub fn new(sources: S) -> Result<Self, TransportError> {
        let current = Arc::new(Mutex::new(Entry::load(sources)?));
        Ok(Self {
            family: Arc::new(Mutex::new(vec![Arc::downgrade(&current)])),
            current,
            changes: Changes::default(),
        })
    }

    /// Derives a new configuration in the same family, with `add` applied to its sources.
    pub fn derive(self, add: impl FnOnce(&mut S)) -> Result<Self, TransportError> {
        let mut sources = lock(&self.current).sources.clone();
        add(&mut sources);
        let current = Arc::new(Mutex::new(Entry::load(sources)?));
        let Self {
            current: before,
            family,
            changes,
        } = self;
        drop(before); // leaves the family, unless a clone exists
        {
            let mut family = lock(&family);
            family.retain(|entry| entry.strong_count() > 0);
            family.push(Arc::downgrade(&current));
        }
        Ok(Self {
            current,
            family,
            changes,
        })
    }

    /// Applies `change` to the sources of the whole family and reloads them. If any source is
    /// invalid, fails its audit or looks like the wrong file, nothing changes.
    pub fn reload(&self, change: impl Fn(&mut S)) -> Result<(), TransportError> {
        let family: Vec<_> = lock(&self.family)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let mut renewed = Vec::new();
        for entry in &family {
            let mut sources = lock(entry).sources.clone();
            change(&mut sources);
            let next = Entry::load(sources)?;
            next.audit.check()?;
            next.audit.check_replaces(&lock(entry).audit)?;
            renewed.push(next);
        }
        let mut has_changed = false;
        for (entry, renewed) in family.iter().zip(renewed) {
            let mut entry = lock(entry);
            has_changed |= !renewed.audit.has_same_content(&entry.audit);
            *entry = renewed;
        }
        // A port may reload for each connection, and each grant verifies signatures.
        if has_changed {
            self.changes.announce();
        }
        Ok(())
    }

    /// Returns the changes of the certificates.
    pub fn changes(&self) -> Changes {
        self.changes.clone()
    }

    /// Returns a grant that lasts while `holds` returns true for the loaded configuration.
    pub fn grant(&self, holds: impl Fn(&S::Loaded) -> bool + Send + Sync + 'static) -> Grant
    where
        S: Send + 'static,
        S::Loaded: Send,
    {
        let files = self.clone();
        Grant::new([self.changes()], move || files.loaded(&holds))
    }

    /// Calls `pick` with the loaded configuration.
    pub fn loaded<T>(&self, pick: impl FnOnce(&S::Loaded) -> T) -> T {
        pick(&lock(&self.current).loaded)
    }

    /// Returns the audit of the certificates in use.
    pub fn audit(&self) -> CertificateAudit {
        lock(&self.current).audit.clone()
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

        fn load(&self, _: &mut CertificateAudit) -> Result<usize, TransportError> {
            let are_there = self.0.iter().all(|file| file.load(Ordering::Relaxed));
            are_there
                .then_some(self.0.len())
                .ok_or_else(|| TransportError("a file is gone".to_owned()))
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
