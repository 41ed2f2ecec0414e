//! The last phase of a [run that rolls back](super::Run::rolling_back): whole disks return to the
//! images that were taken during the fault phase.
//!
//! The other checkers assume that a disk keeps what it has synced, so they end before this phase.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Engine, Entry, Index};

use super::run::Checked;
use super::{Faults, Plan, SimEvent, Simulation};
use crate::Random;
use crate::checkers::require;
use crate::cluster::{DiskImage, Member, MemberPosition};

/// The length of each stage. It covers two elections, and the delay of a node's notes.
const STAGE: Duration = Duration::from_secs(6);
/// A downtime that outlasts the phase.
const UNTIL_STARTED: Duration = Duration::from_hours(1);

/// The images of all disks at one moment.
#[derive(Debug)]
pub(super) struct Images {
    /// The step from which the images are due.
    due_at: u64,
    /// The member that is rolled back alone, or is the only one that is not.
    chosen: MemberPosition,
    disks: Vec<DiskImage>,
}

impl Plan {
    /// Draws the plan of a [run that rolls back](super::Run::rolling_back), which keeps its members
    /// and their disks. Odd seeds take no snapshots.
    pub fn rolling_back(seed: u64) -> Self {
        let random = &mut Random::new(seed).stream("rollback plan", 0);
        let faults = Faults {
            change_every_ms: 0,
            disk_wipe_every_ms: 0,
            snapshot_every_entries: if seed.is_multiple_of(2) { 12 } else { 0 },
            ..Faults::draw(random)
        };
        Self {
            seed,
            steps: 2000,
            nodes: Some(random.choose([3, 3, 5])),
            faults: Some(faults),
        }
    }
}

impl<E: Engine> Simulation<E> {
    /// Adds the rollback to this run.
    pub(super) fn schedule_images(&mut self) {
        let mut random = Random::new(self.plan.seed).stream("images", 0);
        self.images = Some(Images {
            due_at: random.below(self.plan.steps.max(1)),
            chosen: random.below(self.members.len() as u64) as usize,
            disks: Vec::new(),
        });
    }

    pub(super) fn take_images_if_due(&mut self) {
        let is_due = |it: &Images| it.disks.is_empty() && it.due_at <= self.report.steps;
        if self.images.as_ref().is_some_and(is_due)
            && self.is_bootstrapped()
            && let Some(images) = &mut self.images
        {
            let disks = self.members.iter().map(|it| it.disk.take_image());
            images.disks = disks.collect::<Option<_>>().unwrap_or_default();
        }
    }

    /// Rolls disks back in a cluster that has converged, and still has its first members and disks.
    pub(super) fn check_rollback(&mut self) -> Checked {
        let is_unchanged = |it: &Member<E>| it.running.is_some() && it.is_initial() && !it.wiped;
        let is_possible = self.members.len() >= 3 && self.members.iter().all(is_unchanged);
        let images = self.images.take();
        let Some(images) = images.filter(|it| is_possible && !it.disks.is_empty()) else {
            return Ok(());
        };
        self.run_stage_with_requests()?;
        self.run_stage()?;
        self.checkers.end();
        (0..self.members.len()).for_each(|at| self.crash(at, UNTIL_STARTED));
        // Compacted entries are not compared.
        if self.faults.snapshot_every_entries == 0 {
            self.roll_back_all_others(images)
        } else {
            self.roll_back_one(images)
        }
    }

    /// Checks that the peers, which have restarted, still know the later state of one disk.
    fn roll_back_one(&mut self, mut images: Images) -> Checked {
        let at = images.chosen;
        let image = images.disks.swap_remove(at);
        self.members[at].disk.restore_image(image);
        self.run_without(at)?;
        self.start_and_connect(at)?;
        self.count("whole disks rolled back");
        require(
            self.members[at].is_down_permanently,
            "a node on an older image of its disk stops",
            || format!("node {} runs", self.members[at].id),
        )
    }

    /// Checks that the only member with the later entries keeps them. It has no notes of its peers,
    /// so only the entries themselves can reveal the rollback.
    fn roll_back_all_others(&mut self, images: Images) -> Checked {
        let at = images.chosen;
        for (other, image) in images.disks.into_iter().enumerate() {
            if other != at {
                self.members[other].disk.restore_image(image);
            }
        }
        self.members[at].disk.peer_states = Bytes::new();
        self.run_without(at)?;
        let watermark = self.members[at].disk.outline().watermark;
        let kept = entries_upto(&self.members[at], watermark);
        let has_replaced = |member: &Member<E>| {
            let commit = member.engine().map_or_default(|it| it.standing().commit);
            let entries = member.disk.image().entries();
            let mut kept = kept.iter().filter(|(index, _)| *index <= commit);
            kept.any(|(index, sum)| entries.get(index).is_some_and(|it| it.checksum != *sum))
        };
        if !self.members.iter().any(has_replaced) {
            return Ok(());
        }
        self.start_and_connect(at)?;
        self.count("committed entries replaced");
        let member = &self.members[at];
        require(
            member.is_down_permanently && entries_upto(member, watermark) == kept,
            "a node whose committed entries were replaced stops, and keeps them",
            || format!("node {} had committed entry {watermark}", member.id),
        )
    }

    /// Starts all members except `absent`, and lets them serve.
    fn run_without(&mut self, absent: MemberPosition) -> Checked {
        for at in (0..self.members.len()).filter(|at| *at != absent) {
            self.restart(self.members[at].id)?;
        }
        self.run_stage_with_requests()
    }

    fn start_and_connect(&mut self, at: MemberPosition) -> Checked {
        let node = self.members[at].id;
        self.restart(node)?;
        for other in (0..self.members.len()).filter(|other| *other != at) {
            self.reconnect(self.members[other].id, node)?;
        }
        self.run_stage_with_requests()?;
        self.run_stage()
    }

    fn run_stage_with_requests(&mut self) -> Checked {
        let request = SimEvent::ClientRequest { client: 0 };
        self.queue.schedule_in(Duration::ZERO, request);
        self.run_stage()?;
        self.queue
            .retain(|event| !matches!(event, SimEvent::ClientRequest { .. }));
        Ok(())
    }

    /// Runs for the length of a stage. Once the checkers have ended, a node may stop, and stays down.
    fn run_stage(&mut self) -> Checked {
        let until = self.queue.now() + STAGE;
        // Without any event, the clock would advance to the end of the downtimes.
        self.schedule_at(until, SimEvent::Heal);
        while self.queue.now() < until {
            let Err(violation) = self.step() else {
                continue;
            };
            let has_stopped = |it: &Member<E>| {
                let running = it.running.as_ref();
                running.is_some_and(|it| it.replica.stopped().is_some())
            };
            let stopped = self.members.iter().position(has_stopped);
            let at = stopped
                .filter(|_| self.checkers.have_ended())
                .ok_or(violation)?;
            self.members[at].end();
            self.members[at].is_down_permanently = true;
            self.process_ended(at, "orderly ends", "stops", UNTIL_STARTED);
        }
        Ok(())
    }
}

/// Returns the index and the checksum of each durable entry of `member` up to `last`.
fn entries_upto<E: Engine>(member: &Member<E>, last: Index) -> Vec<(Index, u32)> {
    let entries = member.disk.image().entries().range(..=last);
    let summary = |(index, entry): (&Index, &Entry)| (*index, entry.checksum);
    entries.map(summary).collect()
}
