//! A service with timers, an outbox, a list of members and 2 versions. [`Jobs`] is its state in memory, and [`JobsFile`] its database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate::disk::{ApplyBatch, DiskError, DiskStateMachine, Export};
use quorate::machine::{LogTime, Member, Payload, SerdeSnapshot};
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// A command of [`Jobs`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Adds to the total. The response has as many bytes of padding, so that the cached responses of sessions grow.
    Add(u64),
    /// Schedules a job after this many milliseconds.
    Schedule(u64),
    /// The command of a job's timer. It moves the job with this time and number to the outbox.
    Run(u64, u64),
    /// Removes events from the outbox.
    Acknowledge(u64),
    /// Replaces the members. Each member has an ID, a vote and labels.
    Members(Vec<(u64, bool, BTreeMap<String, String>)>),
    /// Halves the total. It needs version 1.
    Halve,
}

impl Command {
    /// Returns a client's command for a program with `version`, from a random `number`.
    pub(crate) fn drawn(number: u64, version: u32) -> Self {
        match number % 8 {
            0 => Self::Schedule(number / 8 % 6000),
            1 if version > 0 => Self::Halve,
            _ => Self::Add(number / 8 % 1000),
        }
    }
}

/// The state of the service.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Jobs {
    total: u64,
    /// A hash of the positions and the log times of all commands.
    history: u64,
    scheduled: u64,
    /// The time and the number of each waiting job.
    waiting: BTreeSet<(u64, u64)>,
    events: OutboxQueue<u64>,
    members: Vec<(u64, bool, BTreeMap<String, String>)>,
}

impl Jobs {
    /// Applies a command. Panics if the timer of a job fires twice.
    fn execute(&mut self, at: ApplyContext, command: Command) -> (u64, String) {
        self.history =
            self.history.wrapping_mul(31).wrapping_add(at.index.0 ^ at.time.0 ^ u64::from(at.offset));
        let mut padding = 0;
        match command {
            Command::Add(amount) => (self.total, padding) = (self.total + amount, amount as usize),
            Command::Schedule(delay) => {
                self.scheduled += 1;
                // Several jobs share a time.
                self.waiting.insert(((at.time.0 + delay).next_multiple_of(250), self.scheduled));
            }
            Command::Run(due, job) => {
                assert!(self.waiting.remove(&(due, job)), "a timer fires twice");
                self.events.push(job);
            }
            Command::Acknowledge(sequence) => self.events.remove_upto(sequence),
            Command::Members(members) => self.members = members,
            Command::Halve => self.total /= 2,
        }
        (self.total, "x".repeat(padding))
    }
}

/// The program that keeps [`Jobs`] in memory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct JobsInMemory {
    /// The state.
    pub(crate) jobs: Jobs,
    /// The program's version, which the node reads before any restore.
    #[serde(skip)]
    pub(crate) version: u32,
}

impl StateMachine for JobsInMemory {
    type Command = Command;
    type Response = (u64, String);

    fn apply(&mut self, at: ApplyContext, command: Command) -> (u64, String) {
        self.jobs.execute(at, command)
    }

    fn machine_version(&self) -> u32 {
        self.version
    }

    fn version_needed(command: &Command) -> u32 {
        u32::from(*command == Command::Halve)
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        next_timer(&self.jobs)
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        Some(Command::Members(members.iter().map(|it| (it.id.0, it.is_voter, it.labels.clone())).collect()))
    }

    snapshot_with_serde!();
}

fn next_timer(jobs: &Jobs) -> Option<(LogTime, Command)> {
    jobs.waiting.first().map(|(due, job)| (LogTime(*due), Command::Run(*due, *job)))
}

impl Outbox<Command> for JobsInMemory {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        Ok(self.jobs.events.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Acknowledge(sequence)
    }
}

/// A defect of a [`JobsFile`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    /// `flush` writes nothing. The database is still written when it is closed.
    NoFlush,
    /// The records reach the file at each commit, and the state only at a flush.
    RecordsApart,
    /// A failed batch keeps the effects of its first commands.
    NoRollback,
    /// The state counts the batches.
    CountsBatches,
    /// An export copies the file, which may lack commits or have later commits.
    ExportsFile,
    /// An empty record is not stored.
    DropsEmptyRecords,
}

/// A database in 1 file. It buffers commits in memory, and writes the file at a flush and after every few commits.
pub(crate) struct JobsFile {
    path: PathBuf,
    version: u32,
    flaw: Option<Flaw>,
    content: Mutex<Content>,
}

#[derive(Default, Serialize, Deserialize)]
struct Content {
    jobs: Jobs,
    records: BTreeMap<u32, bytes::Bytes>,
    commits: u64,
}

const FILE: &str = "jobs";
const COMMITS_PER_WRITE: u64 = 16;

impl Content {
    fn read(path: &Path) -> Result<Self, DiskError> {
        match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(Self::decode(bytes?.into())?),
        }
    }

    fn write(&self, path: &Path) -> Result<(), DiskError> {
        let mut bytes = bytes::BytesMut::new();
        self.encode(&mut bytes)?;
        Ok(fs::write(path, bytes)?)
    }
}

impl JobsFile {
    /// Returns the function that opens the database of a program with `version`.
    pub(crate) fn opener(
        version: u32,
        flaw: Option<Flaw>,
    ) -> impl Fn(&Path) -> Result<Self, DiskError> + Send + Sync {
        move |directory| {
            let path = directory.join(FILE);
            Ok(Self { content: Mutex::new(Content::read(&path)?), path, version, flaw })
        }
    }

    /// Returns a copy of the state.
    pub(crate) fn jobs(&self) -> Jobs {
        self.content().jobs.clone()
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for JobsFile {
    fn drop(&mut self) {
        // The directory may be gone.
        let _ = self.content().write(&self.path);
    }
}

impl DiskStateMachine for JobsFile {
    type Command = Command;
    type Response = (u64, String);

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let content = &mut *self.content();
        let mut jobs = content.jobs.clone();
        let records = batch.apply(|at, command| Ok(jobs.execute(at, command)));
        jobs.history += u64::from(self.flaw == Some(Flaw::CountsBatches));
        if records.is_ok() || self.flaw == Some(Flaw::NoRollback) {
            content.jobs = jobs;
        }
        let is_kept =
            |(_, value): &(u32, Vec<u8>)| !value.is_empty() || self.flaw != Some(Flaw::DropsEmptyRecords);
        content.records.extend(records?.into_iter().filter(is_kept).map(|(key, value)| (key, value.into())));
        content.commits += 1;
        match self.flaw {
            Some(Flaw::RecordsApart) => {
                Content { records: content.records.clone(), ..Content::read(&self.path)? }.write(&self.path)
            }
            _ if content.commits.is_multiple_of(COMMITS_PER_WRITE) => content.write(&self.path),
            _ => Ok(()),
        }
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.content().records.get(&key).map(|value| value.to_vec()))
    }

    fn flush(&self) -> Result<(), DiskError> {
        if self.flaw == Some(Flaw::NoFlush) { Ok(()) } else { self.content().write(&self.path) }
    }

    fn export(&self) -> Result<Export, DiskError> {
        let (view, path, flaw) =
            (Content { jobs: self.jobs(), ..Content::default() }, self.path.clone(), self.flaw);
        Ok(Export::new(move |directory| {
            if flaw == Some(Flaw::ExportsFile) { Content::read(&path)? } else { view }
                .write(&directory.join(FILE))
        }))
    }

    fn import(&self, _: u32, snapshot: &mut dyn Read) -> Result<(), DiskError> {
        self.content().jobs = SerdeSnapshot::<JobsInMemory>::read_from(snapshot)?.jobs;
        Ok(())
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(next_timer(&self.content().jobs))
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        JobsInMemory::members_changed(members)
    }

    fn machine_version(&self) -> u32 {
        self.version
    }

    fn version_needed(command: &Command) -> u32 {
        JobsInMemory::version_needed(command)
    }
}

impl Outbox<Command> for JobsFile {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        Ok(self.content().jobs.events.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Acknowledge(sequence)
    }
}
