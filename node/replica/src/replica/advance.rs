//! [`Replica::advance`], which lets every part do the work that is due, and the deadline of its
//! next call.
//!
//! There is no dispatch by timer. Each part keeps its own timers, and reports [`Time::MAX`] for a
//! timer that is not set.

use quorate_consensus_api::{Engine, Error, Event, Index, LogTime, NodeId, SnapshotMark, Time};
use quorate_mutation::mutated;

use crate::apply::committed_entries::NextEntry;
use crate::context::outputs::ApplyWork;
use crate::context::{Activity, Serving};
use crate::format::agreement::Agreement;
use crate::leadership::succession::RESTORING;
use crate::members::leaderless::changes_leaderless;
use crate::replica::Replica;
use crate::requests::stage::Stage;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Does all pending work: timers, queued proposals and reads, the next log write, and the
    /// dispatch of committed entries. `wall` is this node's wall clock, which is one input to log
    /// time.
    pub fn advance(&mut self, now: Time, wall: LogTime) {
        if self.stopped.is_some() {
            return;
        }
        self.cx.now = now;
        self.cx.wall = wall;
        if self.commit_checks.has_work(&self.log) {
            self.advance_commit_checks();
            if self.stopped.is_some() {
                return;
            }
        }
        debug_assert!(
            !self.members.is_steady()
                || self.members.has_no_work(self.engine.membership(), &self.cx),
            "steady members have no work"
        );
        self.maintain_members(Self::continue_bootstrap);
        if now >= self.tick_at() {
            // The state machine may have restored a newer snapshot than the engine knows of.
            let known = self.apply.queue.applied().min(self.cx.engine_status.commit);
            self.step(Event::Applied(known));
            self.step(Event::Tick);
            self.commit_watch.sample(&self.engine, &self.cx);
            self.review_contacts();
        }
        self.maintain_members(Self::review_contacts);
        self.requests.forwarding.backoff.clear_if_over(now);
        if self.cx.activity == Activity::Awake {
            self.maintain_members(Self::exchange_versions);
        }
        if !self.members.is_bootstrapping() {
            self.advance_as_member(now);
        }
        self.maintain_members(Self::run_admin_requests);
        if self.requests.proposals.has_expired(now) {
            self.requests.proposals.expire(now);
        }
        if !self.requests.reads.has_no_work() {
            let applied = self.apply.queue.applied();
            self.requests
                .end_reads(self.cx.now, self.log.commit(), applied, &mut self.out.reads);
        }
        self.write_watermark_if_due();
        if self.out.write.is_none() {
            self.out.write = self.log.next_write(now);
            self.release_held();
        }
        self.maintain_members(Self::review_members);
        self.large_frames.advance(
            &mut self.engine,
            &self.log,
            &mut self.requests,
            &mut self.cx,
        );
        self.log.shrink_cache(self.apply.queue.is_restoring());
    }

    /// The part of [`advance`](Self::advance) that runs only after the bootstrap.
    #[inline]
    fn advance_as_member(&mut self, now: Time) {
        if self.log.disk_space.is_full() {
            self.requests.proposals.fail_queued(&Error::StorageFull);
        }
        if self.succession.is_check_due(&self.cx) {
            self.check_succession();
        }
        if self.is_in_long_restore(now) {
            self.requests.proposals.fail_unproposed(&RESTORING);
        }
        if self.cx.serving != Serving::Yes {
            self.stay_out_of_service();
        }
        if let Some(comparisons) = &mut self.comparisons
            && now >= comparisons.deadline(&self.cx)
        {
            let proposals = &mut self.requests.proposals;
            comparisons.propose(self.engine.membership(), proposals, &self.cx);
        }
        if self.tail_recovery.is_some() {
            self.recover_tail();
        }
        if now >= self.rollback.store_at() {
            self.rollback.store(&mut self.cx);
        }
        self.maintain_members(Self::check_removal);
        if self.requests.proposals.has_expired(now) {
            self.requests.proposals.is_apply_behind =
                self.apply.is_behind(self.log.commit(), &self.cx);
            self.requests.proposals.expire_unproposed(now);
        }
        if !self.scheduled.is_empty() {
            self.scheduled.propose(
                self.apply.queue.applied(),
                self.engine.membership(),
                &self.members.versions,
                &self.log_clock,
                &mut self.requests,
                &mut self.cx,
            );
        }
        if self.cx.activity == Activity::Awake {
            self.maintain_members(Self::maintain_addresses);
            let may_have_sessions = self.apply.snapshot() > Index::ZERO;
            if self
                .log_clock
                .advance(&self.engine, may_have_sessions, &mut self.cx)
            {
                self.requests.propose_time_tick(self.cx.now);
            }
            let has_queued = !self.requests.proposals.is_idle();
            if let Some(record) = self.log_clock.take_due_record(has_queued, &self.cx) {
                self.requests.propose_clock_record(self.cx.now, record);
            }
            if !self.members.is_steady() || !self.requests.proposals.is_idle() {
                self.propose_queued();
            }
        }
        if self.placement.advance(&self.cx) {
            self.run_placement_round();
        }
        if !self.requests.reads.has_no_work() {
            self.begin_reads();
        }
        if !self.transfers.is_empty() {
            self.retry_transfers();
        }
        if self.apply.is_trim_pending() {
            self.trim_log(None);
        }
        self.apply.complete_snapshot_waiters(&mut self.cx);
        self.apply_committed();
        if self.requests.proposals.awaits_events() {
            self.update_stages();
        }
        if !self.defers_commit_notice && self.has_unsent_commit() {
            // No entry has carried the commit index, so the engine sends it alone.
            self.step(Event::FlushCommit);
        }
    }

    /// Runs membership upkeep, unless the members are steady, which is the common case.
    #[inline]
    fn maintain_members(&mut self, work: fn(&mut Self)) {
        if !self.members.is_steady() {
            work(self);
        }
    }

    /// Proposes the queued commands to the local engine, or forwards them to the leader. Without a
    /// reachable leader they stay queued.
    fn propose_queued(&mut self) {
        let effective = self.engine.membership();
        let proposals = &mut self.requests.proposals;
        proposals.set_awaits_keys(self.members.versions.awaits_keys());
        if !self.members.is_steady()
            && !self
                .members
                .versions
                .check_commands(effective, proposals, &mut self.cx)
        {
            return;
        }
        while let Some(entry) =
            self.requests
                .forward_or_take_entry(&self.engine, &self.log_clock, &mut self.cx)
        {
            let generation = self.cx.engine_status.generation;
            let sequence = entry.proposal.sequence;
            let now = self.cx.now;
            self.placement.count_writes(&entry);
            self.step(Event::Propose(entry));
            self.requests
                .proposals
                .mark_proposed(sequence, Stage::Quorum, now);
            if self.stopped.is_some() || self.cx.engine_status.generation != generation {
                return;
            }
        }
    }

    /// Reports the stages that proposals have reached by a write, a commit or a rejection.
    fn update_stages(&mut self) {
        self.requests.proposals.update_stages(
            self.cx.now,
            self.log.commit(),
            |seq| self.log.writes.is_durable(seq),
            self.apply.queue.may_run_ahead(),
        );
    }

    /// Requests a read index for all queued reads, with one round for lease reads and another for
    /// the other reads.
    fn begin_reads(&mut self) {
        let Some(target) = self.requests.prepare_reads(&self.cx) else {
            return;
        };
        while let Some(event) = self.requests.forward_or_take_read(target, &mut self.cx) {
            self.step(event);
        }
    }

    /// Dispatches committed entries to the state machine, and requests a snapshot if one is due.
    fn apply_committed(&mut self) {
        if self.apply.repairs.has_work() {
            self.advance_repairs();
        }
        if self.transfers.is_fetching() {
            return self.transfers.request_state(
                self.log.commit(),
                self.engine.membership(),
                &mut self.requests,
                &mut self.cx,
            );
        }
        if self.log.commit_record.limit().is_some() && !self.wants_snapshot() {
            self.log.commit_record.end_wait();
        }
        if self.dispatch_committed() && self.wants_snapshot() {
            self.begin_snapshot();
        }
    }

    /// Dispatches committed entries to the state machine. Returns `false` if the next entry is being
    /// read, or if the replica has stopped.
    #[inline]
    fn dispatch_committed(&mut self) -> bool {
        let durable = self.log.durable_commit();
        self.apply.queue.mark_durable_upto(durable);
        let limit = self.log.commit_record.limit();
        while limit.is_none_or(|limit| self.apply.queue.next() <= limit) {
            let entry = match self.apply.next_entry(durable, &self.log, &mut self.cx) {
                NextEntry::Ready(entry) => entry,
                NextEntry::Loading => return false,
                NextEntry::Unavailable => break,
            };
            if entry.index == Index(1)
                && let Err(cause) = self.members.before_log.check(&self.cx)
            {
                self.stop(cause);
                return false;
            }
            self.apply
                .dispatch(&entry, durable, self.engine.membership(), &self.cx);
            self.members.record_committed(self.cx.now, &entry);
            self.log_clock.observe_entry(self.cx.now, &entry);
            if let Some(recovery) = &mut self.tail_recovery {
                recovery.record_committed(&entry, &self.cx);
            }
            if let Some(agreement) = Agreement::in_entry(&entry) {
                if let Some(id) = agreement.cluster_id {
                    self.cluster_id_committed(id);
                }
                self.version_agreed(agreement.version);
            }
            let tickets = self.requests.proposals.take(self.cx.now, entry.proposal);
            self.out.apply.push(ApplyWork::Entry { entry, tickets });
        }
        self.requests
            .mark_dispatched_before(self.apply.queue.next());
        true
    }

    /// Returns whether a snapshot is due, and no comparison holds a copy of the state.
    #[inline]
    fn wants_snapshot(&self) -> bool {
        self.apply.queue.is_snapshot_due()
            && !self.comparisons.as_ref().is_some_and(|it| it.holds_copy())
    }

    /// Requests the snapshot that is due, once the log has all that the snapshot depends on.
    #[cold]
    fn begin_snapshot(&mut self) {
        // A full disk has no retained log to protect, and needs the snapshot at once.
        let mut needs_record = E::CAPABILITIES.holes && !self.log.disk_space.is_full();
        needs_record &= !mutated("node/snapshot-before-commit-record");
        if needs_record {
            let log = &mut self.log;
            let (last, commit) = (self.apply.queue.next().prev(), log.commit());
            let record = &mut log.commit_record;
            if !record.ensure(last, commit, &log.writes, &mut self.effects) {
                return log.take_writes(&mut self.effects, &mut self.cx.origin);
            }
        }
        let durable = self.log.durable_commit();
        if self
            .apply
            .begin_snapshot_if_due(durable, &self.engine, &self.log, &self.cx)
        {
            self.out.apply.push(ApplyWork::Snapshot);
        }
        if self.log.commit_record.end_wait() {
            self.dispatch_committed();
        }
    }

    /// Ends the failed reads whose entries are compacted, and continues the repairs.
    #[cold]
    fn advance_repairs(&mut self) {
        for load in self.apply.repairs.take_ended_loads() {
            self.loaded(self.cx.now, &load, Ok(Vec::new()));
        }
        self.apply
            .advance_repairs(&self.log, &mut self.requests, &self.cx);
    }

    /// Compacts the log behind the snapshot `new`, or with `None` behind the previous snapshot.
    #[cold]
    pub(super) fn trim_log(&mut self, new: Option<SnapshotMark>) {
        let needed = self.lowest_needed_by_members();
        if let Some(event) =
            self.apply
                .trim_log(new, needed, &self.log, &self.log_clock, &mut self.cx)
        {
            self.step(event);
        }
    }

    /// Returns the lowest index that is needed by a member that makes progress.
    fn lowest_needed_by_members(&mut self) -> Index {
        let now = self.cx.now;
        let peers = self.peer_progress();
        let retention = &mut self.apply.retention;
        for peer in peers {
            retention.record_matched(peer.peer, peer.matched);
        }
        let has_room = |member| {
            let mut has_room = !self.succession.has_reported_full_disk(member);
            has_room |= mutated("node/log-retained-without-progress");
            has_room
        };
        let by_entries = retention.lowest_needed(now, has_room);
        let is_served = |member| has_room(member) && !retention.is_stalled(now, member);
        by_entries.min(self.transfers.lowest_needed_index(is_served))
    }

    /// Resends the chunks that have timed out, ends failed transfers, and checks the delegated
    /// transfers.
    #[cold]
    fn retry_transfers(&mut self) {
        self.transfers.cancel_unless_sender::<E>(&self.cx);
        while let Some(failed) = self.transfers.retry(&mut self.cx) {
            self.end_transfer(failed, None);
        }
        self.transfers.check_delegations(&mut self.cx);
        self.transfers
            .resume_deferred(self.engine.membership(), &mut self.apply, &mut self.cx);
    }

    /// Ends this node's transfer to `to`. `upto` is the snapshot's index, or `None` after a
    /// failure.
    pub(super) fn end_transfer(&mut self, to: NodeId, upto: Option<Index>) {
        if self.transfers.end(to, upto, &mut self.cx) {
            self.snapshot_sent(to, upto);
        }
    }

    /// Reports the end of a transfer to this node's engine. `upto` is the snapshot's index, or
    /// `None` after a failure.
    pub(super) fn snapshot_sent(&mut self, to: NodeId, upto: Option<Index>) {
        if let Some(upto) = upto {
            self.apply.retention.record_snapshot(self.cx.now, to, upto);
        }
        self.step(Event::SnapshotSent { to, upto });
    }

    /// Runs a round if it is due, and reports this member's impairment. On the leader, also updates
    /// the engine's order of successors, and hands over if necessary.
    #[cold]
    fn check_succession(&mut self) {
        let is_restoring = self
            .transfers
            .lacks_snapshot(self.log.commit(), &self.apply);
        let effective = self.engine.membership();
        self.succession.check(
            is_restoring,
            self.effects.newest_write(),
            effective,
            &self.cx,
        );
        if E::CAPABILITIES.leadership_transfer || changes_leaderless::<E>() {
            if let Some(impairment) = self.impairment() {
                self.succession.report(impairment, effective, &mut self.cx);
            }
            if self.cx.leads() {
                self.ranking().order_successors(&mut self.engine);
                self.hand_over_if_impaired();
            }
        }
    }

    /// Begins a transfer if this leader has a lasting impairment, and a voter is less impaired.
    fn hand_over_if_impaired(&mut self) {
        let Some(cause) =
            self.succession
                .lasting_impairment(&self.log, &self.apply, &self.transfers, &self.cx)
        else {
            return;
        };
        if mutated("node/hands-over-to-equal") {
            self.try_transfer(None);
        }
        // After a refusal, the next check causes another attempt.
        if !self.members.admin.is_transferring
            && self
                .succession
                .is_handover_due(cause, &self.ranking(), &self.transfers, &self.cx)
            && self.try_transfer(None)
        {
            self.succession.record_handover(cause, &self.cx);
        }
    }

    /// Runs a round of leader placement.
    #[cold]
    fn run_placement_round(&mut self) {
        self.placement.run_round(
            self.is_impaired(),
            self.ranking(),
            &self.engine,
            &mut self.cx,
        );
    }

    /// Returns the engine's next deadline: an election timeout, a heartbeat or a retry.
    #[inline]
    fn tick_at(&self) -> Time {
        let Self {
            cx,
            engine,
            members,
            ..
        } = self;
        // A leaderless engine knows its store, and needs ticks to catch up.
        let may_tick = members.is_steady()
            || members.may_tick(engine.membership(), cx)
            || (changes_leaderless::<E>() && !members.is_bootstrapping());
        if may_tick && cx.activity != Activity::Quiescent {
            engine.deadline()
        } else {
            Time::MAX
        }
    }

    /// Returns the time at which the driver must call [`advance`](Self::advance) again, if no input
    /// arrives earlier.
    pub fn deadline(&self) -> Time {
        let Self {
            requests,
            transfers,
            members,
            ..
        } = self;
        let timers = [
            self.tick_at(),
            requests.next_deadline(),
            self.commit_checks.deadline(),
            self.watermark_timer.deadline(&self.log),
            // A path for large frames is probed.
            self.cx.large_paths.deadline(),
            // The timer of the state machine is due, or the labels are proposed again.
            if self.scheduled.is_empty() || members.is_bootstrapping() {
                Time::MAX
            } else {
                self.scheduled
                    .deadline(&self.engine, &self.log_clock, &self.cx)
            },
            // A comparison of replicas begins, or this replica proposes its answer.
            match &self.comparisons {
                Some(comparisons) if !members.is_bootstrapping() => comparisons.deadline(&self.cx),
                _ => Time::MAX,
            },
            // A node that has lost its tail proposes again, or the peers' states are stored.
            match &self.tail_recovery {
                _ if members.is_bootstrapping() => Time::MAX,
                Some(recovery) => recovery.deadline().min(self.rollback.store_at()),
                None => self.rollback.store_at(),
            },
            if transfers.is_empty() {
                Time::MAX
            } else {
                transfers.next_deadline()
            },
            if members.is_steady() {
                Time::MAX
            } else {
                members.next_deadline(&self.cx)
            },
        ];
        timers.into_iter().fold(Time::MAX, Time::min)
    }
}
