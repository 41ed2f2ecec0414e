//! The service of the matrix: [`Jobs`] under a single key, in memory and on disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::host::Host;
use quorate::machine::{LogTime, Member};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::{DiskPartition, KeyRange, Page, Partition, Partitions, PartitionsBuilder};
use quorate_tests::jobs::{Command, Response};
use serde::{Deserialize, Serialize};

pub(super) type Jobs = quorate_tests::jobs::Jobs<true>;

const KEY: &str = "jobs";

#[derive(Serialize, Deserialize)]
pub(super) enum Operation {
    Job(Command),
    /// A command without an effect. Its text shows where its entry is in the log's files.
    Mark(String),
    /// Inserts a page of a partition on disk.
    Insert(Box<Jobs>),
    /// Deletes a range of a partition on disk.
    Delete(KeyRange),
}

/// A kind of state, in each place.
pub(super) trait State:
    Partition<Command = Operation, Response = Response, Query = (), Answer = Jobs>
{
    const IS_ON_DISK: bool;

    /// Opens the state of a program with `version`.
    fn open(directory: &Path, version: u32) -> Self;

    fn partitions<D: 'static, E: 'static>(
        host: &Host<D, E>,
        directory: &Path,
        version: u32,
    ) -> PartitionsBuilder<Self, D, E>;
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Memory {
    jobs: Jobs,
    /// Whether the program has version 0. A restore clears the flag, but only programs of version 1
    /// recover or restore.
    #[serde(skip)]
    is_old: bool,
}

impl State for Memory {
    const IS_ON_DISK: bool = false;

    fn open(_: &Path, version: u32) -> Self {
        Self {
            jobs: Jobs::default(),
            is_old: version == 0,
        }
    }

    fn partitions<D: 'static, E: 'static>(
        host: &Host<D, E>,
        _: &Path,
        version: u32,
    ) -> PartitionsBuilder<Self, D, E> {
        Partitions::open_with(host, move || Self::open(Path::new(""), version))
    }
}

impl StateMachine for Memory {
    type Command = Operation;
    type Response = Response;

    fn apply(&mut self, at: ApplyContext, operation: Operation) -> Response {
        match operation {
            Operation::Job(command) => return self.jobs.apply(at, command),
            Operation::Insert(jobs) => self.jobs = *jobs,
            Operation::Delete(range) if range.contains(KEY.as_bytes()) => {
                self.jobs = Jobs::default();
            }
            Operation::Delete(_) | Operation::Mark(_) => {}
        }
        Response::default()
    }

    fn machine_version(&self) -> u32 {
        u32::from(!self.is_old)
    }

    fn version_needed(operation: &Operation) -> u32 {
        if let Operation::Job(command) = operation {
            Jobs::version_needed(command)
        } else {
            0
        }
    }

    fn next_timer(&self) -> Option<(LogTime, Operation)> {
        self.jobs
            .next_timer()
            .map(|(due, command)| (due, Operation::Job(command)))
    }

    fn members_changed(members: &[Member]) -> Option<Operation> {
        Jobs::members_changed(members).map(Operation::Job)
    }

    snapshot_with_serde!();
}

impl Queryable for Memory {
    type Query = ();
    type Answer = Jobs;

    fn query(&self, (): ()) -> Jobs {
        self.jobs.clone()
    }
}

impl Partition for Memory {
    fn keys(operation: &Operation) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        matches!(operation, Operation::Job(_) | Operation::Mark(_)).then_some(KEY)
    }

    fn query_keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [KEY]
    }

    fn split_off(&mut self, _: &[u8]) -> Self {
        unreachable!("the matrix splits no range")
    }
}

/// A database in a single file. Only a flush writes the file, so every stop acts as a power
/// failure.
pub(super) struct Database {
    file: PathBuf,
    content: Mutex<(Memory, BTreeMap<u32, Vec<u8>>)>,
    version: u32,
}

impl Database {
    fn open(directory: &Path, version: u32) -> Result<Self, DiskError> {
        let file = directory.join("database.json");
        let content = if file.exists() {
            serde_json::from_slice(&fs::read(&file)?)?
        } else {
            Mutex::default()
        };
        Ok(Self {
            file,
            content,
            version,
        })
    }

    fn memory(&self) -> Memory {
        self.content.lock().unwrap().0.clone()
    }
}

impl State for OnDisk<Database> {
    const IS_ON_DISK: bool = true;

    fn open(directory: &Path, version: u32) -> Self {
        Self::open(directory, move |path| Database::open(path, version)).unwrap()
    }

    fn partitions<D: 'static, E: 'static>(
        host: &Host<D, E>,
        directory: &Path,
        version: u32,
    ) -> PartitionsBuilder<Self, D, E> {
        Partitions::open_on_disk(host, directory, move |path| Database::open(path, version))
            .unwrap()
    }
}

impl DiskStateMachine for Database {
    type Command = Operation;
    type Response = Response;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut memory = self.memory();
        let records = batch.apply(|at, operation| Ok(memory.apply(at, operation)))?;
        let mut content = self.content.lock().unwrap();
        content.0 = memory;
        content.1.extend(records);
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.content.lock().unwrap().1.get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(fs::write(&self.file, serde_json::to_vec(&self.content)?)?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let memory = self.memory();
        Ok(Export::new(move |directory| {
            Self {
                content: Mutex::new((memory, BTreeMap::new())),
                ..Self::open(directory, 0)?
            }
            .flush()
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let memory = self.memory();
        Ok(DigestView::new(move |digest| {
            digest.add([serde_json::to_vec(&memory)?])
        }))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Operation)>, DiskError> {
        Ok(self.memory().next_timer())
    }

    fn members_changed(members: &[Member]) -> Option<Operation> {
        Memory::members_changed(members)
    }

    fn machine_version(&self) -> u32 {
        self.version
    }

    fn version_needed(operation: &Operation) -> u32 {
        Memory::version_needed(operation)
    }
}

impl DiskQueryable for Database {
    type Query = ();
    type Answer = Jobs;

    fn query(&self, (): ()) -> Jobs {
        self.memory().query(())
    }
}

impl DiskPartition for Database {
    fn keys(operation: &Operation) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Memory::keys(operation)
    }

    fn query_keys(query: &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Memory::query_keys(query)
    }

    fn copy_range(&self, range: &KeyRange, _: usize) -> Result<Option<Page<Operation>>, DiskError> {
        let jobs = Some(self.query(()))
            .filter(|jobs| range.contains(KEY.as_bytes()) && *jobs != Jobs::default());
        Ok(jobs.map(|jobs| Page {
            command: Operation::Insert(jobs.into()),
            next: None,
        }))
    }

    fn delete_range(range: KeyRange) -> Operation {
        Operation::Delete(range)
    }
}
