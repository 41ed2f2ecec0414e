//! Damage to the last write before a crash, which looks like a torn write, and the notes beside a
//! log.

use std::fs;

use quorate_consensus_api::{Batch, Index, LogStorage, LostTail, Note, StorageError};
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::groups::host::Host;
use crate::harness::*;

/// The payload of entry 3.
const PAYLOAD: [u8; 100] = [3; 100];

fn vote(number: u64) -> Batch {
    [hard_state(number)].into_iter().collect()
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).rposition(|at| at == wanted)
}

/// Flips the byte that lies `before` bytes in front of the last occurrence of `wanted`.
fn flip(disk: &SimulatedDisk, wanted: &[u8], before: usize) {
    for segment in segments(disk) {
        disk.damage(segment, |bytes| {
            if let Some(at) = find(bytes, wanted) {
                bytes[at - before] ^= 1;
            }
        });
    }
}

/// Returns the bounds of a tail that has only entry 3.
fn third_entry() -> LostTail {
    LostTail {
        first: Index(3),
        last: Index(3),
        generation: entry(3, 1, 0).generation,
    }
}

/// Returns a disk that has lost its power after the entries 1 to 3 were reported durable.
fn crashed() -> SimulatedDisk {
    let (disk, mut log) = new_log(1, inline_config());
    write(&mut log, 1, vote(1));
    write(&mut log, 2, put([entry(1, 1, 10), entry(2, 1, 10)]));
    write(&mut log, 3, put([entry(3, 1, PAYLOAD.len())]));
    disk.crash();
    disk
}

fn lost_tail(disk: &SimulatedDisk) -> Option<LostTail> {
    open(disk, inline_config()).unwrap().1.outline.lost_tail
}

#[test]
fn power_failure_after_a_complete_write_loses_no_tail() {
    assert_eq!(lost_tail(&crashed()), None);
}

#[test]
fn any_damaged_byte_of_the_last_write_is_reported() {
    for before in 0..=batch_header::BYTES + 16 + 72 {
        let disk = crashed();
        flip(&disk, &PAYLOAD, before);
        let expected = [Some(third_entry()), Some(LostTail::UNKNOWN)];
        let found = lost_tail(&disk);
        assert!(expected.contains(&found), "{before}: {found:?}");
    }
}

#[test]
fn lost_tail_is_reported_at_each_start_until_it_is_recovered() {
    let disk = crashed();
    flip(&disk, &PAYLOAD, 0);
    for _ in 0..2 {
        let (_log, recovered) = open(&disk, inline_config()).unwrap();
        assert_eq!(recovered.outline.last(), Index(2));
        assert_eq!(recovered.outline.lost_tail, Some(third_entry()));
        disk.crash();
    }
    let (mut log, _) = open(&disk, inline_config()).unwrap();
    log.keep_note(Note::TailRecovered);
    disk.crash();
    assert_eq!(lost_tail(&disk), None);
}

#[test]
fn power_failure_during_the_next_start_keeps_the_lost_tail() {
    for operations in 1..40 {
        let disk = crashed().fork(operations);
        flip(&disk, &PAYLOAD, 0);
        power_fails_in(&disk, operations);
        let log = open(&disk, inline_config());
        disk.crash();
        drop(log);
        assert!(lost_tail(&disk).is_some(), "{operations}");
    }
}

#[test]
fn damaged_notes_count_as_a_lost_tail() {
    let disk = crashed();
    let (mut log, _) = open(&disk, inline_config()).unwrap();
    log.keep_note(Note::PeerStates("peers".into()));
    drop(log);
    disk.damage(format!("{DIRECTORY}/NOTES"), |bytes| bytes[20] ^= 1);
    assert_eq!(lost_tail(&disk), Some(LostTail::UNKNOWN));
}

#[test]
fn damage_to_the_last_vote_is_never_taken_for_a_torn_write() {
    let number = 0x1234_5678_9abc_def0;
    let (disk, mut log) = new_log(1, inline_config());
    write(&mut log, 1, vote(number));
    disk.crash();
    flip(&disk, &number.to_le_bytes(), 0);
    let refused = open(&disk, inline_config()).unwrap_err();
    assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
}

#[test]
fn damage_to_the_copy_of_a_start_is_never_taken_for_a_torn_write() {
    let disk = crashed();
    let log = open(&disk, inline_config()).unwrap();
    disk.crash();
    drop(log);
    flip(&disk, &PAYLOAD, 0);
    let refused = open(&disk, inline_config()).unwrap_err();
    assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
}

#[test]
fn shared_log_reports_a_tail_to_the_groups_that_may_have_lost_one() {
    let tails = |before| {
        let disk = SimulatedDisk::new(1);
        let mut host = Host::on(&disk);
        host.write(1, vote(1));
        host.write(2, vote(1));
        host.write(2, put([entry(3, 1, PAYLOAD.len())]));
        disk.crash();
        flip(&disk, &PAYLOAD, before);
        let mut host = Host::on(&disk);
        [1, 2].map(|group| host.restart(group).outline.lost_tail)
    };
    assert_eq!(tails(0), [None, Some(third_entry())]);
    assert_eq!(tails(40), [Some(LostTail::UNKNOWN); 2], "a damaged header");
}

#[test]
fn peer_states_reach_the_file_of_a_running_log_and_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open_at(directory.path(), threaded_config()).unwrap();
    for states in ["first", "second"] {
        log.keep_note(Note::PeerStates(states.into()));
        let file = || fs::read(directory.path().join("NOTES")).unwrap_or_default();
        let is_written = |_| {
            std::thread::sleep(std::time::Duration::from_millis(20));
            find(&file(), states.as_bytes()).is_some()
        };
        assert!((0..3000).any(is_written), "{states}");
    }
    log.keep_note(Note::PeerStates("last".into()));
    drop(log);
    let (log, _) = open_at(directory.path(), threaded_config()).unwrap();
    assert_eq!(log.peer_states(), "last");
}

/// Leaves the files as a killed process does whose last write is incomplete. If `is_synced`, the
/// write had been synced before it was damaged.
#[cfg(target_os = "linux")]
fn killed(is_synced: bool) -> tempfile::TempDir {
    crashed_in_this_boot(is_synced, |bytes| bytes.fill(0))
}

/// Leaves the files of a log whose last write has `damage` from its payload on.
#[cfg(target_os = "linux")]
fn crashed_in_this_boot(is_synced: bool, damage: fn(&mut [u8])) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let files = || {
        let paths = fs::read_dir(&directory)
            .unwrap()
            .map(|it| it.unwrap().path());
        let paths = paths.filter(|path| path.is_file() && !path.ends_with("PLACE"));
        Vec::from_iter(paths.map(|path| (fs::read(&path).unwrap(), path)))
    };
    let (mut log, _) = open_at(directory.path(), inline_config()).unwrap();
    write(&mut log, 1, vote(1));
    let synced = directory.path().join("SYNCED");
    let before = fs::read(&synced).unwrap();
    write(&mut log, 2, put([entry(3, 1, PAYLOAD.len())]));
    let files = files();
    drop(log);
    for (mut bytes, path) in files {
        if let Some(at) = find(&bytes, &PAYLOAD) {
            damage(&mut bytes[at..]);
        }
        fs::write(path, bytes).unwrap();
    }
    if !is_synced {
        fs::write(synced, before).unwrap();
    }
    directory
}

#[cfg(target_os = "linux")]
#[test]
fn write_that_a_kill_interrupts_is_no_lost_tail() {
    let lost_tail = |is_synced| {
        let directory = killed(is_synced);
        let (_log, recovered) = open_at(directory.path(), inline_config()).unwrap();
        assert_eq!(recovered.outline.last(), Index::ZERO);
        recovered.outline.lost_tail
    };
    assert_eq!(lost_tail(false), None);
    assert_eq!(lost_tail(true), Some(LostTail::UNKNOWN));
}

/// A volume that is detached by force loses its page cache within one boot.
#[cfg(target_os = "linux")]
#[test]
fn complete_write_with_damage_is_a_lost_tail_although_its_sync_is_not_recorded() {
    let directory = crashed_in_this_boot(false, |bytes| bytes[0] ^= 1);
    let (_log, recovered) = open_at(directory.path(), inline_config()).unwrap();
    assert_eq!(recovered.outline.lost_tail, Some(third_entry()));
}

#[cfg(all(target_os = "linux", feature = "tool"))]
#[test]
fn accept_torn_accepts_the_lost_tail() {
    use quorate_storage_file::tool::{Action, Repair};

    let directory = killed(true);
    let repair = Repair::AcceptTorn {
        directory: directory.path().to_owned(),
        json: false,
    };
    let code = Action::Repair(repair).run_with(|error| panic!("{error}"));
    assert_eq!(code, std::process::ExitCode::SUCCESS);
    let (_log, recovered) = open_at(directory.path(), inline_config()).unwrap();
    assert!(recovered.outline.is_tail_accepted);
}
