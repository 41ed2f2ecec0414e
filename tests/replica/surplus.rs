//! Thrifty replication: while quorums answer in quick succession, the follower that they do not need gets its messages in batches.

use std::time::Duration;

use node::{AdminRequest, Options};
use quorate::{Engine, Index, NodeId};

use super::trio::Trio;

const DELAY_MAX: Duration = Duration::from_millis(8);
/// Between two quick requests.
const GAP: Duration = Duration::from_millis(1);
/// The first byte of an engine's frames.
const ENGINE: u8 = 1;

/// Lets all messages arrive that are sent within this time.
fn wait<E: Engine>(trio: &mut Trio<E>, time: Duration) {
    trio.now = trio.now + time;
    (0..8).for_each(|_| trio.round());
}

/// Writes after a gap. Returns whether it was answered without any more time passing.
fn write<E: Engine>(trio: &mut Trio<E>, at: u64, command: u8, gap: Duration) -> bool {
    wait(trio, gap);
    trio.propose(at, command);
    wait(trio, Duration::ZERO);
    trio.is_answered(command)
}

/// Like [`write`], for a read.
fn read<E: Engine>(trio: &mut Trio<E>, at: u64) -> bool {
    wait(trio, GAP);
    let (now, before) = (trio.now, trio.reads);
    trio.replica_mut(at).read(now, 0);
    wait(trio, Duration::ZERO);
    trio.reads > before
}

fn last<E: Engine>(trio: &Trio<E>, id: u64) -> Index {
    trio.replica(id).standing().last
}

/// The members whose log is behind the leader's.
fn behind<E: Engine>(trio: &Trio<E>, leader: u64) -> Vec<u64> {
    (1..=3).filter(|id| last(trio, *id) < last(trio, leader)).collect()
}

/// Three members after quick writes, of which the last has just begun to wait for one follower; the leader, and that follower.
fn thrifty<E: Engine>() -> (Trio<E>, u64, u64) {
    let (mut trio, leader) = Trio::<E>::led();
    for command in 10..50 {
        assert!(write(&mut trio, leader, command, GAP), "{}: {command}", E::NAME);
        if let [surplus] = behind(&trio, leader)[..] {
            return (trio, leader, surplus);
        }
    }
    panic!("{}: both followers get each entry at once", E::NAME);
}

pub(crate) fn a_follower_that_no_quorum_needs_gets_quick_writes_in_batches<E: Engine>() {
    let (mut trio, leader, surplus) = thrifty::<E>();
    let mut ends = Vec::new();
    let frames = trio.with_copies(ENGINE, 1, |trio| {
        for command in 100..140 {
            assert!(write(trio, leader, command, GAP), "{}: {command}", E::NAME);
            ends.push(last(trio, surplus));
        }
    });
    ends.dedup();
    assert_eq!(ends.len(), 6, "{}: one batch in every 8 ms", E::NAME);
    // The other follower gets an entry and a commit index for each write, and answers once.
    assert!(frames <= 40 * 3 + 5 * 3 + 4, "{}: {frames}", E::NAME);
    assert!(trio.replica(leader).deadline() <= trio.now + DELAY_MAX, "{}", E::NAME);
    wait(&mut trio, DELAY_MAX);
    assert_eq!(trio.applied(surplus), trio.applied(leader), "{}", E::NAME);
}

pub(crate) fn writes_with_pauses_reach_all_followers_at_once<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::led();
    for command in 10..100 {
        assert!(write(&mut trio, leader, command, Duration::from_millis(5)), "{}", E::NAME);
        assert_eq!(behind(&trio, leader), [0; 0], "{}: {command}", E::NAME);
    }
}

pub(crate) fn if_the_quickest_follower_fails_one_write_waits_and_the_other_follower_takes_over<E: Engine>() {
    let (mut trio, leader, surplus) = thrifty::<E>();
    wait(&mut trio, DELAY_MAX);
    trio.connect(&[leader, surplus]);
    assert!(!write(&mut trio, leader, 100, GAP), "{}", E::NAME);
    wait(&mut trio, DELAY_MAX);
    assert!(trio.is_answered(100), "{}", E::NAME);
    for command in 101..250 {
        assert!(write(&mut trio, leader, command, GAP), "{}: {command}", E::NAME);
    }
}

pub(crate) fn if_its_connection_is_lost_no_write_waits<E: Engine>() {
    let (mut trio, leader, surplus) = thrifty::<E>();
    trio.connect(&[leader, surplus]);
    trio.lose(leader, 6 - leader - surplus);
    assert!(write(&mut trio, leader, 100, GAP), "{}", E::NAME);
}

pub(crate) fn a_follower_with_clients_gets_each_entry_at_once<E: Engine>() {
    let (mut trio, leader, surplus) = thrifty::<E>();
    assert!(write(&mut trio, surplus, 100, GAP), "{}", E::NAME);
    for command in 101..200 {
        assert!(write(&mut trio, leader, command, GAP), "{}", E::NAME);
        assert_eq!(behind(&trio, leader), [0; 0], "{}: {command}", E::NAME);
    }
}

pub(crate) fn a_change_of_members_ends_the_wait<E: Engine>() {
    let (mut trio, leader, _) = thrifty::<E>();
    trio.ask(leader, AdminRequest::AddLearner { node: NodeId(4), address: String::new() });
    wait(&mut trio, Duration::ZERO);
    assert_eq!(behind(&trio, leader), [0; 0], "{}", E::NAME);
}

pub(crate) fn a_batch_leaves_before_a_small_cache_drops_its_entries<E: Engine>() {
    let options = Options { cache_bytes_max: 256, ..Options::default() }; // some four entries
    let mut trio = Trio::<E>::with_options(0, options);
    trio.decide(1, 1);
    let (leader, mut lag_max) = (trio.leader_of(1), 0);
    for command in 10..100 {
        assert!(write(&mut trio, leader, command, GAP), "{}: {command}", E::NAME);
        lag_max = (1..=3).map(|id| last(&trio, leader).since(last(&trio, id))).fold(lag_max, u64::max);
    }
    assert!((1..=3).contains(&lag_max), "{}: {lag_max}", E::NAME);
}

/// With the leader's disk stalled, each commit needs both followers.
pub(crate) fn thrift_that_always_fails_is_tried_less_and_less<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::led();
    trio.stall(leader);
    let mut delayed = 0;
    for _ in 0..250 {
        trio.propose(leader, 2);
        wait(&mut trio, GAP);
        if trio.replica(leader).standing().commit < last(&trio, leader) {
            delayed += 1;
            wait(&mut trio, DELAY_MAX);
        }
    }
    assert!((1..=4).contains(&delayed), "{}: {delayed}", E::NAME);
}

#[cfg(feature = "multi-paxos")]
#[test]
fn no_entry_waits_if_the_quorum_is_all_members() {
    let mut engine = quorate::MultiPaxosConfig::default();
    engine.phase_2_quorum = Some(3);
    let mut trio = Trio::<quorate::MultiPaxos>::with_all_options(0, (Options::default(), engine));
    trio.decide(1, 1);
    let leader = trio.leader_of(1);
    for command in 10..100 {
        assert!(write(&mut trio, leader, command, GAP), "{command}");
    }
}

pub(crate) fn quick_reads_ask_one_follower_and_the_other_if_that_fails<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::led();
    (0..16).for_each(|_| assert!(read(&mut trio, leader), "{}", E::NAME));
    let frames = trio.with_copies(ENGINE, 1, |trio| (0..4).for_each(|_| assert!(read(trio, leader))));
    assert_eq!(frames, 4 * 2, "{}", E::NAME);
    // One of the two is the quickest, and its reads wait once it is gone.
    let mut waits = 0;
    for follower in (1..=3).filter(|id| *id != leader) {
        trio.connect(&[1, 2, 3]);
        wait(&mut trio, DELAY_MAX);
        trio.connect(&[leader, follower]);
        let before = trio.reads;
        waits += usize::from(!read(&mut trio, leader));
        wait(&mut trio, DELAY_MAX);
        assert_eq!(trio.reads, before + 1, "{}", E::NAME);
    }
    assert_eq!(waits, 1, "{}", E::NAME);
}
