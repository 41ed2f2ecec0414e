//! [`Reloadable`]: a TLS configuration made of files that can be read again.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, Weak};

use consensus_api::TransportError;

use crate::connection::lock;

/// Where a configuration comes from.
pub(crate) trait Sources: Clone {
    type Loaded: Clone + Debug;

    /// Reads them.
    fn load(&self) -> Result<Self::Loaded, TransportError>;
}

/// A configuration with its sources.
type Source<S> = Mutex<(S, <S as Sources>::Loaded)>;

/// A configuration, and all in use that were made of the same one. They are read again together, but what was added to one is in no other: a
/// certificate that administers through one port must not do so through another.
#[derive(Clone, Debug)]
pub(crate) struct Reloadable<S: Sources> {
    own: Arc<Source<S>>,
    family: Arc<Mutex<Vec<Weak<Source<S>>>>>,
}

impl<S: Sources> Reloadable<S> {
    pub(crate) fn new(sources: S) -> Result<Self, TransportError> {
        let loaded = sources.load()?;
        let own = Arc::new(Mutex::new((sources, loaded)));
        Ok(Self { family: Arc::new(Mutex::new(vec![Arc::downgrade(&own)])), own })
    }

    /// Another one, with an addition.
    pub(crate) fn with(self, add: impl FnOnce(&mut S)) -> Result<Self, TransportError> {
        let mut sources = lock(&self.own).0.clone();
        add(&mut sources);
        let loaded = sources.load()?;
        let Self { own: before, family } = self;
        drop(before); // unless there is a clone
        let own = Arc::new(Mutex::new((sources, loaded)));
        {
            let mut family = lock(&family);
            family.retain(|one| one.strong_count() > 0);
            family.push(Arc::downgrade(&own));
        }
        Ok(Self { own, family })
    }

    /// Changes the sources of all of them, and reads these again. If one is invalid, nothing changes.
    pub(crate) fn reload(&self, change: impl Fn(&mut S)) -> Result<(), TransportError> {
        let family: Vec<_> = lock(&self.family).iter().filter_map(Weak::upgrade).collect();
        let renewed = family.iter().map(|one| {
            let mut sources = lock(one).0.clone();
            change(&mut sources);
            let loaded = sources.load()?;
            Ok((sources, loaded))
        });
        let renewed: Vec<_> = renewed.collect::<Result<_, TransportError>>()?;
        family.iter().zip(renewed).for_each(|(one, renewed)| *lock(one) = renewed);
        Ok(())
    }

    /// What `pick` takes of the configuration.
    pub(crate) fn loaded<T>(&self, pick: impl FnOnce(&S::Loaded) -> T) -> T {
        pick(&lock(&self.own).1)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Sources that can go away.
    #[derive(Clone)]
    struct Files(Vec<Arc<AtomicBool>>);

    impl Sources for Files {
        type Loaded = usize;

        fn load(&self) -> Result<usize, TransportError> {
            let are_there = self.0.iter().all(|file| file.load(Ordering::Relaxed));
            are_there.then_some(self.0.len()).ok_or_else(|| TransportError("a file is gone".to_owned()))
        }
    }

    #[test]
    fn a_reload_reads_what_is_in_use_and_nothing_else() {
        let file = || Arc::new(AtomicBool::new(true));
        let (one, other) = (file(), file());
        let kept = Reloadable::new(Files(vec![one])).unwrap();
        let used = kept.clone().with(|files| files.0.push(other.clone())).unwrap();
        assert_eq!((kept.loaded(|count| *count), used.loaded(|count| *count)), (1, 2));
        other.store(false, Ordering::Relaxed);
        assert!(kept.reload(|_| ()).is_err(), "one that is in use needs it");
        drop(used);
        kept.reload(|_| ()).unwrap();
    }
}
