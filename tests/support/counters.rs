//! [`Counters`]: a state machine with a defect that the simulator or a conformance suite must
//! report.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use quorate::machine::{Failure, Index, LogTime, Member, SerdeSnapshot, Snapshot};
use quorate::{ApplyContext, StateMachine};

/// A way in which [`Counters`] breaks the contract of a state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the defects")]
pub enum Defect {
    BatchPanics,
    AppliedPanics,
    OmitsResponse,
    VersionAgreedPanics,
    KeepsTimer,
    ReadsSecond,
    ReadsThread,
    IteratesHashMap,
    RestoreMerges,
    RestoreFailsForVersion,
    ReadsProcessState,
    OmitsFieldFromSnapshot,
    /// The program applies an existing command differently than the program without a defect.
    ChangesCommand,
}

/// Counters by key, with only `apply_batch`. The responses and the snapshots have hash order.
pub struct Counters {
    defect: Option<Defect>,
    /// The counter of each key.
    pub counts: HashMap<u64, u64>,
    commands: u64,
}

impl Counters {
    /// Creates counters without keys.
    pub fn new(defect: Option<Defect>) -> Self {
        Self {
            defect,
            counts: HashMap::new(),
            commands: 0,
        }
    }
}

/// A snapshot without a canonical encoding.
pub struct Unordered(HashMap<u64, u64>);

impl Snapshot for Unordered {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        SerdeSnapshot(self.0).write_to(out)
    }
}

/// The command that clears the counters when the members change.
const CLEAR: u64 = u64::MAX;

static CALLS: AtomicU64 = AtomicU64::new(0);

impl StateMachine for Counters {
    type Command = u64;
    type Response = HashMap<u64, u64>;
    type Snapshot = Unordered;

    fn apply(&mut self, _: ApplyContext, _: u64) -> Self::Response {
        unreachable!("a node calls `apply_batch`")
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, u64), Failure>>,
        mut reply: impl FnMut(Self::Response),
    ) -> Result<(), Failure> {
        assert!(self.defect != Some(Defect::BatchPanics), "no batches");
        for command in commands {
            let (at, key) = command?;
            self.commands += 1;
            let step = match self.defect {
                Some(Defect::ReadsProcessState) => CALLS.fetch_add(1, Ordering::Relaxed),
                Some(Defect::OmitsFieldFromSnapshot) => self.commands,
                Some(Defect::ChangesCommand) => 2,
                Some(Defect::ReadsSecond) => SystemTime::UNIX_EPOCH
                    .elapsed()
                    .expect("it is after 1970")
                    .as_secs(),
                Some(Defect::ReadsThread) => u64::from(std::thread::current().name().is_some()),
                Some(Defect::IteratesHashMap) => self.counts.keys().next().copied().unwrap_or(0),
                _ => 1,
            };
            *self.counts.entry(key).or_default() += step;
            self.counts.retain(|_, _| key != CLEAR);
            if at.offset == 0 || self.defect != Some(Defect::OmitsResponse) {
                reply(self.counts.clone());
            }
        }
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        assert!(self.defect != Some(Defect::AppliedPanics), "no index");
        None
    }

    fn machine_version(&self) -> u32 {
        1
    }

    fn version_agreed(&mut self, _: u32) {
        assert!(
            self.defect != Some(Defect::VersionAgreedPanics),
            "no versions"
        );
    }

    fn next_timer(&self) -> Option<(LogTime, u64)> {
        (self.defect == Some(Defect::KeepsTimer)).then_some((LogTime(5000), 0))
    }

    fn members_changed(_: &[Member]) -> Option<u64> {
        Some(CLEAR)
    }

    fn snapshot(&self) -> Unordered {
        Unordered(self.counts.clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let mut counts: HashMap<u64, u64> = SerdeSnapshot::read_from(from)?;
        if self.defect == Some(Defect::RestoreMerges) {
            self.counts
                .drain()
                .for_each(|(key, count)| _ = counts.entry(key).or_insert(count));
        }
        self.counts = counts;
        Ok(())
    }

    fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
        SerdeSnapshot::<HashMap<u64, u64>>::read_from(from).map(drop)
    }

    fn restore_at(&mut self, version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        if version > 0 && self.defect == Some(Defect::RestoreFailsForVersion) {
            return Err(Failure("unknown format".to_owned()));
        }
        self.restore(from)
    }
}
