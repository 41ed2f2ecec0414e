//! [`AnyApplier`]: owns the state machine, and applies committed entries to it.

pub(crate) mod command_gap;
pub(crate) mod comparison;
pub(crate) mod control;
pub(crate) mod disk;
mod executor;
mod failure;
pub(crate) mod identity;
pub(crate) mod initial_snapshot;
pub(crate) mod keys;
pub(crate) mod late_entries;
pub(crate) mod machine;
pub(crate) mod point_in_time;
mod responses;
pub(crate) mod restore_point;
pub(crate) mod schema;
pub(crate) mod sessions;
pub(crate) mod skipped;
mod snapshot_extension;
pub(crate) mod snapshot_prefix;
pub(crate) mod statistics;
#[cfg(test)]
mod tests;
pub(crate) mod trace;
mod typed;
pub(crate) mod verification;

use std::cell::Cell;
use std::io::{self, Read};

use bytes::Bytes;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{
    ApplyContext, ChangePosition, ClusterId, Entry, EntryKind, Error, Failure, Generation,
    Incompatibility, Index, LogTime, Membership, SessionOp, SnapshotMark, StateMachine,
};
use quorate_mutation::mutated;

use crate::applier::command_gap::CommandGap;
use crate::applier::comparison::Comparison;
use crate::applier::control::ControlState;
use crate::applier::disk::DiskState;
use crate::applier::executor::Executor;
use crate::applier::keys::{KeyLimits, Keys};
use crate::applier::late_entries::{LateEntries, LateRange};
use crate::applier::machine::{AnyMachine, AnySnapshot};
pub use crate::applier::point_in_time::PointInTime;
use crate::applier::restore_point::RestorePoint;
use crate::applier::sessions::{Limits, Lookup, Sessions};
use crate::applier::skipped::Skipped;
use crate::applier::snapshot_extension::Extension;
use crate::applier::trace::Trace;
pub use crate::applier::typed::Applier;
use crate::applier::verification::Verifier;
use crate::cluster_version::ClusterVersion;
use crate::comparison::record::{Participant, Record};
use crate::control_entry::Announcement;
use crate::format::agreement::Agreement;
use crate::format::request_header::{KeyFill, RequestHeader};
use crate::format::reserved_sessions::InternalRequest;
use crate::format::snapshot_header::SnapshotHeader;
use crate::origin::initial_state::Digesting;
use crate::origin::{Origin, SharedOrigin};
use crate::panics::caught;
use crate::reply::{Reply, ReplySink, SessionAnswer};

/// The implementation of [`Applier`], for a state machine of any type.
///
/// The methods exist only for the default of `M`, so they are compiled once, in this crate.
#[derive(Debug)]
pub struct AnyApplier<M: ?Sized = dyn AnyMachine> {
    /// The index of the last applied entry.
    applied: Index,
    /// The generation (term or ballot) of the last applied entry.
    generation: Generation,
    membership: Membership,
    /// The highest log time of the applied entries.
    time: LogTime,
    sessions: Sessions,
    keys: Keys,
    /// The replicated state of timers and labels.
    control: ControlState,
    /// Number of timer commands since the statistics were last taken.
    timers_fired: u64,
    /// The number of sessions and their bytes when the statistics were last taken.
    reported_sessions: (usize, usize),
    /// The fill of the keys when the statistics were last taken.
    reported_key_fill: KeyFill,
    skipped: Skipped,
    late: LateEntries,
    /// The position after the last applied command, or a later position.
    commands_end: ChangePosition,
    /// The gap before the end of the newest snapshot.
    snapshot_gap: CommandGap,
    /// Whether the members, their labels or the agreed version have changed since the last report.
    have_members_changed: bool,
    /// Set for a state on disk.
    disk: Option<Box<DiskState>>,
    /// What the log says about the continuous comparison of replicas.
    compared: Record,
    /// Whether `compared` may have changed since the last report.
    has_record_changed: bool,
    participant: Participant,
    /// The latest round for which this process has begun a digest.
    pub digested_round: Index,
    /// The comparisons of replicas that wait for their entry.
    comparisons: Vec<Comparison>,
    /// The agreed cluster version as of the last applied entry.
    version: ClusterVersion,
    /// The encoded schema that the members have agreed on, or no bytes.
    schema: Bytes,
    /// The highest version that this node supports.
    supported_version: ClusterVersion,
    /// The last index that the state machine had persisted at startup, if it persists its own
    /// state. Entries up to it are not applied again.
    persisted: Option<Index>,
    /// The cluster ID and the digest of the cluster's initial state, once they are known.
    origin: SharedOrigin,
    /// The cluster ID that the state machine has stored.
    machine_cluster: Option<ClusterId>,
    /// The digest of the restored snapshot, if the initial members have to compare it. Otherwise
    /// zero.
    stored_digest: [u8; 16],
    /// The cluster that wrote the restored snapshot, if that precedes this cluster's bootstrap.
    restored_cluster: Option<ClusterId>,
    /// The end of the restored history, until the bootstrap has moved the state to the new log.
    restored_end: Option<ChangePosition>,
    /// Set if a restore or a recovery has begun this cluster.
    restore_point: Option<Box<RestorePoint>>,
    /// The position at which the state machine has failed.
    failed_at: Option<ChangePosition>,
    /// Why this program cannot apply an entry or restore a snapshot.
    incompatibility: Option<Incompatibility>,
    /// Ends the applier's work once the node has stopped.
    cancellation: Cancellation,
    /// Set while an offline replay applies entries.
    trace: Option<Box<Trace>>,
    /// The offset of an entry's first command: 0, unless a replay applies a part of the entry.
    first_offset: u32,
    /// The state machine. It is the last field, so that a reference to the applier coerces to the
    /// default of `M`.
    machine: M,
}

/// The open transaction of a state on disk. `None` for a state in memory.
type OpenTransaction<'a> = Option<&'a mut dyn Executor>;

/// The response to a session request. An [`Error`] fails only that request, whereas a [`Failure`]
/// stops the node.
type SessionResponse = Result<SessionAnswer, Error>;

impl<S: StateMachine> AnyApplier<S> {
    /// Returns an applier with applied index 0.
    fn new(machine: S, members: Membership) -> Self {
        Self {
            persisted: StateMachine::applied(&machine),
            origin: SharedOrigin::default(),
            machine_cluster: StateMachine::cluster_id(&machine),
            stored_digest: [0; 16],
            restored_cluster: None,
            restored_end: None,
            restore_point: None,
            failed_at: None,
            incompatibility: None,
            cancellation: Cancellation::default(),
            version: ClusterVersion::default(),
            schema: Bytes::new(),
            supported_version: ClusterVersion::with_machine(machine.machine_version()),
            machine,
            compared: Record::default(),
            has_record_changed: false,
            participant: None,
            digested_round: Index::ZERO,
            comparisons: Vec::new(),
            applied: Index::ZERO,
            generation: Generation::ZERO,
            membership: members,
            time: LogTime::ZERO,
            sessions: Sessions::new(&Limits::CURRENT),
            keys: Keys::new(&KeyLimits::CURRENT),
            control: ControlState::default(),
            timers_fired: 0,
            reported_sessions: (0, 0),
            reported_key_fill: KeyFill::Low,
            skipped: Skipped::default(),
            late: LateEntries::default(),
            commands_end: ChangePosition::START,
            snapshot_gap: CommandGap {
                from: ChangePosition::START,
                upto: Index::ZERO,
            },
            have_members_changed: true,
            disk: None,
            trace: None,
            first_offset: 0,
        }
    }
}

impl AnyApplier {
    /// Records the initial members of a bootstrapped cluster. If the cluster has an initial state,
    /// the applied index moves to the snapshot of that state.
    pub fn bootstrapped(&mut self, members: Membership) -> Result<(), Failure> {
        let initial = self.origin.get().and_then(|origin| origin.initial);
        if let Some(initial) = initial
            && !members.voters().is_empty()
        {
            if let Some(end) = self.restored_end.take() {
                self.begin_new_log(end, initial.index)?;
            }
            self.applied = self.applied.max(initial.index);
        }
        self.membership = members;
        self.have_members_changed = true;
        Ok(())
    }

    /// Returns the state machine.
    pub const fn machine(&self) -> &dyn AnyMachine {
        &self.machine
    }

    /// Returns the cancellation of the applier's entries, restores, snapshots and digests.
    ///
    /// After the cancellation, the state machine may hold a part of an entry or of a snapshot, so
    /// the applier must only be dropped. A state that outlives the node stays whole: it is never
    /// interrupted within an entry.
    pub const fn cancellation(&self) -> &Cancellation {
        &self.cancellation
    }

    /// Returns the applied index.
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the log time of the last applied entry.
    pub const fn log_time(&self) -> LogTime {
        self.time
    }

    /// Returns the agreed cluster version as of the last applied entry.
    pub const fn cluster_version(&self) -> ClusterVersion {
        self.version
    }

    /// Returns the highest version that this node supports.
    pub(crate) const fn supported_version(&self) -> ClusterVersion {
        self.supported_version
    }

    /// Returns the commands in the log that were not applied.
    pub const fn skipped(&self) -> &Skipped {
        &self.skipped
    }

    /// Returns the entries around `index` whose timestamps may be below their log time, if any.
    pub fn late_range(&self, index: Index) -> Option<LateRange> {
        self.late.range_of(index)
    }

    /// Reports that the log is compacted up to `index`.
    pub fn log_compacted(&mut self, index: Index) {
        self.skipped.forget_upto(index.min(self.applied));
        self.late.forget_upto(index);
    }

    /// Returns whether the state ends with the node, so that an entry may be left incomplete.
    const fn is_volatile(&self) -> bool {
        self.persisted.is_none() && self.disk.is_none()
    }

    /// Returns whether a persistent state machine held the entry `index` at startup.
    fn is_persisted(&self, index: Index) -> bool {
        self.persisted.is_some_and(|persisted| persisted >= index)
    }

    /// Returns whether a persistent state machine is ahead of the entries that were replayed since
    /// startup.
    pub(crate) fn is_ahead(&self) -> bool {
        self.persisted
            .is_some_and(|persisted| persisted > self.applied)
    }

    /// Applies the next entry like [`Applier::apply`].
    pub fn apply(&mut self, entry: &Entry, replies: &mut ReplySink<'_>) -> Result<(), Failure> {
        if self.disk.is_none() {
            self.apply_entry(entry, &mut None, replies)?;
            self.take_comparison_views(entry);
            return Ok(());
        }
        for reply in self
            .apply_all(std::slice::from_ref(entry), &|_| true)?
            .into_iter()
            .flatten()
        {
            reply.lend(|reply| replies.send(reply));
        }
        Ok(())
    }

    /// Applies the next entry, for a state on disk in its open transaction.
    fn apply_entry(
        &mut self,
        entry: &Entry,
        transaction: &mut OpenTransaction<'_>,
        replies: &mut ReplySink<'_>,
    ) -> Result<(), Failure> {
        if entry.index != self.applied.next() {
            return Err(Failure(format!(
                "entry {} does not follow entry {}",
                entry.index, self.applied
            )));
        }
        if entry.time < self.time {
            self.late.push(entry.index, self.time);
        } else {
            self.time = entry.time;
        }
        self.keys.expire(self.time);
        self.sync_with_origin()?;
        let at = self.context_at(entry, 0);
        if entry.kind == EntryKind::Commands {
            self.commands_end = ChangePosition {
                index: entry.index,
                offset: at.offset + entry.count,
            };
        }
        match entry.kind {
            EntryKind::Sessions => match Agreement::in_entry(entry) {
                Some(agreement) => self.apply_agreement(at, agreement, transaction)?,
                None => self.apply_sessions(entry, transaction, replies)?,
            },
            EntryKind::Membership => {
                self.membership =
                    Membership::decode(&entry.body).map_err(|error| Failure(error.to_string()))?;
                self.compared.retain_members(&self.membership);
                self.has_record_changed = true;
                self.pass_members(at, transaction)
                    .map_err(|failure| self.fail_at(at, &failure.0))?;
            }
            _ if self.is_persisted(entry.index) => {}
            EntryKind::Commands if self.trace.is_some() => {
                self.trace_commands(entry, transaction)?;
            }
            EntryKind::Commands => self.apply_commands(entry, transaction, replies)?,
            EntryKind::Noop | EntryKind::Digest => {}
        }
        self.applied = entry.index;
        self.generation = entry.generation;
        Ok(())
    }

    /// Applies an agreement entry. Its version takes effect from the next entry on.
    fn apply_agreement(
        &mut self,
        at: ApplyContext,
        Agreement {
            version,
            cluster_id,
            schema,
            is_cluster_new,
        }: Agreement,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<(), Failure> {
        let recorded_in = format!("entry {}", at.index);
        self.check_supported(version, &recorded_in)?;
        self.adopt_schema(&schema, &recorded_in)?;
        self.version = self.version.highest(version);
        if is_cluster_new {
            self.record_mut().begin_equal();
        }
        if let Some(id) = cluster_id {
            self.origin.get_or_init(|| Origin { id, initial: None });
        }
        self.store_cluster_id()?;
        self.announce_version()
            .map_err(|failure| self.fail_at(at, &failure.0))?;
        self.have_members_changed = true;
        // The new version may be the first whose state machine wants the members.
        if !self.control.labels.is_empty() {
            self.pass_members(at, transaction)
                .map_err(|failure| self.fail_at(at, &failure.0))?;
        }
        Ok(())
    }

    /// Passes the agreed version to the state machine, unless it is 0, which every state machine
    /// starts with.
    fn announce_version(&mut self) -> Result<(), Failure> {
        let machine = &mut self.machine;
        let version = self.version.machine;
        if version == 0 {
            return Ok(());
        }
        catch_panic(|| {
            machine.version_agreed(version);
            Ok(())
        })
    }

    /// Applies an entry of commands outside sessions. Fails unless each command gets a response.
    fn apply_commands(
        &mut self,
        entry: &Entry,
        transaction: &mut OpenTransaction<'_>,
        replies: &mut ReplySink<'_>,
    ) -> Result<(), Failure> {
        let current = Cell::new(self.context_at(entry, 0));
        let interruption = self.is_volatile().then_some(&self.cancellation);
        let executor: &mut dyn Executor = match transaction {
            Some(transaction) => *transaction,
            None => &mut self.machine,
        };
        let applied = executor.execute_entry(entry, &current, interruption, replies);
        let responded = applied.map_err(|failure| self.fail_at(current.get(), &failure.0))?;
        if responded == entry.count {
            return Ok(());
        }
        let cause = format!(
            "the state machine gave {responded} responses to {} commands",
            entry.count
        );
        Err(self.fail_at(current.get(), &cause))
    }

    /// Applies an entry of session requests, and of commands with idempotency keys.
    fn apply_sessions(
        &mut self,
        entry: &Entry,
        transaction: &mut OpenTransaction<'_>,
        replies: &mut ReplySink<'_>,
    ) -> Result<(), Failure> {
        for (offset, command) in (0..).zip(entry.commands()) {
            if self.is_volatile() {
                self.cancellation.check()?;
            }
            let at = self.context_at(entry, offset);
            let mut command = command.map_err(|error| self.fail_at(at, &error.to_string()))?;
            let applied = match RequestHeader::decode(&mut command) {
                Ok(RequestHeader::Session(op)) => self
                    .apply_in_session(entry, at, op, command, transaction)
                    .map(|response| replies.send(Reply::Session(response))),
                Ok(RequestHeader::Keyed(header, keys_max)) => self
                    .apply_with_key(at, header, keys_max, command, transaction)
                    .map(|reply| replies.send(Reply::Answer(&mut Some(reply)))),
                Err(error) => Err(Failure(error.to_string())),
            };
            applied.map_err(|failure| self.fail_at(at, &failure.0))?;
        }
        Ok(())
    }

    fn context_at(&self, entry: &Entry, offset: u32) -> ApplyContext {
        ApplyContext {
            index: entry.index,
            offset: self.first_offset + offset,
            time: self.time,
        }
    }

    /// Returns the open transaction of a state on disk, or else the state machine.
    fn executor<'a>(
        &'a mut self,
        transaction: &'a mut OpenTransaction<'_>,
    ) -> &'a mut dyn Executor {
        match transaction {
            Some(transaction) => *transaction,
            None => &mut self.machine,
        }
    }

    /// Applies a session request. A command is applied once, and every retry gets the same
    /// response.
    fn apply_in_session(
        &mut self,
        entry: &Entry,
        at: ApplyContext,
        op: SessionOp,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<SessionResponse, Failure> {
        if let Some(request) = InternalRequest::decode(op) {
            return self.apply_internal(entry, at, request, command, transaction);
        }
        let (session, sequence, acknowledged) = match op {
            SessionOp::Open { .. } if self.persisted.is_some() => {
                return Ok(Err(Error::Refused {
                    reason: NO_SESSIONS.to_owned(),
                }));
            }
            SessionOp::Open { idle_max_ms } => {
                let session = self.session_id(entry, at, &command);
                self.sessions.open(session, idle_max_ms, at.time);
                return Ok(Ok(SessionAnswer::Opened(session)));
            }
            SessionOp::Close { session } => {
                self.sessions.close(session, at.time);
                return Ok(Ok(SessionAnswer::Closed));
            }
            SessionOp::Command {
                session,
                sequence,
                acknowledged,
            } => (session, sequence, acknowledged),
        };
        let lookup = if self.is_persisted(at.index) {
            Lookup::Unknown
        } else {
            self.sessions
                .receive(session, sequence, acknowledged, at.time)
        };
        self.record_position(at, lookup == Lookup::New);
        Ok(match lookup {
            Lookup::New => {
                let bytes = self.execute_and_encode(at, command, transaction)?;
                if !mutated("node/answers-not-remembered") {
                    self.sessions
                        .cache_response(session, sequence, bytes.clone());
                }
                Ok(bytes.map_or(SessionAnswer::CarriedOut, SessionAnswer::Answered))
            }
            Lookup::Repeated(response) => Ok(SessionAnswer::Answered(response)),
            Lookup::AppliedUncached => Ok(SessionAnswer::CarriedOut),
            Lookup::Acknowledged => Err(Error::outcome_unknown(ACKNOWLEDGED)),
            Lookup::Refused(reason) => Err(Error::Refused {
                reason: reason.to_owned(),
            }),
            Lookup::Unknown => Err(Error::SessionExpired { session }),
        })
    }

    /// Applies a command, and returns its response unless that cannot be encoded.
    fn execute_and_encode(
        &mut self,
        at: ApplyContext,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<Option<Bytes>, Failure> {
        if self.trace.is_some() {
            self.trace_command(at, command, transaction)
        } else {
            self.executor(transaction).execute_in_session(at, command)
        }
    }

    /// Applies a request of a `Sessions` entry that belongs to no client session.
    fn apply_internal(
        &mut self,
        entry: &Entry,
        at: ApplyContext,
        request: InternalRequest,
        payload: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<SessionResponse, Failure> {
        match request {
            InternalRequest::Timer { seen, due } => {
                let has_fired = self.fire_timer(at, seen, due, payload, transaction)?;
                self.record_position(at, has_fired);
                if has_fired {
                    return Ok(Ok(SessionAnswer::CarriedOut));
                }
                return Ok(Err(Error::SessionExpired {
                    session: request.session(),
                }));
            }
            InternalRequest::Announcement => {
                if self.version.has_cluster_ids()
                    && let Some(announcement) = Announcement::decode(payload)
                {
                    self.apply_announcement(at, entry.proposal.node, announcement, transaction)?;
                }
            }
            InternalRequest::Comparison => self.apply_comparison(at, entry.proposal.node, payload),
            InternalRequest::TimeTick | InternalRequest::NoopWrite => {}
        }
        // The close removes the expired sessions, which all releases must do at the same entry.
        self.sessions.close(request.session(), at.time);
        Ok(Ok(SessionAnswer::Closed))
    }

    /// Records for change streams whether the command at `at` is applied or skipped.
    #[inline]
    fn record_position(&mut self, at: ApplyContext, is_applied: bool) {
        let mut is_skipped = !is_applied;
        is_skipped &= !mutated("node/duplicates-not-recorded");
        if is_skipped {
            self.skipped.push(at.index, at.offset..at.offset + 1);
        } else {
            self.commands_end = ChangePosition::from(at).next();
        }
    }

    /// Takes a snapshot like [`Applier::snapshot`].
    pub fn snapshot(&self) -> Result<PointInTime<AnySnapshot>, Failure> {
        let version = self.snapshot_version()?;
        let state = catch_panic(|| Ok(self.machine.snapshot_at(version)))?;
        Ok(self.snapshot_of(state))
    }

    /// Returns the state machine version for a snapshot. Fails if no snapshot can be taken yet.
    fn snapshot_version(&self) -> Result<u32, Failure> {
        if self.is_ahead() {
            return Err(Failure(
                "the state machine is ahead of the entries replayed so far".to_owned(),
            ));
        }
        Ok(self.version.machine)
    }

    /// Takes a snapshot that has `state` in place of the state machine's data.
    pub fn snapshot_of<T>(&self, state: T) -> PointInTime<T> {
        let mut mark = SnapshotMark {
            index: self.applied,
            generation: self.generation,
            membership: self.membership.clone(),
        };
        if mutated("node/snapshot-of-the-wrong-index") {
            mark.index = mark.index.prev();
        }
        let header = self.snapshot_header();
        let verifier = Verifier::new(self.machine.proofreader(), self.version.machine);
        PointInTime {
            mark,
            header,
            sessions: self.sessions.snapshot(),
            keys: self.keys.snapshot(),
            state,
            verifier,
            cancellation: self.cancellation.clone(),
        }
    }

    /// Restores a snapshot like [`Applier::restore`].
    pub fn restore(&mut self, mark: SnapshotMark, from: &mut dyn Read) -> Result<(), Failure> {
        if self.persisted.is_some() {
            // The state machine may overwrite its durable state as it reads.
            return self.restore_to_end(mark, from);
        }
        let cancellation = self.cancellation.clone();
        cancellation.guard(from, |from| self.restore_to_end(mark, from))
    }

    /// Restores a snapshot, regardless of the cancellation.
    fn restore_to_end(&mut self, mark: SnapshotMark, from: &mut dyn Read) -> Result<(), Failure> {
        let members = &mark.membership;
        let has_stores = members
            .members()
            .any(|member| members.store(member).is_some());
        if has_stores || mark.generation != Generation::ZERO {
            return self.read_snapshot(mark, from, true);
        }
        // The snapshot precedes a bootstrap, so its origin belongs to the cluster that it was
        // copied from.
        if members.voters().len() < 2 {
            return self.read_snapshot(mark, from, false);
        }
        let mut from = Digesting::new(from);
        self.read_snapshot(mark, &mut from, false)?;
        io::copy(&mut from, &mut io::sink())?;
        self.stored_digest = from.finish();
        Ok(())
    }

    /// Restores the header, the sessions and the state. `is_own_cluster` says whether the
    /// snapshot's origin is that of this cluster.
    fn read_snapshot(
        &mut self,
        mark: SnapshotMark,
        from: &mut dyn Read,
        is_own_cluster: bool,
    ) -> Result<(), Failure> {
        let header = SnapshotHeader::read_from(from)?;
        self.check_supported(header.version, "the snapshot")?;
        if !is_own_cluster {
            self.restored_cluster = header.cluster_id();
        } else if let Some(origin) = header.origin {
            self.accept_origin(origin)?;
        }
        let extension = Extension::decode(&header, mark.index)?;
        self.adopt_schema(&extension.schema, "the snapshot")?;
        self.snapshot_gap = CommandGap {
            from: extension.commands_end,
            upto: mark.index,
        };
        let limits = &Limits::CURRENT;
        if self.applied < mark.index {
            // Free the old table first. Only a database that has the snapshot's entries keeps it.
            self.sessions = Sessions::new(limits);
            self.keys.clear();
        }
        let keys = self.keys.read_from(header.version, from)?;
        let sessions = Sessions::restore(limits, from)?;
        if self.disk.is_some() {
            self.late.split_after(mark.index, header.time);
            return self.restore_database(mark, &header, sessions, keys, from);
        }
        if header.is_on_disk {
            return Err(self.refuse(Incompatibility::NeedsDiskState));
        }
        if !self.is_persisted(mark.index) {
            let machine = &mut self.machine;
            catch_panic(|| machine.restore_at(header.version.machine, from))?;
            self.machine_cluster = self.machine.cluster_id();
            self.store_cluster_id()?;
        }
        self.adopt_snapshot(mark, &header, sessions, keys)?;
        self.announce_version()
    }

    /// Replaces everything except the state machine with the content of a snapshot.
    fn adopt_snapshot(
        &mut self,
        mark: SnapshotMark,
        header: &SnapshotHeader,
        sessions: Sessions,
        keys: Keys,
    ) -> Result<(), Failure> {
        self.abandon_comparisons();
        let Extension {
            control,
            skipped,
            commands_end,
            late,
            compared,
            restore_point,
            schema: _,
        } = Extension::decode(header, mark.index)?;
        self.control = control;
        self.skipped = skipped;
        self.commands_end = commands_end;
        self.late = late;
        self.restore_point = restore_point;
        *self.record_mut() = compared;
        if mark.generation == Generation::ZERO {
            self.compared.leave_cluster();
            // The members of a new cluster announce their own labels.
            if !header.is_first_of_cluster(mark.index) {
                self.control.labels.clear();
            }
            // The log of the new cluster has no entry before the snapshot.
            self.late = LateEntries::default();
        }
        self.keys = keys;
        self.version = header.version;
        self.time = header.time;
        self.have_members_changed = true;
        if mutated("node/log-time-not-restored") {
            self.time = LogTime::ZERO;
        }
        if !mutated("node/snapshot-without-sessions") {
            self.sessions = sessions;
        }
        if self.disk.is_some() {
            self.sessions.start_journal();
        }
        self.applied = mark.index;
        self.generation = mark.generation;
        self.membership = mark.membership;
        Ok(())
    }
}

/// The refusal to open a session on a state machine that persists its own state.
const NO_SESSIONS: &str = "this state machine persists its own state, which cannot include the cached responses of sessions; implement `DiskStateMachine`";
/// Reason for an unknown outcome: the command's response is no longer cached.
const ACKNOWLEDGED: &str =
    "the client has acknowledged this command already, and no longer waits for its response";

/// The remedy that follows the panic of a state machine that blocked on a runtime thread.
const NEEDS_THREAD: &str = "; a state machine that waits needs a thread: set the node's option `apply_on` to `ApplyOn::Thread`";

/// Runs code of the state machine, and converts a panic into a [`Failure`].
pub fn catch_panic<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    caught(work).unwrap_or_else(|message| Err(panic_failure(&message)))
}

fn panic_failure(message: &str) -> Failure {
    // The panic of tokio for code that blocks on a runtime thread carries nothing but this text.
    let remedy = if message.contains("from within a runtime") {
        NEEDS_THREAD
    } else {
        ""
    };
    Failure(format!("the state machine panicked: {message}{remedy}"))
}
