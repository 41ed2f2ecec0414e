//! A service with timers, an outbox, members and two versions: [`Jobs`] in memory, and [`DiskJobs`]
//! on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use std::{fs, io, thread};

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use quorate::machine::{LogTime, Member};
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_lock::lock;
use serde::{Deserialize, Serialize};

/// A command of [`Jobs`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Adds a number. The response has as many bytes of padding, so that the cached responses of
    /// sessions grow.
    Add(u64),
    /// Adds the second number after the first number of milliseconds.
    Schedule(u64, u64),
    /// The command of the timer with this time and number. It also emits the number.
    Fire(u64, u64),
    /// Adds an event to the outbox.
    Emit(u64),
    /// Removes events from the outbox.
    Delivered(u64),
    /// Records the members.
    Members(Vec<Member>),
    /// Removes the last number. It needs version 1.
    Pop,
}

impl Command {
    /// Returns a client's command for a program with `version`, from a random `number`.
    pub fn drawn(number: u64, version: u32) -> Self {
        match number % 8 {
            0 => Self::Schedule(number / 8 % 6000, number),
            1 if version > 0 => Self::Pop,
            _ => Self::Add(number / 8 % 1000),
        }
    }
}

/// The length of the list after a command, and padding.
pub type Response = (usize, String);

/// A list of numbers with timers, an outbox and the history of the members. `WANTS_MEMBERS` enables
/// that history.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Jobs<const WANTS_MEMBERS: bool = false> {
    /// The list.
    pub numbers: Vec<u64>,
    /// The time and the number of each timer.
    pub timers: BTreeSet<(u64, u64)>,
    /// The events that were not delivered yet.
    pub outbox: OutboxQueue<u64>,
    /// Each list of members, with the index at which it was passed.
    pub members: Vec<(u64, Vec<Member>)>,
    /// A hash of the positions and the log times of all commands.
    #[serde(default)]
    pub history: u64,
    /// The program's version, which the node reads before any restore.
    #[serde(skip)]
    pub version: u32,
}

impl<const WANTS_MEMBERS: bool> StateMachine for Jobs<WANTS_MEMBERS> {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Response {
        self.history = self
            .history
            .wrapping_mul(31)
            .wrapping_add(at.index.0 ^ at.time.0 ^ u64::from(at.offset));
        let padding = if let Command::Add(number) = command {
            number as usize
        } else {
            0
        };
        match command {
            Command::Add(number) => self.numbers.push(number),
            // Several timers share a time.
            Command::Schedule(after_ms, number) => {
                self.timers
                    .insert(((at.time.0 + after_ms).next_multiple_of(100), number));
            }
            Command::Fire(due, number) => {
                assert!(at.time.0 >= due, "a timer has fired early");
                assert!(self.timers.remove(&(due, number)), "a timer fires twice");
                self.numbers.push(number);
                self.outbox.push(number);
            }
            Command::Emit(event) => self.outbox.push(event),
            Command::Delivered(sequence) => self.outbox.remove_upto(sequence),
            Command::Members(members) => self.members.push((at.index.0, members)),
            Command::Pop => _ = self.numbers.pop(),
        }
        (self.numbers.len(), "x".repeat(padding))
    }

    fn machine_version(&self) -> u32 {
        self.version
    }

    fn version_needed(command: &Command) -> u32 {
        u32::from(*command == Command::Pop)
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        self.timers
            .first()
            .map(|&(due, number)| (LogTime(due), Command::Fire(due, number)))
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        WANTS_MEMBERS.then(|| Command::Members(members.to_vec()))
    }

    snapshot_with_serde!();
}

impl Queryable for Jobs {
    type Query = ();
    type Answer = Option<String>;

    /// Returns the name of the thread.
    fn query(&self, (): ()) -> Option<String> {
        thread::current().name().map(str::to_owned)
    }

    fn view_for(&self, (): &()) -> Option<Self> {
        Some(self.clone())
    }
}

impl<const WANTS_MEMBERS: bool> Outbox<Command> for Jobs<WANTS_MEMBERS> {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// A defect of a [`DiskJobs`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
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

/// Configures, counts and disturbs the calls to a [`DiskJobs`].
#[derive(Default)]
#[allow(missing_docs, reason = "the names say what is counted or fails")]
pub struct Probe {
    pub version: u32,
    pub flaw: Option<Flaw>,
    pub commits: AtomicUsize,
    pub commands: AtomicUsize,
    pub exports: AtomicUsize,
    /// Number of exports whose copy has begun.
    pub copies: AtomicUsize,
    /// The version of each batch, in order and without repetitions.
    pub batch_versions: Mutex<Vec<u32>>,
    /// While set, each command waits.
    pub blocks: AtomicBool,
    /// While set, an export, a digest or an import continues until an error, and then reports
    /// success.
    pub is_endless: AtomicBool,
    /// Set once a command waits, or endless work has begun.
    pub is_blocked: AtomicBool,
    /// While set, each flush waits.
    pub blocks_flushes: AtomicBool,
    /// The file is written after this many commits, and when the database is closed. With 0, only a
    /// flush writes the file, so a restart acts as a power failure.
    pub commits_per_write: AtomicUsize,
    pub fails_commands: AtomicBool,
    pub fails_opens: AtomicBool,
    /// While set, a batch with a version above 0 panics.
    pub fails_migrations: AtomicBool,
    pub omits_padding: AtomicBool,
    /// If set, an export cannot be cancelled, and this function adds its padding to the directory.
    pub uncancellable_padding: OnceLock<Box<PadFn>>,
}

/// Adds files to the directory of an export.
pub type PadFn = dyn Fn(&Path) -> io::Result<()> + Send + Sync;

impl Probe {
    /// Repeats `step` until it fails, if the work is endless. Returns whether the work was endless.
    fn repeats(&self, mut step: impl FnMut() -> bool) -> bool {
        let is_endless = self.is_endless.load(SeqCst);
        while is_endless && step() {
            self.is_blocked.store(true, SeqCst);
            thread::sleep(Duration::from_millis(2));
        }
        is_endless
    }
}

/// The content of a database: the state and the records.
type Content<const WANTS_MEMBERS: bool> = (Jobs<WANTS_MEMBERS>, BTreeMap<u32, Vec<u8>>);

/// A database that keeps its content in one JSON file.
pub struct DiskJobs<const WANTS_MEMBERS: bool = false> {
    file: PathBuf,
    content: Mutex<Content<WANTS_MEMBERS>>,
    probe: Arc<Probe>,
}

const FILE: &str = "jobs.json";

impl DiskJobs<true> {
    /// Returns the function that opens the database of a program with `version`, for a simulation.
    pub fn opener(
        version: u32,
        flaw: Option<Flaw>,
    ) -> impl Fn(&Path) -> Result<Self, DiskError> + Send + Sync {
        move |directory| {
            let probe = Probe {
                version,
                flaw,
                commits_per_write: 16.into(),
                omits_padding: true.into(),
                ..Probe::default()
            };
            Self::open(directory, &Arc::new(probe))
        }
    }
}

impl<const WANTS_MEMBERS: bool> DiskJobs<WANTS_MEMBERS> {
    /// Opens or creates the database in `directory`.
    pub fn open(directory: &Path, probe: &Arc<Probe>) -> Result<Self, DiskError> {
        if probe.fails_opens.load(SeqCst) {
            return Err("the database cannot be opened".into());
        }
        let file = directory.join(FILE);
        Ok(Self {
            content: Mutex::new(Self::read(&file)?),
            file,
            probe: probe.clone(),
        })
    }

    /// Writes a closed database with these numbers to `directory`.
    pub fn create(directory: &Path, numbers: &[u64]) -> Result<(), DiskError> {
        fs::create_dir_all(directory)?;
        Self::write(
            &directory.join(FILE),
            &(
                Jobs {
                    numbers: numbers.to_vec(),
                    ..Jobs::default()
                },
                BTreeMap::new(),
            ),
        )
    }

    /// Flips a bit of the state outside of any transaction, as a faulty disk does.
    pub fn damage(&self) {
        self.content().0.history ^= 1;
    }

    /// Returns a copy of the state.
    pub fn jobs(&self) -> Jobs<WANTS_MEMBERS> {
        self.content().0.clone()
    }

    fn content(&self) -> MutexGuard<'_, Content<WANTS_MEMBERS>> {
        lock(&self.content)
    }

    fn read(file: &Path) -> Result<Content<WANTS_MEMBERS>, DiskError> {
        Ok(if file.exists() {
            serde_json::from_slice(&fs::read(file)?)?
        } else {
            Content::default()
        })
    }

    fn write(file: &Path, content: &Content<WANTS_MEMBERS>) -> Result<(), DiskError> {
        Ok(fs::write(file, serde_json::to_vec(content)?)?)
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.probe.flaw == Some(flaw)
    }
}

impl<const WANTS_MEMBERS: bool> Drop for DiskJobs<WANTS_MEMBERS> {
    fn drop(&mut self) {
        if self.probe.commits_per_write.load(SeqCst) > 0 {
            // The directory may be gone.
            let _ = Self::write(&self.file, &self.content());
        }
    }
}

impl<const WANTS_MEMBERS: bool> DiskStateMachine for DiskJobs<WANTS_MEMBERS> {
    type Command = Command;
    type Response = Response;

    quorate::outbox::declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let fails = batch.version() > 0 && self.probe.fails_migrations.load(SeqCst);
        assert!(!fails, "a column is missing");
        let mut versions = lock(&self.probe.batch_versions);
        versions.push(batch.version());
        versions.dedup();
        drop(versions);
        let mut jobs = self.jobs();
        let records = batch.apply(|at, command| {
            while self.probe.blocks.load(SeqCst) {
                self.probe.is_blocked.store(true, SeqCst);
                thread::sleep(Duration::from_millis(2));
            }
            if self.probe.fails_commands.load(SeqCst) {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            self.probe.commands.fetch_add(1, SeqCst);
            Ok(jobs.apply(at, command))
        });
        jobs.history += u64::from(self.has(Flaw::CountsBatches));
        let content = &mut *self.content();
        if records.is_ok() || self.has(Flaw::NoRollback) {
            content.0 = jobs;
        }
        let is_kept =
            |(_, value): &(u32, Vec<u8>)| !value.is_empty() || !self.has(Flaw::DropsEmptyRecords);
        content.1.extend(records?.into_iter().filter(is_kept));
        let commits = self.probe.commits.fetch_add(1, SeqCst) + 1;
        if self.has(Flaw::RecordsApart) {
            Self::write(&self.file, &(Self::read(&self.file)?.0, content.1.clone()))?;
        } else if commits.is_multiple_of(self.probe.commits_per_write.load(SeqCst)) {
            Self::write(&self.file, content)?;
        }
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.content().1.get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        while self.probe.blocks_flushes.load(SeqCst) {
            thread::sleep(Duration::from_millis(2));
        }
        if self.has(Flaw::NoFlush) {
            Ok(())
        } else {
            Self::write(&self.file, &self.content())
        }
    }

    /// Exports the jobs without the records. The padding makes a transfer take several chunks.
    fn export(&self) -> Result<Export, DiskError> {
        let view = (self.jobs(), BTreeMap::new());
        let file = self.has(Flaw::ExportsFile).then(|| self.file.clone());
        let number = self.probe.exports.fetch_add(1, SeqCst);
        let padding_bytes = if self.probe.omits_padding.load(SeqCst) {
            0
        } else {
            3 << 20
        };
        let probe = self.probe.clone();
        if probe.uncancellable_padding.get().is_some() {
            return Ok(Export::new(move |directory| {
                probe.copies.fetch_add(1, SeqCst);
                let pad = probe.uncancellable_padding.get();
                pad.map_or(Ok(()), |pad| pad(directory))?;
                Self::write(&directory.join(FILE), &view)
            }));
        }
        Ok(Export::cancellable(move |directory, cancellation| {
            probe.copies.fetch_add(1, SeqCst);
            if probe.repeats(|| cancellation.check().is_ok()) {
                return Ok(());
            }
            fs::write(directory.join("padding"), vec![number as u8; padding_bytes])?;
            Self::write(
                &directory.join(FILE),
                &file.map_or(Ok(view), |file| Self::read(&file))?,
            )
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let view = serde_json::to_vec(&self.jobs())?;
        let probe = self.probe.clone();
        Ok(DigestView::new(move |digest| {
            if probe.repeats(|| digest.add([&view]).is_ok()) {
                return Ok(());
            }
            digest.add([view])
        }))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(self.content().0.next_timer())
    }

    fn import(&self, _: u32, snapshot: &mut dyn Read) -> Result<(), DiskError> {
        if self.probe.repeats(|| snapshot.read(&mut [0]).is_ok()) {
            return Ok(());
        }
        Ok(self.content().0.restore(snapshot)?)
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        Jobs::<WANTS_MEMBERS>::members_changed(members)
    }

    fn machine_version(&self) -> u32 {
        self.probe.version
    }

    fn version_needed(command: &Command) -> u32 {
        Jobs::<WANTS_MEMBERS>::version_needed(command)
    }
}

impl<const WANTS_MEMBERS: bool> Outbox<Command> for DiskJobs<WANTS_MEMBERS> {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        self.content().0.pending(count_max)
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

impl DiskQueryable for DiskJobs {
    type Query = ();
    type Answer = Vec<u64>;

    fn query(&self, (): ()) -> Vec<u64> {
        self.jobs().numbers
    }
}
