//! The inputs that a driver passes to a [`Replica`]: requests, and the results of the log, the
//! state machine and the snapshot storage.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    DiskSpace, Effects, Engine, Entry, Error, Event, Index, LogTime, NodeId, Op, Repair, SessionOp,
    SnapshotMark, StopCause, StorageError, Time, WriteSeq,
};

use crate::cluster_version::ClusterVersion;
use crate::context::outputs::{Action, Chunk, Load, LoadPurpose};
use crate::context::{Activity, Serving};
use crate::control_entry::{Announcement, PendingTimer};
use crate::format::request_header::{KeyFill, RequestHeader};
use crate::format::reserved_sessions::InternalRequest;
use crate::health::Health;
use crate::health::MemberReport;
use crate::health::archives::{ArchiveProgress, ArchiveReport};
use crate::health::local::{add_findings, add_log_time};
use crate::health::outbox::OutboxReport;
use crate::health::space::disk_low;
use crate::leadership::succession::RESTORING;
use crate::message::peer_message::PeerMessage;
use crate::read_level::ReadLevel;
use crate::replica::Buffers;
use crate::replica::Replica;
use crate::requests::queue::QueuedCommand;
use crate::status::Status;

/// The refusal of a snapshot or a backup.
const DIVERGED: &str = "the state of this node differs from that of other replicas; use a node that \
                        is right, as the status shows";

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Queues an encoded command for proposal.
    pub fn propose(&mut self, now: Time, command: Bytes, ticket: P) {
        self.requests
            .proposals
            .push(now, QueuedCommand::Command(command), ticket);
    }

    /// Queues `count` commands, encoded as in an entry, for proposal in the same entry.
    pub fn propose_batch(&mut self, now: Time, count: u32, commands: Bytes, ticket: P) {
        self.requests
            .proposals
            .push(now, QueuedCommand::Batch(count, commands), ticket);
    }

    /// Queues a session request for proposal.
    pub fn propose_in_session(&mut self, now: Time, op: SessionOp, command: Bytes, ticket: P) {
        self.propose_with_header(now, Box::new(RequestHeader::Session(op)), command, ticket);
    }

    /// Queues a session request, or a command with an idempotency key, for proposal. The command
    /// gets this node's limit of keys.
    pub fn propose_with_header(
        &mut self,
        now: Time,
        mut header: Box<RequestHeader>,
        command: Bytes,
        ticket: P,
    ) {
        if let RequestHeader::Keyed(_, keys_max) = &mut *header {
            let versions = &self.members.versions;
            *keys_max =
                versions.key_limit(self.requests.key_fill, self.engine.membership(), &self.cx);
        }
        self.requests
            .proposals
            .push(now, QueuedCommand::InSession(header, command), ticket);
    }

    /// Queues a command of quorate's own work, with its session operation if it has one. Such
    /// commands take turns with the commands of clients, instead of waiting behind them.
    pub fn propose_internal(
        &mut self,
        now: Time,
        op: Option<SessionOp>,
        command: Bytes,
        ticket: P,
    ) {
        if let Some(refusal) = self.refusal()
            && op.and_then(InternalRequest::decode).is_none()
        {
            return self.out.failed.push((ticket, refusal));
        }
        let command = match op {
            Some(op) => QueuedCommand::InSession(Box::new(RequestHeader::Session(op)), command),
            None => QueuedCommand::Command(command),
        };
        self.requests
            .proposals
            .push_internal_command(now, command, ticket);
    }

    /// Queues a linearizable read.
    pub fn read(&mut self, now: Time, ticket: R) {
        self.read_at(now, ReadLevel::Linearizable, ticket);
    }

    /// Queues a read at `level`.
    pub fn read_at(&mut self, now: Time, level: ReadLevel, ticket: R) {
        match level {
            _ if self.is_in_long_restore(now)
                && !self
                    .apply
                    .admits_while_lagging(now, level, &self.requests.reads.freshness) =>
            {
                self.out.failed_reads.push((ticket, RESTORING));
            }
            // This read is ready at once, so it does not wake a quiescent group.
            ReadLevel::AtLeast(index) if index <= self.apply.queue.applied() => {
                self.out.reads.push(ticket);
            }
            _ => self
                .requests
                .reads
                .push(now, level, ticket, &mut self.out.reads),
        }
    }

    /// Reports that all log writes up to `seq` are durable.
    pub fn durable(&mut self, now: Time, seq: WriteSeq) {
        self.cx.now = now;
        self.log.mark_durable(seq, &self.cx);
        self.release_held();
        self.transfers
            .mark_durable(seq, self.log.commit(), &mut self.cx);
        self.step(Event::Durable(seq));
    }

    /// Reports the log's free space. Unless it is ample, proposals that are not in the log yet fail
    /// with [`Error::StorageFull`], and do not take effect.
    pub fn set_room(&mut self, room: DiskSpace) {
        if self.log.disk_space.set_disk_space(room, &mut self.cx) {
            self.succession.check_now();
            if room != DiskSpace::Enough {
                self.apply.queue.set_disk_usage(None);
                self.apply.free_history(&mut self.cx);
            }
        }
    }

    /// Reports the work that the storage needs. See
    /// [`LogStorage::needed_repair`](quorate_consensus_api::LogStorage::needed_repair).
    #[inline]
    pub fn set_needed_repair(&mut self, repair: Repair) {
        self.apply.repairs.set_needed(repair, &mut self.cx);
    }

    /// Reports the result of an [`Action::Load`](crate::Action::Load).
    pub fn loaded(&mut self, now: Time, load: &Load, entries: Result<Vec<Entry>, StorageError>) {
        self.cx.now = now;
        if self.apply.is_measuring(load) {
            return self
                .apply
                .measure(entries, self.log.compacted(), &mut self.cx);
        }
        let result = match (entries, load.purpose) {
            (entries, LoadPurpose::Checksums(_) | LoadPurpose::Comparison(_)) => {
                return self.loaded_for_commit_check(load.purpose, entries);
            }
            (Ok(entries), LoadPurpose::Peer(to)) => {
                self.log.blocks.store_loaded(to, load.epoch, entries);
                return self.step(Event::Loaded { to });
            }
            (Ok(entries), LoadPurpose::Apply) => self.apply.store_loaded(load.range.start, entries),
            (Err(error), _) => self
                .apply
                .repairs
                .load_failed(load, &error, self.log.compacted()),
        };
        if let Err(cause) = result {
            self.stop(cause);
        }
    }

    /// Reports that the state machine has applied all entries up to `index`.
    pub fn applied(&mut self, index: Index) {
        self.apply.queue.mark_applied_upto(index);
    }

    /// Reports the agreed version in the snapshot that the state machine was restored from.
    /// Agreement entries need no report.
    pub fn version_agreed(&mut self, version: ClusterVersion) {
        self.members.versions.agree(version);
        self.store_origin();
    }

    /// Reports the encoded schema that the members have agreed on, as the applier knows it.
    pub fn schema_agreed(&mut self, schema: &Bytes) {
        self.members.versions.agree_on_schema(schema);
        self.store_origin();
    }

    /// Reports the fill of the idempotency keys, from the statistics of the applier.
    pub const fn set_key_fill(&mut self, key_fill: KeyFill) {
        self.requests.key_fill = key_fill;
    }

    /// Reports that an entry or a snapshot has the log time `time`.
    pub fn log_time_passes(&mut self, now: Time, time: LogTime) {
        self.log_clock.observe(now, time);
    }

    /// Sets the state machine's earliest timer. Call it before you report the applied index of that
    /// state.
    pub fn set_timer(&mut self, timer: Option<PendingTimer>) {
        self.scheduled
            .set_timer(timer, &self.log_clock, &mut self.requests, &mut self.cx);
    }

    /// Sets the announcement of its labels that this node has to propose. `None` withdraws it.
    pub fn set_announcement(&mut self, announcement: Option<Announcement>) {
        self.scheduled
            .set_announcement(announcement, &mut self.requests);
    }

    /// Reports the size in bytes of the newest snapshot, which
    /// [`NodeConfig::snapshot_interval_grows`](crate::NodeConfig) depends on.
    pub fn set_snapshot_bytes(&mut self, bytes: u64) {
        self.apply.queue.set_snapshot_bytes(bytes);
    }

    /// Requests a snapshot of all entries dispatched so far. An existing snapshot is enough if it
    /// covers them. `ticket` is returned in
    /// [`Action::AnswerSnapshot`](crate::Action::AnswerSnapshot).
    pub fn take_snapshot(&mut self, ticket: u64) {
        if self.cx.serving != Serving::Yes {
            let reason = DIVERGED.to_owned();
            let refusal = Action::AnswerSnapshot(ticket, Err(Error::Refused { reason }));
            return self.cx.actions.push(refusal);
        }
        let is_member =
            !self.members.is_bootstrapping() && !self.engine.membership().voters().is_empty();
        self.apply.take_snapshot(ticket, is_member, &mut self.cx);
    }

    /// Reports that the snapshot requested by [`ApplyWork::Snapshot`](crate::ApplyWork::Snapshot)
    /// is durable, or has failed.
    pub fn snapshot_taken(&mut self, now: Time, mark: Result<SnapshotMark, String>) {
        self.cx.now = now;
        self.apply.end_snapshot(mark.is_ok(), &mut self.cx);
        if self.is_saving_initial_state() {
            return self.initial_state_saved(mark.map(|mark| mark.index));
        }
        match mark {
            Ok(mark) => {
                self.apply.record_snapshot(mark.index);
                if mark.index <= self.cx.engine_status.commit {
                    self.trim_log(Some(mark));
                }
            }
            Err(cause) => self.apply.snapshot_failed(&cause, &mut self.cx),
        }
    }

    /// Reports the [bases](quorate_consensus_api::SnapshotStorage::bases) of the snapshot storage.
    /// Call it at the start, and before [`snapshot_taken`](Self::snapshot_taken).
    pub fn set_bases(&mut self, bases: Vec<Index>) {
        self.apply.set_bases(bases);
    }

    /// Requests a snapshot and a compaction, because a host's shared log needs the space.
    /// `keep_bytes` does not apply to that compaction.
    pub fn request_compaction(&mut self) {
        self.apply.request_compaction();
    }

    /// Reports the result of an [`Action::ReadChunk`](crate::Action::ReadChunk).
    pub fn chunk_read(&mut self, now: Time, to: NodeId, chunk: Result<Chunk, String>) {
        self.cx.now = now;
        if self.cx.serving == Serving::Withdrawn {
            // A copy of a wrong state could outvote the right state.
            return self.end_transfer(to, None);
        }
        if !self.transfers.send_chunk(
            to,
            chunk,
            self.engine.membership(),
            &mut self.apply,
            &mut self.cx,
        ) {
            self.end_transfer(to, None);
        }
    }

    /// Reports that the transport has refused a snapshot chunk for `to`, because its queue is full.
    /// Call it instead of [`not_sent`](Self::not_sent).
    pub fn chunk_refused(&mut self, to: NodeId) {
        self.transfers.sending.record_refused(to);
    }

    /// Reports that the snapshot at `index` from the peer `from` is written up to `offset`.
    pub fn chunk_written(&mut self, from: NodeId, index: Index, offset: u64) {
        self.cx.send(from, PeerMessage::ChunkAck { index, offset });
    }

    /// Reports that a peer's snapshot is complete and durable.
    pub fn snapshot_received(&mut self, now: Time, from: NodeId, mark: SnapshotMark, total: u64) {
        self.cx.now = now;
        let index = mark.index;
        self.step(Event::SnapshotReceived {
            from,
            mark: mark.clone(),
        });
        // An engine ignores a snapshot of entries that it has committed.
        if self.transfers.end_fetch(index, &self.cx) && self.apply.snapshot() < index {
            self.install_snapshot(mark.clone());
            let keep_from = self.log.compacted().next();
            self.step(Event::SnapshotTaken { mark, keep_from });
        }
        self.chunk_written(from, index, total);
    }

    /// Starts a health check, in place of any check in progress.
    pub fn start_health_check(&mut self, now: Time) {
        self.health.start(now, &self.cx);
    }

    /// Records the report of an archiver. The log retains the entries that the archiver needs, until
    /// it has made no progress for its `lag_max`.
    pub fn record_archive(&mut self, now: Time, report: ArchiveReport, progress: ArchiveProgress) {
        let until = now + Duration::from_millis(report.lag_max_ms);
        let applied = self.applied_index();
        let retention = &mut self.apply.retention;
        retention.record_archiver(report.id, progress.next, applied, until);
        self.health.record_archive(now, report, progress.gap_after);
    }

    /// Ends the monitoring of each archive until its archiver reports again.
    pub fn forget_archives(&mut self) {
        self.health.forget_archives();
    }

    /// Records a report of the outbox's deliverer, and warns once if the outbox is stuck.
    pub fn record_outbox(&mut self, now: Time, report: OutboxReport) {
        self.health.record_outbox(now, report, &mut self.cx);
    }

    /// Returns this member's report. `findings` come from the storage, the transport and the
    /// service.
    pub fn health_report(
        &mut self,
        now: Time,
        wall: LogTime,
        status: &Status,
        mut findings: Findings,
    ) -> MemberReport {
        let cx = &self.cx;
        let effective = self.engine.membership();
        let mut report = self
            .health
            .begin_report(now, wall, status, effective, &self.members, cx);
        report
            .problems
            .extend(self.rollback.problems(wall, effective, cx));
        report
            .problems
            .extend(self.members.cluster_problems(wall, effective, cx));
        let conditions = &mut findings.conditions;
        conditions.extend(self.log.disk_condition(now, &cx.config));
        conditions.extend(self.frame_limit.conditions(now, &cx.config));
        conditions.extend(self.apply.snapshot_stall(now, &self.log, cx));
        let is_retrying = self.transfers.sending.is_retrying(now);
        conditions.extend(self.transfers.failures.condition(now, is_retrying, cx));
        conditions.extend(self.commit_watch.stall(now, &self.engine, cx));
        conditions.extend(self.service_conditions(now));
        add_log_time(&mut report, self.log_clock.ahead_ms(), &cx.config);
        add_findings(&mut report, findings, &cx.config);
        let low = report.disk.and_then(|disk| disk_low(disk, &cx.config));
        self.apply.set_disk_low(low.is_some(), &mut self.cx);
        // Without periodic checks, nothing would report that the disk has filled since.
        let is_monitored = !self.cx.config.health_interval.is_zero() && !self.is_hosted();
        if is_monitored && !self.log.disk_space.is_full() {
            self.apply.queue.set_disk_usage(report.disk);
        }
        self.health.date_problems(&mut report);
        report
    }

    /// Responds to queries with `report`, and advances the health check. Returns the result of a
    /// check that has ended.
    pub fn advance_health(
        &mut self,
        now: Time,
        status: &Status,
        report: MemberReport,
    ) -> Option<Health> {
        let is_bootstrapping = self.members.is_bootstrapping();
        self.health.advance(
            now,
            status,
            report,
            is_bootstrapping,
            &self.engine,
            &mut self.cx,
        )
    }

    /// Sets whether [`advance`](Self::advance) holds back an [unsent commit index](Self::has_unsent_commit),
    /// so that the next entries can carry it. The default is `false`.
    pub const fn defer_commit_notice(&mut self, defers: bool) {
        self.defers_commit_notice = defers;
    }

    /// Sets the level of background work.
    pub const fn set_activity(&mut self, activity: Activity) {
        self.cx.activity = activity;
    }

    /// Reports that the host of `member` was alive at time `at`. See [`Engine::record_host_heartbeat`].
    pub fn record_host_heartbeat(&mut self, member: NodeId, at: Time) {
        self.engine.record_host_heartbeat(member, at);
    }

    /// Reports that the process of `member` has ended. See [`Engine::record_down`].
    pub fn record_down(&mut self, now: Time, member: NodeId) {
        self.engine.record_down(now, member);
    }

    /// Sends the digest of the command schema to all members, unless it has been sent.
    pub fn broadcast_schema_digest(&mut self, now: Time) {
        self.cx.now = now;
        self.members
            .versions
            .broadcast_schema_digest(self.engine.membership(), &mut self.cx);
    }

    /// Makes the engine campaign early. See [`Engine::campaign_early`].
    pub fn campaign_early(&mut self, now: Time, is_first: bool) {
        self.engine.campaign_early(now, is_first);
    }

    /// Frees the entry cache and the buffers of a quiescent replica.
    pub fn shrink(&mut self) {
        self.log.shrink();
        self.buffers = Buffers::default();
        self.cx.scratch = bytes::BytesMut::new();
        self.cx.frames.shrink_to_fit();
        self.out.apply.shrink_to_fit();
        self.out.reads.shrink_to_fit();
        self.requests.proposals.shrink();
        if self.effects.is_empty() {
            self.effects = Effects::after(self.effects.newest_write());
        }
    }

    /// Limits the entry cache and the apply queue to this replica's part of its host's budgets.
    pub fn limit_memory(&mut self, cache_bytes: usize, apply_bytes: usize) {
        self.log
            .cache
            .set_bytes_max(cache_bytes.min(self.cx.config.cache_bytes_max));
        self.apply
            .queue
            .set_bytes_max(apply_bytes.clamp(1, self.cx.config.apply_bytes_max));
    }

    /// Sends the history to the peer that has proved the rollback, so that the peer can report the
    /// rollback while this node is down.
    pub fn announce_rollback(&mut self) {
        self.rollback
            .announce(&self.engine, &self.log, &mut self.cx);
    }

    /// Stops the replica. It accepts, writes and sends nothing more, and fails all pending
    /// requests.
    pub fn stop(&mut self, cause: impl Into<StopCause>) {
        if self.stopped.is_none() {
            let cause = cause.into();
            let error = Error::Stopped {
                cause: cause.clone(),
            };
            self.requests.fail_queued(&error);
            self.requests.proposals.fail_waiting();
            self.members.admin.fail(&error, &mut self.cx);
            self.apply.fail_snapshot_waiters(&error, &mut self.cx);
            self.rollback.store(&mut self.cx);
            self.stopped = Some(cause);
        }
    }

    /// Stops the replica like [`stop`](Self::stop), after a last write that records its commit
    /// index. A recovery or a replay of the log then knows which entries are committed.
    pub fn shut_down(&mut self) {
        let commit = self.log.commit();
        let is_recorded = commit <= self.log.watermark().max(self.apply.snapshot());
        if self.stopped.is_none() && !is_recorded && !self.log.disk_space.is_full() {
            self.effects.write(Op::Watermark(commit));
            self.log.take_writes(&mut self.effects, &mut self.cx.origin);
            self.out.write = Some(self.log.writes.last_write(self.out.write.take()));
        }
        self.stop(StopCause::ShutDown);
    }

    /// Fails all reads and all commands that are not proposed yet, before a graceful stop.
    /// Proposals in flight continue.
    pub fn refuse_queued(&mut self, cause: StopCause) {
        self.requests.fail_queued(&Error::Stopped { cause });
    }

    /// Logs a warning for the operator, and keeps it for the node's status.
    pub fn warn(&mut self, warning: String) {
        self.cx.warn(warning);
    }
}
