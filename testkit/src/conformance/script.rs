//! [`Script`]: a log with the user's commands, which the suites of state machines apply through the
//! node's [`Applier`].
//!
//! A *version agreement* is the entry at which all members switch to a version of the state
//! machine.

use std::fmt::Display;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    ClusterId, Commands, Entry, EntryKind, Failure, Generation, Index, LogTime, Membership, NodeId,
    Payload, ProposalId, StateMachine,
};
use quorate_node::ClusterVersion;
use quorate_node::internal::ClusterVersionInternals;
use quorate_node::low_level::{Applier, PointInTime, Reply};

use super::{Broken, require};
use crate::encodings::{encode, is_same_payload};

/// Maximum number of commands in an entry.
const ENTRY_COMMANDS_MAX: usize = 3;
/// Number of timers that fire at the end of a script. A timer that is unchanged after all of them
/// never ends.
const LAST_TIMERS: usize = 200;

/// A state machine under test.
pub(super) struct Subject<'a, S> {
    /// The guarantee that a failure violates.
    pub(super) promise: &'static str,
    pub(super) make: &'a dyn Fn() -> Result<S, Failure>,
    /// Returns whether two replicas have the same state.
    pub(super) is_same: &'a IsSameFn<'a, S>,
}

type IsSameFn<'a, S> = dyn Fn(&Applier<S>, &Applier<S>) -> Result<bool, Failure> + 'a;

/// Runs code of the state machine, and converts its failure or its panic to a violation of
/// `promise`.
pub fn attempt<T>(
    promise: &'static str,
    what: impl Display,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Broken> {
    let result = quorate_node::internal::caught(work)
        .unwrap_or_else(|panic| Err(Failure(format!("the state machine panicked: {panic}"))));
    result.map_err(|failure| Broken::new(promise, format!("{what}: {failure}")))
}

/// Returns a membership with the voters 1 to `count`.
fn voters(count: u64) -> Membership {
    Membership::of_voters((1..=count).map(NodeId)).expect("the voters are distinct")
}

/// Returns the earliest timer of a replica, with its encoded command.
fn next_timer<S: StateMachine>(replica: &Applier<S>) -> Result<Option<(LogTime, Bytes)>, Failure> {
    let replica = replica.erased();
    let version = replica.cluster_version().machine;
    let timer = match replica.database() {
        Some(database) => database.next_timer(version)?,
        None => replica.machine().next_timer(version)?,
    };
    let Some((due, command)) = timer else {
        return Ok(None);
    };
    Ok(Some((
        due,
        command.map_err(|cause| Failure(format!("the command of a timer is invalid: {cause}")))?,
    )))
}

impl<S: StateMachine> Subject<'_, S> {
    pub(super) fn attempt<T>(
        &self,
        what: impl Display,
        work: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Broken> {
        attempt(self.promise, what, work)
    }

    /// Returns a replica with the initial state.
    pub(super) fn start(&self) -> Result<Applier<S>, Broken> {
        self.start_with(self.make)
    }

    /// Returns a replica with the state machine that `make` returns.
    pub(super) fn start_with(
        &self,
        make: impl FnOnce() -> Result<S, Failure>,
    ) -> Result<Applier<S>, Broken> {
        self.attempt("the state machine cannot start", || {
            Applier::open(make()?, voters(3))
        })
    }

    /// Fails unless two replicas have the same state, digest and earliest timer. `what` describes
    /// the violation.
    pub(super) fn require_same(
        &self,
        one: &Applier<S>,
        other: &Applier<S>,
        what: impl Display,
    ) -> Result<(), Broken> {
        let difference = self.attempt("the state cannot be read", || {
            let is_same_timer = match (next_timer(one)?, next_timer(other)?) {
                (Some(one), Some(other)) => {
                    one.0 == other.0 && is_same_payload::<S::Command>(&one.1, &other.1)
                }
                (one, other) => one == other,
            };
            let differences = [
                (!(self.is_same)(one, other)?).then_some(""),
                (one.machine().digest() != other.machine().digest())
                    .then_some("; only `digest` differs"),
                (!is_same_timer).then_some("; only `next_timer` differs"),
            ];
            Ok(differences.into_iter().flatten().next())
        })?;
        difference.map_or(Ok(()), |detail| {
            Err(Broken::new(self.promise, format!("{what}{detail}")))
        })
    }

    fn write(&self, snapshot: PointInTime<S::Snapshot>) -> Result<Vec<u8>, Broken> {
        let mut bytes = Vec::new();
        self.attempt("a snapshot cannot be written", || {
            Ok(snapshot.write_to(&mut bytes)?)
        })?;
        Ok(bytes)
    }
}

/// The entries of a log, and the responses of the first replica that applied them.
///
/// Besides the user's commands, the log has a version agreement, a membership change, and the
/// commands of the timers that become due.
#[derive(Default)]
pub(super) struct Script {
    pub(super) entries: Vec<Entry>,
    /// The encoded responses, for each entry.
    responses: Vec<Vec<Bytes>>,
    /// For each entry, the number of the user's commands up to and including it.
    command_counts: Vec<usize>,
    /// The number of no-ops that stand for the entries which a persistent state machine has applied
    /// already.
    first: usize,
}

impl Script {
    /// Applies `commands` to a new replica, and records the log.
    pub(super) fn record<S: StateMachine>(
        subject: &Subject<'_, S>,
        commands: Vec<S::Command>,
    ) -> Result<Self, Broken> {
        let mut writer = Writer {
            subject,
            replica: subject.start()?,
            script: Self::default(),
            commands: 0,
        };
        writer.script.first = writer
            .replica
            .erased()
            .persisted_index()
            .map_or(0, |index| index.0 as usize);
        (0..writer.script.first)
            .try_for_each(|_| writer.append(EntryKind::Noop, 0, Bytes::new()))?;
        writer.agree_on(0)?;
        let supported = subject.attempt("`machine_version`", || {
            Ok(writer.replica.machine().machine_version())
        })?;
        let mut encoded = Vec::new();
        for (number, command) in commands.into_iter().enumerate() {
            let refused = |cause| {
                Broken::new(
                    subject.promise,
                    format!("command {number} is refused: {cause}"),
                )
            };
            let needed = S::version_needed(&command);
            if needed > supported {
                return Err(refused(format!(
                    "it needs version {needed}, and `machine_version` is {supported}"
                )));
            }
            encoded.push((
                needed,
                command
                    .round_trip()
                    .and_then(Payload::into_bytes)
                    .map_err(|error| refused(error.0))?,
            ));
        }
        // The commands before the agreement run as in a cluster that still has members with
        // version 0.
        let agreed_at = encoded
            .iter()
            .take(encoded.len() / 2)
            .take_while(|(needed, _)| *needed == 0)
            .count();
        writer.append_commands(&encoded[..agreed_at])?;
        writer.agree_on(supported)?;
        writer.append(EntryKind::Membership, 0, voters(4).encode())?;
        writer.append_commands(&encoded[agreed_at..])?;
        writer.fire_last_timers()?;
        Ok(writer.script)
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of the user's commands in the first `entries` entries.
    pub(super) fn commands_before(&self, entries: usize) -> usize {
        self.command_counts[..entries].last().copied().unwrap_or(0)
    }

    /// Returns a new replica that has applied the first `entries` entries.
    pub(super) fn replica<S: StateMachine>(
        &self,
        subject: &Subject<'_, S>,
        entries: usize,
    ) -> Result<Applier<S>, Broken> {
        let mut replica = subject.start()?;
        self.apply(
            subject.promise,
            &mut replica,
            0..entries,
            1,
            "a second replica",
        )
        .map(|()| replica)
    }

    /// Checks that a snapshot is unaffected by later entries, and that a restored replica behaves
    /// like the original.
    pub(super) fn check_snapshots<S: StateMachine>(
        &self,
        subject: &Subject<'_, S>,
    ) -> Result<(), Broken> {
        let first = self.first;
        let end = self.len();
        for taken in [
            first,
            first + (end - first) / 3,
            first + (end - first) * 2 / 3,
            end,
        ] {
            let after = format!("after {} commands", self.commands_before(taken));
            let mut original = self.replica(subject, taken)?;
            let snapshot = subject.attempt("a snapshot cannot be taken", || original.snapshot())?;
            self.apply(
                subject.promise,
                &mut original,
                taken..end,
                1,
                "a replica that has taken a snapshot",
            )?;
            let mark = snapshot.mark.clone();
            let bytes = subject.write(snapshot)?;
            // A node restores a snapshot at its start, and over an older state when it lags.
            for applied in [0, first.midpoint(taken)] {
                let mut restored = self.replica(subject, applied)?;
                subject.attempt(
                    format_args!("the snapshot {after} cannot be restored"),
                    || restored.restore(mark.clone(), &mut &bytes[..]),
                )?;
                let what = format!(
                    "restored {after} over the state after {} commands",
                    self.commands_before(applied)
                );
                let causes = "the snapshot is incomplete or changes with later commands, or the restore keeps old data";
                subject.require_same(
                    &self.replica(subject, taken)?,
                    &restored,
                    format_args!("{what}, the state differs: {causes}"),
                )?;
                let restored_replica = format!("{what}, the state machine");
                self.apply(
                    subject.promise,
                    &mut restored,
                    taken..end,
                    1,
                    &restored_replica,
                )?;
                subject.require_same(
                    &original,
                    &restored,
                    format_args!("{restored_replica} ends in another state"),
                )?;
            }
        }
        Ok(())
    }

    /// Applies `entries` in batches of `batch_entries`, and compares the responses. `who` describes
    /// the replica.
    pub(super) fn apply<S: StateMachine>(
        &self,
        promise: &'static str,
        replica: &mut Applier<S>,
        entries: Range<usize>,
        batch_entries: usize,
        who: &str,
    ) -> Result<(), Broken> {
        for first in entries.clone().step_by(batch_entries) {
            let batch = &self.entries[first..entries.end.min(first.saturating_add(batch_entries))];
            for (at, responses) in
                (first..).zip(attempt(promise, format_args!("{who} fails"), || {
                    respond(replica, batch)
                })?)
            {
                let differs = |(one, other)| !is_same_payload::<S::Response>(one, other);
                if let Some(offset) = self.responses[at].iter().zip(&responses).position(differs) {
                    let number = self.commands_before(at) + offset;
                    let command = if number < self.command_counts[at] {
                        "command"
                    } else {
                        "the timer before command"
                    };
                    return Err(Broken::new(
                        promise,
                        format!("{who} gives another response to {command} {number}"),
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Applies `entries`, and returns the encoded responses for each entry.
fn respond<S: StateMachine>(
    replica: &mut Applier<S>,
    entries: &[Entry],
) -> Result<Vec<Vec<Bytes>>, Failure> {
    let encoded = |reply: Reply<S::Response>| match reply {
        Reply::Answer(response) => encode(&response)
            .and_then(|bytes| response.round_trip().map(|_| bytes))
            .map_err(|error| Failure(format!("a response cannot be decoded: {error}"))),
        Reply::Session(_) => Ok(Bytes::new()),
    };
    replica
        .apply_all(entries)?
        .into_iter()
        .map(|replies| replies.into_iter().map(encoded).collect())
        .collect()
}

/// Appends entries to a script, and applies them to the first replica.
struct Writer<'a, S> {
    subject: &'a Subject<'a, S>,
    replica: Applier<S>,
    script: Script,
    /// The number of the user's commands so far.
    commands: usize,
}

impl<S: StateMachine> Writer<'_, S> {
    /// Returns the log time of the next entry.
    fn time(&self) -> LogTime {
        LogTime(self.replica.log_time().0.max(1_000).saturating_add(21))
    }

    fn append(&mut self, kind: EntryKind, count: usize, body: Bytes) -> Result<(), Broken> {
        self.append_at(self.time(), kind, count, body)
    }

    fn append_at(
        &mut self,
        time: LogTime,
        kind: EntryKind,
        count: usize,
        body: Bytes,
    ) -> Result<(), Broken> {
        let mut entry = Entry::new(kind, count as u32, ProposalId::default(), time, body);
        entry.index = Index(self.script.len() as u64 + 1);
        entry.generation = Generation::new(1, NodeId(1));
        let what = format!(
            "the entry that follows {} commands fails",
            self.script.commands_before(self.script.len())
        );
        let responses = self.subject.attempt(what, || {
            respond(&mut self.replica, std::slice::from_ref(&entry))
        })?;
        self.script.entries.push(entry);
        self.script.responses.extend(responses);
        self.script.command_counts.push(self.commands);
        Ok(())
    }

    fn agree_on(&mut self, version: u32) -> Result<(), Broken> {
        self.append(
            EntryKind::Sessions,
            1,
            ClusterVersion::with_machine(version).agreement(ClusterId([1; 16])),
        )
    }

    fn append_entry_of(&mut self, time: LogTime, commands: &[&Bytes]) -> Result<(), Broken> {
        let mut body = BytesMut::new();
        let pushed = commands
            .iter()
            .try_for_each(|command| Commands::push(&mut body, command));
        pushed.map_err(|error| {
            Broken::new(
                self.subject.promise,
                format!("a command is refused: {error}"),
            )
        })?;
        self.append_at(time, EntryKind::Commands, commands.len(), body.freeze())
    }

    /// Appends entries of different sizes. A timer that is due fires after each entry.
    fn append_commands(&mut self, mut commands: &[(u32, Bytes)]) -> Result<(), Broken> {
        let mut sizes = (1..=ENTRY_COMMANDS_MAX).rev().cycle();
        while !commands.is_empty() {
            let (entry, rest) = commands.split_at(commands.len().min(sizes.next().unwrap_or(1)));
            self.commands += entry.len();
            commands = rest;
            self.append_entry_of(
                self.time(),
                &entry.iter().map(|(_, command)| command).collect::<Vec<_>>(),
            )?;
            if let Some((_, command)) = self.next_timer()?.filter(|(due, _)| *due <= self.time()) {
                self.append_entry_of(self.time(), &[&command])?;
            }
        }
        Ok(())
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Bytes)>, Broken> {
        self.subject
            .attempt("`next_timer` fails", || next_timer(&self.replica))
    }

    /// Advances log time from timer to timer. Periodic timers never run out, so the number of
    /// timers is limited.
    fn fire_last_timers(&mut self) -> Result<(), Broken> {
        let first = self.next_timer()?;
        for _ in 0..LAST_TIMERS {
            let Some((due, command)) = self.next_timer()? else {
                return Ok(());
            };
            self.append_entry_of(self.time().max(due), &[&command])?;
        }
        require(self.next_timer()? != first, self.subject.promise, || {
            format!(
                "a timer is unchanged after it has fired {LAST_TIMERS} times; its command must remove or postpone it"
            )
        })
    }
}
