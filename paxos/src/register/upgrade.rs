//! Upgrade: a member learns whether another member may still run release 0.1.3, whose secret
//! encrypts nothing.
//!
//! A journal of that release begins an upgrade, which ends once all other members have reported a
//! later [`Release`]. The hard state records the end. An empty disk takes its cluster for new,
//! unless a member reports otherwise before the disk is first written.

use bytes::Bytes;
use quorate_consensus_api::{Effects, NodeId, StoreId};

use super::admission::Stage;
use super::{Body, Message, Registers};

/// What a member reports of its release, beside the messages that [carry](Self::is_sent_with) it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Release {
    /// The member runs release 0.1.3.
    Last,
    /// The member runs a later release, and other members may run 0.1.3.
    Upgrading,
    /// The member runs a later release, and knows of no member that runs 0.1.3.
    Current,
}

impl Release {
    /// Returns whether a message with `body` carries the release of its sender.
    pub const fn is_sent_with(body: &Body) -> bool {
        matches!(
            body,
            Body::Introduce | Body::New { .. } | Body::KnownBy { .. }
        )
    }
}

impl Registers {
    /// Returns what this member reports. It accepts members of release 0.1.3 only while it is
    /// [`Upgrading`](Release::Upgrading).
    pub const fn release(&self) -> Release {
        match self.admission.upgraded {
            Some(_) => Release::Upgrading,
            None => Release::Current,
        }
    }

    /// Marks a disk without an id, whose admission writes nothing, so that a restart does not take
    /// its journal for one of release 0.1.3. Call it before any other input.
    pub fn mark_release(&self, effects: &mut Effects<Message>) {
        if self.admission.store == StoreId::default() && self.release() == Release::Current {
            self.write_stage(effects);
        }
    }

    /// Exchanges releases with `member`, which has connected. A disk that cannot vote yet has its
    /// own exchange in progress.
    pub fn member_connected(&self, member: NodeId, effects: &mut Effects<Message>) {
        if self.admission.can_vote() && self.membership.is_voter(member) {
            self.send(member, Bytes::new(), Body::Introduce, effects);
        }
    }

    /// Discards the report of an unreachable member, which may restart with another release.
    pub fn member_unreachable(&mut self, member: NodeId) {
        if let Some(upgraded) = &mut self.admission.upgraded {
            upgraded.remove(&member);
        }
    }

    /// Records the release of member `from`. Call it before you pass the message that carries it.
    pub fn record_release(
        &mut self,
        from: NodeId,
        release: Release,
        effects: &mut Effects<Message>,
    ) {
        if !self.membership.is_voter(from) {
            return;
        }
        let is_empty = matches!(self.admission.stage, Stage::Discovering(_));
        if is_empty && release != Release::Current {
            self.admission.upgraded.get_or_insert_default();
        }
        let Some(mut upgraded) = self.admission.upgraded.take() else {
            return;
        };
        if release == Release::Last {
            upgraded.remove(&from);
        } else {
            upgraded.insert(from);
        }
        if !self.others().all(|member| upgraded.contains(&member)) {
            self.admission.upgraded = Some(upgraded);
        } else if !is_empty {
            self.write_stage(effects);
        }
    }
}
