//! [`Faults`]: switches that make a member's disk, clock or state machine misbehave.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use quorate::engine::Time;
use quorate::health::{DiskUsage, Findings};
use quorate::local::MemoryLog;
use quorate::machine::LogTime;
use quorate::storage::{
    Batch, DiskSpace, Identity, LogStorage, Recovered, SnapshotStorage, StorageError, WriteSeq,
};
use quorate::transport::{Clock, SystemClock, Timer};
use quorate::{ApplyContext, Queryable, StateMachine};
use serde::{Deserialize, Serialize};

/// Interval at which a blocked part checks its switch.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The switches of a member. The value is also the member's clock.
#[derive(Clone, Default)]
pub(super) struct Faults(Arc<Switches>);

pub(super) struct Switches {
    pub(super) free_percent: AtomicU64,
    pub(super) is_disk_hung: AtomicBool,
    pub(super) is_apply_blocked: AtomicBool,
    pub(super) clock_ahead_ms: AtomicI64,
    pub(super) machine_version: AtomicU32,
    clock: SystemClock,
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            free_percent: 100.into(),
            is_disk_hung: false.into(),
            is_apply_blocked: false.into(),
            clock_ahead_ms: 0.into(),
            machine_version: 0.into(),
            clock: SystemClock::default(),
        }
    }
}

impl Deref for Faults {
    type Target = Switches;

    fn deref(&self) -> &Switches {
        &self.0
    }
}

impl Clock for Faults {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn wall(&self) -> LogTime {
        LogTime(self.clock.wall().0.saturating_add_signed(self.clock_ahead_ms.load(Relaxed)))
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.clock.timer()
    }
}

/// A log in memory on an imaginary disk of 1000 MiB.
pub(super) struct FaultyLog(pub(super) MemoryLog, pub(super) Faults);

impl LogStorage for FaultyLog {
    type Reader = <MemoryLog as LogStorage>::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.0.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.0.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if !self.1.is_disk_hung.load(Relaxed) {
            return self.0.poll_durable(cx);
        }
        let waker = cx.waker().clone();
        tokio::spawn(async move {
            tokio::time::sleep(POLL_INTERVAL).await;
            waker.wake();
        });
        Poll::Pending
    }

    fn room(&self) -> DiskSpace {
        if self.1.free_percent.load(Relaxed) == 0 { DiskSpace::Scarce } else { DiskSpace::Ample }
    }

    fn check_health(&self, findings: &mut Findings) {
        let free_bytes = self.1.free_percent.load(Relaxed) * (10 << 20);
        findings.disk = Some(DiskUsage { data_bytes: 0, free_bytes, capacity_bytes: 1000 << 20 });
    }

    fn reader(&self) -> Self::Reader {
        self.0.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.0.snapshots()
    }
}

/// A state machine that counts its commands.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Machine {
    commands: u64,
    #[serde(skip)]
    faults: Faults,
}

impl Machine {
    pub(super) fn new(faults: &Faults) -> Self {
        Self { commands: 0, faults: faults.clone() }
    }
}

impl StateMachine for Machine {
    type Command = Vec<u8>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Vec<u8>) {
        while self.faults.is_apply_blocked.load(Relaxed) {
            thread::sleep(POLL_INTERVAL);
        }
        self.commands += 1;
    }

    fn machine_version(&self) -> u32 {
        self.faults.machine_version.load(Relaxed)
    }

    quorate::snapshot_with_serde!();
}

impl Queryable for Machine {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.commands
    }
}
