//! [`MapMachine`]: the state machine of group 0, and [`LatestMap`], through which it publishes the map on its host.

use std::io::Read;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use consensus_api::{ApplyContext, Failure, SerdeSnapshot, StateMachine};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;

/// The version of the map's state machine in this program. Every host is a member of group 0, so the agreed version holds for the whole cluster.
pub(crate) const VERSION: u32 = 1;

#[cfg(test)]
thread_local! {
    /// Whether the hosts that start on this thread report the version of release 0.1.1.
    pub(crate) static RUNS_RELEASE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The newest map that a host has seen. Not a `watch` channel, because that wakes waiters in an order that a simulation cannot reproduce.
#[derive(Default)]
pub(crate) struct LatestMap {
    map: RwLock<Arc<Map>>,
    /// The version that all members of group 0 have agreed on.
    version: AtomicU32,
    changed: Notify,
}

impl LatestMap {
    pub(crate) fn get(&self) -> Arc<Map> {
        self.map.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns true once all hosts have agreed on [`VERSION`].
    pub(crate) fn is_upgraded(&self) -> bool {
        self.version.load(Ordering::Acquire) >= VERSION
    }

    /// Publishes a committed map, if it is newer than the current map.
    pub(crate) fn offer(&self, map: Arc<Map>) {
        let mut latest = self.map.write().unwrap_or_else(PoisonError::into_inner);
        if map.epoch() > latest.epoch() {
            *latest = map;
            drop(latest);
            self.wake();
        }
    }

    /// Restores an older map, as if no newer map had arrived.
    #[cfg(test)]
    pub(crate) fn rewind(&self, map: Arc<Map>) {
        *self.map.write().unwrap_or_else(PoisonError::into_inner) = map;
    }

    /// Returns a future that completes after any change that follows this call, however late it is first polled.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    pub(crate) fn wake(&self) {
        self.changed.notify_waiters();
    }
}

/// The state machine of group 0, which applies changes to the map.
pub(crate) struct MapMachine {
    map: Arc<Map>,
    latest: Arc<LatestMap>,
}

impl MapMachine {
    pub(crate) const fn new(map: Arc<Map>, latest: Arc<LatestMap>) -> Self {
        Self { map, latest }
    }

    /// Returns the epoch of the map in this replica. A map from another host may be newer.
    pub(crate) fn epoch(&self) -> u64 {
        self.map.epoch()
    }
}

impl StateMachine for MapMachine {
    type Command = Change;
    type Response = Result<(), Error>;
    type Snapshot = SerdeSnapshot<Map>;

    fn apply(&mut self, _: ApplyContext, change: Change) -> Self::Response {
        Arc::make_mut(&mut self.map).apply(change)
    }

    /// Copies the map once per entry. Publishes it before any response is sent, so that a caller finds its change in the published map.
    fn apply_batch(
        &mut self,
        changes: impl Iterator<Item = Result<(ApplyContext, Change), Failure>>,
        reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        let responses = changes.map(|change| change.map(|(at, change)| self.apply(at, change)));
        let responses = responses.collect::<Result<Vec<_>, _>>()?;
        self.latest.offer(self.map.clone());
        responses.into_iter().for_each(reply);
        Ok(())
    }

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(Map::clone(&self.map))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.map = Arc::new(SerdeSnapshot::read_from(from)?);
        self.latest.offer(self.map.clone());
        Ok(())
    }

    fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
        SerdeSnapshot::<Map>::read_from(from).map(drop)
    }

    fn may_block(&self) -> bool {
        false
    }

    fn machine_version(&self) -> u32 {
        #[cfg(test)]
        if RUNS_RELEASE.get() {
            return 0;
        }
        VERSION
    }

    fn version_needed(change: &Change) -> u32 {
        change.version_needed()
    }

    fn version_agreed(&mut self, version: u32) {
        self.latest.version.fetch_max(version, Ordering::AcqRel);
        self.latest.wake();
    }
}
