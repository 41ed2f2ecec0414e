//! [`Quotas`]: the limit on the size of the state, and the alarm that a write beyond the limit
//! raises.

use std::collections::BTreeMap;

use quorate::NodeId;
use serde::{Deserialize, Serialize};

use crate::state::Alarm;

/// The members' limits on the size of the state, in bytes.
///
/// Each member publishes its own quota in the log, and the lowest quota applies. Writes are checked
/// when they are applied, so all members reject the same writes whatever their flags, and writes in
/// flight cannot overshoot.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Quotas {
    by_member: BTreeMap<NodeId, u64>,
    /// Whether a write has found the state full, and the state has not shrunk to
    /// [`low_water_bytes`] since.
    is_exceeded: bool,
}

/// Returns the size at which the alarm clears. The distance from the quota keeps the alarm from
/// flapping.
pub(crate) const fn low_water_bytes(quota_bytes: u64) -> u64 {
    quota_bytes - quota_bytes / 10
}

impl Quotas {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_member.is_empty()
    }

    /// Returns the quota that `member` has published.
    pub(crate) fn of(&self, member: NodeId) -> Option<u64> {
        self.by_member.get(&member).copied()
    }

    /// Returns the members that have published a quota.
    pub(crate) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.by_member.keys().copied()
    }

    /// Returns the quota that applies, and the member that has published it.
    pub(crate) fn lowest(&self) -> Option<(u64, NodeId)> {
        self.by_member
            .iter()
            .map(|(member, bytes)| (*bytes, *member))
            .min()
    }

    /// Returns the NOSPACE alarm, while it is raised. It names the member with the lowest quota.
    pub(crate) fn alarm(&self) -> Option<Alarm> {
        if !self.is_exceeded {
            return None;
        }
        let (_, member) = self.lowest()?;
        Some(Alarm {
            member: member.0,
            kind: Alarm::NO_SPACE,
        })
    }

    /// Sets or removes the quota of `member`. Clears the alarm if the quota that applies has risen.
    pub(super) fn set(&mut self, member: NodeId, bytes: Option<u64>) {
        let before = self.lowest_bytes();
        match bytes {
            Some(bytes) => self.by_member.insert(member, bytes),
            None => self.by_member.remove(&member),
        };
        self.is_exceeded &= self.lowest_bytes() <= before;
    }

    /// Returns true if a state of `size_bytes` accepts a write of `added_bytes`. Otherwise raises
    /// the alarm, if the state is nearly full.
    pub(super) fn admit(&mut self, size_bytes: u64, added_bytes: u64) -> bool {
        let quota_bytes = self.lowest_bytes();
        let fits = size_bytes.saturating_add(added_bytes) <= quota_bytes;
        self.is_exceeded |= !fits && size_bytes > low_water_bytes(quota_bytes);
        fits && !self.is_exceeded
    }

    /// Clears the alarm if a state of `size_bytes` has room again.
    pub(super) fn clear_if_room(&mut self, size_bytes: u64) {
        self.is_exceeded = self.is_exceeded && size_bytes > low_water_bytes(self.lowest_bytes());
    }

    /// Clears the alarm if it equals `alarm`. The next write that does not fit raises it again.
    pub(super) fn disarm(&mut self, alarm: Alarm) {
        self.is_exceeded &= self.alarm() != Some(alarm);
    }

    fn lowest_bytes(&self) -> u64 {
        self.lowest().map_or(u64::MAX, |(bytes, _)| bytes)
    }
}
