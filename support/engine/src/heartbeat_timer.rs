//! [`HeartbeatTimer`]: decides when a leader sends heartbeats.

use std::hash::{Hash, Hasher};

use quorate_consensus_api::{Index, Time, Timing};

/// The timer of a leader's periodic heartbeats.
///
/// An entry that a peer acknowledges does the work of a heartbeat: it restarts the peer's election
/// timer, and its acknowledgement counts for check-quorum. So once every peer has acknowledged an
/// entry, the heartbeats are due one interval after the leader appended that entry. An entry that
/// is lost, or that waits for a slow link or disk, postpones nothing. The peers share one timer, so
/// that an idle leader wakes once in each interval.
///
/// Heartbeat responses also carry facts that acknowledgements lack, such as a priority. Heartbeats
/// are therefore never more than the minimum election timeout apart.
#[derive(Clone, Debug)]
pub struct HeartbeatTimer {
    due: Time,
    /// The time of the last periodic heartbeats.
    sent_at: Time,
    /// The first entry since the timer was last set. Under load, the newest entry is always in
    /// flight, so the timer cannot wait for that entry.
    awaited: Option<Appended>,
}

/// The index of an entry, and the time at which the leader appended the entry.
#[derive(Clone, Copy, Debug)]
struct Appended {
    index: Index,
    at: Time,
}

impl HeartbeatTimer {
    /// Creates a timer whose first heartbeats are due at `now`.
    pub const fn new(now: Time) -> Self {
        Self {
            due: now,
            sent_at: now,
            awaited: None,
        }
    }

    /// Returns the time at which the next heartbeats are due.
    pub const fn due(&self) -> Time {
        self.due
    }

    /// Records that the leader sends its periodic heartbeats at `now`.
    pub fn restart(&mut self, now: Time, timing: &Timing) {
        self.due = now + timing.heartbeat;
        self.sent_at = now;
        self.awaited = None;
    }

    /// Records that the leader appends the entry `index` at `now`.
    #[inline]
    pub fn record_append(&mut self, index: Index, now: Time) {
        self.awaited.get_or_insert(Appended { index, at: now });
    }

    /// Postpones the heartbeats if `replaces_heartbeats` returns `true` for the index of the
    /// awaited entry. That requires at least the acknowledgements of all peers.
    #[inline]
    pub fn postpone_if(
        &mut self,
        timing: &Timing,
        replaces_heartbeats: impl FnOnce(Index) -> bool,
    ) {
        let acknowledged = self
            .awaited
            .take_if(|entry| replaces_heartbeats(entry.index));
        if let Some(entry) = acknowledged {
            let latest = self.sent_at + timing.election_timeout_min;
            self.due = latest.min(entry.at + timing.heartbeat);
        }
    }
}

/// Hashes nothing: states that differ only in their timers are the same protocol state.
impl Hash for HeartbeatTimer {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
