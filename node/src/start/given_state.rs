//! The state that a cluster begins with, if its initial member was given one.
//!
//! A new member gets the log, and no entry contains a state from before the first one. So that state becomes a snapshot, which replaces the
//! first entry. New members are sent it, and the initial member itself continues with it, whatever it is given at its next start.
//!
//! If several members bootstrap a cluster, each has the state that it was given, and they compare a [`summary`] before anything is decided.
//! Each takes a snapshot as soon as there is an entry, and an election timeout later that replaces the first entry.

use std::io::{self, Write};

use consensus_api::{
    Failure, Generation, Index, LogSummary, Membership, Op, Snapshot, SnapshotMark, SnapshotStorage,
    StateMachine,
};
use tokio::sync::watch;

use crate::applier::fallback_runtime::FallbackRuntime;
use crate::applier::worker::write_out;
use crate::applier::{Applier, catch_panic};
use crate::message::peer_message::GivenState;

/// The entry that the snapshot replaces.
const FIRST: Index = Index(1);

/// Saves the state that a new log begins with as a snapshot, if there is any. `newest` is the snapshot that was found: there is one if the
/// node stopped before the log recorded it.
pub(crate) fn keep<S: StateMachine>(
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    newest: Option<SnapshotMark>,
    (initial_members, outline): (&Membership, &mut LogSummary),
    fallback: &FallbackRuntime,
) -> Result<Option<SnapshotMark>, Failure> {
    // A state machine that persists its state itself and is ahead of its log is refused later, with the reason.
    if applier.is_ahead() {
        return Ok(newest);
    }
    let begins =
        SnapshotMark { index: FIRST, generation: Generation::ZERO, membership: initial_members.clone() };
    match &newest {
        Some(newest) if *newest == begins => {}
        None if snapshots.is_available() && !is_blank(applier.machine())? => {
            applier.begin_at(&begins);
            let (point, (_here, owner)) = (applier.snapshot()?, watch::channel(()));
            fallback.within(|| write_out(point, snapshots, owner))??;
        }
        _ => return Ok(newest),
    }
    outline.replay(&Op::SnapshotMark(begins.clone()));
    outline.replay(&Op::Compact { upto: begins.index, generation: begins.generation });
    Ok(Some(begins))
}

/// Whether a state is as good as none: numbers that are 0, lists that are empty. At worst, a blank state is kept for nothing.
fn is_blank<S: StateMachine>(machine: &S) -> Result<bool, Failure> {
    let state = catch_panic(|| Ok(machine.snapshot_at(0)))?;
    catch_panic(|| Ok(state.write_to(&mut Zeros).is_ok()))
}

/// What initial members compare. All blank states count as equal. `None` if the machine persists its state itself, or cannot write it.
pub(crate) fn summary<S: StateMachine>(machine: &S) -> Option<GivenState> {
    if machine.applied().is_some() {
        return None;
    }
    let state = catch_panic(|| Ok(machine.snapshot_at(0))).ok()?;
    let mut sum = Checksum::default();
    catch_panic(|| Ok(state.write_to(&mut sum)?)).ok()?;
    Some(if sum.is_blank { GivenState::default() } else { sum.state })
}

/// Sums up what is written, in any order: a hash map has another order on each node.
struct Checksum {
    state: GivenState,
    is_blank: bool,
}

impl Default for Checksum {
    fn default() -> Self {
        Self { state: GivenState::default(), is_blank: true }
    }
}

impl Write for Checksum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sum = &mut self.state.sum;
        for byte in bytes {
            *sum = sum.wrapping_add(NUMBERS[usize::from(*byte)]);
        }
        self.is_blank &= bytes.iter().all(|byte| *byte == 0);
        self.state.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A number for each byte, so far from each other that their sum tells how often each occurred.
const NUMBERS: [u64; 256] = {
    let (mut numbers, mut byte) = ([0; 256], 0);
    while byte < 256 {
        // SplitMix64.
        let mut number = (byte as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        numbers[byte] = number ^ number >> 31;
        byte += 1;
    }
    numbers
};

/// Accepts only zeros.
struct Zeros;

impl Write for Zeros {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.iter().all(|byte| *byte == 0) { Ok(bytes.len()) } else { Err(io::ErrorKind::Other.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
