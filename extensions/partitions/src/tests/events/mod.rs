//! Simulations of the outbox and of idempotency keys, in memory and on disk. Each script returns the
//! violated properties, so that `bugs` can run it too.

mod adoption;
mod cluster;
mod formats;
mod mailbox;
pub(super) mod mistakes;

use quorate_consensus_api::{GroupId, NodeId, Payload};
use quorate_node::internal::{INTERNAL_COMMAND, key_hashes};
use quorate_node::{IdempotencyKey, OnDisk};
use quorate_testkit::hosts::Scenario;

use self::cluster::{Load, MailCluster, Outside};
use self::mailbox::{Command, DiskMailbox, Storage};
use super::world::{SECOND, Violations};
use super::{assert_no_violation, seeds};
use crate::erased::RequestKind;
use crate::shard::request::{command_bytes, keyed_bytes};
use crate::shard::transfer::ShardStep;
use crate::{Error, Map, export};

pub(super) type Memory = mailbox::Mailbox;
pub(super) type Disk = OnDisk<DiskMailbox>;

const FIRST: GroupId = Map::FIRST_GROUP;
const SECOND_GROUP: GroupId = GroupId(FIRST.0 + 1);

/// Defines tests that run a script in memory and on disk.
macro_rules! on_both_storages {
    ($($test:ident => $script:path,)*) => {$(
        #[test]
        fn $test() {
            use $script as script;
            assert_no_violation("in memory", script::<Memory>());
            assert_no_violation("on disk", script::<Disk>());
        }
    )*};
}

on_both_storages! {
    events_and_keys_survive_splits_moves_and_power_loss => splits_and_moves,
    deliverer_of_old_group_is_fenced_after_split => slow_deliverer,
    sealed_events_wait_for_their_new_group => sealed_events,
    events_and_keys_survive_two_restores => restores,
    events_and_keys_survive_recovery => recovery,
    single_group_becomes_first_range => adoption::adoption,
}

/// Splits with pending events in both halves, and then with none.
pub(super) fn splits_and_moves<S: Storage>() -> Violations {
    let mut cluster = MailCluster::<S>::quiet(1, 4);
    cluster.write("fmg");
    cluster.drain();
    cluster.outside.get().is_down = true;
    // The receiver sees the first of these events before the split. The last is in the lower half.
    cluster.write("mapmaa");
    cluster.world.sim.run_for(SECOND);
    cluster.split("i");
    cluster.write("amma");
    cluster.retry_all();
    cluster.restart_all();
    cluster.on_last_host(async |actor| actor.partitions.move_replica(SECOND_GROUP, 1, 4).await);
    cluster.split("n");
    cluster.write("pm");
    cluster.drain();
    cluster.split("e");
    cluster.write("fgaf");
    cluster.finish()
}

/// The deliverer of the old group has read events of the upper half, and continues after the split.
pub(super) fn slow_deliverer<S: Storage>() -> Violations {
    let mut cluster = MailCluster::<S>::quiet(2, 3);
    cluster.outside.get().is_down = true;
    cluster.write("ammma");
    let mut receiver = cluster.outside.get();
    receiver.hold_value = Some(receiver.requests[1].value);
    (receiver.is_holding, receiver.is_down) = (true, false);
    drop(receiver);
    cluster.world.sim.run_for(2 * SECOND);
    assert_eq!(cluster.outside.get().hold_value, None, "a delivery is held");
    cluster.split("i");
    cluster.write("ma");
    cluster.world.sim.run_for(SECOND);
    cluster.outside.get().is_holding = false;
    let violations = cluster.finish();
    assert!(cluster.outside.get().fenced > 0);
    violations
}

/// The old group delivers for some seconds between the seal and the transfer.
pub(super) fn sealed_events<S: Storage>() -> Violations {
    let mut cluster = MailCluster::<S>::quiet(3, 3);
    cluster.outside.get().is_down = true;
    cluster.write("amama");
    cluster.world.sim.run_for(SECOND);
    cluster.on_last_host(async |actor| {
        let seal = ShardStep::Seal {
            at: "i".into(),
            to: SECOND_GROUP,
        };
        actor.partitions.router().send_step(FIRST, &seal).await
    });
    cluster.outside.get().is_down = false;
    cluster.world.sim.run_for(3 * SECOND);
    cluster.split("i");
    cluster.finish()
}

/// Restores a backup with pending events, after which the old cluster has created further events.
/// Then does the same with the restored cluster.
pub(super) fn restores<S: Storage>() -> Violations {
    let mut cluster = MailCluster::<S>::quiet(4, 3);
    cluster.write("am");
    cluster.drain();
    cluster.outside.get().is_down = true;
    cluster.write("mam");
    cluster.split("i");
    cluster.split("o");
    for seed in [5, 6] {
        cluster.outside.get().is_down = true;
        cluster.write("ma");
        let backup = cluster.back_up();
        let kept = cluster.outside.get().requests.len();
        cluster.write("amp");
        cluster.drain();
        cluster.outside.get().requests.truncate(kept);
        let now = cluster.world.sim.now();
        cluster = MailCluster::new(seed, 3, Load::Nothing, cluster.outside.clone());
        cluster.world.sim.run_for(now);
        cluster.outside.get().is_down = true;
        cluster.restore(&backup).unwrap();
        cluster.restart_all();
        cluster.write("am");
        cluster.retry_all();
    }
    cluster.write("pp");
    cluster.finish()
}

/// Rebuilds a partition with pending events from its last replica.
fn recovery<S: Storage>() -> Violations {
    let mut cluster = MailCluster::<S>::quiet(7, 5);
    cluster.outside.get().is_down = true;
    cluster.write("mama");
    cluster.world.sim.run_for(SECOND);
    cluster.world.sim.crash(1);
    cluster.world.sim.crash(2);
    cluster.on_last_host(async |actor| {
        let plan = actor
            .partitions
            .plan_recovery([NodeId(1), NodeId(2)])
            .await?;
        actor.partitions.unsafe_recover(&plan).await
    });
    cluster.write("am");
    cluster.finish()
}

fn random_faults<S: Storage>(seed: u64) -> Violations {
    let mut cluster = MailCluster::<S>::new(seed, 4, Load::Clients, Outside::default());
    cluster.world.run_with_faults(12 * SECOND, |_| ());
    cluster.world.await_convergence(|world| {
        let is_settled =
            |host: &NodeId| world.map(host.0).is_ready() && world.map(host.0).is_settled();
        let unsettled = world.sim.nodes().into_iter().find(|host| !is_settled(host));
        unsettled.map(|host| format!("the map of host {host} has not settled"))
    });
    assert!(cluster.outside.get().requests.len() > 5);
    cluster.finish()
}

#[test]
fn random_faults_keep_events_and_keys() {
    for seed in seeds(0..1) {
        assert_no_violation(format!("{seed} in memory"), random_faults::<Memory>(seed));
        assert_no_violation(format!("{seed} on disk"), random_faults::<Disk>(seed));
    }
}

#[test]
fn stuck_outbox_is_reported_until_it_is_delivered() {
    let mut cluster = MailCluster::<Memory>::quiet(9, 3);
    cluster.outside.get().is_down = true;
    cluster.write("a");
    cluster.world.run_for(15 * SECOND);
    let stuck = cluster.stuck_outbox().unwrap();
    assert!(stuck.contains("the receiver is down"), "{stuck}");
    cluster.drain();
    cluster.world.run_for(5 * SECOND);
    assert_eq!(cluster.stuck_outbox(), None);
}

#[test]
fn acknowledgement_of_client_and_reused_key_are_refused() {
    let mut cluster = MailCluster::<Memory>::quiet(10, 3);
    cluster.outside.get().is_down = true;
    cluster.write("a");
    let used = cluster.outside.get().requests[0].idempotency_key();
    cluster.on_last_host(async move |actor| {
        let command = Command::Delivered(9);
        let encoded = command.clone().into_bytes().unwrap();
        let key = key_hashes(&IdempotencyKey::new("new").unwrap(), &encoded);
        for (kind, bytes) in [
            (RequestKind::Command, command_bytes(&command).unwrap()),
            (RequestKind::KeyedCommand, keyed_bytes(&key, 1, &encoded)),
        ] {
            let routed = actor.partitions.router().route_encoded(kind, bytes).await;
            assert_eq!(routed, Err(Error::refused(INTERNAL_COMMAND)));
        }
        let other = Command::Append("a".into(), 99);
        let reused = actor.partitions.propose_with_key(&used, other).await;
        assert_eq!(reused, Err(Error::KeyReused));
        Ok(())
    });
    assert_no_violation("in memory", cluster.finish());
}

#[test]
fn command_with_key_waits_for_the_upgrade_of_all_hosts() {
    let mut cluster = MailCluster::<Memory>::quiet(11, 3);
    cluster.write("a");
    let refused = cluster.on_last_host(async |actor| {
        actor.partitions.context().latest.forget_version();
        let key = IdempotencyKey::new("new").unwrap();
        let command = Command::Append("b".into(), 99);
        Ok(actor.partitions.propose_with_key(&key, command).await)
    });
    assert!(
        matches!(&refused, Err(Error::Unavailable { reason }) if reason.contains("upgrade")),
        "{refused:?}"
    );
    assert_eq!(cluster.rows().len(), 1);
}

#[test]
fn backup_of_client_that_omits_the_keys_is_refused() {
    let mut cluster = MailCluster::<Memory>::quiet(12, 3);
    cluster.write("a");
    let read = cluster.on_last_host(async |actor| {
        let router = actor.partitions.router();
        let export = export::begin(router, None).await?.unwrap();
        Ok(export::read(router, &export, 0).await)
    });
    assert!(
        matches!(&read, Err(Error::Refused { reason }) if reason.contains("upgrade")),
        "{read:?}"
    );
}

#[test]
fn new_key_is_refused_at_limit_of_sending_host() {
    let mut cluster = MailCluster::<Memory>::new(12, 3, Load::FewKeys, Outside::default());
    cluster.on_last_host(async move |actor| {
        for (number, expected) in [
            (1, Ok(false)),
            (2, Ok(false)),
            (3, Ok(false)),
            (4, Err(Error::TooManyKeys)),
            (1, Ok(true)),
        ] {
            let key = IdempotencyKey::new(number.to_string()).unwrap();
            let command = Command::Append("a".into(), number);
            let result = actor.partitions.propose_with_key(&key, command).await;
            assert_eq!(result.map(|it| it.is_replayed), expected);
        }
        Ok(())
    });
}
