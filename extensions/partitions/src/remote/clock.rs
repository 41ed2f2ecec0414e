//! [`ClusterClock`]: a remote client's clock, which takes its wall-clock time from the hosts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use quorate_consensus_api::{Clock, LogTime, NodeId, Time, Timer, WallInterval};
use quorate_lock::lock;

use crate::map::Map;

/// The client's monotonic clock, with the median of the hosts' wall clocks. A wrong wall clock on
/// the client or on a minority of the hosts has no effect.
///
/// A local clock with an error bound is used unchanged, because a reading from a host has no bound.
pub(crate) struct ClusterClock {
    local: Arc<dyn Clock>,
    /// Each host's wall clock minus the local monotonic clock, in milliseconds.
    offsets_ms: Mutex<BTreeMap<NodeId, i64>>,
    /// The median of `offsets_ms`.
    offset_ms: AtomicI64,
}

impl ClusterClock {
    pub(crate) fn new(local: Arc<dyn Clock>) -> Self {
        Self {
            local,
            offsets_ms: Mutex::default(),
            offset_ms: AtomicI64::new(0),
        }
    }

    /// Records the wall clock of `host`, and forgets the hosts that `map` no longer has.
    pub(crate) fn record(&self, host: NodeId, wall: LogTime, map: &Map) {
        let mut offsets = lock(&self.offsets_ms);
        offsets.retain(|known, _| map.hosts().any(|member| member == *known));
        offsets.insert(
            host,
            i64::try_from(wall.0)
                .unwrap_or(i64::MAX)
                .saturating_sub(self.monotonic_ms()),
        );
        let mut sorted: Vec<i64> = offsets.values().copied().collect();
        sorted.sort_unstable();
        // Of two middle values the lower is used: a partition corrects a time that is behind, but
        // rejects a time that is ahead.
        self.offset_ms
            .store(sorted[(sorted.len() - 1) / 2], Ordering::Relaxed);
    }

    fn monotonic_ms(&self) -> i64 {
        self.local.now().since(Time::ZERO).as_millis() as i64
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> Time {
        self.local.now()
    }

    fn wall(&self) -> LogTime {
        if self.local.wall_bound().is_some() {
            return self.local.wall();
        }
        let wall = self
            .monotonic_ms()
            .saturating_add(self.offset_ms.load(Ordering::Relaxed));
        LogTime(wall.try_into().unwrap_or(0))
    }

    fn wall_bound(&self) -> Option<WallInterval> {
        self.local.wall_bound()
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.local.timer()
    }
}
