//! The table of slips: each procedure, in memory and on disk, with each slip of an operator.

use std::fs;

use quorate::Queryable;
use quorate::disk::OnDisk;
use quorate_tests::jobs::{Command, DiskJobs, Jobs};
use quorate_tests::process::is_installed;
use quorate_tests::wait::eventually;

use super::interruptions::{Operation, kill_before, operations};
use super::site::Procedure::{ChangeEngine, ReplaceInHost};
use super::site::{Procedure, Site, remove};
use crate::until::Service;

/// A slip in the procedure for the members 1 and 2.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Slip {
    /// The command is not run for member 2.
    Omitted,
    /// The command for each member names only that member.
    TooFewMembers,
    /// The commands also name a member 3, which never starts.
    TooManyMembers,
    /// The command for member 2 has the source of another cluster of the same name.
    WrongSource,
}

const SLIPS: [Slip; 4] = [
    Slip::Omitted,
    Slip::TooFewMembers,
    Slip::TooManyMembers,
    Slip::WrongSource,
];

/// Returns a part of the refusal, which a command, a start or a problem has.
const fn refusal(procedure: Procedure, slip: Slip) -> &'static str {
    match (procedure, slip) {
        (ChangeEngine, Slip::Omitted) => "change-engine",
        (ChangeEngine, Slip::TooFewMembers) => "voter",
        (ChangeEngine, Slip::TooManyMembers) => "holds no log",
        (ChangeEngine, Slip::WrongSource) => "cluster",
        (ReplaceInHost, Slip::Omitted) => "restore the same source on node 2",
        (_, Slip::Omitted | Slip::WrongSource) => "restore the same backup on all",
        (_, Slip::TooFewMembers) => "with the initial members 1,2",
        (_, Slip::TooManyMembers) => "bootstrap with fewer members",
    }
}

/// Makes `slip`, expects its refusal, and applies the remedy, which is the right command.
async fn slip_is_refused<S: Service + Queryable>(site: &Site<S>, slip: Slip) {
    println!("{slip:?}");
    site.reset().await;
    let text = refusal(site.procedure, slip);
    let mut outcome = Ok(());
    for id in [1, 2] {
        let data = site.data(id);
        let mut other = None;
        let command = match (slip, id) {
            (Slip::Omitted, 2) => continue,
            (Slip::TooFewMembers, _) => site.command(id, &[id], &data),
            (Slip::TooManyMembers, _) => site.command(id, &[1, 2, 3], &data),
            (Slip::WrongSource, 2) => {
                let other = other.insert(Site::<S>::new(site.procedure, site.members, 11).await);
                other.command(id, site.members, &data)
            }
            _ => site.right_command(id),
        };
        outcome = outcome.and(site.run(id, &command).await);
    }
    match outcome {
        Ok(()) => site.assert_refused(text).await,
        Err(refused) => assert!(refused.contains(text), "{text:?} is not in: {refused}"),
    }
    let is_first_right = matches!(slip, Slip::Omitted | Slip::WrongSource);
    for id in if is_first_right { 2..=2 } else { 1..=2 } {
        if !site.procedure.is_in_place() {
            remove(&site.data(id));
        }
        site.run(id, &site.right_command(id)).await.unwrap();
    }
    site.assert_right().await;
}

/// Repeats the command before the first start, and after a write of the new cluster.
async fn repetition_loses_nothing<S: Service + Queryable>(site: &Site<S>) {
    println!("Repeated");
    site.reset().await;
    for id in [1, 2] {
        site.run(id, &site.right_command(id)).await.unwrap();
    }
    let repeated = site.run(1, &site.right_command(1)).await;
    assert_eq!(
        repeated.is_ok(),
        site.procedure.is_in_place(),
        "{repeated:?}"
    );
    let members = site.start().await.unwrap();
    assert_eq!(members.numbers().await, site.procedure.numbers());
    eventually("a write", async || {
        members.nodes[0].propose(Command::Add(4)).await
    })
    .await;
    let written = members.numbers().await;
    members.stop().await;

    let repeated = site.run(1, &site.right_command(1)).await;
    if site.procedure == ReplaceInHost {
        // The operator has confirmed a second replacement, which is complete only on both hosts.
        repeated.unwrap();
        site.assert_refused("known by another disk").await;
        site.run(2, &site.right_command(2)).await.unwrap();
        return site.assert_right().await;
    }
    repeated.unwrap_err();
    let members = site.start().await.unwrap();
    assert_eq!(members.numbers().await, written);
    members.stop().await;
}

/// Kills the command before `operation`, starts the member, and repeats the command unless the
/// member has the right state. Returns whether the start was refused.
async fn interruption_is_completed<S: Service + Queryable>(
    site: &Site<S>,
    operation: &Operation,
) -> bool {
    println!("Interrupted before {operation:?}");
    site.reset().await;
    let command = site.right_command(1);
    kill_before(&command, operation);
    // A command that has not created a file has not begun.
    let has_begun = fs::read_dir(site.data(1).join("log")).is_ok_and(|files| files.count() > 0);
    let mut is_refused = false;
    if has_begun {
        match site.start().await {
            Ok(members) => {
                let numbers = members.numbers().await;
                members.stop().await;
                if numbers == site.procedure.numbers() {
                    return false;
                }
                let has_old_log = site.procedure == ReplaceInHost && numbers == [1, 2, 3];
                assert!(has_old_log, "{numbers:?}");
            }
            Err(error) => {
                let remedies = match site.procedure {
                    ChangeEngine => &["change-engine"][..],
                    // The kill may precede the step that empties the state directory.
                    ReplaceInHost => &["run the same command again", "directory of the state"],
                    _ => &["run the same command again"],
                };
                assert!(remedies.iter().any(|it| error.contains(it)), "{error}");
                is_refused = true;
            }
        }
    }
    site.run(1, &command).await.unwrap();
    site.assert_right().await;
    is_refused
}

/// Interrupts the command when it opens its source, and at every `step`th file operation.
async fn interrupt<S: Service + Queryable>(procedure: Procedure, step: usize) {
    if !is_installed("strace", "interruptions") {
        return;
    }
    let site = Site::<S>::new(procedure, &[1], 1).await;
    if !procedure.is_in_place() {
        let source = site.source();
        let files = [source.join("log/IDENTITY"), source.join("HEAD"), source];
        let file = files.iter().find(|file| file.is_file()).unwrap();
        let opening = ("/^open".to_owned(), file.display().to_string(), 1);
        let is_refused = interruption_is_completed(&site, &opening).await;
        assert!(
            is_refused,
            "the mark must precede the reading of the source"
        );
    }
    site.reset().await;
    let operations = operations(&site.right_command(1), &site.data(1));
    let mut refusals = 0;
    for operation in operations.iter().step_by(step) {
        refusals += usize::from(interruption_is_completed(&site, operation).await);
    }
    let refusals_min = if procedure.is_in_place() { 3 } else { 10 };
    assert!(
        refusals > refusals_min / step,
        "only {refusals} kills took effect"
    );
}

async fn check_row<S: Service + Queryable>(procedure: Procedure, step: usize) {
    interrupt::<S>(procedure, step).await;
    let site = Site::<S>::new(procedure, &[1, 2], 1).await;
    repetition_loses_nothing(&site).await;
    for slip in SLIPS {
        slip_is_refused(&site, slip).await;
    }
}

/// Defines two tests for each row, which has a procedure and a pair of test names: in memory, and
/// on disk. Each name has the distance between the file operations at which the command is killed.
macro_rules! table {
    ($($procedure:ident: $in_memory:ident $memory_step:literal, $on_disk:ident $disk_step:literal;)*) => {
        table! {
            @tests $(
                $in_memory: $procedure, Jobs, $memory_step;
                $on_disk: $procedure, OnDisk<DiskJobs>, $disk_step;
            )*
        }
    };
    (@tests $($name:ident: $procedure:ident, $state:ty, $step:literal;)*) => {
        $(
            #[tokio::test]
            async fn $name() {
                check_row::<$state>(Procedure::$procedure, $step).await;
            }
        )*

        mod every_operation {
            use super::*;
            $(
                #[tokio::test]
                #[ignore = "starts several hundred processes"]
                async fn $name() {
                    interrupt::<$state>(Procedure::$procedure, 1).await;
                }
            )*
        }
    };
}

table! {
    RestoreBackup: restore_of_backup_in_memory 1, restore_of_backup_on_disk 5;
    RestoreArchiveUntil: restore_of_archive_until_in_memory 5, restore_of_archive_until_on_disk 5;
    Recover: recover_in_memory 5, recover_on_disk 5;
    RecoverUntil: recover_until_in_memory 5, recover_until_on_disk 5;
    ReplaceInHost: replace_in_host_in_memory 5, replace_in_host_on_disk 5;
    ChangeEngine: change_engine_in_memory 5, change_engine_on_disk 5;
}
