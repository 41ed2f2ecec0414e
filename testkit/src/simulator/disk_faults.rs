//! Disk faults: I/O errors, full disks, corruption, damage to the last write, rollback to an older
//! copy, and replacement by an empty disk. A run loses at most a minority of the disks, because nothing is guaranteed beyond
//! that.

use std::time::Duration;

use quorate_consensus_api::{Engine, Membership, NodeId, StoreId, Time};
use quorate_node::AdminRequest;

use super::run::Checked;
use super::{SimEvent, Simulation, position};
use crate::Random;
use crate::checkers::require;
use crate::cluster::{DiskFault, MemberPosition};

/// The longest downtime after damage to a last write, in milliseconds. It leaves some nodes the time
/// to elect a leader without the others.
const DOWN_AFTER_DAMAGE_MAX_MS: u64 = 4000;

impl<E: Engine> Simulation<E> {
    /// Returns whether every initial member with an intact disk has recorded the disks of all other
    /// initial members. The bootstrap needs all initial members, so no disk may be lost earlier.
    pub(super) fn is_bootstrapped(&self) -> bool {
        // The bootstrap ends with a snapshot that records the disks.
        let has_bootstrapped = |member: &super::Member<E>| {
            has_disk_fault(member) || member.disk.outline().snapshot.is_some()
        };
        self.members
            .iter()
            .filter(|member| member.is_initial())
            .all(has_bootstrapped)
    }

    /// Returns whether the member may lose its disk without the cluster losing its majority of
    /// intact disks.
    fn may_lose(&self, at: MemberPosition) -> bool {
        let faulty_count = self
            .members
            .iter()
            .filter(|member| has_disk_fault(member))
            .count();
        let member = &self.members[at];
        member.running.is_some()
            && !has_disk_fault(member)
            && (faulty_count + 1) * 2 < self.members.len()
            && self.is_bootstrapped()
    }

    /// Makes one of the next operations of a disk fail.
    pub(super) fn disk_error(&mut self, at: MemberPosition, rng: &mut Random) {
        let usual = if rng.one_in(2) {
            DiskFault::Error
        } else {
            DiskFault::Full
        };
        let rare = [
            DiskFault::FailedRead,
            DiskFault::ShortWrite,
            DiskFault::StaysFull,
        ];
        let is_rare = rng.one_in(self.faults.rare_disk_error_one_in);
        let fault = if is_rare {
            rng.pick(&rare).copied().unwrap_or(usual)
        } else {
            usual
        };
        if self.members[at].disk.inject(fault, rng) {
            self.count(fault.name());
        }
    }

    /// Cuts the power of all nodes, and damages the last write of one disk, which its node may have
    /// acknowledged. Each other disk may have a torn write. Returns false if no disk qualifies.
    pub(super) fn damage_last_write(&mut self, rng: &mut Random) -> bool {
        // An entry that another disk lacks is the hardest case.
        let copies = |first| {
            let members = self.members.iter();
            members
                .filter(|it| it.disk.outline().last() >= first)
                .count()
        };
        let candidates = (0..self.members.len()).filter(|at| self.may_lose(*at));
        let victim = candidates
            .filter_map(|at| Some((copies(self.members[at].disk.last_append()?), at)))
            .min_by_key(|(copies, _)| (copies * 2 <= self.members.len(), *copies));
        let Some((_, victim)) = victim else {
            return false;
        };
        let down_max_us = self.faults.down_max_ms.max(DOWN_AFTER_DAMAGE_MAX_MS) * 1000;
        for at in 0..self.members.len() {
            self.crash(at, Duration::from_micros(rng.below(down_max_us)));
            if at != victim && rng.one_in(3) {
                self.members[at].disk.tear();
            }
        }
        if self.members[victim].disk.damage_last_write(rng.one_in(2)) {
            self.count("last writes damaged");
        }
        true
    }

    /// Acts as the operator of a cluster that has lost a disk for good: accepts the torn writes
    /// that hide no acknowledged entry.
    pub(super) fn accept_torn_writes(&mut self) {
        if self.members.iter().any(is_disk_lost) {
            for member in &mut self.members {
                if let Some(running) = &mut member.running
                    && !member.disk.lacks_acknowledged
                {
                    running.replica.forget_lost_tail();
                }
            }
        }
    }

    /// Checks that a start keeps the log behind a snapshot that the node took just before its crash.
    pub(super) fn check_retained_log(&mut self, at: MemberPosition) -> Checked {
        let member = &self.members[at];
        // A full disk of a degraded run gives up that log.
        let applies = member.disk.has_unrecorded_snapshot() && self.degraded_until.is_none();
        let Some(running) = member.running.as_ref().filter(|_| applies) else {
            return Ok(());
        };
        let before = member.disk.outline().compacted;
        let after = running.replica.compacted_index();
        require(after == before, "a crash drops no retained log", || {
            format!(
                "node {} has compacted up to {after}, not {before}",
                member.id
            )
        })?;
        self.count("starts before the log recorded a snapshot");
        Ok(())
    }

    /// Shuts a node down cleanly, and corrupts its disk before the restart.
    pub(super) fn damage(&mut self, at: MemberPosition, rng: &mut Random) {
        if !self.may_lose(at) {
            return;
        }
        let fault = [
            DiskFault::FlippedBit,
            DiskFault::ZeroedSector,
            DiskFault::RolledBack,
            DiskFault::RolledBack,
        ][rng.below(4) as usize];
        // A failed close leaves no end marker after the last batch. Without the marker, corruption
        // of that batch looks like a torn write.
        self.members[at].disk.cancel_faults();
        self.members[at].end();
        if self.members[at].disk.inject(fault, rng) {
            self.members[at].disk.damaged = Some(fault);
            self.count(if fault == DiskFault::RolledBack {
                fault.name()
            } else {
                "disks damaged"
            });
        }
        let how = format!("ends; on its disk: {}", fault.name());
        self.process_ended(at, "orderly ends", &how, Duration::from_millis(200));
    }

    /// Crashes a node, and replaces its disk by an empty disk. Peers reject the node's messages,
    /// and the node starts no election, until it is removed and added again. If the engine supports
    /// membership changes, either an operator or the node itself requests that.
    pub(super) fn wipe(&mut self, at: MemberPosition, rng: &mut Random) {
        if !self.may_lose(at) {
            return;
        }
        let member = &mut self.members[at];
        member.wiped = true;
        member.running = None;
        member.paused_until = Time::ZERO;
        member.disk.wipe(rng);
        self.checkers.wiped(&self.members[at], at);
        self.count(DiskFault::Wiped.name());
        let down = Duration::from_micros(rng.below(self.faults.down_max_ms * 1000 + 1000));
        self.process_ended(
            at,
            "crashes",
            "loses its disk; it has an empty one now",
            down,
        );
        let can_change_members = E::CAPABILITIES.membership_change;
        // A node with a substitute disk, or with `rejoin_if_empty`, rejoins without an operator.
        let member = &mut self.members[at];
        member.disk.is_substitute = can_change_members && down.as_micros().is_multiple_of(4);
        member.config.rejoin_if_empty = can_change_members && down.as_micros() % 4 == 2;
        if can_change_members && !member.rejoins() {
            let node = self.members[at].id;
            let wait = Duration::from_micros(rng.between(50_000, 2_000_000));
            self.queue.schedule_in(wait, SimEvent::Readmit { node });
        }
    }

    /// Acts as the operator who adds a wiped node again: reads the membership on a random member,
    /// and requests the next step.
    pub(super) fn readmit(&mut self, node: NodeId) -> Checked {
        if self.is_recovering() {
            return Ok(());
        }
        let wait = Duration::from_micros(self.rngs.operator.between(100_000, 1_000_000));
        let at = self.rngs.operator.below(self.members.len() as u64) as usize;
        let members = self.members[at]
            .engine()
            .map(Engine::membership)
            .filter(|_| self.members[at].id != node);
        let next = match (members, self.members[position(node)].store()) {
            (Some(members), Some(new_store)) => next_step(members, node, new_store),
            _ => ReadmitStep::Wait,
        };
        if let ReadmitStep::Done = next {
            self.count("wiped members added again");
            return Ok(());
        }
        self.queue.schedule_in(wait, SimEvent::Readmit { node });
        if let ReadmitStep::Request(admin_request) = next {
            self.send_admin_request(at, admin_request)
        } else {
            Ok(())
        }
    }
}

/// Returns whether the member's disk is lost, or lacks an acknowledged write.
fn has_disk_fault<E: Engine>(member: &super::Member<E>) -> bool {
    is_disk_lost(member) || member.disk.lacks_acknowledged
}

/// Returns whether the member is permanently down, or its disk was damaged or wiped.
fn is_disk_lost<E: Engine>(member: &super::Member<E>) -> bool {
    member.is_down_permanently || member.disk.damaged.is_some() || member.wiped
}

/// The operator's next step for a node that has lost its disk.
enum ReadmitStep {
    Request(AdminRequest),
    Wait,
    Done,
}

/// Returns the next step for `node`, whose disk now has the id `new_store`.
fn next_step(members: &Membership, node: NodeId, new_store: StoreId) -> ReadmitStep {
    match members.store(node) {
        Some(known) if known != new_store => ReadmitStep::Request(AdminRequest::Remove { node }),
        _ if !members.contains(node) => ReadmitStep::Request(AdminRequest::AddLearner {
            node,
            address: String::new(),
        }),
        None => ReadmitStep::Wait,
        Some(_) if members.learners().contains(&node) => {
            ReadmitStep::Request(AdminRequest::Promote { node })
        }
        Some(_) => ReadmitStep::Done,
    }
}

/// Returns the coverage mark for a storage that refuses to open after `fault`.
pub(super) const fn refused(fault: DiskFault) -> &'static str {
    match fault {
        DiskFault::RolledBack => "rolled back disks refused",
        _ => "damaged disks refused",
    }
}
