//! [`MapMachine`]: the state machine of group 0, and [`LatestMap`], through which it publishes the
//! map on its host.

use std::io::Read;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, RwLock};

use quorate_consensus_api::{ApplyContext, Failure, StateMachine};
use quorate_lock::ignore_poison;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::snapshot::MapSnapshot;

/// The version of the map's state machine that has the steps of a recovery. Every host is a member of
/// group 0, so an agreed version holds for the whole cluster.
pub(crate) const RECOVERY_VERSION: u32 = 1;
/// The version from which all frames between hosts have a lineage.
pub(crate) const LINEAGE_VERSION: u32 = 2;
/// The version of this program. From this version on, a group skips indexes when it receives keys,
/// the map records the service's version, and the replication factor can change.
pub(crate) const VERSION: u32 = 3;

/// The newest map that a host has seen. Not a `watch` channel, because that wakes waiters in an
/// order that a simulation cannot reproduce.
#[derive(Default)]
pub(crate) struct LatestMap {
    published: RwLock<Published>,
    /// The version that all members of group 0 have agreed on.
    version: AtomicU32,
    /// The version of the service's state machine that this host's log of the map records.
    service_version: AtomicU32,
    changed: Notify,
}

/// The newest map, and its source.
#[derive(Default)]
struct Published {
    map: Arc<Map>,
    /// Whether the map comes from this host's own log, and not only from another host.
    is_own: bool,
}

impl LatestMap {
    pub(crate) fn get(&self) -> Arc<Map> {
        ignore_poison(self.published.read()).map.clone()
    }

    /// Returns the newest map, if this host's own log has reached that map.
    pub(crate) fn own(&self) -> Option<Arc<Map>> {
        let published = ignore_poison(self.published.read());
        published.is_own.then(|| published.map.clone())
    }

    /// Returns the version that all hosts have agreed on.
    pub(crate) fn version(&self) -> u32 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns the version of the service's state machine that this host's log of the map records.
    /// It is 0 if there is no record, and falls to 0 when the map is recovered.
    pub(crate) fn service_version(&self) -> u32 {
        self.service_version.load(Ordering::Acquire)
    }

    /// Returns true once all hosts have agreed on [`RECOVERY_VERSION`]. A host that has never
    /// reported its version prevents that.
    pub(crate) fn has_recovery_steps(&self) -> bool {
        self.version() >= RECOVERY_VERSION
    }

    /// Returns true once all hosts have agreed on [`LINEAGE_VERSION`]. From then on, each frame
    /// between hosts names the lineage of its cluster, and a split can be abandoned.
    pub(crate) fn has_lineages(&self) -> bool {
        self.version() >= LINEAGE_VERSION
    }

    /// Returns true once all hosts have agreed on [`VERSION`], and so can apply the step
    /// `SkipIndexes`.
    pub(crate) fn can_skip_indexes(&self) -> bool {
        self.version() >= VERSION
    }

    /// Returns true once all hosts know idempotency keys, acknowledgements, and the steps that pass
    /// them to a new group. They came with the step `SkipIndexes`.
    pub(crate) fn can_inherit(&self) -> bool {
        self.can_skip_indexes()
    }

    /// Publishes a committed map that this host's log may lack, if it is newer than the current
    /// map.
    pub(crate) fn offer(&self, map: Arc<Map>) {
        self.publish(Published { map, is_own: false });
    }

    /// Records that a snapshot replaces this host's own map, which may have diverged.
    fn disown(&self) {
        ignore_poison(self.published.write()).is_own = false;
    }

    fn publish(&self, new: Published) {
        let mut published = ignore_poison(self.published.write());
        let rank = |it: &Published| (it.map.epoch(), it.is_own);
        if new.map.epoch() > 0 && rank(&new) > rank(&published) {
            *published = new;
            drop(published);
            self.wake();
        }
    }

    /// Publishes a map as if this host's own log had reached that map.
    #[cfg(test)]
    pub(crate) fn offer_as_own(&self, map: Arc<Map>) {
        self.publish(Published { map, is_own: true });
    }

    /// Restores an older map, as if no newer map had arrived.
    #[cfg(test)]
    pub(crate) fn rewind(&self, map: Arc<Map>) {
        *ignore_poison(self.published.write()) = Published { map, is_own: false };
    }

    /// Resets the version, as if the hosts had agreed on none.
    #[cfg(test)]
    pub(crate) fn forget_version(&self) {
        self.version.store(0, Ordering::Release);
    }

    /// Returns a future that completes after any change that follows this call, however late it is
    /// first polled.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Completes the futures that [`changed`](Self::changed) has returned.
    pub(crate) fn wake(&self) {
        self.changed.notify_waiters();
    }
}

/// The state machine of group 0, which applies changes to the map.
pub(crate) struct MapMachine {
    map: Arc<Map>,
    latest: Arc<LatestMap>,
    /// The version that this replica reports to the other members.
    version: u32,
    service_version: u32,
}

impl MapMachine {
    pub(crate) const fn new(map: Arc<Map>, latest: Arc<LatestMap>, version: u32) -> Self {
        Self {
            map,
            latest,
            version,
            service_version: 0,
        }
    }

    /// Publishes the service's version first, because new groups of the map begin at that version.
    fn publish(&self) {
        let published = &self.latest.service_version;
        if published.swap(self.service_version, Ordering::AcqRel) != self.service_version {
            self.latest.wake();
        }
        self.latest.publish(Published {
            map: self.map.clone(),
            is_own: true,
        });
    }

    /// Returns the epoch of the map in this replica. A map from another host may be newer.
    pub(crate) fn epoch(&self) -> u64 {
        self.map.epoch()
    }
}

impl StateMachine for MapMachine {
    type Command = Change;
    type Response = Result<(), Error>;
    type Snapshot = MapSnapshot;

    fn apply(&mut self, _: ApplyContext, change: Change) -> Self::Response {
        match change {
            Change::BeginAt(version) if self.map.epoch() == 0 && self.service_version == 0 => {
                self.service_version = version;
            }
            Change::Finalize(version) => self.service_version = self.service_version.max(version),
            _ => {}
        }
        Arc::make_mut(&mut self.map).apply(change)
    }

    /// Copies the map once per entry. Publishes it before any response is sent, so that a caller
    /// finds its change in the published map.
    fn apply_batch(
        &mut self,
        changes: impl Iterator<Item = Result<(ApplyContext, Change), Failure>>,
        reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        let responses = changes.map(|change| change.map(|(at, change)| self.apply(at, change)));
        let responses = responses.collect::<Result<Vec<_>, _>>()?;
        self.publish();
        responses.into_iter().for_each(reply);
        Ok(())
    }

    fn snapshot(&self) -> Self::Snapshot {
        MapSnapshot {
            map: Map::clone(&self.map),
            service_version: self.service_version,
        }
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let snapshot = MapSnapshot::read_from(from)?;
        self.map = Arc::new(snapshot.map);
        self.service_version = snapshot.service_version;
        self.latest.disown();
        self.publish();
        Ok(())
    }

    fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
        MapSnapshot::read_from(from).map(drop)
    }

    fn may_block(&self) -> bool {
        false
    }

    fn machine_version(&self) -> u32 {
        self.version
    }

    fn version_needed(change: &Change) -> u32 {
        change.version_needed()
    }

    fn version_agreed(&mut self, version: u32) {
        self.latest.version.fetch_max(version, Ordering::AcqRel);
        self.latest.wake();
    }
}
