//! [`Instance`]: a user's state machine without a node, in memory or on disk.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::internal::database::Records;
use quorate_consensus_api::{ApplyContext, Failure, LogTime, Payload};
use quorate_node::{DiskError, DiskStateMachine, OnDisk};
use quorate_partitions::{Key, KeyRange, Partition};
use tempfile::TempDir;

/// Maximum number of timer commands that are due at the same time.
const TIMERS_MAX: usize = 10_000;

/// A function that creates an empty state machine, or opens a database in a directory.
pub(crate) type Open<S> = Arc<dyn Fn(&Path) -> Result<S, DiskError> + Send + Sync>;

/// Returns the function that opens the state machine of the database that `open` opens.
pub(crate) fn on_disk<D: DiskStateMachine>(open: Open<D>) -> Open<OnDisk<D>> {
    Arc::new(move |directory| {
        let open = open.clone();
        OnDisk::open(directory, move |path| open(path))
    })
}

/// A state machine at its newest version. It takes and returns encoded values, as in a cluster.
pub(crate) struct Instance<S> {
    pub(crate) state: S,
    pub(crate) version: u32,
    /// The files of a state on disk, which are removed after the state is dropped.
    _directory: TempDir,
}

/// The earliest timer of a state.
pub(crate) struct Timer {
    pub(crate) due: LogTime,
    command: Bytes,
    pub(crate) keys: Vec<Key>,
}

impl<S: Partition> Instance<S> {
    /// Creates an empty state.
    pub(crate) fn open(open: &Open<S>) -> Result<Self, Failure> {
        let directory = tempfile::tempdir()?;
        let mut state = open(directory.path()).map_err(failure)?;
        let version = state.machine_version();
        match state.database() {
            Some(database) => database.commit(version, &mut |_| Ok(Records::new()))?,
            None => state.version_agreed(version),
        }
        Ok(Self {
            state,
            version,
            _directory: directory,
        })
    }

    /// Applies a command, and returns its response.
    pub(crate) fn apply(&mut self, at: ApplyContext, command: &Bytes) -> Result<Bytes, Failure> {
        let Some(database) = self.state.database() else {
            return encode(&self.state.try_apply(at, decode(command)?)?);
        };
        let mut response = Bytes::new();
        database.commit(self.version, &mut |execute| {
            response = encode(&execute(at, decode(command)?)?)?;
            Ok(Records::new())
        })?;
        Ok(response)
    }

    pub(crate) fn query(&self, query: &Bytes) -> Result<Bytes, Failure> {
        encode(&self.state.query(decode(query)?))
    }

    /// Returns the earliest timer. Fails if its command has no key.
    pub(crate) fn next_timer(&self) -> Result<Option<Timer>, Failure> {
        let timer = match self.state.database() {
            Some(database) => database.next_timer()?,
            None => self.state.next_timer(),
        };
        let Some((due, command)) = timer else {
            return Ok(None);
        };
        let keys = distinct(S::keys(&command));
        if keys.is_empty() {
            let problem = "the command of a timer declares no key; name the keys of the due timers in it, and return them from `keys`";
            return Err(Failure(problem.to_owned()));
        }
        let command = encode(&command)?;
        Ok(Some(Timer { due, command, keys }))
    }

    /// Fires all timers that are due, and returns their keys. Stops at a timer with a key outside
    /// `range`, as a partition does.
    pub(crate) fn fire_timers(
        &mut self,
        at: ApplyContext,
        range: &KeyRange,
    ) -> Result<Vec<Key>, Failure> {
        let fires = |timer: &Timer| timer.due <= at.time && timer.foreign_key(range).is_none();
        let mut keys = Vec::new();
        for _ in 0..TIMERS_MAX {
            let Some(timer) = self.next_timer()?.filter(fires) else {
                return Ok(distinct(keys));
            };
            self.apply(at, &timer.command)?;
            keys.extend(timer.keys);
        }
        Err(Failure(format!(
            "a timer is still due after {TIMERS_MAX} commands; its command must remove or postpone it"
        )))
    }
}

impl Timer {
    /// Returns a key of the timer that is outside `range`.
    pub(crate) fn foreign_key(&self, range: &KeyRange) -> Option<&Key> {
        self.keys.iter().find(|key| !range.contains(key.as_ref()))
    }
}

/// Returns the distinct keys in ascending order.
pub(crate) fn distinct(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<Key> {
    let mut keys: Vec<Key> = keys.into_iter().map(|key| key.as_ref().into()).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Returns the lowest key above `key`.
pub(crate) fn successor(key: &Key) -> Key {
    [key.as_ref(), &[0]].concat().into()
}

pub(crate) fn encode(value: &impl Payload) -> Result<Bytes, Failure> {
    quorate_testkit::internal::encode(value)
        .map_err(|error| Failure(format!("a value cannot be encoded: {error}")))
}

pub(crate) fn decode<T: Payload>(bytes: &Bytes) -> Result<T, Failure> {
    T::decode(bytes.clone()).map_err(|error| Failure(format!("a value cannot be decoded: {error}")))
}

pub(crate) fn failure(error: DiskError) -> Failure {
    Failure::with_sources(&*error)
}
