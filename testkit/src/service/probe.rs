//! [`Probe`]: wraps the user's state machine, and reports its commands, responses and states to the
//! [`History`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::OutboxHooks;
use quorate_consensus_api::internal::database::{
    Database, DigestFn, ExportFn, LastError, Records, Transaction,
};
use quorate_consensus_api::{
    ApplyContext, ClusterId, Failure, Index, LogTime, Member, Payload, PayloadError, StateMachine,
};
use quorate_serde_check::{DecodeBudget, PayloadSchema, TypeSchema};

use super::Program;
use super::drive::Drive;
use super::history::{Applied, History, Replica, Source};
use crate::encodings::encode;
use crate::shared::Shared;

/// A command with its source, by which the checks tell equal commands apart.
pub struct Tagged<C> {
    /// The proposer of the command.
    pub source: Source,
    /// The user's command.
    pub command: C,
}

impl<C: Payload> Payload for Tagged<C> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let (kind, number) = match self.source {
            Source::Request(request) => (0, request),
            Source::Timer(due) => (1, due.0),
            Source::Outbox => (2, 0),
            Source::Members => (3, 0),
            Source::Split => (4, 0),
        };
        out.put_u8(kind);
        out.put_u64_le(number);
        self.command.encode(out)
    }

    fn decode(mut bytes: Bytes) -> Result<Self, PayloadError> {
        Ok(Self {
            source: take_source(&mut bytes)?,
            command: C::decode(bytes)?,
        })
    }

    fn decode_limited(mut bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        Ok(Self {
            source: take_source(&mut bytes)?,
            command: C::decode_limited(bytes, budget)?,
        })
    }

    fn type_schema() -> TypeSchema {
        C::type_schema()
    }

    fn schema() -> PayloadSchema {
        C::schema()
    }

    fn is_known_to(schema: &PayloadSchema, encoded: &[u8]) -> bool {
        let command = encoded.get(size_of::<u8>() + size_of::<u64>()..);
        command.is_none_or(|command| C::is_known_to(schema, command))
    }
}

/// Removes the source from the start of an encoded [`Tagged`].
fn take_source(bytes: &mut Bytes) -> Result<Source, PayloadError> {
    match (bytes.try_get_u8(), bytes.try_get_u64_le()) {
        (Ok(0), Ok(request)) => Ok(Source::Request(request)),
        (Ok(1), Ok(due)) => Ok(Source::Timer(LogTime(due))),
        (Ok(2), Ok(_)) => Ok(Source::Outbox),
        (Ok(3), Ok(_)) => Ok(Source::Members),
        (Ok(4), Ok(_)) => Ok(Source::Split),
        _ => Err(PayloadError("the command has no source".to_owned())),
    }
}

/// Reports what a replica applies to the history. Each start of a replica has its own recorder.
pub(super) struct Recorder<S: StateMachine> {
    /// The release of the user's service that the replica runs.
    pub(super) program: Program<S>,
    pub(super) replica: Replica,
    /// The replica's simulated disk.
    pub(super) drive: Drive,
    pub(super) history: Shared<History>,
}

impl<S: StateMachine> Recorder<S> {
    /// Returns the record of a command, still without a response.
    fn begin(&self, at: ApplyContext, version: u32, tagged: &Tagged<S::Command>) -> Applied {
        let source = tagged.source;
        let command = self.encode("a command", &tagged.command);
        Applied {
            replica: self.replica,
            at,
            version,
            source,
            command,
            response: Bytes::new(),
        }
    }

    /// Adds the response to a record from `begin`, and stores the record in the history.
    fn finish(&self, applied: Applied, response: &S::Response) {
        let response = self.encode("a response", response);
        self.history.lock().record_command::<S>(Applied {
            response,
            ..applied
        });
    }

    /// Encodes `value`. On failure, reports a violation that names `what`, and returns no bytes.
    pub(super) fn encode(&self, what: &str, value: &impl Payload) -> Bytes {
        let report = |error: &PayloadError| {
            self.history
                .lock()
                .violate(format_args!("{what} cannot be encoded: {error}"));
        };
        encode(value).inspect_err(report).unwrap_or_default()
    }

    /// Records the state after the command `at`.
    fn observe(&self, at: ApplyContext, machine: &S) -> Result<(), Failure> {
        let state = (self.program.observe)(machine);
        self.history
            .lock()
            .record_state(self.replica, at.into(), state);
        if let Some(outbox) = self.program.outbox {
            let events = (outbox.sequences)(machine)?;
            self.history.lock().events.extend(events);
        }
        Ok(())
    }
}

/// The state machine that a simulated node runs.
pub(super) struct Probe<S: StateMachine> {
    pub(super) machine: S,
    /// The state machine version that the members have agreed on. Unused for a state on disk, which
    /// gets the version with each commit.
    version: u32,
    recorder: Arc<Recorder<S>>,
}

impl<S: StateMachine> Probe<S> {
    /// Starts the program's state machine on the files that the last crash has left.
    pub(super) fn open(recorder: Arc<Recorder<S>>) -> Result<Self, Failure> {
        let drive = &recorder.drive;
        drive.recover_databases()?;
        let machine = (recorder.program.open)(&drive.directory())
            .map_err(|error| Failure::with_sources(&*error))?;
        if machine.database().is_some() {
            drive.database_opened()?;
        }
        Ok(Self {
            machine,
            version: 0,
            recorder,
        })
    }

    /// Returns the log time of the earliest timer.
    pub(super) fn next_due(&self) -> Result<Option<LogTime>, Failure> {
        let timer = self.machine.database().map_or_else(
            || Ok(self.machine.next_timer()),
            |database| database.next_timer(),
        )?;
        Ok(timer.map(|(due, _)| due))
    }

    /// Applies the recorded commands of one entry, without a node.
    pub(super) fn replay(&mut self, entry: &[Applied]) -> Result<(), Failure> {
        let version = entry.first().map_or(0, |applied| applied.version);
        let mut commands = entry.iter().map(|applied| {
            let command =
                S::Command::decode(applied.command.clone()).map_err(|error| Failure(error.0))?;
            Ok((
                applied.at,
                Tagged {
                    source: applied.source,
                    command,
                },
            ))
        });
        if let Some(database) = self.database() {
            return database.commit(version, &mut |execute| {
                commands.try_for_each(|command| {
                    command
                        .and_then(|(at, command)| execute(at, command))
                        .map(drop)
                })?;
                Ok(Records::new())
            });
        }
        if version > self.version {
            self.version_agreed(version);
        }
        self.apply_batch(commands, drop)
    }
}

/// Tags a timer's command with the log time at which it is due.
pub fn tag_timer<C>((due, command): (LogTime, C)) -> (LogTime, Tagged<C>) {
    (
        due,
        Tagged {
            source: Source::Timer(due),
            command,
        },
    )
}

impl<S: StateMachine> StateMachine for Probe<S> {
    type Command = Tagged<S::Command>;
    type Response = S::Response;
    type Snapshot = S::Snapshot;

    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = match S::OUTBOX {
        Some(_) => Some(OutboxHooks {
            pending: |probe| S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(&probe.machine)),
            is_acknowledgement: |tagged| {
                S::OUTBOX.is_some_and(|outbox| (outbox.is_acknowledgement)(&tagged.command))
            },
        }),
        None => None,
    };

    fn apply(&mut self, at: ApplyContext, tagged: Self::Command) -> S::Response {
        self.machine.apply(at, tagged.command)
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, Self::Command), Failure>>,
        mut reply: impl FnMut(S::Response),
    ) -> Result<(), Failure> {
        let recorder = &self.recorder;
        let version = self.version;
        let unanswered = RefCell::new(VecDeque::new());
        let mut last = None;
        let commands = commands.map(|command| {
            let (at, tagged) = command?;
            unanswered
                .borrow_mut()
                .push_back(recorder.begin(at, version, &tagged));
            last = Some(at);
            Ok((at, tagged.command))
        });
        self.machine.apply_batch(commands, |response| {
            if let Some(applied) = unanswered.borrow_mut().pop_front() {
                recorder.finish(applied, &response);
            }
            reply(response);
        })?;
        last.map_or(Ok(()), |at| recorder.observe(at, &self.machine))
    }

    fn snapshot(&self) -> S::Snapshot {
        self.machine.snapshot()
    }

    fn snapshot_at(&self, version: u32) -> S::Snapshot {
        self.machine.snapshot_at(version)
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.machine.restore(from)
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        self.recorder.history.lock().count("snapshots restored");
        self.machine.restore_at(version, from)
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        S::proofread(version, from)
    }

    fn state_schema(version: u32) -> TypeSchema {
        S::state_schema(version)
    }

    fn applied(&self) -> Option<Index> {
        self.machine.applied()
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        self.machine.cluster_id()
    }

    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        self.machine.set_cluster_id(id)
    }

    fn may_block(&self) -> bool {
        self.machine.may_block()
    }

    fn machine_version(&self) -> u32 {
        self.machine.machine_version()
    }

    fn version_needed(tagged: &Self::Command) -> u32 {
        S::version_needed(&tagged.command)
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
        self.machine.version_agreed(version);
    }

    fn cluster_restored(&mut self, start: Index) {
        self.machine.cluster_restored(start);
    }

    fn digest(&self) -> Option<u64> {
        self.machine.digest()
    }

    fn next_timer(&self) -> Option<(LogTime, Self::Command)> {
        self.machine.next_timer().map(tag_timer)
    }

    fn is_internal_command(tagged: &Self::Command) -> bool {
        S::is_internal_command(&tagged.command)
    }

    fn members_changed(members: &[Member]) -> Option<Self::Command> {
        S::members_changed(members).map(|command| Tagged {
            source: Source::Members,
            command,
        })
    }

    fn database(&self) -> Option<Arc<dyn Database<Self>>> {
        Some(Arc::new(ProbedDatabase {
            database: self.machine.database()?,
            recorder: self.recorder.clone(),
        }))
    }
}

/// The database of a [`Probe`]. The power may fail before each of its writes.
struct ProbedDatabase<S: StateMachine> {
    database: Arc<dyn Database<S>>,
    recorder: Arc<Recorder<S>>,
}

impl<S: StateMachine> Database<Probe<S>> for ProbedDatabase<S> {
    fn view(&self) -> Probe<S> {
        Probe {
            machine: self.database.view(),
            version: 0,
            recorder: self.recorder.clone(),
        }
    }

    fn initial_digest(&self) -> Option<[u8; 16]> {
        self.database.initial_digest()
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure> {
        self.database.record(key)
    }

    fn commit(&self, version: u32, transaction: Transaction<'_, Probe<S>>) -> Result<(), Failure> {
        let recorder = &self.recorder;
        let mut last = None;
        recorder.drive.begin_operation()?;
        self.database.commit(version, &mut |execute| {
            transaction(&mut |at, tagged| {
                let applied = recorder.begin(at, version, &tagged);
                last = Some(at);
                execute(at, tagged.command).inspect(|response| recorder.finish(applied, response))
            })
        })?;
        recorder.drive.database_committed()?;
        last.map_or(Ok(()), |at| recorder.observe(at, &self.database.view()))
    }

    fn flush(&self, applied: Index) -> Result<(), Failure> {
        self.recorder.drive.begin_operation()?;
        self.database.flush(applied)?;
        let drive = &self.recorder.drive;
        Ok(drive.database_flushed(&drive.directory())?)
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Tagged<S::Command>)>, Failure> {
        Ok(self.database.next_timer()?.map(tag_timer))
    }

    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure> {
        self.recorder.drive.begin_operation()?;
        self.database.replace(index, version, from, records)?;
        self.recorder.history.lock().count("snapshots restored");
        let drive = &self.recorder.drive;
        Ok(drive.database_flushed(&drive.directory())?)
    }

    fn export(&self) -> Result<ExportFn, Failure> {
        // A node only logs a failed export, and tries again.
        let history = self.recorder.history.clone();
        let replica = self.recorder.replica;
        let report = move |failure: &Failure| {
            history.lock().violate(format_args!(
                "{replica} cannot export its database: {failure}"
            ));
        };
        let export = self.database.export().inspect_err(&report)?;
        Ok(Box::new(move |directory| {
            export(directory).inspect_err(report)
        }))
    }

    fn digest_view(&self) -> Result<DigestFn, Failure> {
        self.database.digest_view()
    }

    fn directory(&self) -> &Path {
        self.database.directory()
    }

    fn last_error(&self) -> LastError {
        self.database.last_error()
    }

    fn cancellation(&self) -> Cancellation {
        self.database.cancellation()
    }
}
