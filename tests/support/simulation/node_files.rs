//! [`Files`]: the real file log, on a simulated disk that loses unsynced data, tears writes, fails,
//! fills up and corrupts data.

use std::fmt;
use std::io::ErrorKind;

use quorate_consensus_api::StorageError;
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_testkit::Random;
use quorate_testkit::simulator::{DiskFault, Medium};

const DIRECTORY: &str = "/log";
const SECTOR_BYTES: usize = 512;
/// Upper bound on the free space of a disk that stays full: two segments.
const FREE_BYTES_MAX: u64 = 32 << 10;
/// Maximum number of writes that fail on a disk that stays full. The writes are some time apart.
const REFUSALS_MAX: u64 = 40;

/// Returns options with small segments, so that a run rotates many segments.
fn options() -> FileLogConfig {
    FileLogConfig::default()
        .segment_bytes(16 << 10)
        .inline(true)
}

/// One node's disk.
pub struct Files {
    disk: SimulatedDisk,
    /// Faults of the file layer above the disk. They survive a crash.
    plan: FaultPlan,
    /// A backup: a copy of the files as of the last start.
    older: Option<SimulatedDisk>,
}

impl Files {
    /// Creates an empty disk whose randomness is determined by `seed`.
    pub fn new(seed: u64) -> Self {
        Self {
            disk: SimulatedDisk::new(seed),
            plan: FaultPlan::default(),
            older: None,
        }
    }

    /// Replaces the files with the backup. Returns false if there is no backup.
    fn roll_back(&mut self) -> bool {
        self.older.take().map(|older| self.disk = older).is_some()
    }

    /// Corrupts a random position in the used part of a random segment.
    fn damage(&self, fault: DiskFault, rng: &mut Random) -> bool {
        let names = self.disk.names(DIRECTORY);
        let logs: Vec<&String> = names
            .iter()
            .filter(|name| name.split_once('.').is_some_and(|(_, kind)| kind == "wal"))
            .collect();
        let Some(name) = rng.pick(&logs) else {
            return false;
        };
        let file = format!("{DIRECTORY}/{name}");
        let Some(used) = self
            .disk
            .bytes(&file)
            .and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0))
        else {
            return false;
        };
        let at = rng.below(used as u64 + 1) as usize;
        self.disk.damage(file, |bytes| {
            if fault == DiskFault::FlippedBit {
                bytes[at] ^= 1 << (at % 8);
            } else {
                let sector = at / SECTOR_BYTES * SECTOR_BYTES;
                let end = bytes.len().min(sector + SECTOR_BYTES);
                bytes[sector..end].fill(0);
            }
        });
        true
    }

    fn schedule_error(&self, kind: ErrorKind, rng: &mut Random) {
        let fail_at = Some((self.disk.counts().operations + 1 + rng.below(4), kind));
        self.disk.set_faults(Faults {
            fail_at,
            ..Faults::default()
        });
    }
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Files")
            .field(&self.disk.names(DIRECTORY))
            .finish()
    }
}

impl Medium for Files {
    type Log = FileLog;

    fn open(&mut self) -> Result<FileLog, StorageError> {
        // A copy can be detected only once the log has written its `PLACE` file, by which it
        // detects copies of its directory.
        if self
            .disk
            .names(DIRECTORY)
            .iter()
            .any(|name| name == "PLACE")
        {
            self.older = Some(self.disk.copied(self.disk.counts().operations));
        }
        FileLog::open_in_with_config(self.plan.over(self.disk.folder(DIRECTORY)), options())
    }

    fn let_power_fail_after(&mut self, operations: u64) {
        let power_off_at = Some(self.disk.counts().operations + 1 + operations);
        self.disk.set_faults(Faults {
            power_off_at,
            ..Faults::default()
        });
    }

    fn crash(&mut self) {
        self.disk.crash();
    }

    fn kill(&mut self) {
        self.disk.kill();
    }

    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool {
        match fault {
            DiskFault::Error => self.schedule_error(ErrorKind::Other, rng),
            DiskFault::Full => self.schedule_error(ErrorKind::StorageFull, rng),
            DiskFault::FailedRead => {
                self.plan.fail(
                    Operation::Read,
                    1 + rng.below(4),
                    Failure::Error(ErrorKind::Other),
                );
            }
            DiskFault::ShortWrite => {
                self.plan.fail(
                    Operation::Write,
                    1 + rng.below(4),
                    Failure::ShortWrite(ErrorKind::Other),
                );
            }
            DiskFault::StaysFull => {
                let refusals = 1 + rng.below(REFUSALS_MAX);
                self.plan
                    .set_room_for_a_while(rng.below(FREE_BYTES_MAX), refusals);
            }
            DiskFault::FlippedBit | DiskFault::ZeroedSector => return self.damage(fault, rng),
            DiskFault::RolledBack => return self.roll_back(),
            DiskFault::Wiped => *self = Self::new(rng.next()),
        }
        true
    }

    fn cancel_faults(&mut self) {
        self.disk.set_faults(Faults::default());
        self.plan.clear();
    }
}
