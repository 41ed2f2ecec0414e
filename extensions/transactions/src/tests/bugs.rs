//! The seeded bugs, and the property or scripted test that catches each bug.

use super::history::{Property, Violation};
use super::world::{Backend, simulate};
use super::{
    blind_writes, clocks, contention, lagging, lock_recovery, memory, scans, scenario, scripted,
    sweeping,
};
use crate::mutation;
use crate::tablet::tests as tablet;

/// A bug, the property that it violates, and the first seed to try. Any change to the code may move
/// the failing seed.
type Bug = (&'static str, Property, u64);

const ON_THE_MODEL: [Bug; 29] = [
    ("coordinator/no-clock-bound-wait", Property::Fresh, 1),
    ("coordinator/nobody-sweeps", Property::Recovers, 0),
    ("coordinator/own-commit-time-ignored", Property::Moments, 0),
    ("coordinator/reader-does-not-wait", Property::RealTime, 217),
    ("coordinator/silence-taken-for-abort", Property::Atomic, 1),
    (
        "coordinator/undecided-taken-for-aborted",
        Property::Atomic,
        0,
    ),
    ("holds/version-not-kept", Property::Serializable, 2),
    ("queues/dead-ticket-stays", Property::Progress, 0),
    ("scan/prepared-insert-missed", Property::Fresh, 42),
    ("tablet/phantoms-unchecked", Property::NoPhantoms, 1),
    ("tablet/queue-ignored", Property::Progress, 0),
    ("tablet/values-unchecked", Property::Serializable, 6),
    ("transaction/batch-unvalidated", Property::Atomic, 0),
    ("transaction/scan-not-repeatable", Property::NoPhantoms, 3),
    ("turns/nobody-queues", Property::Progress, 0),
    ("turns/silent-host-taken-for-abort", Property::Once, 30),
    ("split/decisions-lost", Property::Atomic, 23),
    ("split/locks-lost", Property::Atomic, 2),
    ("table/name-ignored", Property::Once, 5),
    ("table/refusal-unconfirmed", Property::Serializable, 2),
    ("tablet/abort-unrecorded", Property::Once, 6),
    ("tablet/commit-aborted", Property::Once, 0),
    ("tablet/intent-hidden", Property::Serializable, 1),
    ("tablet/open-moment-read", Property::Serializable, 0),
    ("tablet/reads-not-locked", Property::Serializable, 0),
    ("tablet/reads-unchecked", Property::Atomic, 0),
    ("versions/deleted-value-returns", Property::Once, 0),
    ("versions/deletion-ignored", Property::Once, 0),
    ("versions/horizon-stays", Property::Serializable, 0),
];

/// Bugs that random runs rarely expose, each with a test that does.
const IN_SCRIPTS: [(&str, fn()); 36] = [
    (
        "backup/history-not-held",
        super::backups::backup_slower_than_history_retention_is_consistent,
    ),
    (
        "backup/page-at-current-time",
        super::backups::backup_slower_than_history_retention_is_consistent,
    ),
    (
        "coordinator/lagging-replica-awaited",
        lagging::stale_lock_on_lagging_replica_blocks_no_transaction,
    ),
    (
        "coordinator/settled-by-the-first",
        scripted::acknowledged_commit_is_visible_in_every_partition,
    ),
    (
        "coordinator/unfinished-commit-missed",
        scripted::acknowledged_commit_is_visible_in_every_partition,
    ),
    (
        "holds/not-renewed",
        scans::hold_outlasts_history_and_its_lease_until_its_host_dies,
    ),
    (
        "load/names-not-expired",
        super::backups::names_of_earlier_clients_commit_nothing_after_restore,
    ),
    (
        "maintenance/budget-ignored",
        memory::history_and_outcomes_stay_within_host_budget_after_splits,
    ),
    (
        "recovery/survivor-ignored",
        lock_recovery::lost_primary_dry_run_names_risk_and_resolution_frees_keys,
    ),
    (
        "split/range-locks-lost",
        tablet::range_lock_rejects_inserts_in_both_halves_of_a_split,
    ),
    (
        "table/read-only-phantoms-unchecked",
        scans::insert_conflicts_with_scan_only_within_scanned_range,
    ),
    (
        "transaction/scan-not-repeatable",
        scans::insert_after_scan_is_invisible_to_later_reads_of_the_run,
    ),
    (
        "turns/nobody-queues",
        contention::hot_key_with_120_clients_is_fair_and_not_slower_than_1_client,
    ),
    (
        "turns/any-waiter-starts-queue",
        contention::second_key_without_contention_loses_its_queue,
    ),
    (
        "turns/own-lock-is-contention",
        contention::hot_key_with_private_second_keys_queues_only_for_hot_key,
    ),
    (
        "outcomes/floor-stays",
        scripted::outcome_is_available_on_any_host_until_name_expires,
    ),
    (
        "outcomes/unsettled-commit-expires",
        scripted::acknowledged_commit_is_visible_in_every_partition,
    ),
    (
        "route/split-ignored",
        lagging::transaction_across_split_with_stalled_map_commits,
    ),
    (
        "sweeper/first-page-only",
        sweeping::sweeper_dead_primary_delays_only_its_own_locks,
    ),
    (
        "sweeper/round-waits-for-all",
        sweeping::sweeper_dead_primary_delays_only_its_own_locks,
    ),
    (
        "table/excess-keeps-name",
        scripted::named_transaction_too_large_or_unencodable_withdraws_name,
    ),
    (
        "tablet/blind-write-ignores-locks",
        blind_writes::blind_writes_have_one_order_in_all_partitions,
    ),
    (
        "tablet/commit-time-ignored",
        tablet::lock_is_shared_by_readers_and_exclusive_for_writer,
    ),
    (
        "tablet/late-prepare-locks",
        scripted::prepare_and_commit_after_abort_have_no_effect,
    ),
    (
        "tablet/prepared-insert-ignored",
        tablet::prepared_insert_rejects_scan_of_its_range,
    ),
    (
        "tablet/ranges-not-locked",
        tablet::range_lock_rejects_inserts_in_both_halves_of_a_split,
    ),
    (
        "time/any-clock-believed",
        scripted::clock_a_year_ahead_fails_only_its_own_transactions,
    ),
    (
        "timing/accepted-time-refused",
        clocks::majority_clock_jump_in_one_partition_blocks_no_host,
    ),
    (
        "timing/comparison-not-awaited",
        clocks::all_clocks_stepped_by_a_week_transactions_continue,
    ),
    (
        "timing/future-closed",
        clocks::clock_bound_wait_future_read_delays_no_writer,
    ),
    (
        "timing/future-closed",
        clocks::clock_bound_wait_future_name_delays_only_its_caller,
    ),
    (
        "timing/future-passed-on",
        clocks::clock_bound_wait_future_partition_delays_no_other,
    ),
    (
        "timing/future-written-to",
        clocks::clock_bound_wait_future_partition_delays_no_other,
    ),
    (
        "timing/no-witness",
        clocks::lagging_log_time_accepts_time_of_other_partition,
    ),
    (
        "timing/step-followed",
        clocks::all_clocks_stepped_forward_transactions_continue,
    ),
    (
        "versions/deletion-leaves-horizon",
        tablet::read_after_collection_and_split_matches_model_or_fails,
    ),
];

fn with_bug<T>(bug: &'static str, work: impl FnOnce() -> T) -> T {
    mutation::ON.set(Some(bug));
    let done = work();
    mutation::ON.set(None);
    done
}

fn assert_caught(backend: Backend, (bug, property, first): Bug, seeds: u64) {
    let breaks = |seed: &u64| {
        simulate(scenario(backend, *seed)).is_err_and(|Violation(broken, _)| broken == property)
    };
    let found = with_bug(bug, || (first..first + seeds).find(breaks));
    println!("{bug} breaks {property:?} on {backend:?} with seed {found:?}");
    assert!(
        found.is_some(),
        "{bug} does not break {property:?} on {backend:?}"
    );
}

#[test]
#[ignore = "takes long"]
fn seeded_bugs_violate_their_properties() {
    ON_THE_MODEL
        .into_iter()
        .for_each(|bug| assert_caught(Backend::Model, bug, 500));
}

#[test]
#[ignore = "computes for long"]
fn seeded_bugs_on_real_partitions_violate_their_properties() {
    assert_caught(
        Backend::Raft,
        ("tablet/open-moment-read", Property::Serializable, 1),
        100,
    );
    assert_caught(
        Backend::MultiPaxos,
        ("tablet/commit-aborted", Property::Once, 5),
        100,
    );
}

#[test]
#[ignore = "takes long"]
fn seeded_bugs_fail_their_scripted_tests() {
    for (bug, script) in IN_SCRIPTS {
        assert!(
            with_bug(bug, || std::panic::catch_unwind(script)).is_err(),
            "{bug} is not noticed"
        );
    }
}
