//! The applier's part in timers and in passing the members to the state machine.
//! [`control_entry`](crate::control_entry) has the formats.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::internal::{Map, Plain};
use quorate_consensus_api::{ApplyContext, Failure, Index, LogTime, Member, NodeId, wire};
use quorate_mutation::mutated;

use crate::applier::{AnyApplier, OpenTransaction, catch_panic};
use crate::control_entry::{Announcement, Labels, LabelsEncoding, PendingTimer};

/// The replicated state of timers and labels.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ControlState {
    /// The index of the last entry whose timer command was applied.
    last_fired: Index,
    /// The labels of the members that have announced themselves.
    pub(crate) labels: BTreeMap<NodeId, Labels>,
}

wire!(ControlState { last_fired, labels as Map<Plain, LabelsEncoding> });

impl AnyApplier {
    /// Returns the members with their labels as of the last applied entry, sorted by ID.
    pub fn members(&self) -> Vec<Member> {
        let member = |id| Member {
            id,
            is_voter: self.membership.is_voter(id),
            address: self.membership.address(id).map(str::to_owned),
            labels: self.control.labels.get(&id).cloned().unwrap_or_default(),
        };
        let mut members: Vec<Member> = self.membership.members().map(member).collect();
        members.sort_unstable_by_key(|member| member.id);
        members
    }

    /// Returns the state machine's earliest timer, unless a member is too old for it.
    pub fn next_timer(&self) -> Result<Option<PendingTimer>, Failure> {
        if !self.version_with_origin().has_cluster_ids() || self.is_ahead() {
            return Ok(None);
        }
        let timer = catch_panic(|| match &self.disk {
            Some(disk) => disk.database.next_timer(self.version.machine),
            None => self.machine.next_timer(self.version.machine),
        })?;
        Ok(timer.map(|(due, command)| PendingTimer {
            due,
            command,
            last_fired: self.control.last_fired,
            follows_firing: self.commands_end.index == self.control.last_fired,
        }))
    }

    /// Returns the announcement that `node` has to propose, if the log lacks its `labels` or the
    /// state machine lacks the members.
    pub fn announcement(
        &self,
        node: NodeId,
        labels: &Labels,
    ) -> Result<Option<Announcement>, Failure> {
        if !self.version_with_origin().has_cluster_ids() || !self.membership.contains(node) {
            return Ok(None);
        }
        let is_needed = match self.control.labels.get(&node) {
            Some(announced) => announced != labels,
            None => {
                !labels.is_empty()
                    || catch_panic(|| Ok(self.machine.wants_members(&self.members())))?
            }
        };
        Ok(is_needed.then(|| Announcement {
            membership: self.membership.clone(),
            labels: labels.clone(),
        }))
    }

    /// Returns whether the result of [`announcement`](Self::announcement) may have changed since
    /// the last call.
    pub const fn take_members_changed(&mut self) -> bool {
        std::mem::replace(&mut self.have_members_changed, false)
    }

    /// Applies the command of a timer that was due at `due` in the state after entry `seen`.
    /// Returns whether the command was applied.
    ///
    /// Retries and successive leaders may propose the same timer. The first of these entries
    /// changes the state after `seen`, so the others are skipped.
    pub(super) fn fire_timer(
        &mut self,
        at: ApplyContext,
        seen: Index,
        due: LogTime,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<bool, Failure> {
        let mut is_stale = seen < self.control.last_fired;
        is_stale &= !mutated("node/timer-fires-again");
        if is_stale || at.time < due || !self.version.has_cluster_ids() {
            return Ok(false);
        }
        self.control.last_fired = at.index;
        if self.is_persisted(at.index) {
            return Ok(true);
        }
        self.timers_fired += 1;
        if self.trace.is_some() {
            self.trace_command(at, command, transaction)?;
        } else {
            self.executor(transaction).execute_timer(at, command)?;
        }
        Ok(true)
    }

    /// Applies the announcement of `member`.
    pub(super) fn apply_announcement(
        &mut self,
        at: ApplyContext,
        member: NodeId,
        announcement: Announcement,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<(), Failure> {
        if self.membership.members().next().is_none() {
            self.membership = announcement.membership;
        }
        if !self.membership.contains(member)
            || self.control.labels.get(&member) == Some(&announcement.labels)
        {
            return Ok(());
        }
        self.control.labels.insert(member, announcement.labels);
        self.pass_members(at, transaction)
    }

    /// Drops the labels of removed members, and applies the command that passes the members to the
    /// state machine, if it has such a command.
    pub(super) fn pass_members(
        &mut self,
        at: ApplyContext,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<(), Failure> {
        self.control
            .labels
            .retain(|member, _| self.membership.contains(*member));
        self.have_members_changed = true;
        if self.is_persisted(at.index) {
            return Ok(());
        }
        let members = self.members();
        let version = self.version.machine;
        self.executor(transaction)
            .pass_members(at, &members, version)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use quorate_consensus_api::Wire;

    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn control_state_matches_golden_bytes() {
        let labels = Labels::from([("a".to_owned(), "bc".to_owned())]);
        let state = ControlState {
            last_fired: Index(5),
            labels: [(NodeId(2), labels)].into(),
        };
        let mut expected =
            hex("0500000000000000 01000000 0200000000000000 01000000 01000000 61 02000000 6263");
        let mut out = BytesMut::new();
        state.put(&mut out);
        assert_eq!(out, expected);
        assert_eq!(ControlState::take(&mut expected), Ok(state));
    }
}
