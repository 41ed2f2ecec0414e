//! Tests of the listing and the resolution of locks whose primary partition is lost.

use quorate_client::Permission;
use quorate_partitions::ClientPolicy;

use super::clients::{Plan, key};
use super::faulty_route::CommandFault;
use super::scripted::{SECOND, same_lists, world};
use super::world::{Backend, World};
use crate::protocol::{Command, HeldKey, Resolution, Step};
use crate::remote::policy::TablePolicy;
use crate::{Error, LockDecision, LockInfo, LockPlan};

/// Leaves two locks in the partition of key 8, and takes the quorum of their primary away. The
/// transaction that has locked key 8 has committed, and the transaction that has locked key 10 has
/// not.
fn world_with_lost_primary() -> World {
    let mut world = world(Backend::Model);
    let script = |command: &Command| {
        let is_lost = match &command.step {
            Step::Commit { prepared, .. } => prepared[0] == key(10)[..],
            Step::Prepare { .. } => false,
            _ => true,
        };
        is_lost.then_some(CommandFault::Delay)
    };
    world.command_faults().script = Some(Box::new(script));
    assert!(
        world
            .on(1, |app| Plan::appending(1, &[0, 8]).run(app.table, None))
            .is_ok()
    );
    assert!(
        world
            .on(2, |app| Plan::appending(2, &[2, 10]).run(app.table, None))
            .is_err()
    );
    world.sim.run_for(SECOND / 10);
    world.model.stall(&key(0), std::time::Duration::MAX);
    world.sim.run_for(SECOND);
    world.command_faults().late.clear();
    world.command_faults().script = None;
    world
}

fn decisions(plan: &LockPlan) -> Vec<(Vec<u8>, LockDecision, bool)> {
    plan.locks
        .iter()
        .map(|it| (it.lock.key.0.to_vec(), it.decision, it.may_lose_atomicity))
        .collect()
}

#[test]
pub(super) fn lost_primary_dry_run_names_risk_and_resolution_frees_keys() {
    let mut world = world_with_lost_primary();
    let list = world.on(3, async |app| app.table.locks().await).unwrap();
    let locks: Vec<_> = list
        .locks
        .iter()
        .map(|it| (it.key.0[0], it.primary.0[0], it.key_count, it.is_stuck))
        .collect();
    assert_eq!(
        locks,
        [
            (key(8)[0], key(0)[0], 1, false),
            (key(10)[0], key(2)[0], 1, false)
        ]
    );
    assert!(
        list.unreachable.is_empty() && list.stale.len() == 1 && list.stale[0].contains(&key(0))
    );

    world.sim.run_for(10 * SECOND);
    let plan = world
        .on(3, async |app| app.table.plan_lock_resolution(&[]).await)
        .unwrap();
    let expected = [
        (key(8).to_vec(), LockDecision::Committed, false),
        (key(10).to_vec(), LockDecision::Unknown, true),
    ];
    assert_eq!(decisions(&plan), expected);
    assert!(
        plan.to_string()
            .ends_with("locks to resolve: 2; may lose atomicity: 1"),
        "{plan}"
    );
    assert!(
        plan.to_string()
            .contains("count only the transactions that still hold locks"),
        "{plan}"
    );
    let survivor = plan.complete_until.unwrap();
    assert!(
        plan.to_string()
            .contains(&format!("any transaction after timestamp {survivor} (")),
        "{plan}"
    );
    assert!(
        survivor > list.locks[0].holder.created_at,
        "the survivor has the first commit"
    );
    assert_eq!(
        world
            .statuses()
            .iter()
            .map(|status| status.stuck_locks)
            .sum::<u64>(),
        2
    );
    assert!(matches!(
        world.read(4, [10]),
        Err(Error::Unavailable { .. })
    ));

    assert_eq!(
        world.on(4, async move |app| app.table.resolve_locks(&plan).await),
        Ok(2)
    );
    assert_eq!(world.read(4, [8]), Ok(same_lists(&[8], &[1])));
    assert_eq!(
        world.on(4, |app| Plan::appending(3, &[10]).run(app.table, None)),
        Ok(same_lists(&[10], &[]))
    );
}

#[test]
fn rebuilt_primary_dry_run_names_undecided_transaction() {
    let mut world = world_with_lost_primary();
    // No command arrives, so the sweepers do not resolve the locks.
    world.command_faults().script = Some(Box::new(|_| Some(CommandFault::Delay)));
    world.model.stall(&key(0), std::time::Duration::ZERO);
    let (healthy, rebuilt) = world.on(3, async |app| {
        let primary = app.route.group_of(&key(0)).unwrap();
        (
            app.table.plan_lock_resolution(&[]).await,
            app.table.plan_lock_resolution(&[primary]).await,
        )
    });
    assert_eq!(decisions(&healthy.unwrap()), []);
    assert_eq!(
        decisions(&rebuilt.unwrap()),
        [(key(10).to_vec(), LockDecision::Undecided, true)]
    );
}

#[test]
fn resolution_prefers_a_commit_record_to_the_plan() {
    let mut world = world_with_lost_primary();
    world.sim.run_for(10 * SECOND);
    let mut plan = world
        .on(3, async |app| app.table.plan_lock_resolution(&[]).await)
        .unwrap();
    plan.locks[0].decision = LockDecision::Unknown;
    assert_eq!(
        world.on(4, async move |app| app.table.resolve_locks(&plan).await),
        Ok(2)
    );
    assert_eq!(world.read(4, [8]), Ok(same_lists(&[8], &[1])));
}

#[test]
fn partition_without_quorum_lists_locks_from_survivor_and_resolves_none() {
    let mut world = world_with_lost_primary();
    world.model.stall(&key(8), std::time::Duration::MAX);
    let plan = world
        .on(3, async |app| app.table.plan_lock_resolution(&[]).await)
        .unwrap();
    let expected = [
        (key(8).to_vec(), LockDecision::Committed, false),
        (key(10).to_vec(), LockDecision::Unknown, true),
    ];
    assert_eq!(decisions(&plan), expected);
    assert!(
        plan.locks.iter().all(|it| it.lock.is_stale) && plan.stale.len() == 2,
        "{plan}"
    );
    assert_eq!(
        world.on(4, async move |app| app.table.resolve_locks(&plan).await),
        Ok(0)
    );
}

/// Returns whether a host admits the command with which a client of 0.1.2 discards `lock`.
fn admits_discard(world: &mut World, lock: &LockInfo, granted: Permission) -> bool {
    let HeldKey { key, holder } = lock.held_key();
    let command = Command {
        limits: world.scenario.config().limits(),
        resolutions: vec![Resolution::Finish {
            attempt: holder,
            keys: [key.clone()].into(),
            committed: None,
        }],
        step: Step::Collect(key),
    };
    world.on(3, async move |app| {
        TablePolicy(app.table)
            .check(&command, granted)
            .await
            .is_ok()
    })
}

#[test]
fn writer_discards_old_lock_only_if_primary_confirms_abort() {
    let mut world = world_with_lost_primary();
    let locks = world
        .on(3, async |app| app.table.locks().await)
        .unwrap()
        .locks;
    let [committed, undecided] = &locks[..] else {
        panic!("{locks:?}");
    };
    assert!(!admits_discard(&mut world, committed, Permission::Write));
    assert!(!admits_discard(&mut world, undecided, Permission::Write));
    assert!(admits_discard(
        &mut world,
        undecided,
        Permission::Administer
    ));

    // The coordinator of a young attempt releases its locks without the primary.
    let young = LockInfo {
        holder: world.on(3, async |app| app.table.name(key(2))),
        ..undecided.clone()
    };
    assert!(admits_discard(&mut world, &young, Permission::Write));

    world.model.stall(&key(0), std::time::Duration::ZERO);
    assert!(admits_discard(&mut world, undecided, Permission::Write));
    assert!(!admits_discard(&mut world, committed, Permission::Write));
}
