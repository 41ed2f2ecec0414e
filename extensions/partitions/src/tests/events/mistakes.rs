//! Services that break the contract of `PartitionedOutbox`. No mistake may lose an event, or give two
//! events one idempotency key.

use quorate_testkit::hosts::Scenario;

use super::cluster::{Load, MailCluster, Outside};
use super::mailbox::{MISTAKE, Mistake, Storage};
use super::{Disk, FIRST, Memory, SECOND_GROUP};
use crate::shard::transfer::{Progress, ShardStep};
use crate::tests::assert_no_violation;
use crate::tests::world::{SECOND, Violations};

/// Tries to split pending events with `mistake`, also before any deliverer has run. Then splits
/// without the mistake.
fn split_with<S: Storage>(mistake: Mistake, load: Load) -> Violations {
    let mut cluster = MailCluster::<S>::new(40, 3, load, Outside::default());
    cluster.outside.get().is_down = true;
    cluster.write("mam");
    MISTAKE.set(Some(mistake));
    let is_abandoned = cluster.is_abandoned("i");
    cluster.write("am");
    cluster.restart_all();
    cluster.drain();
    MISTAKE.set(None);
    let late = cluster.on_last_host(async |actor| {
        let seal = ShardStep::Seal {
            at: "i".into(),
            to: SECOND_GROUP,
        };
        actor.partitions.router().send_step(FIRST, &seal).await
    });
    cluster.split("i");
    let violations = cluster.finish();
    assert!(is_abandoned && late == Progress::Abandoned || !violations.is_empty());
    violations
}

pub(in crate::tests) fn taken_queue() -> Violations {
    split_with::<Memory>(Mistake::TakesQueue, Load::Nothing)
}

pub(in crate::tests) fn pages_without_events() -> Violations {
    split_with::<Disk>(Mistake::ForgetsEvents, Load::Nothing)
}

#[test]
fn split_that_would_lose_events_is_abandoned() {
    assert_no_violation("taken", taken_queue());
    assert_no_violation("on disk", pages_without_events());
    let renumbered = split_with::<Memory>(Mistake::RenumbersEvents, Load::Nothing);
    assert_no_violation("renumbered", renumbered);
}

#[test]
fn split_that_would_lose_events_is_abandoned_without_deliverer() {
    let in_memory = split_with::<Memory>(Mistake::ForgetsEvents, Load::NoDeliverers);
    assert_no_violation("in memory", in_memory);
    let on_disk = split_with::<Disk>(Mistake::ForgetsEvents, Load::NoDeliverers);
    assert_no_violation("on disk", on_disk);
}

/// Splits an empty outbox, so that the lower half begins again at 1.
pub(in crate::tests) fn taken_empty_queue() -> Violations {
    let mut cluster = MailCluster::<Memory>::quiet(41, 3);
    cluster.write("ama");
    cluster.drain();
    MISTAKE.set(Some(Mistake::TakesQueue));
    cluster.split("i");
    MISTAKE.set(None);
    cluster.write("aam");
    cluster.finish()
}

#[test]
fn counter_that_a_split_resets_repeats_no_idempotency_key() {
    assert_no_violation("in memory", taken_empty_queue());
}

/// Creates events in the lower half whose `event_key` is in the upper half.
pub(in crate::tests) fn wrong_key() -> Violations {
    let mut cluster = MailCluster::<Memory>::quiet(42, 3);
    cluster.outside.get().is_down = true;
    cluster.write("m");
    cluster.split("i");
    MISTAKE.set(Some(Mistake::WrongKey));
    cluster.write("aba");
    let violations = cluster.finish();
    MISTAKE.set(None);
    violations
}

#[test]
fn event_with_key_of_another_partition_is_delivered() {
    assert_no_violation("in memory", wrong_key());
}

/// The new group of a split gives its events numbers that the old group has used, while it delivers
/// the events of that group.
pub(in crate::tests) fn kept_counter() -> Violations {
    let mut cluster = MailCluster::<Disk>::quiet(43, 3);
    cluster.write("am");
    cluster.drain();
    cluster.outside.get().is_down = true;
    cluster.write("mm");
    MISTAKE.set(Some(Mistake::KeepsCounter));
    cluster.split("i");
    MISTAKE.set(None);
    let mut receiver = cluster.outside.get();
    receiver.hold_value = Some(receiver.requests[3].value);
    (receiver.is_holding, receiver.is_down) = (true, false);
    drop(receiver);
    cluster.world.sim.run_for(2 * SECOND);
    assert_eq!(cluster.outside.get().hold_value, None, "a delivery is held");
    cluster.write("p");
    cluster.outside.get().is_holding = false;
    cluster.world.sim.run_for(SECOND);
    cluster.write("p");
    // The problem appears after 10 s, with the next attempt, which may take 10 s more.
    cluster.world.run_for(25 * SECOND);
    let (stuck, violations) = (cluster.stuck_outbox(), cluster.violations());
    let is_reported = stuck
        .as_ref()
        .is_some_and(|it| it.contains("event 1 uses a number again"));
    assert!(is_reported || !violations.is_empty(), "{stuck:?}");
    violations
}

#[test]
fn event_with_reused_number_stops_the_delivery() {
    assert_no_violation("on disk", kept_counter());
}

#[test]
fn backup_whose_pages_lack_events_fails() {
    let mut cluster = MailCluster::<Disk>::quiet(44, 3);
    cluster.outside.get().is_down = true;
    cluster.write("am");
    MISTAKE.set(Some(Mistake::ForgetsEvents));
    let backup = cluster.on_last_host(async |actor| Ok(actor.partitions.backup(Vec::new()).await));
    MISTAKE.set(None);
    let error = backup.unwrap_err().to_string();
    assert!(error.contains("no page has event 1"), "{error}");
}
