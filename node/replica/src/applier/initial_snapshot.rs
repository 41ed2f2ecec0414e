//! The snapshot of a state that belongs to no cluster yet.

use std::io::{self, Write};

use quorate_consensus_api::{LogTime, StateMachine};

use crate::applier::sessions::{Limits, Sessions};
use crate::applier::verification::Verifier;
use crate::cluster_version::ClusterVersion;
use crate::format::snapshot_header::SnapshotHeader;

/// Returns the version that [`write_initial_snapshot`] records for `machine`.
pub fn initial_version(machine: &impl StateMachine) -> ClusterVersion {
    ClusterVersion {
        machine: machine.machine_version(),
        ..ClusterVersion::default()
    }
}

/// Writes a snapshot with the state of `machine`, without sessions and with log time 0.
///
/// # Errors
/// The error of `out` or of the state machine, or the reason why the snapshot fails verification.
pub fn write_initial_snapshot<S: StateMachine>(machine: &S, out: &mut dyn Write) -> io::Result<()> {
    let version = initial_version(machine);
    let is_on_disk = machine.database().is_some();
    SnapshotHeader {
        is_on_disk,
        ..SnapshotHeader::new(LogTime::ZERO, version)
    }
    .write_to(out)?;
    Sessions::new(&Limits::CURRENT)
        .snapshot()
        .write_to(LogTime::ZERO, out)?;
    Verifier::new(S::proofread, version.machine).write(machine.snapshot_at(version.machine), out)
}
