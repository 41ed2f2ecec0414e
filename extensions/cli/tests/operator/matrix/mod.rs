//! Every procedure of an operator, on every kind of state, in every place. `docs/guarantees.md`
//! names the cells that are refused. `QUORATE_ENGINE` selects the engine.

mod archive;
mod cluster;
mod engine_change;
mod procedures;
mod service;
mod workload;

use std::panic::AssertUnwindSafe;

use futures::{FutureExt, StreamExt, stream};
use quorate::admin::EngineKind;
use quorate::disk::OnDisk;
use quorate::offline::engine_named;

use self::Cell::{Refused, Skipped, Works};
use self::cluster::{CellCluster, Place};
use self::procedures::{Procedure, back_up, other_engine, restore};
use self::service::{Database, Memory, State};
use self::workload::Workload;

const NAME: &str = "matrix";
/// Number of cells that run at the same time. A cell mostly waits for elections and timers.
const CELLS_MAX: usize = 4;

/// The expected result of a procedure.
#[derive(Clone, Copy, Debug)]
enum Cell {
    Works,
    /// The procedure fails with an error that contains this text. The remedy is to restore a
    /// backup.
    Refused(&'static str),
    /// The procedure does not exist for this state.
    Skipped,
}

const NO_RECOVERY: Cell = Refused("restore a backup");
const OTHER_ENGINE: Cell = Refused("restore a backup on the new engine");

/// The columns are a node, a host's group and a partition, each in memory and on disk.
#[rustfmt::skip]
const MATRIX: [(Procedure, [[Cell; 2]; 3]); 11] = [
    (Procedure::Restart,          [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::Quarantine,       [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::Truncation,       [[Works; 2], [NO_RECOVERY; 2], [NO_RECOVERY; 2]]),
    (Procedure::LostLog,          [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::LostDatabase,     [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::OlderDatabase,    [[Skipped, Works]; 3]),
    (Procedure::NewMember,        [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::BackupAndRestore, [[Works; 2], [Works; 2], [Works; 2]]),
    (Procedure::Recovery,         [[Works; 2], [NO_RECOVERY; 2], [Works; 2]]),
    (Procedure::EngineChange,     [[Works; 2], [OTHER_ENGINE; 2], [OTHER_ENGINE; 2]]),
    (Procedure::RollingUpgrade,   [[Works; 2], [Works; 2], [Works; 2]]),
];

async fn check_cell<S: State>(engine: EngineKind, place: Place, procedure: Procedure, cell: Cell) {
    let mut cluster = CellCluster::<S>::new(
        NAME,
        place,
        engine,
        u32::from(procedure != Procedure::RollingUpgrade),
    );
    cluster.start(1..=3).await;
    let mut workload = Workload::begin(&cluster).await;
    if let Refused(expected) = cell {
        let backup = back_up(&cluster).await;
        let refusal = procedure
            .run(&mut cluster, &mut workload)
            .await
            .unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
        let engine = if procedure == Procedure::EngineChange {
            other_engine(engine)
        } else {
            engine
        };
        restore(&mut cluster, &backup, engine).await;
    } else {
        procedure.run(&mut cluster, &mut workload).await.unwrap();
    }
    workload.check(&cluster).await;
    let ids = cluster.ids();
    cluster.stop(ids.clone()).await;
    cluster.start(ids).await;
    workload.check(&cluster).await;
    cluster.stop(cluster.ids()).await;
}

/// Checks the cells of the state `S`, and names all that fail.
async fn check<S: State>(engine: EngineKind) {
    let cells = MATRIX.into_iter().flat_map(|(procedure, row)| {
        [Place::Node, Place::Group, Place::Partition]
            .into_iter()
            .zip(row)
            .map(move |(place, cells)| {
                let cell = cells[usize::from(S::IS_ON_DISK)];
                // Partitions do not start on an engine without a leader.
                let starts = engine.capabilities.leader || place != Place::Partition;
                (place, procedure, if starts { cell } else { Skipped })
            })
    });
    let run = |(place, procedure, cell)| async move {
        let outcome = AssertUnwindSafe(check_cell::<S>(engine, place, procedure, cell))
            .catch_unwind()
            .await;
        outcome
            .is_err()
            .then_some((place, procedure))
            .inspect(|cell| eprintln!("{cell:?} has failed"))
    };
    let outcomes = stream::iter(cells.filter(|(.., cell)| !matches!(cell, Skipped))).map(run);
    let failed: Vec<_> = outcomes
        .buffer_unordered(CELLS_MAX)
        .filter_map(async |it| it)
        .collect()
        .await;
    assert_eq!(failed, []);
}

fn engine() -> EngineKind {
    engine_named(&quorate_tests::engines::requested()).expect("QUORATE_ENGINE names an engine")
}

#[tokio::test(flavor = "multi_thread")]
async fn matrix_in_memory_works_or_is_refused_with_remedy() {
    check::<Memory>(engine()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn matrix_on_disk_works_or_is_refused_with_remedy() {
    check::<OnDisk<Database>>(engine()).await;
}
