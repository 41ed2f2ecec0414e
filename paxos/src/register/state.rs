//! [`State`]: the contents of a register, and the [`Change`]s that can be applied to it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{Membership, MessageError, NodeId, Wire, wire};

/// The idempotency key of a change. The client draws it at random, reuses it for retries, and never
/// uses it for another change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ChangeId(pub u128);

/// The contents of a register.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct State {
    /// Number of changes that took effect. Zero for a register that was never written.
    pub version: u64,
    /// The value; `None` before the first write and after a deletion.
    pub value: Option<Bytes>,
    /// The newest changes that took effect, and the newest change of each member, oldest first.
    /// Used to deduplicate retries.
    recent: Vec<RecentChange>,
}

/// A change that took effect.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct RecentChange {
    id: ChangeId,
    /// The version that the change produced.
    version: u64,
    /// The member that proposed the change.
    by: NodeId,
}

/// Number of later changes after which a retry may no longer be recognised. The member that
/// proposed a change still recognises a retry until that member proposes another change.
pub const RECENT_CHANGES_MAX: usize = 16;

/// The outcome of a retried change is unknown, because the change that produced its target version
/// is no longer recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Forgotten;

/// An operation on a register (Rystsov 2018, "CASPaxos", section 2.2).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Change {
    /// Reads the register without changing it.
    Read,
    /// Writes the value if the register was never written. This implements a write-once register.
    Init(Bytes),
    /// Writes the value.
    Put(Bytes),
    /// Writes the value if the register has the expected version.
    CompareAndSet {
        /// The expected version. Zero means that the register was never written.
        version: u64,
        /// The value to write.
        value: Bytes,
    },
    /// Removes the value. The version is not reset.
    Delete,
}

impl Change {
    /// Returns the version that this change produces if it succeeds, or `None` if the change does
    /// not determine the version.
    const fn target_version(&self) -> Option<u64> {
        match self {
            Self::Init(_) => Some(1),
            Self::CompareAndSet { version, .. } => version.checked_add(1),
            Self::Read | Self::Put(_) | Self::Delete => None,
        }
    }

    /// Returns the value that this change writes if it succeeds.
    const fn written_value(&self) -> Option<&Bytes> {
        match self {
            Self::Init(value) | Self::Put(value) | Self::CompareAndSet { value, .. } => Some(value),
            Self::Read | Self::Delete => None,
        }
    }
}

/// The response to a [`Change`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Answer {
    /// True if the change took effect, now or in an earlier attempt under the same [`ChangeId`].
    /// Always false for a read.
    pub changed: bool,
    /// The version that the change produced, or the current version if the change did not take
    /// effect.
    pub version: u64,
    /// The current value.
    pub value: Option<Bytes>,
}

impl State {
    /// Applies a change that member `by` proposes, and returns the new state and the response. A
    /// change that already took effect is not applied again. Fails if the change is a retry
    /// (`is_retry`) whose first outcome is no longer recorded.
    pub(super) fn apply(
        mut self,
        change: &Change,
        id: ChangeId,
        is_retry: bool,
        by: NodeId,
    ) -> Result<(Self, Answer), Forgotten> {
        if let Some(known) = self.recent.iter().find(|known| known.id == id) {
            let answer = Answer {
                changed: true,
                version: known.version,
                value: self.value.clone(),
            };
            return Ok((self, answer));
        }
        if is_retry
            && change
                .target_version()
                .is_some_and(|version| self.has_forgotten(version))
        {
            return Err(Forgotten);
        }
        let changed = match change {
            Change::Read => false,
            Change::Init(_) => self.version == 0,
            Change::Put(_) => true,
            Change::CompareAndSet { version, .. } => self.version == *version,
            Change::Delete => self.value.is_some(),
        };
        if changed {
            self.value = change.written_value().cloned();
            self.version += 1;
            self.remember(RecentChange {
                id,
                version: self.version,
                by,
            });
        }
        let answer = Answer {
            changed,
            version: self.version,
            value: self.value.clone(),
        };
        Ok((self, answer))
    }

    /// Records a change for deduplication. A member executes the changes of a register one at a
    /// time. So keeping each member's newest change is enough for a member to recognise its own
    /// change after another member has finished it.
    fn remember(&mut self, change: RecentChange) {
        self.recent.push(change);
        if self.recent.len() > RECENT_CHANGES_MAX {
            let has_newer_by_same_member = |at: usize| {
                self.recent[at + 1..]
                    .iter()
                    .any(|newer| newer.by == self.recent[at].by)
            };
            if let Some(at) = (0..self.recent.len()).find(|at| has_newer_by_same_member(*at)) {
                self.recent.remove(at);
            }
        }
    }

    /// Returns true if `version` existed, but the change that produced it is no longer recorded.
    fn has_forgotten(&self, version: u64) -> bool {
        version <= self.version && self.recent.iter().all(|known| known.version != version)
    }
}

wire!(ChangeId { 0 });
wire!(RecentChange { id, version, by });

impl Wire for State {
    fn put(&self, out: &mut BytesMut) {
        self.version.put(out);
        self.value.put(out);
        out.put_u16_le(self.recent.len() as u16);
        self.recent.iter().for_each(|change| change.put(out));
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let version = u64::take(from)?;
        let value = Wire::take(from)?;
        let count = usize::from(from.try_get_u16_le()?);
        if count > RECENT_CHANGES_MAX + Membership::MEMBERS_MAX {
            return Err(MessageError(
                "the register state lists too many recent changes",
            ));
        }
        let recent = (0..count)
            .map(|_| RecentChange::take(from))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            version,
            value,
            recent,
        })
    }
}
