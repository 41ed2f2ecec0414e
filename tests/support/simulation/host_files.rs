//! [`Files`]: the real shared log of a host, on a simulated disk that loses unsynced data, tears
//! writes, fails and fills up.

use std::io::ErrorKind;

use quorate_consensus_api::StorageError;
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use quorate_storage_file::{FileLogConfig, SharedFileLog};
use quorate_testkit::Random;
use quorate_testkit::hosts::{Disk, DiskFault};

/// One machine's disk.
pub struct Files {
    /// The simulated disk.
    pub disk: SimulatedDisk,
    /// The options with which the log is opened.
    pub config: FileLogConfig,
    /// Faults of the file layer above the disk. They survive a crash.
    pub plan: FaultPlan,
}

impl Files {
    /// Creates an empty disk. The log has few and small segments, so that a run frees many segments
    /// and copies their live entries.
    pub fn new(seed: u64) -> Self {
        let config = FileLogConfig::default()
            .inline(true)
            .segment_bytes(16 << 10)
            .shared_segments_max(3);
        Self {
            disk: SimulatedDisk::new(seed),
            config,
            plan: FaultPlan::default(),
        }
    }

    fn operation_after(&self, others: u64) -> u64 {
        self.disk.counts().operations + 1 + others
    }
}

impl Disk for Files {
    type Storage = SharedFileLog;

    fn open(&mut self) -> Result<SharedFileLog, StorageError> {
        SharedFileLog::open_in(self.plan.over(self.disk.folder("/logs")), self.config)
    }

    fn let_power_fail_after(&mut self, operations: u64) {
        let power_off_at = Some(self.operation_after(operations));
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
        let soon = rng.below(4);
        let other = ErrorKind::Other;
        match fault {
            DiskFault::Error | DiskFault::Full => {
                let kind = if fault == DiskFault::Full {
                    ErrorKind::StorageFull
                } else {
                    other
                };
                let fail_at = Some((self.operation_after(soon), kind));
                self.disk.set_faults(Faults {
                    fail_at,
                    ..Faults::default()
                });
            }
            DiskFault::FailedRead => {
                self.plan
                    .fail(Operation::Read, 1 + soon, Failure::Error(other));
            }
            DiskFault::ShortWrite => {
                self.plan
                    .fail(Operation::Write, 1 + soon, Failure::ShortWrite(other));
            }
            DiskFault::StaysFull => {
                self.plan
                    .set_room_for_a_while(rng.below(32 << 10), rng.between(1, 40));
            }
            DiskFault::Wiped => {
                *self = Self {
                    config: self.config,
                    ..Self::new(rng.next())
                }
            }
            DiskFault::FlippedBit | DiskFault::ZeroedSector | DiskFault::RolledBack => {
                return false;
            }
        }
        true
    }

    fn limit_free_space(&mut self, bytes: u64) -> bool {
        self.plan.set_room(Some(bytes));
        true
    }

    fn cancel_faults(&mut self) {
        self.disk.set_faults(Faults::default());
        self.plan.clear();
    }
}
