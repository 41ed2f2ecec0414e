//! Applying committed entries before they are durable locally (`apply_ahead_bytes_max`), on a node
//! with a stalled disk.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::engine::Engine;

use super::trio::Trio;

/// Enough time for a write, and too little to replace a leader with a stalled disk.
const MOMENT: Duration = Duration::from_millis(60);

/// Starts three members, stalls the disk of the leader (node 1 without a leader), and proposes
/// command 2 there. Also returns that node's ID.
fn stalled<E: Engine>(config: NodeConfig) -> (Trio<E>, u64) {
    let mut trio = Trio::<E>::with_config(0, config);
    trio.decide(1, 1);
    let at = trio.leader_of(1).max(1);
    trio.stall(at);
    trio.propose(at, 2);
    trio.advance(MOMENT);
    (trio, at)
}

pub(crate) fn apply_ahead_disabled_waits_for_local_disk<E: Engine>() {
    let (mut trio, at) = stalled::<E>(NodeConfig::default().apply_ahead_bytes_max(0));
    assert!(
        !trio.is_answered(2) && !trio.applied(at).contains(&2),
        "{}",
        E::NAME
    );
    trio.resume_disks();
    trio.advance(MOMENT);
    assert!(
        trio.is_answered(2),
        "{}: no response after the stall ended",
        E::NAME
    );
}

pub(crate) fn apply_ahead_with_stalled_disk_responds<E: Engine>() {
    let (mut trio, at) = stalled::<E>(NodeConfig::default());
    assert!(trio.is_answered(2), "{}", E::NAME);
    // The restarted node loses its unwritten entries, and receives them again from its peers.
    let disk = trio.disk(at).clone();
    trio.resume_disks();
    trio.start(at, disk);
    trio.decide(at, 3);
    // Ignore the entry in which the members agree on a version.
    let numbers: Vec<u8> = trio
        .applied(at)
        .iter()
        .copied()
        .filter(|command| *command < 4)
        .collect();
    assert!(
        numbers.ends_with(&[1, 2, 3]),
        "{}: {:?}",
        E::NAME,
        trio.applied(at)
    );
}

/// At each snapshot, [`Trio`] checks that the durable log contains the snapshot's last entry.
pub(crate) fn snapshot_with_apply_ahead_waits_for_disk<E: Engine>() {
    let (mut trio, at) = stalled::<E>(NodeConfig::default().snapshot_every_entries(1));
    assert!(trio.is_answered(2), "{}", E::NAME);
    trio.propose(at, 3);
    trio.advance(MOMENT);
    assert!(
        !trio.is_answered(3),
        "{}: a snapshot is due, and waits for the disk",
        E::NAME
    );
    trio.resume_disks();
    trio.advance(MOMENT);
    assert!(trio.is_answered(3), "{}", E::NAME);
}
