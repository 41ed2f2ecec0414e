//! Model test: random histories of several groups, with a fault at every disk operation. After
//! recovery the directory must match the model after some prefix of the steps, and the prefix must
//! include all acknowledged steps.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use quorate_consensus_api::{Batch, GroupId, GroupStorage, LogRemoval, StorageError, StoreId};
use quorate_storage_file::disk::{Folder, Volume};
use quorate_storage_file::internal::faulty::{Failure, FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_testkit::conformance::Model;

use super::host::{Host, small_config, snapshot_directories};
use crate::harness::*;

/// Group that writes only at the beginning, so its entries outlive their segment only by being
/// copied forward.
const IDLE: u32 = 9;
const BUSY: [u32; 4] = [0, 1, 2, u32::MAX - 1];
/// Number of polls that outlasts every full-disk period in these tests.
const POLLS_MAX: usize = 50;

/// One action of a history, with the group that it applies to.
enum Step {
    Create(u32),
    Write(u32, Batch),
    Remove(u32),
    /// Stops the group without waiting for its batches, and starts it again.
    Restart(u32),
    Snapshot(u32),
}

/// Model of the shared log: for each group, the step that created its log, and the log's content.
#[derive(Clone)]
struct GroupsModel(BTreeMap<u32, (usize, Model)>);

impl GroupsModel {
    fn after(steps: &[Step]) -> Self {
        let mut logs = Self(BTreeMap::new());
        steps
            .iter()
            .enumerate()
            .for_each(|(at, step)| logs.apply(at, step));
        logs
    }

    fn apply(&mut self, at: usize, step: &Step) {
        match step {
            Step::Create(group) => drop(self.0.insert(*group, (at, Model::default()))),
            Step::Write(group, batch) => {
                batch
                    .ops()
                    .iter()
                    .for_each(|op| self.0.get_mut(group).unwrap().1.write(op));
            }
            Step::Remove(group) => drop(self.0.remove(group)),
            Step::Restart(_) | Step::Snapshot(_) => {}
        }
    }
}

/// Generates `count` random steps.
fn history(seed: u64, count: usize) -> Vec<Step> {
    let mut prng = Prng(seed);
    let first = put([entry(1, 1, 30), entry(2, 1, 30)]);
    let mut steps = vec![
        Step::Create(0),
        Step::Create(IDLE),
        Step::Write(IDLE, first),
    ];
    let mut logs = GroupsModel::after(&steps);
    let mut to_write = BTreeMap::new();
    while steps.len() < count {
        let group = BUSY[prng.below(4) as usize];
        let step = match (logs.0.get(&group), prng.below(24)) {
            (None, _) => Step::Create(group),
            (_, 0 | 1) if group != 0 => Step::Remove(group),
            (_, 2) => Step::Restart(group),
            (_, 3) => Step::Snapshot(group),
            (Some((_, log)), 4..8) => Step::Write(
                group,
                [compact(log.last().prev().0, 1)].into_iter().collect(),
            ),
            (Some((created_at, _)), _) => {
                let left = to_write
                    .entry(*created_at)
                    .or_insert_with(|| batches(prng.roll(), count).into_iter());
                Step::Write(group, left.next().unwrap())
            }
        };
        logs.apply(steps.len(), &step);
        steps.push(step);
    }
    steps
}

/// Handle for checking whether a step is durable.
enum Receipt {
    Batch(u32, u64),
    Removal(LogRemoval),
}

/// Execution of a history across several process incarnations.
#[derive(Clone)]
struct HistoryRun<'a> {
    steps: &'a [Step],
    /// Number of steps that were acknowledged, or recovered at a start.
    acked: usize,
    /// Store ID of each log, keyed by the step that created the log.
    stores: BTreeMap<usize, StoreId>,
    /// Step of each log's last finished snapshot, keyed by the step that created the log.
    snapshots: BTreeMap<usize, usize>,
    prng: Prng,
}

impl<'a> HistoryRun<'a> {
    const fn new(steps: &'a [Step], seed: u64) -> Self {
        Self {
            steps,
            acked: 0,
            stores: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            prng: Prng(seed),
        }
    }

    /// Runs one incarnation: checks the recovered state, then executes up to `count` steps or until
    /// the disk fails. Panics if the log is rejected as damaged.
    fn run_incarnation(
        &mut self,
        directory: Arc<dyn Folder>,
        count: usize,
    ) -> Result<Host, StorageError> {
        let result = Host::open_in(directory, small_config()).and_then(|mut host| {
            let logs = self.check(&mut host)?;
            let steps = self.acked..self.steps.len().min(self.acked.saturating_add(count));
            let executed = self.execute(&mut host, logs, steps);
            if host.poll_storage().is_err() {
                let refuses = |group| host.submit(group, Batch::new()).is_err();
                assert!(
                    BUSY.into_iter().all(refuses),
                    "a failure poisons the logs of all groups"
                );
            }
            executed.map(|()| host)
        });
        assert!(
            !matches!(result, Err(StorageError::Corrupt { .. })),
            "{:?}",
            result.err()
        );
        result
    }

    /// Finds the prefix of steps that matches the recovered state, and returns its model. Those
    /// steps count as acknowledged from now on.
    fn check(&mut self, host: &mut Host) -> Result<GroupsModel, StorageError> {
        let mut found = BTreeMap::new();
        for group in host.groups().into_iter().chain([0]) {
            found.insert(
                group,
                (host.start(group)?.recovered.clone(), host.entries(group)?),
            );
        }
        // Group 0 always exists.
        self.acked = self.acked.max(1);
        let mut logs = GroupsModel::after(&self.steps[..self.acked]);
        let difference = |logs: &GroupsModel| {
            if !logs.0.keys().eq(found.keys()) {
                return Some(format!(
                    "groups {:?} instead of {:?}",
                    found.keys(),
                    logs.0.keys()
                ));
            }
            logs.0.iter().zip(found.values()).find_map(
                |((group, (created_at, model)), (recovered, entries))| {
                    let is_other = self
                        .stores
                        .get(created_at)
                        .is_some_and(|store| *store != recovered.store);
                    let differs = model.difference(&recovered.outline, entries);
                    Some(format!(
                        "group {group}: {}",
                        differs.or_else(|| is_other.then(|| "another store ID".to_owned()))?
                    ))
                },
            )
        };
        let acked = self.acked;
        let first_difference = difference(&logs);
        while difference(&logs).is_some() {
            let step = self.steps.get(self.acked);
            logs.apply(
                self.acked,
                step.unwrap_or_else(|| panic!("after {acked} steps: {first_difference:?}")),
            );
            self.acked += 1;
        }
        for (group, (created_at, _)) in &logs.0 {
            let snapshot_step = host
                .snapshot(*group)?
                .map(|state| usize::from_le_bytes(state.try_into().unwrap()));
            assert!(
                snapshot_step >= self.snapshots.get(created_at).copied(),
                "group {group} has lost a snapshot"
            );
            assert!(
                snapshot_step.is_none_or(|snapshot_step| snapshot_step > *created_at),
                "group {group} has the snapshot of an earlier log"
            );
        }
        Ok(logs)
    }

    /// Executes `steps` on the host and on the model `logs`, and waits until they are durable.
    fn execute(
        &mut self,
        host: &mut Host,
        mut logs: GroupsModel,
        steps: Range<usize>,
    ) -> Result<(), StorageError> {
        let mut waiting = VecDeque::new();
        let mut unpolled = 0;
        for at in steps {
            let step = &self.steps[at];
            logs.apply(at, step);
            match step {
                Step::Create(group) => {
                    let store = host.start(*group)?.recovered.store;
                    assert!(
                        self.stores
                            .range(..at)
                            .all(|(_, earlier)| *earlier != store),
                        "a store ID is reused"
                    );
                    self.stores.insert(at, store);
                }
                Step::Write(group, batch) => {
                    waiting.push_back((
                        at,
                        Receipt::Batch(*group, host.submit(*group, batch.clone())?),
                    ));
                }
                Step::Remove(group) => {
                    stop(host, *group, &mut waiting);
                    waiting.push_back((at, Receipt::Removal(host.logs.remove(GroupId(*group)))));
                }
                Step::Restart(group) => {
                    stop(host, *group, &mut waiting);
                    for _ in 0..POLLS_MAX {
                        let Err(StorageError::Full { .. }) = host.start(*group) else {
                            break;
                        };
                    }
                    let summary = host.start(*group)?.recovered.outline.clone();
                    assert_eq!(
                        logs.0[group].1.difference(&summary, &host.entries(*group)?),
                        None,
                        "step {at}"
                    );
                }
                Step::Snapshot(group) => {
                    waiting.push_back((
                        at,
                        Receipt::Batch(*group, host.submit(*group, Batch::new())?),
                    ));
                    self.wait_until_durable(host, &mut waiting)?;
                    if host
                        .take_snapshot(*group, at as u64, &at.to_le_bytes())
                        .is_ok()
                    {
                        self.snapshots.insert(logs.0[group].0, at);
                    }
                }
            }
            if unpolled == 0 {
                self.poll(host, &mut waiting)?;
                // Sometimes let a write group span several segments.
                let steps_max = if self.prng.below(6) == 0 { 30 } else { 4 };
                unpolled = 1 + self.prng.below(steps_max);
            }
            unpolled -= 1;
        }
        self.wait_until_durable(host, &mut waiting)
    }

    /// Lets the storage write, and acknowledges the durable steps at the front of `waiting`.
    fn poll(
        &mut self,
        host: &mut Host,
        waiting: &mut VecDeque<(usize, Receipt)>,
    ) -> Result<(), StorageError> {
        host.poll_storage()?;
        while let Some((at, receipt)) = waiting.front_mut() {
            let is_durable = match receipt {
                Receipt::Batch(group, seq) => host.durable(*group)? >= *seq,
                Receipt::Removal(removal) => removal.now_or_never().transpose()?.is_some(),
            };
            if !is_durable {
                break;
            }
            self.acked = *at + 1;
            waiting.pop_front();
        }
        Ok(())
    }

    fn wait_until_durable(
        &mut self,
        host: &mut Host,
        waiting: &mut VecDeque<(usize, Receipt)>,
    ) -> Result<(), StorageError> {
        for _ in 0..POLLS_MAX {
            self.poll(host, waiting)?;
            if waiting.is_empty() {
                return Ok(());
            }
        }
        panic!("step {} never becomes durable", waiting[0].0)
    }

    /// Executes the remaining steps without faults, and checks that all steps survive a crash.
    fn finish(&mut self, disk: &SimulatedDisk) {
        let host = self
            .run_incarnation(disk.folder(DIRECTORY), usize::MAX)
            .unwrap();
        disk.crash();
        drop(host);
        let host = self.run_incarnation(disk.folder(DIRECTORY), 0).unwrap();
        let exists = |name: &String| {
            host.running
                .iter()
                .any(|(group, running)| *name == format!("{group}-{}", running.recovered.store))
        };
        assert!(
            snapshot_directories(disk).iter().all(exists),
            "{:?}",
            snapshot_directories(disk)
        );
    }
}

/// Stops a group and discards its receipts, because a stopped group gets no acknowledgements.
fn stop(host: &mut Host, group: u32, waiting: &mut VecDeque<(usize, Receipt)>) {
    waiting.retain(|(_, receipt)| !matches!(receipt, Receipt::Batch(owner, _) if *owner == group));
    host.running.remove(&group);
}

const STEPS: usize = 130;

#[test]
fn generated_history_covers_all_step_kinds() {
    let steps = history(0, STEPS);
    let disk = SimulatedDisk::new(0);
    HistoryRun::new(&steps, 0).finish(&disk);
    assert!(
        disk.bytes(segment(4)).is_none(),
        "the idle group's entries were copied: {:?}",
        segments(&disk)
    );
    let count = |is: fn(&Step) -> bool| steps.iter().filter(|step| is(step)).count();
    assert!(
        count(|step| matches!(step, Step::Create(_))) > BUSY.len() + 3,
        "groups are created again"
    );
    assert!(
        count(|step| matches!(step, Step::Restart(_))) > 1
            && count(|step| matches!(step, Step::Snapshot(_))) > 1
    );
}

/// Cuts the power at every `stride`-th operation, applies `interrupt`, and then interrupts the
/// recovery twice.
fn interrupt_everywhere(seed: u64, stride: usize, volume: Volume, interrupt: fn(&SimulatedDisk)) {
    let steps = history(seed, STEPS);
    for operation in (1..).step_by(stride) {
        let disk = SimulatedDisk::new(seed << 32 | operation);
        let mut run = HistoryRun::new(&steps, seed);
        disk.set_volume(volume);
        println!("seed {seed}, operation {operation}");
        power_fails_in(&disk, operation);
        drop(run.run_incarnation(disk.folder(DIRECTORY), usize::MAX));
        let is_past_the_end = disk.counts().operations < operation;
        interrupt(&disk);
        for _ in 0..2 {
            power_fails_in(&disk, 1 + run.prng.below(50));
            drop(run.run_incarnation(disk.folder(DIRECTORY), usize::MAX));
            disk.crash();
        }
        run.finish(&disk);
        if is_past_the_end {
            return assert!(operation > 150, "{operation}");
        }
    }
}

#[test]
fn power_loss_at_sampled_operations_keeps_all_groups() {
    interrupt_everywhere(0, 5, Volume::default(), SimulatedDisk::crash);
}

#[test]
#[ignore = "takes long"]
fn power_loss_at_any_operation_keeps_all_groups() {
    (0..6).for_each(|seed| interrupt_everywhere(seed, 1, Volume::default(), SimulatedDisk::crash));
    (6..8).for_each(|seed| {
        interrupt_everywhere(seed, 1, Volume::renumbering(), SimulatedDisk::crash);
    });
}

#[test]
#[ignore = "takes long"]
fn groups_recovered_after_kill_survive_power_loss() {
    (10..13).for_each(|seed| interrupt_everywhere(seed, 1, Volume::default(), SimulatedDisk::kill));
}

/// Fails the n-th `operation`, for every `stride`-th n. Returns the number of runs in which the log
/// failed.
fn fail_everywhere(seed: u64, stride: usize, operation: Operation, failure: Failure) -> u64 {
    let steps = history(seed, STEPS);
    let mut failed_runs = 0;
    for nth in (1..).step_by(stride) {
        let disk = SimulatedDisk::new(nth);
        let plan = FaultPlan::default();
        let mut run = HistoryRun::new(&steps, seed);
        println!("seed {seed}, {failure:?} of {operation:?} {nth}");
        plan.fail(operation, nth, failure);
        let host = run.run_incarnation(plan.over(disk.folder(DIRECTORY)), usize::MAX);
        failed_runs += u64::from(host.is_err());
        if nth % 2 == 0 {
            disk.crash();
        } else {
            disk.kill();
        }
        run.finish(&disk);
        if plan.count(operation) < nth {
            break;
        }
    }
    failed_runs
}

#[test]
fn failed_sync_keeps_all_groups() {
    assert!(fail_everywhere(1, 5, Operation::Sync, Failure::Error(ErrorKind::Other)) > 5);
}

#[test]
#[ignore = "takes long"]
fn io_error_at_any_operation_keeps_all_groups() {
    let other = ErrorKind::Other;
    let full = ErrorKind::StorageFull;
    for (seed, (operation, failure, failed_runs_min)) in (20..).zip([
        (Operation::Write, Failure::Error(other), 30),
        (Operation::Write, Failure::ShortWrite(other), 30),
        // A write to a full disk is retried, except while the log is being opened.
        (Operation::Write, Failure::ShortWrite(full), 1),
        (Operation::Write, Failure::Error(full), 1),
        (Operation::Sync, Failure::Error(other), 30),
        (Operation::Sync, Failure::Error(full), 20),
        (Operation::FolderSync, Failure::Error(other), 5),
        (Operation::Name, Failure::Error(other), 5),
        (Operation::Read, Failure::Error(other), 5),
    ]) {
        let failed_runs = fail_everywhere(seed, 1, operation, failure);
        assert!(
            failed_runs >= failed_runs_min,
            "{operation:?} {failure:?}: {failed_runs}"
        );
    }
}

/// Fills the disk before every `stride`-th step. Space returns after some rejected writes.
fn fill_everywhere(seed: u64, stride: usize) {
    let steps = history(seed, STEPS);
    for full_at in (1..STEPS).step_by(stride) {
        let disk = SimulatedDisk::new(seed);
        let plan = FaultPlan::default();
        let mut run = HistoryRun::new(&steps, seed);
        println!("seed {seed}, full at step {full_at}");
        let mut host = run
            .run_incarnation(plan.over(disk.folder(DIRECTORY)), full_at)
            .unwrap();
        plan.set_room_for_a_while(run.prng.below(3) * 6000, 1 + run.prng.below(40));
        if full_at % 2 == 0 {
            power_fails_in(&disk, 1 + run.prng.below(200));
        }
        let rest = full_at + 1;
        let executed = run.execute(&mut host, GroupsModel::after(&steps[..rest]), rest..STEPS);
        assert!(
            executed.is_ok() || full_at % 2 == 0,
            "a full disk must only delay writes: {executed:?}"
        );
        disk.crash();
        run.finish(&disk);
    }
}

#[test]
fn full_disk_at_sampled_steps_keeps_all_groups() {
    fill_everywhere(2, 9);
}

#[test]
#[ignore = "takes long"]
fn full_disk_at_any_step_keeps_all_groups() {
    (30..36).for_each(|seed| fill_everywhere(seed, 1));
}

#[test]
fn frequent_restarts_lose_nothing_and_leave_few_files() {
    for (seed, volume) in [(40, Volume::default()), (41, Volume::renumbering())] {
        let steps = history(seed, 400);
        let disk = SimulatedDisk::new(seed);
        disk.set_volume(volume);
        let mut run = HistoryRun::new(&steps, seed);
        for restart in 0..150 {
            if restart % 3 == 0 {
                power_fails_in(&disk, 1 + run.prng.below(40));
            }
            let host = run.run_incarnation(disk.folder(DIRECTORY), restart % 8);
            match restart % 4 {
                0 => drop(host),
                1 => disk.kill(),
                _ => {}
            }
            disk.crash();
            assert!(segments(&disk).len() <= 10, "{:?}", segments(&disk));
        }
        run.finish(&disk);
    }
}
