//! The seeded bugs, and the property or scripted test that catches each bug.

use super::history::{Breach, Law};
use super::world::{Ground, simulate};
use super::{blind_writes, clocks, lagging, scenario, scripted, sweeping};
use crate::mutation::SEEDED;
use crate::tablet::tests as tablet;

/// A bug, the property that it violates, and the first seed to try. Any change to the code may move the failing seed.
type Bug = (&'static str, Law, u64);

const ON_THE_MODEL: [Bug; 19] = [
    ("coordinator/no-clock-bound-wait", Law::Fresh, 1),
    ("coordinator/nobody-sweeps", Law::Recovers, 0),
    ("coordinator/own-commit-unheard", Law::Moments, 0),
    ("coordinator/reader-does-not-wait", Law::RealTime, 17),
    ("coordinator/silence-taken-for-abort", Law::Atomic, 4),
    ("coordinator/undecided-taken-for-aborted", Law::Atomic, 0),
    ("split/decisions-lost", Law::Atomic, 5),
    ("split/locks-lost", Law::Atomic, 8),
    ("table/name-ignored", Law::Once, 0),
    ("table/refusal-unconfirmed", Law::Serializable, 11),
    ("tablet/abort-unrecorded", Law::Once, 2),
    ("tablet/commit-aborted", Law::Once, 2),
    ("tablet/intent-hidden", Law::Serializable, 0),
    ("tablet/open-moment-read", Law::Serializable, 0),
    ("tablet/reads-not-locked", Law::Serializable, 18),
    ("tablet/reads-unchecked", Law::Atomic, 0),
    ("versions/deleted-value-returns", Law::Once, 0),
    ("versions/deletion-ignored", Law::Once, 0),
    ("versions/horizon-stays", Law::Serializable, 0),
];

/// Bugs that random runs rarely expose, each with a test that does.
const IN_STORIES: [(&str, fn()); 22] = [
    (
        "coordinator/lagging-replica-awaited",
        lagging::a_lock_that_only_a_lagging_replica_still_has_stops_no_transaction,
    ),
    ("coordinator/settled-by-the-first", scripted::who_is_told_committed_finds_it_in_every_partition),
    ("coordinator/unfinished-commit-missed", scripted::who_is_told_committed_finds_it_in_every_partition),
    ("outcomes/floor-stays", scripted::a_name_tells_the_outcome_on_any_host_until_it_is_too_old),
    ("outcomes/unsettled-commit-expires", scripted::who_is_told_committed_finds_it_in_every_partition),
    ("route/split-ignored", lagging::transactions_over_both_halves_go_on_while_the_map_cannot_record_a_split),
    ("sweeper/first-page-only", sweeping::a_dead_home_delays_only_its_own_locks),
    ("sweeper/round-waits-for-all", sweeping::a_dead_home_delays_only_its_own_locks),
    (
        "table/excess-keeps-name",
        scripted::a_named_transaction_that_is_too_large_or_cannot_be_encoded_withdraws_its_name,
    ),
    ("tablet/blind-write-ignores-locks", blind_writes::blind_writes_have_one_order_in_all_partitions),
    ("tablet/commit-time-unheard", tablet::readers_share_a_lock_and_a_writer_has_it_alone),
    ("tablet/late-prepare-locks", scripted::a_prepare_and_a_commit_that_come_after_the_abort_do_nothing),
    (
        "time/any-clock-believed",
        scripted::a_clock_that_jumps_a_year_ahead_stops_its_own_transactions_and_moves_nobody_elses_time,
    ),
    ("timing/accepted-time-refused", clocks::a_partition_whose_majority_has_jumped_stops_no_host),
    (
        "timing/comparison-not-awaited",
        clocks::transactions_go_on_after_all_clocks_were_stepped_by_a_week_also_with_the_wait,
    ),
    ("timing/future-closed", clocks::with_the_wait_a_reader_of_the_future_waits_and_no_writer_does),
    ("timing/future-closed", clocks::with_the_wait_a_name_from_the_future_delays_only_its_own_caller),
    ("timing/future-passed-on", clocks::with_the_wait_a_partition_in_the_future_delays_no_other),
    ("timing/future-written-to", clocks::with_the_wait_a_partition_in_the_future_delays_no_other),
    ("timing/no-witness", clocks::a_partition_whose_log_time_lags_takes_the_time_of_one_that_has_caught_up),
    ("timing/step-followed", clocks::transactions_go_on_after_all_clocks_were_stepped_forward),
    (
        "versions/deletion-leaves-horizon",
        tablet::every_moment_reads_as_in_the_naive_model_or_is_refused_whatever_is_collected_and_split,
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
#[ignore = "takes long"]
fn each_seeded_bug_breaks_its_law() {
    ON_THE_MODEL.into_iter().for_each(|bug| assert_caught(Ground::Model, bug, 500));
}

#[test]
#[ignore = "computes for long"]
fn seeded_bugs_break_their_laws_on_real_partitions_too() {
    assert_caught(Ground::Raft, ("tablet/open-moment-read", Law::Serializable, 1), 100);
    assert_caught(Ground::MultiPaxos, ("tablet/commit-aborted", Law::Once, 5), 100);
}

#[test]
#[ignore = "takes long"]
fn each_of_the_other_bugs_spoils_its_story() {
    for (bug, story) in IN_STORIES {
        assert!(with(bug, || std::panic::catch_unwind(story)).is_err(), "{bug} is not noticed");
    }
}
