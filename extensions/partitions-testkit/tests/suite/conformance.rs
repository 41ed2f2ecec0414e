//! The conformance suites pass the correct [`Shop`], and name the rule of each seeded bug.

use quorate_partitions::KeyRange;
use quorate_partitions_testkit::Random;
use quorate_partitions_testkit::conformance::{self, Broken, disk_partition, partition};

use crate::database::DiskShop;
use crate::shop::{BUG, Bug, Command, Query, Shop, any_command};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

fn with_events() -> Vec<Command> {
    let random = &mut Random::new(1);
    (0..60)
        .map(|_| any_command(random, KEYS.len() as u64))
        .collect()
}

fn without_events() -> Vec<Command> {
    let mut commands = with_events();
    commands.retain(|command| !matches!(command, Command::Announce(_)));
    commands
}

fn queries() -> Vec<Query> {
    KEYS.map(|key| Query::Stock(key.into())).into()
}

fn with_scan(range: &KeyRange) -> Vec<Query> {
    queries()
        .into_iter()
        .chain([Query::Sum(range.clone())])
        .collect()
}

fn in_memory() -> Result<(), Broken> {
    partition::all(Shop::default, without_events, queries)
}

fn in_memory_with_outbox() -> Result<(), Broken> {
    partition::all_with_outbox(Shop::default, with_events, queries)
}

fn on_disk() -> Result<(), Broken> {
    disk_partition::all(DiskShop::open, without_events, with_scan)
}

fn on_disk_with_outbox() -> Result<(), Broken> {
    disk_partition::all_with_outbox(DiskShop::open, with_events, with_scan)
}

/// Asserts that `check` finds each bug. Each case has a part of the promise, and of the observation.
#[track_caller]
fn assert_found(check: fn() -> Result<(), Broken>, cases: &[(Bug, &str, &str)]) {
    let mut missed = Vec::new();
    for (bug, promise, what) in cases {
        BUG.set(Some(*bug));
        match check() {
            Err(broken) if broken.promise.contains(promise) && broken.what.contains(what) => {}
            other => missed.push(format!("{bug:?}: {other:?}")),
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn correct_state_in_memory_passes() {
    partition(Shop::default, without_events, queries);
    conformance::partition_with_outbox(Shop::default, with_events, queries);
}

#[test]
fn correct_state_on_disk_passes() {
    disk_partition(DiskShop::open, without_events, with_scan);
    conformance::disk_partition_with_outbox(DiskShop::open, with_events, with_scan);
}

#[test]
fn broken_split_off_is_named() {
    let lossless = "Partition promise 2 (Lossless splits)";
    assert_found(
        in_memory,
        &[
            (
                Bug::ForgetsStock,
                lossless,
                "`split_off` must return exactly",
            ),
            (Bug::ForgetsAudit, lossless, "`split_off` forgets a field"),
            (Bug::ForgetsTimers, lossless, "lacks a timer"),
            (Bug::KeepsTimers, lossless, "has a timer of the foreign key"),
            (Bug::KeepsAudit, lossless, "the snapshot still has the keys"),
            (
                Bug::RemovesAllStock,
                lossless,
                "`split_off` must remove exactly",
            ),
            (Bug::RemovesAllAudit, lossless, "has another snapshot"),
            (
                Bug::UndeclaredAudit,
                lossless,
                "a key that it does not declare",
            ),
        ],
    );
}

#[test]
fn undeclared_key_is_named() {
    let declared = "Partition promise 1 (Declared keys)";
    let cases = [
        (
            Bug::UndeclaredWrite,
            declared,
            "a key that it does not declare",
        ),
        (Bug::UndeclaredRead, declared, "another answer to query"),
        (Bug::GlobalCounter, declared, "another response to command"),
        (Bug::KeylessTimer, declared, "a timer declares no key"),
    ];
    assert_found(in_memory, &cases);
    assert_found(on_disk, &cases);
    assert_found(
        || partition::without_splits(Shop::default, without_events, queries),
        &cases,
    );
    assert_found(
        on_disk,
        &[(Bug::ScanReadsAllKeys, declared, "a scan of this range")],
    );
}

#[test]
fn hash_partitions_need_no_split_off() {
    BUG.set(Some(Bug::ForgetsStock));
    assert_eq!(
        partition::without_splits(Shop::default, without_events, queries),
        Ok(())
    );
}

#[test]
fn broken_page_is_named() {
    let complete = "DiskPartition promise 2 (Complete pages)";
    assert_found(
        on_disk,
        &[
            (Bug::ForgetsStock, complete, "another answer"),
            (Bug::ForgetsAudit, complete, "`copy_range` forgets a table"),
            (Bug::ForgetsTimers, complete, "lacks a timer"),
            (Bug::PageDeclaresKeys, "promise 3 (No keys", "for a page"),
            (
                Bug::PageMakesNoProgress,
                "copy_range",
                "the next key of a page",
            ),
        ],
    );
}

#[test]
fn broken_deletion_is_named() {
    let deletion = "DiskPartition::delete_range";
    assert_found(
        on_disk,
        &[
            (Bug::KeepsTimers, deletion, "has a timer of the foreign key"),
            (Bug::KeepsAudit, deletion, "the deletion forgets a table"),
            (Bug::RemovesAllStock, deletion, "another answer"),
            (Bug::RemovesAllAudit, deletion, "has another digest"),
            (Bug::RemovesRecords, deletion, "must keep the records"),
            (
                Bug::DeletionDeclaresKeys,
                "promise 3 (No keys",
                "for a deletion",
            ),
            (
                Bug::SignedRecordKeys,
                "promise 4 (Any record key)",
                "record 4294967295",
            ),
        ],
    );
}

#[test]
fn broken_outbox_is_named() {
    let cases = [
        (Bug::ForgetsEvents, "Partition promise 2", "lacks the event"),
        (Bug::DuplicatesEvents, "Partition promise 2", "more often"),
        (Bug::UndeclaredEvent, "Outbox promise 1", "does not declare"),
        (Bug::RenumbersEvents, "Outbox promise 2", "new numbers"),
        (
            Bug::ForgetsEventCounter,
            "Outbox promise 5",
            "no higher number",
        ),
    ];
    assert_found(in_memory_with_outbox, &cases);
    assert_found(on_disk_with_outbox, &cases);
    let stays = (
        Bug::KeepsEvents,
        "delete_range",
        "belongs to the other half",
    );
    assert_found(on_disk_with_outbox, &[stays]);
    let filtered = (Bug::FiltersEvents, "Outbox promise 3", "a clone");
    assert_found(in_memory_with_outbox, &[filtered]);
    assert_found(
        || partition::with_outbox_without_splits(Shop::default, with_events, queries),
        &[(Bug::UndeclaredEvent, "Outbox promise 1", "does not declare")],
    );
}

#[test]
fn counter_of_outbox_hides_no_unread_table() {
    assert_found(
        in_memory_with_outbox,
        &[
            (Bug::ForgetsAudit, "Lossless", "forgets a field"),
            (Bug::KeepsAudit, "Lossless", "still has the keys"),
        ],
    );
    assert_found(
        on_disk_with_outbox,
        &[
            (Bug::ForgetsAudit, "Complete pages", "forgets a table"),
            (Bug::KeepsAudit, "delete_range", "forgets a table"),
            (
                Bug::RemovesAllAudit,
                "Complete pages",
                "the deletion removes too much",
            ),
        ],
    );
}

#[test]
fn useless_workload_is_refused_with_remedy() {
    let refusal = |commands: fn() -> Vec<Command>| {
        let result = partition::all(Shop::default, commands, queries);
        result.expect_err("the workload is refused").what
    };
    assert!(refusal(|| vec![Command::Add("a".into(), 1)]).contains("at least two keys"));
    assert!(refusal(|| vec![Command::Acknowledge(1)]).contains("command 0 declares no key"));
    assert!(refusal(with_events).contains("call `partition_with_outbox`"));
}
