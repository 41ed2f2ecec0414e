//! The simulation passes the correct [`Shop`], and finds its seeded bugs.

use std::collections::BTreeMap;

use quorate::disk::OnDisk;
use quorate::{MultiPaxos, Paxos, Raft};
use quorate_partitions_testkit::service::{Failed, InMemory, Report, Service};
use quorate_testkit::requested_seeds;

use crate::database::DiskShop;
use crate::shop::{BUG, Bug, Command, Query, Shop, any_command, any_key};

const KEYS: u64 = 12;

fn in_memory() -> Service<InMemory<Shop>> {
    Service::new_in_memory(
        Shop::default,
        |random, _| any_command(random, KEYS),
        |random, _| Query::Stock(any_key(random, KEYS)),
    )
    .with_outbox()
}

fn on_disk() -> Service<OnDisk<DiskShop>> {
    Service::new_on_disk(
        DiskShop::open,
        |random, _| any_command(random, KEYS),
        |random, _| Query::Stock(any_key(random, KEYS)),
    )
    .with_outbox()
}

/// Asserts that the runs have split ranges, moved replicas, and reached all checks.
#[track_caller]
pub(crate) fn assert_covered(counts: &BTreeMap<&str, u64>) {
    for (what, minimum) in [
        ("ranges split", 1),
        ("replicas moved", 1),
        ("faults injected", 3),
        ("commands acknowledged", 50),
        ("responses replayed", 5),
        ("queries checked", 50),
        ("timers fired", 5),
        ("events delivered", 5),
    ] {
        assert!(counts.get(what) >= Some(&minimum), "{what}: {counts:?}");
    }
}

/// Asserts that one of the first seeds fails with `cause`, if the state has `bug`.
#[track_caller]
fn assert_found(run_seed: impl Fn(u64) -> Result<Report, Failed>, bug: Bug, cause: &str) {
    BUG.set(Some(bug));
    let failed = (0..5).find_map(|seed| run_seed(seed).err());
    let failed = failed.unwrap_or_else(|| panic!("{bug:?} is not found"));
    assert!(failed.cause.contains(cause), "{bug:?}: {failed}");
}

#[test]
fn correct_state_in_memory_passes_and_repeats() {
    let run = || in_memory().run_seed::<Raft>(0, <_>::default());
    let report = run().unwrap_or_else(|failed| panic!("{failed}"));
    assert_covered(&report.counts);
    assert!(report.counts.contains_key("command Move"));
    assert_eq!(run(), Ok(report));
}

#[test]
fn correct_state_on_disk_passes() {
    assert_covered(&on_disk().simulate::<Raft>(1..2));
}

#[test]
fn wrong_response_or_answer_is_found() {
    let run = |seed| in_memory().run_seed::<Raft>(seed, <_>::default());
    assert_found(run, Bug::ForgetsStock, "the unsplit state");
    assert_found(run, Bug::GlobalCounter, "has another response");
    assert_found(run, Bug::UndeclaredRead, "gets an answer that");
}

#[test]
fn broken_database_is_found() {
    let run = |seed| on_disk().run_seed::<Raft>(seed, <_>::default());
    assert_found(run, Bug::ForgetsStock, "the unsplit state");
}

#[test]
#[ignore = "takes long"]
fn flush_without_effect_is_found() {
    let run = |seed| on_disk().run_seed::<Raft>(seed, <_>::default());
    assert_found(run, Bug::FlushDoesNothing, "`flush` is not durable");
}

/// Each key has one timer, so no response and no answer shows the loss.
#[test]
#[ignore = "takes long"]
fn lost_timer_is_found() {
    let service = Service::new_in_memory(
        Shop::default,
        |random, _| Command::Order(random.next().to_string().into(), 5000),
        |_, _| Query::Stock("a".into()),
    );
    let run = |seed| service.run_seed::<Raft>(seed, <_>::default());
    assert_found(run, Bug::ForgetsTimers, "does not fire");
}

#[test]
#[ignore = "takes long"]
fn broken_outbox_on_disk_is_found() {
    let service = Service::new_on_disk(
        DiskShop::open,
        |random, _| Command::Announce(any_key(random, KEYS)),
        |_, _| Query::Stock("a".into()),
    )
    .with_outbox();
    let run = |seed| service.run_seed::<Raft>(seed, <_>::default());
    assert_found(run, Bug::ForgetsEvents, "would lose pending events");
    assert_found(run, Bug::ForgetsEventCounter, "event");
}

#[test]
#[ignore = "takes long"]
fn hash_partitions_move_without_splits() {
    BUG.set(Some(Bug::ForgetsStock));
    let counts = in_memory().by_hash(3).simulate::<Raft>(0..1);
    assert!(counts.contains_key("replicas moved") && !counts.contains_key("ranges split"));
}

/// `QUORATE_SEEDS` selects other seeds.
#[test]
#[ignore = "takes long"]
fn many_seeds_pass_on_every_engine() {
    let seeds = || requested_seeds().unwrap_or(2..5);
    assert_covered(&in_memory().simulate::<Raft>(seeds()));
    assert_covered(&on_disk().simulate::<Raft>(seeds()));
    assert_covered(&on_disk().simulate::<MultiPaxos>(seeds()));
    assert_covered(&in_memory().simulate::<Paxos>(seeds()));
}
