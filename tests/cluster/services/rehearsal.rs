//! The rehearsal of an upgrade on a stopped node or a backup.

use std::fs;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::machine::LogTime;
use quorate::offline::{Rehearsal, RehearsalReport, Until, replay};
use quorate::{ApplyContext, StateMachine};
use quorate_tests::jobs::Command;
use quorate_tests::{ClusterSetup, stop};
use serde::{Deserialize, Serialize};

use super::site::Site;

/// A program's behaviour. All but `Old` have version 1.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Program {
    #[default]
    Old,
    /// Doubles the amounts once the version has risen, and migrates in three steps.
    New,
    /// Doubles the amounts above 2 at any version.
    DoublesEarly,
    PanicsInMigration,
    PanicsInStep,
    NeverEnds,
}

/// A sum. The command `None` is a step of the migration.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Sum {
    total: u64,
    is_upgraded: bool,
    steps: u64,
    #[serde(skip)]
    program: Program,
}

impl StateMachine for Sum {
    type Command = Option<u64>;
    type Response = u64;
    type Snapshot = quorate::machine::SerdeSnapshot<Self>;

    fn apply(&mut self, _: ApplyContext, command: Option<u64>) -> u64 {
        match command {
            Some(amount) if self.is_upgraded => self.total += 2 * amount,
            Some(amount @ 3..) if self.program == Program::DoublesEarly => self.total += 2 * amount,
            Some(amount) => self.total += amount,
            None => self.steps += 1,
        }
        assert!(
            self.program != Program::PanicsInStep || self.steps < 2,
            "a bad row"
        );
        self.total
    }

    fn machine_version(&self) -> u32 {
        u32::from(self.program != Program::Old)
    }

    fn version_agreed(&mut self, _: u32) {
        assert!(self.program != Program::PanicsInMigration, "a bad schema");
        self.is_upgraded = true;
    }

    fn next_timer(&self) -> Option<(LogTime, Option<u64>)> {
        let has_work = self.steps < 3 || self.program == Program::NeverEnds;
        (self.is_upgraded && has_work).then_some((LogTime::ZERO, None))
    }

    fn snapshot(&self) -> Self::Snapshot {
        quorate::machine::SerdeSnapshot(self.clone())
    }

    /// The only snapshot is that of the initial state.
    fn restore(&mut self, _: &mut dyn std::io::Read) -> Result<(), quorate::machine::Failure> {
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn std::io::Read) -> Result<(), quorate::machine::Failure> {
        Ok(())
    }
}

/// Returns a stopped cluster that has added the amounts 1 to 4.
async fn stopped<E: Engine>() -> ClusterSetup<E, quorate::FileLog> {
    let setup = ClusterSetup::<E>::new("sums", [1]).on_files();
    let node = setup.start_node(1, Sum::default());
    node.propose_batch((1..=4).map(Some)).await.unwrap();
    stop([node]).await;
    setup
}

fn rehearse<E>(
    setup: &ClusterSetup<E, quorate::FileLog>,
    program: Program,
    rehearsal: Rehearsal<'_>,
) -> RehearsalReport<Option<u64>, u64> {
    let sum = Sum {
        program,
        ..Sum::default()
    };
    let mut replay = replay(setup.directory(1)).open(sum).unwrap();
    replay.rehearse(rehearsal)
}

pub(crate) async fn rehearsal_finds_first_different_response<E: Engine>() {
    let setup = stopped::<E>().await;
    let old = || replay(setup.directory(1)).open(Sum::default()).unwrap();
    let mut responses = Vec::new();
    assert_eq!(old().record_responses(&mut responses).unwrap(), 4);
    let comparing = || Rehearsal::default().compare_with(&*responses);
    let report = rehearse(&setup, Program::New, comparing());
    assert!(
        report.has_passed() && report.equal_responses == 4,
        "{report}"
    );

    let report = rehearse(&setup, Program::DoublesEarly, comparing());
    assert!(
        report.to_string().contains("is Some(3), and now gets 9"),
        "{report}"
    );
    assert!(
        !report.has_passed() && report.equal_responses == 2,
        "{report}"
    );

    let third = report.difference.unwrap().position;
    let report = rehearse(&setup, Program::New, comparing().upgrade_at(third.next()));
    assert_eq!((report.commands_before, report.commands_after), (3, 1));
    assert_eq!(report.difference.unwrap().step.unwrap().response, 14);

    let mut ended = old();
    let mut nothing = Vec::new();
    ended.skip_until(Until::End).unwrap();
    ended.record_responses(&mut nothing).unwrap();
    let foreign = String::from_utf8_lossy(&responses).replace("sums", "other");
    for (record, fault) in [
        (&*nothing, "cover none"),
        (foreign.as_bytes(), "cluster other"),
    ] {
        let report = rehearse(
            &setup,
            Program::New,
            Rehearsal::default().compare_with(record),
        );
        assert!(report.failure.unwrap().to_string().contains(fault));
    }
}

pub(crate) async fn rehearsal_runs_migration_and_its_timers<E: Engine>() {
    let setup = stopped::<E>().await;
    let brief = || Rehearsal::default().timers_for(Duration::from_millis(50));
    for (program, expected) in [
        (Program::Old, "migration: none"),
        (Program::New, "timers after the last command: 3\n"),
        (Program::NeverEnds, "command: 50, and more are due"),
        (Program::PanicsInMigration, "a bad schema"),
        (Program::PanicsInStep, "a bad row"),
    ] {
        let report = rehearse(&setup, program, brief());
        assert!(report.to_string().contains(expected), "{report}");
        assert_eq!(report.has_passed(), !expected.starts_with("a bad"));
    }
}

pub(crate) async fn rehearsal_on_disk_finds_panicking_migration<E: Engine>() {
    let old = Site::new(&[1]);
    old.probe(1).omits_padding.store(true, SeqCst);
    let node = old.start::<E>(1).await;
    node.propose(Command::Add(1)).await.unwrap();
    let mut backup = Vec::new();
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    let file = old.setup.directory("backup");
    fs::write(&file, backup).unwrap();

    let new = Site::new(&[]).with_version(1);
    new.probe(2).fails_migrations.store(true, SeqCst);
    let [sound, flawed] = [1, 2].map(|id| {
        let replay = replay(&file).open_on_disk(new.state_directory(id), new.opener(id));
        replay.unwrap().rehearse(Rehearsal::default())
    });
    assert!(sound.has_passed(), "{sound}");
    assert_eq!(*new.probe(1).batch_versions.lock().unwrap(), [0, 1]);
    let failure = flawed.failure.unwrap().to_string();
    assert!(failure.starts_with("the migration failed"), "{failure}");
    assert!(failure.contains("a column is missing"), "{failure}");
}
