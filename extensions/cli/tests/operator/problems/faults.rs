//! [`Faults`]: switches that make a member's disk, clock or state machine misbehave.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use quorate::{ApplyContext, Queryable, StateMachine};
use quorate_tests::faulty_log::DiskFaults;
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::wait::eventually_blocking;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The switches of a member.
#[derive(Clone, Default)]
pub(super) struct Faults {
    pub(super) disk: Arc<DiskFaults>,
    pub(super) clock: SkewedClock,
    pub(super) is_apply_blocked: Arc<AtomicBool>,
    pub(super) machine_version: Arc<AtomicU32>,
    pub(super) snapshot: SnapshotFault,
}

/// A part of the state that cannot be serialized while its switch is set.
#[derive(Clone, Default)]
pub(super) struct SnapshotFault(pub(super) Arc<AtomicBool>);

impl Serialize for SnapshotFault {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.load(Relaxed) {
            return Err(S::Error::custom("no room"));
        }
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for SnapshotFault {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <()>::deserialize(deserializer).map(|()| Self::default())
    }
}

/// A state machine that counts its commands.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Machine {
    commands: u64,
    snapshot_fault: SnapshotFault,
    #[serde(skip)]
    faults: Faults,
}

impl Machine {
    pub(super) fn new(faults: &Faults) -> Self {
        Self {
            commands: 0,
            snapshot_fault: faults.snapshot.clone(),
            faults: faults.clone(),
        }
    }
}

impl StateMachine for Machine {
    type Command = Vec<u8>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Vec<u8>) {
        eventually_blocking("the end of the block", || {
            !self.faults.is_apply_blocked.load(Relaxed)
        });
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
