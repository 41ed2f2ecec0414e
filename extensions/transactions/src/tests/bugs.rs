//! Seeded bugs, and the law or the story that catches each.

use super::history::{Breach, Law};
use super::world::{Ground, simulate};
use super::{scenario, stories};
use crate::mutation::SEEDED;

/// A bug, the law that it breaks, and the seed from which on that is looked for: any change of the code may move it.
type Bug = (&'static str, Law, u64);

const ON_THE_MODEL: [Bug; 17] = [
    ("coordinator/no-clock-bound-wait", Law::Fresh, 1),
    ("coordinator/nobody-sweeps", Law::Recovers, 0),
    ("coordinator/reader-does-not-wait", Law::RealTime, 17),
    ("coordinator/silence-taken-for-abort", Law::Atomic, 0),
    ("coordinator/undecided-taken-for-aborted", Law::Atomic, 0),
    ("split/decisions-lost", Law::Atomic, 1),
    ("split/locks-lost", Law::Atomic, 1),
    ("table/name-ignored", Law::Once, 0),
    ("table/refusal-unconfirmed", Law::Serializable, 1),
    ("tablet/abort-unrecorded", Law::Once, 1),
    ("tablet/commit-aborted", Law::Once, 1),
    ("tablet/commit-time-unheard", Law::Moments, 22),
    ("tablet/intent-hidden", Law::Serializable, 0),
    ("tablet/open-moment-read", Law::Serializable, 0),
    ("tablet/reads-not-locked", Law::Serializable, 10),
    ("tablet/reads-unchecked", Law::Atomic, 0),
    ("versions/horizon-stays", Law::Serializable, 0),
];

/// Bugs that chance seldom shows.
const IN_STORIES: [(&str, fn()); 6] = [
    ("coordinator/settled-by-the-first", stories::who_is_told_committed_finds_it_in_every_partition),
    ("coordinator/unfinished-commit-missed", stories::who_is_told_committed_finds_it_in_every_partition),
    ("outcomes/floor-stays", stories::a_name_tells_the_outcome_on_any_host_until_it_is_too_old),
    ("outcomes/unsettled-commit-expires", stories::who_is_told_committed_finds_it_in_every_partition),
    ("tablet/late-prepare-locks", stories::a_prepare_and_a_commit_that_come_after_the_abort_do_nothing),
    (
        "time/any-clock-believed",
        stories::a_clock_that_jumps_a_year_ahead_stops_its_own_transactions_and_moves_nobody_elses_time,
    ),
];

fn with<T>(bug: &'static str, work: impl FnOnce() -> T) -> T {
    SEEDED.set(bug);
    let done = work();
    SEEDED.set("");
    done
}

fn assert_caught(ground: Ground, (bug, law, first): Bug, seeds: u64) {
    let breaks = |seed: &u64| simulate(scenario(ground, *seed)).is_err_and(|Breach(broken, _)| broken == law);
    let found = with(bug, || (first..first + seeds).find(breaks));
    println!("{bug} breaks {law:?} on {ground:?} with seed {found:?}");
    assert!(found.is_some(), "{bug} does not break {law:?} on {ground:?}");
}

#[test]
fn each_seeded_bug_breaks_its_law() {
    ON_THE_MODEL.into_iter().for_each(|bug| assert_caught(Ground::Model, bug, 500));
}

#[test]
#[ignore = "computes for long"]
fn seeded_bugs_break_their_laws_on_real_partitions_too() {
    assert_caught(Ground::Raft, ("tablet/open-moment-read", Law::Serializable, 1), 100);
    assert_caught(Ground::MultiPaxos, ("tablet/commit-aborted", Law::Once, 4), 100);
}

#[test]
fn each_of_the_other_bugs_spoils_its_story() {
    for (bug, story) in IN_STORIES {
        assert!(with(bug, || std::panic::catch_unwind(story)).is_err(), "{bug} is not noticed");
    }
}
