//! Tests of which incarnation of a peer may replace another incarnation.

use super::*;

const OLD: Incarnation = Incarnation(1);
const NEW: Incarnation = Incarnation(2);
const DISK: StoreId = StoreId(1);
const OTHER_DISK: StoreId = StoreId(2);

#[test]
fn new_incarnation_replaces_old_permanently() {
    let mut processes = PeerProcesses::new(OLD, DISK);
    assert!(processes.admit(OLD, DISK).is_some());
    let new = processes.admit(NEW, DISK).unwrap();
    assert!(
        processes.admit(OLD, DISK).is_none(),
        "the new incarnation is connected"
    );
    new.record_frame();
    drop(new);
    assert!(
        processes.admit(OLD, DISK).is_none(),
        "the new incarnation has sent a frame"
    );
    assert!(processes.admit(NEW, DISK).is_some());
}

#[test]
fn late_hello_of_dead_incarnation_is_only_temporary() {
    let mut processes = PeerProcesses::new(NEW, DISK);
    for _ in 0..3 {
        let dead = processes.admit(OLD, DISK);
        assert!(
            dead.is_some() && processes.admit(NEW, DISK).is_none(),
            "the dead incarnation's connection is still open"
        );
        drop(dead);
        assert!(processes.have_replaced(NEW) && processes.admit(NEW, DISK).is_some());
        assert!(!processes.have_replaced(NEW));
    }
}

#[test]
fn second_running_process_is_refused() {
    let mut processes = PeerProcesses::new(OLD, DISK);
    // Their connections break before either has sent a frame, so they replace each other
    // alternately.
    for process in [NEW, OLD, NEW, OLD] {
        assert!(processes.admit(process, DISK).is_some());
    }
    processes.admit(OLD, DISK).unwrap().record_frame();
    assert!(
        (0..9)
            .all(|_| processes.admit(NEW, DISK).is_none() && processes.admit(OLD, DISK).is_some())
    );
}

#[test]
fn other_store_does_not_replace_connected_process() {
    let mut processes = PeerProcesses::new(OLD, DISK);
    let member = processes.admit(OLD, DISK).unwrap();
    member.record_frame();
    assert!(processes.admit(NEW, OTHER_DISK).is_none());
    drop(member);
    let other = processes
        .admit(NEW, OTHER_DISK)
        .expect("the member's disk may have been replaced");
    other.record_frame();
    assert!(
        processes.admit(OLD, DISK).is_none(),
        "the other process is still connected"
    );
    drop(other);
    assert!(
        processes.admit(OLD, DISK).is_some(),
        "the other process has disconnected"
    );
}

#[test]
fn recorded_store_replaces_other_store() {
    let mut processes = PeerProcesses::new(OLD, DISK);
    let other = processes
        .admit(NEW, OTHER_DISK)
        .expect("the member is not connected");
    other.record_frame();
    assert!(
        processes.admit(OLD, DISK).is_none(),
        "no disk is recorded for this id yet"
    );
    processes.set_store(Some(DISK));
    let member = processes
        .admit(OLD, DISK)
        .expect("the member's store is recorded");
    assert!(
        processes.admit(NEW, OTHER_DISK).is_none(),
        "the member is connected"
    );
    // The member was added again with another disk, and the process on the old disk still runs.
    processes.set_store(Some(OTHER_DISK));
    let successor = processes
        .admit(NEW, OTHER_DISK)
        .expect("the new store is recorded");
    assert!(
        processes.admit(OLD, DISK).is_none(),
        "the old store does not replace the recorded store"
    );
    drop((other, member, successor));
}

#[test]
fn past_incarnations_are_bounded() {
    let mut processes = PeerProcesses::new(OLD, DISK);
    (2..99).for_each(|process| drop(processes.admit(Incarnation(process), DISK)));
    assert_eq!(processes.past.len(), PAST_INCARNATIONS_MAX);
}
