//! Handles the events of a node, and executes the outputs of its replica. This module takes the
//! place of the node's driver.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_consensus_api::{
    Engine, EngineStatus, Failure, Incompatibility, Index, NodeId, Op, Role, StorageError, Time,
};
use quorate_node::low_level::{
    Action, ApplyWork, Chunk, ChunkRead, ChunkWrite, LoadPurpose, Outputs, Reply,
};

use super::run::Checked;
use super::{NodeEvent, SimEvent, Simulation, Violation, placement, position};
use crate::cluster::{
    IN_SESSION, KEYS, MemberPosition, OpId, OperationResult as Outcome, Running, fingerprint,
    split_snapshot,
};
use crate::kernel::coverage::hit;
use crate::kernel::delay::Resolution;
use crate::recording::{Event, Kind};

/// Time after which a deferred commit index is sent.
const FLUSH_DELAY: RangeInclusive<Duration> = Duration::from_micros(1)..=Duration::from_millis(1);

/// Time that saving a snapshot takes.
const SNAPSHOT_TIME: RangeInclusive<Duration> =
    Duration::from_micros(100)..=Duration::from_millis(50);

/// Maximum downtime of a node that is upgraded.
const UPGRADE_TIME_MAX: Duration = Duration::from_secs(1);

/// Interval at which a log retries a write while its disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_millis(50);
/// The cause of the failure of a snapshot or an export that does not fit on the disk.
const NO_ROOM: &str = "no room for a copy of the state";

impl<E: Engine> Simulation<E> {
    pub(super) fn handle_node_event(
        &mut self,
        node: NodeId,
        incarnation: u64,
        what: NodeEvent,
    ) -> Checked {
        let now = self.queue.now();
        let at = position(node);
        let member = &mut self.members[at];
        if member.incarnation != incarnation {
            return Ok(());
        }
        let local = member.local(now);
        let lacks_room = matches!(&what, NodeEvent::SnapshotKept { bytes, .. }
            if !member.has_room_for(bytes.len() as u64 + member.limits.snapshot_bytes));
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        match what {
            NodeEvent::Wake => running.wake_at = Time::MAX,
            NodeEvent::Flush => {}
            NodeEvent::Written => match member.disk.finish() {
                Ok(Some(seq)) => {
                    self.journal
                        .record(|| Event::when(now, Kind::Durable).on(node).numbered(seq.0));
                    running.replica.durable(local, seq);
                    self.checkers.written(&self.members, at)?;
                }
                // The disk is full: the log retries a little later.
                Ok(None) if member.disk.in_flight() > 0 => {
                    self.schedule_for_node(at, FULL_DISK_RETRY, NodeEvent::Written);
                }
                Ok(None) => {}
                Err(error) => {
                    self.disk_failed(at, &error);
                    return Ok(());
                }
            },
            NodeEvent::Apply => return self.apply_when_due(at),
            NodeEvent::Load(load) => {
                let entries = match member.disk.read(load.range.clone(), load.bytes_max) {
                    Ok(entries) => entries,
                    Err(error) => {
                        self.disk_failed(at, &error);
                        return Ok(());
                    }
                };
                running.replica.loaded(local, &load, Ok(entries));
                match load.purpose {
                    LoadPurpose::Apply => self.count("entries reloaded to apply"),
                    LoadPurpose::Peer(_) => self.count("entries reloaded for a peer"),
                    LoadPurpose::Checksums(_) | LoadPurpose::Comparison(_) => {}
                }
            }
            NodeEvent::ReadChunk(read) => self.read_chunk(at, &read),
            NodeEvent::WriteChunk(write) => return self.write_chunk(at, write),
            NodeEvent::SnapshotKept { .. } if lacks_room => {
                running.replica.snapshot_taken(local, Err(NO_ROOM.into()));
                self.count("snapshots without disk space");
            }
            NodeEvent::SnapshotKept { mark, bytes } => {
                if let Err(error) = member.disk.store_snapshot(mark.clone(), bytes) {
                    self.disk_failed(at, &error);
                    return Ok(());
                }
                member.disk.own_snapshot = mark.index;
                self.journal.snapshot(now, node, mark.index, "taken");
                let is_early = running.replica.is_snapshot_early();
                running.replica.snapshot_taken(local, Ok(mark));
                self.count("snapshots taken");
                if is_early {
                    self.count("snapshots staggered");
                }
            }
        }
        self.advance_replica(at)
    }

    /// Stops a node whose disk has returned an error.
    fn disk_failed(&mut self, at: MemberPosition, error: &StorageError) {
        let cause = error.to_string();
        if let Some(running) = &mut self.members[at].running {
            running.replica.stop(cause.clone());
        }
        self.stopped_by_disk(at, &cause);
    }

    fn read_chunk(&mut self, at: MemberPosition, read: &ChunkRead) {
        let ChunkRead {
            to,
            index,
            offset,
            bytes_max,
        } = *read;
        let is_refused = index.is_none() && self.refuse_export(at, to);
        let received = self.received_bytes(position(to), self.members[at].id, index);
        if received.is_some_and(|received| received < offset) {
            self.count("snapshot chunks pipelined");
        }
        let member = &mut self.members[at];
        let local = member.local(self.queue.now());
        let Some(running) = &mut member.running else {
            return;
        };
        if is_refused {
            return running.replica.chunk_read(local, to, Err(NO_ROOM.into()));
        }
        // A degraded run keeps the snapshot of a transfer open, as a driver does. In other runs, a
        // newer snapshot makes the read fail.
        if index.is_none() || self.degraded_until.is_none() {
            let newest = member.disk.snapshot().cloned();
            running.sending.extend(newest.map(|newest| (to, newest)));
        }
        let found = running
            .sending
            .get(&to)
            .filter(|(mark, _)| index.is_none_or(|it| it == mark.index));
        let chunk = found.map(|(mark, bytes)| {
            let upto = bytes
                .len()
                .min(offset as usize + CHUNK_BYTES.min(bytes_max));
            Chunk {
                mark: mark.clone(),
                total: bytes.len() as u64,
                offset,
                bytes: bytes.slice(offset as usize..upto),
            }
        });
        running.replica.chunk_read(
            local,
            to,
            chunk.ok_or_else(|| "a newer snapshot has replaced it".to_owned()),
        );
    }

    /// Returns the bytes that the member at `at` has of the unfinished snapshot `index` of `from`.
    fn received_bytes(
        &self,
        at: MemberPosition,
        from: NodeId,
        index: Option<Index>,
    ) -> Option<u64> {
        let running = self.members.get(at)?.running.as_ref()?;
        let (mark, received) = running.receiving.get(&from)?;
        (Some(mark.index) == index && !received.is_empty()).then_some(received.len() as u64)
    }

    fn write_chunk(
        &mut self,
        at: MemberPosition,
        ChunkWrite { from, chunk, .. }: ChunkWrite,
    ) -> Checked {
        if !self.members[at].has_room_for(chunk.total + self.members[at].limits.snapshot_bytes) {
            self.count("snapshots refused for lack of disk space");
            return Ok(());
        }
        let received = self.received_bytes(at, from, Some(chunk.mark.index));
        if received.is_some_and(|received| received < chunk.offset) {
            self.count("snapshot chunks after a gap");
        }
        let now = self.queue.now();
        let member = &mut self.members[at];
        let local = member.local(now);
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        let Chunk {
            mark,
            total,
            offset,
            bytes,
        } = chunk;
        let (received_mark, mut received) = running.receiving.remove(&from).unwrap_or_default();
        if received_mark != mark {
            received = Vec::new();
        }
        if received.len() as u64 == offset {
            received.extend_from_slice(&bytes);
        }
        let received_bytes = received.len() as u64;
        if received_bytes >= total {
            if let Err(error) = member.disk.store_snapshot(mark.clone(), received.into()) {
                self.disk_failed(at, &error);
                return Ok(());
            }
            self.journal
                .snapshot(now, member.id, mark.index, "received");
            running.replica.snapshot_received(local, from, mark, total);
            self.count("snapshots received");
            let sender = self.members[position(from)]
                .engine()
                .map(|engine| engine.standing().role);
            if sender == Some(Role::Follower) {
                self.count("snapshots received from a follower");
            }
        } else {
            let index = mark.index;
            running.receiving.insert(from, (mark, received));
            running.replica.chunk_written(from, index, received_bytes);
        }
        self.advance_replica(at)
    }

    /// Executes the next item in the node's apply queue.
    pub(super) fn apply(&mut self, at: MemberPosition) -> Checked {
        let now = self.queue.now();
        let member = &mut self.members[at];
        let local = member.local(now);
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        match running.apply.pop_front() {
            Some(ApplyWork::Entry { entry, mut tickets })
                if entry.index > running.applier.applied() =>
            {
                let mut answers = Vec::new();
                let mut replies = Vec::new();
                let applied = running.applier.apply(&entry, |reply| {
                    match (tickets.next().flatten(), reply) {
                        (Some(id), Reply::Answer(answer)) => answers.push((id, answer)),
                        (Some(id), Reply::Session(reply)) => replies.push((id, reply)),
                        (None, _) => {}
                    }
                });
                if let Err(Failure(cause)) = applied {
                    return self.machine_failed(at, "apply never fails", cause);
                }
                let digest = running.applier.machine().digest;
                running.replica.applied(entry.index);
                let index = entry.index.0;
                self.journal.record(|| {
                    Event::when(now, Kind::Apply)
                        .on(member.id)
                        .about(index, index)
                });
                self.checkers.applied(&self.members, at, &entry, digest)?;
                if !self.members[at].holds(entry.index, fingerprint(&entry)) {
                    self.count("entries applied ahead of the disk");
                }
                self.apply_workload(at, &entry);
                for (op, answer) in answers {
                    self.checkers.acknowledged(
                        &self.members,
                        Index(answer.0),
                        fingerprint(&entry),
                    )?;
                    self.history.end(op, now, Outcome::Wrote(answer));
                    self.journal.response(now, self.members[at].id, op, || {
                        format!("written, as entry {}", answer.0)
                    });
                    self.count("writes answered");
                    self.answer_workload(op);
                }
                for (id, reply) in replies {
                    self.replied(id, reply)?;
                }
            }
            Some(ApplyWork::Restore(mark)) => {
                let snapshot = member
                    .disk
                    .snapshot()
                    .filter(|(newest, _)| newest.index >= mark.index)
                    .cloned();
                let missing = || Violation {
                    property: "snapshots are kept",
                    what: format!("{mark:?} is gone"),
                };
                let (mark, bytes) = snapshot.ok_or_else(missing)?;
                let (mut node_part, _) = split_snapshot(&bytes, self.workload.is_some());
                let restored = running.applier.restore(mark.clone(), &mut node_part);
                if let Err(Failure(cause)) = restored {
                    return self.machine_failed(at, "snapshots restore", cause);
                }
                let digest = running.applier.machine().digest;
                running.replica.applied(mark.index);
                // Like the node's worker, restore no snapshot twice.
                running.apply.retain(
                    |work| !matches!(work, ApplyWork::Restore(next) if next.index <= mark.index),
                );
                self.journal
                    .snapshot(now, member.id, mark.index, "restored");
                running
                    .replica
                    .version_agreed(running.applier.cluster_version());
                running
                    .replica
                    .log_time_passes(local, running.applier.log_time());
                self.checkers.restored(&mark, digest)?;
                self.restore_workload(at, &bytes);
                self.count("snapshots restored");
            }
            Some(ApplyWork::Snapshot) => {
                let (mark, bytes) = self.snapshot(at)?;
                let wait = Resolution::Micros.uniform(&mut self.rngs.apply, &SNAPSHOT_TIME);
                let limits = &mut self.members[at].limits;
                limits.has_slow_snapshot = !limits.snapshot_time.is_zero();
                let wait = wait + limits.snapshot_time;
                self.schedule_for_node(at, wait, NodeEvent::SnapshotKept { mark, bytes });
            }
            Some(ApplyWork::Bootstrapped(members)) => running
                .applier
                .bootstrapped(members)
                .expect("no simulated log is restored"),
            Some(ApplyWork::Entry { .. }) | None => {}
        }
        self.advance_replica(at)
    }

    /// Handles a failure of the state machine. The failure is a violation, unless the cluster
    /// agreed on a later version while the node was not a member. In that case the node is upgraded
    /// and restarted.
    fn machine_failed(
        &mut self,
        at: MemberPosition,
        property: &'static str,
        what: String,
    ) -> Checked {
        let running = self.members[at].running.as_ref();
        if !matches!(
            running.and_then(|running| running.applier.erased().incompatibility()),
            Some(Incompatibility::OldStateMachine { .. })
        ) {
            return Err(Violation { property, what });
        }
        self.members[at].end();
        let down = Resolution::Micros.below(&mut self.rngs.crash, UPGRADE_TIME_MAX);
        self.process_ended(
            at,
            "nodes too old for their cluster",
            &format!("stops: {what}"),
            down,
        );
        Ok(())
    }

    fn read(&mut self, at: MemberPosition, ops: Vec<OpId>) {
        let now = self.queue.now();
        let Some(running) = &mut self.members[at].running else {
            return;
        };
        let ledger = running.applier.machine();
        let engine = running.replica.engine();
        let node = running.replica.identity().node;
        let is_sole_quorum = engine.membership().quorum_holds(|voter| voter == node);
        let seen = ledger.applied.len() as u64;
        for &op in &ops {
            let value = ledger.latest.get(&(op % KEYS)).copied();
            let mark = self.history.end_read(op, now, seen, value, is_sole_quorum);
            self.journal.response(now, node, op, || {
                format!("read {value:?}, after {seen} commands")
            });
            hit(&mut self.report.counts, mark);
        }
        ops.into_iter().for_each(|op| self.answer_workload(op));
    }

    /// Advances a replica, runs the checkers, and executes the replica's outputs.
    pub(super) fn advance_replica(&mut self, at: MemberPosition) -> Checked {
        self.report_limits(at);
        let now = self.queue.now();
        let member = &mut self.members[at];
        let id = member.id;
        let local = member.local(now);
        let wall = member.wall(now);
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        running
            .replica
            .defer_commit_notice(self.rngs.flush.one_in(2));
        running.replica.advance(local, wall);
        let flush = running.replica.has_unsent_commit();
        if let Some(cause) = running.replica.stopped() {
            return Err(Violation {
                property: "no node stops",
                what: format!("node {id}: {cause}"),
            });
        }
        let out = std::mem::take(running.replica.outputs());
        let deadline = running.replica.deadline();
        let status = running.replica.standing();
        let before = std::mem::replace(&mut running.status, status);
        let tick_at = running.replica.engine().deadline();
        let earlier_tick_at = std::mem::replace(&mut running.tick_at, tick_at);
        let stays_leader = before.role == Role::Leader && status.role == Role::Leader;
        if stays_leader && local < earlier_tick_at && earlier_tick_at < tick_at {
            hit(&mut self.report.counts, "heartbeats postponed");
        }
        let moved = running
            .replica
            .leader_placement()
            .and_then(|placement| placement.last_move);
        if let Some(moved) =
            moved.filter(|moved| moved.to == id && moved.generation > self.last_move)
        {
            self.last_move = moved.generation;
            hit(&mut self.report.counts, placement::mark(moved.reason));
        }
        let is_rejected = |it: &Running<E>| {
            it.replica
                .refused_stores()
                .iter()
                .any(|refusal| refusal.node == id)
        };
        if member.wiped && !member.refused && is_rejected(running) {
            member.refused = true;
            hit(&mut self.report.counts, "wiped disks refused");
        }
        if !member.disk.votes_again && member.votes_again() {
            member.disk.votes_again = true;
            let mark = if member.disk.is_substitute {
                "quarantined members readmitted"
            } else {
                "empty members readmitted"
            };
            self.count(mark);
        }
        self.observe_status(at, before, status);
        self.checkers
            .stepped(now, &self.members, at, before, &mut self.report.checks)?;
        let odds = if self.is_recovering() {
            0
        } else {
            self.faults.crash_in_step_one_in
        };
        if self.rngs.step.one_in(odds) && self.schedule.admit() {
            return self.crash_in_step(at, out);
        }
        self.execute_outputs(at, out)?;
        self.schedule_wake(at, deadline);
        if flush {
            self.count("commit index deferred");
            let wait = Resolution::Micros.uniform(&mut self.rngs.flush, &FLUSH_DELAY);
            self.schedule_for_node(at, wait, NodeEvent::Flush);
        }
        Ok(())
    }

    fn observe_status(&mut self, at: MemberPosition, before: EngineStatus, after: EngineStatus) {
        let node = self.members[at].id;
        self.journal
            .status_changed(self.queue.now(), node, before, after);
        self.committed = self.committed.max(after.commit);
        match (before.role, after.role) {
            (Role::Leader, Role::Leader) => {}
            (_, Role::Leader) => self.count("elections"),
            (Role::Leader, _) => self.count("leaders deposed"),
            _ => {}
        }
    }

    /// Crashes a node while it executes the outputs of a step. The order of outputs is unspecified,
    /// so any subset of them may have been executed.
    fn crash_in_step(&mut self, at: MemberPosition, mut out: Outputs<OpId, OpId>) -> Checked {
        self.count("crashes in a step");
        let rng = &mut self.rngs.step;
        out.frames
            .truncate(rng.below(out.frames.len() as u64 + 1) as usize);
        if rng.one_in(2) {
            out.write = None;
        }
        if rng.one_in(2) {
            out.failed.clear();
            out.failed_reads.clear();
        }
        let apply = rng.one_in(2);
        let reads = rng.one_in(2);
        out.apply.retain(|_| apply);
        out.reads.retain(|_| reads);
        let down = Duration::from_micros(rng.below(self.faults.down_max_ms * 1000));
        self.execute_outputs(at, out)?;
        self.crash(at, down);
        Ok(())
    }

    fn execute_outputs(&mut self, at: MemberPosition, mut out: Outputs<OpId, OpId>) -> Checked {
        let now = self.queue.now();
        // Clients with a session retry anyway.
        for (op, error) in out.failed.drain(..).filter(|(op, _)| op & IN_SESSION == 0) {
            self.failed(op, &error, true);
        }
        for (op, error) in out.failed_reads.drain(..) {
            self.failed(op, &error, false);
        }
        if let Some((seq, batch)) = out.write.take() {
            let delay = self.members[at].limits.write_time;
            if !delay.is_zero() {
                self.count("slow writes");
            }
            let wait = self.disk_latency() + delay;
            let summary = self.members[at].disk.outline();
            let overwrites = |op: &Op| match op {
                Op::TruncateFrom(from) => *from <= summary.last(),
                Op::Put(entry) => summary
                    .generation_at(entry.index)
                    .is_some_and(|old| old != entry.generation),
                _ => false,
            };
            if batch.ops().iter().any(overwrites) {
                self.count("entries overwritten");
            }
            self.journal.writes(now, self.members[at].id, seq, &batch);
            match self.members[at].disk.begin(seq, batch) {
                Ok(true) => {
                    if self.members[at].disk.in_flight() > 1 {
                        self.count("writes pipelined");
                    }
                    self.schedule_for_node(at, wait, NodeEvent::Written);
                }
                Ok(false) => {}
                Err(error) => {
                    self.disk_failed(at, &error);
                    return Ok(());
                }
            }
        }
        self.send(at, out.frames.drain(..));
        let soon = Duration::from_micros(300);
        for action in out.actions.drain(..) {
            match action {
                Action::AnswerAdmin(id, result) => self.admin_request_ended(id, result)?,
                Action::Load(load) => {
                    let wait = self.disk_latency();
                    self.schedule_for_node(at, wait, NodeEvent::Load(load));
                }
                Action::ReadChunk(read) => {
                    self.schedule_for_node(at, soon, NodeEvent::ReadChunk(read));
                }
                Action::WriteChunk(write) => {
                    let delay = self.members[at].limits.chunk_time;
                    if !delay.is_zero() {
                        self.count("slow chunks");
                    }
                    self.schedule_for_node(at, soon + delay, NodeEvent::WriteChunk(write));
                }
                Action::KeepNote(note) => self.members[at].disk.keep_note(note),
                Action::AnswerSnapshot(..)
                | Action::SetAddress(..)
                | Action::SuggestAddress(..)
                | Action::SetStore(..) => {}
            }
        }
        self.enqueue_work(at, out.apply, out.reads);
        Ok(())
    }

    fn enqueue_work(&mut self, at: MemberPosition, apply: Vec<ApplyWork<OpId>>, reads: Vec<OpId>) {
        for work in apply {
            if let Some(running) = &mut self.members[at].running {
                running.apply.push_back(work);
            }
            // The state machine is occasionally slow.
            let wait_max_us = if self.rngs.apply.one_in(50) {
                100_000
            } else {
                50
            };
            let wait = Duration::from_micros(self.rngs.apply.between(1, wait_max_us));
            self.schedule_for_node(at, wait, NodeEvent::Apply);
        }
        self.read(at, reads);
    }

    /// Schedules a wake-up for the time at which the node's own clock reaches `deadline`, unless an
    /// earlier wake-up is scheduled.
    fn schedule_wake(&mut self, at: MemberPosition, deadline: Time) {
        let member = &mut self.members[at];
        let wake = member.global(deadline);
        let Some(running) = &mut member.running else {
            return;
        };
        if wake < running.wake_at {
            running.wake_at = wake;
            let wait = wake.since(self.queue.now()).max(Duration::from_micros(1));
            self.schedule_for_node(at, wait, NodeEvent::Wake);
        }
    }

    pub(super) fn schedule_for_node(
        &mut self,
        at: MemberPosition,
        wait: Duration,
        what: NodeEvent,
    ) {
        let node = self.members[at].id;
        let incarnation = self.members[at].incarnation;
        self.queue.schedule_in(
            wait,
            SimEvent::Node {
                node,
                incarnation,
                what,
            },
        );
    }

    fn disk_latency(&mut self) -> Duration {
        self.disk_latency.draw(&mut self.rngs.disk)
    }
}

/// Size of a snapshot chunk. It is small, so that a transfer needs several chunks.
const CHUNK_BYTES: usize = 512;
