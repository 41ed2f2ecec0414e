//! State machines that panic or are slow, and disks that fail or hang.

use std::future::{pending, ready};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use quorate::config::ApplyOn;
use quorate::engine::{Batch, Engine, Entry};
use quorate::machine::Index;
use quorate::runtime::Role;
use quorate::storage::{Identity, Recovered, Simple, SimpleLog, StorageError};
use quorate::{Error, FileLog, Node, NodeConfig};
use quorate_testkit::simulator::Image;
use quorate_tests::nodes::wait_until_stopped;
use quorate_tests::wait::eventually;

use crate::harness::ledger::{
    FATAL, Ledger, SLOW, in_memory, leader, ledgers, number, single_node,
};

pub(crate) async fn slow_state_machine_causes_no_election<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default().apply_on(Some(ApplyOn::Thread)));
    let leader = leader(&nodes).await;
    let before = leader.status().generation;
    leader.propose(number(SLOW)).await.unwrap();
    leader.propose(number(1)).await.unwrap();
    for node in &nodes {
        assert_eq!(node.status().generation, before);
    }
}

pub(crate) async fn state_machine_panic_stops_node_with_cause<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let leader = leader(&nodes).await;
    let answer = leader.propose(number(FATAL)).await;
    assert!(
        matches!(answer, Err(Error::OutcomeUnknown { .. })),
        "{answer:?}"
    );
    let stopped = wait_until_stopped(&leader)
        .await
        .stopped
        .unwrap()
        .to_string();
    assert!(stopped.contains("the state machine panicked"), "{stopped}");
    let after = leader.propose(number(1)).await.unwrap_err();
    assert!(
        after.to_string().contains("the state machine panicked"),
        "{after}"
    );
}

/// A failed node accepts no more requests, but still closes its log.
pub(crate) async fn failed_node_shutdown_unlocks_directory<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        let log = FileLog::open(dir.path()).expect("the directory is unlocked");
        let node = single_node::<E>(log, &NodeConfig::default());
        if node.propose(number(FATAL)).await.is_err() {
            let _ = node
                .watch()
                .wait_for(|status| status.stopped.is_some())
                .await;
        }
        node.shutdown().await;
    }
}

/// A read result that panics when dropped.
struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("on purpose");
    }
}

pub(crate) async fn read_panic_fails_only_that_read<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    drop(nodes[0].read(|_| PanicsOnDrop));
    nodes[0].propose(number(1)).await.unwrap();
    let answer = nodes[0]
        .read(|ledger| assert!(ledger.0.is_empty(), "on purpose"))
        .await;
    assert!(matches!(answer, Err(Error::Refused { .. })), "{answer:?}");
    assert_eq!(
        nodes[0].propose(number(2)).await,
        Ok(2),
        "the node continues"
    );
}

/// A log in memory whose writes fail or hang on demand.
#[derive(Clone, Default)]
struct FlakyLog {
    log: Arc<Mutex<Image>>,
    mode: Arc<AtomicU8>,
}

const FAIL: u8 = 1;
const HANG: u8 = 2;

#[async_trait::async_trait]
impl SimpleLog for FlakyLog {
    fn open(&mut self, _: &Identity) -> Result<Recovered, StorageError> {
        Ok(Recovered {
            outline: self.log.lock().unwrap().outline().clone(),
            ..Recovered::default()
        })
    }

    async fn write(&self, batch: Batch) -> Result<(), StorageError> {
        match self.mode.load(Ordering::SeqCst) {
            FAIL => {
                let source = Arc::new(std::io::Error::other("the disk is broken"));
                Err(StorageError::Io {
                    what: "cannot write to",
                    path: PathBuf::from("log"),
                    source,
                })
            }
            HANG => pending().await,
            _ => {
                self.log.lock().unwrap().write(batch);
                Ok(())
            }
        }
    }

    async fn read(&self, range: Range<Index>, _: usize) -> Result<Vec<Entry>, StorageError> {
        Ok(self
            .log
            .lock()
            .unwrap()
            .entries()
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }
}

/// Starts three nodes on [`FlakyLog`]s. Returns the leader, the leader's log, and the two
/// followers.
async fn flaky_cluster<E: Engine>() -> (Node<Ledger>, FlakyLog, [Node<Ledger>; 2]) {
    let setup = ledgers::<E>(1..=3);
    let logs = [(); 3].map(|()| FlakyLog::default());
    let log = |id: u64| logs[id as usize - 1].clone();
    let nodes = [1, 2, 3].map(|id| {
        setup
            .builder_on(id, Ledger::default(), Simple::new(log(id)))
            .start()
            .unwrap()
    });
    let first = leader(&nodes).await;
    let id = first.id().0;
    (
        first,
        log(id),
        [id, id + 1].map(|at| nodes[at as usize % 3].clone()),
    )
}

pub(crate) async fn log_write_failure_stops_only_that_node<E: Engine>() {
    let (first, log, [other, _third]) = flaky_cluster::<E>().await;
    log.mode.store(FAIL, Ordering::SeqCst);
    let _ = first.propose(number(1)).await;
    let stopped = wait_until_stopped(&first)
        .await
        .stopped
        .unwrap()
        .to_string();
    assert!(stopped.contains("the disk is broken"), "{stopped}");
    // Proposals forwarded to the old leader may have an unknown outcome. Later proposals succeed.
    while other.propose(number(2)).await.is_err() {}
    assert!(other.read(|ledger| ledger.0.contains(&2)).await.unwrap());
}

pub(crate) async fn run_until_returns_on_signal_or_failure<E: Engine>() {
    let (first, log, [other, _third]) = flaky_cluster::<E>().await;
    other.run_until(ready(())).await.unwrap();
    assert!(other.status().stopped.is_some());
    log.mode.store(FAIL, Ordering::SeqCst);
    drop(first.propose(number(1)));
    let failed = first
        .run_until(pending::<()>())
        .await
        .unwrap_err()
        .to_string();
    assert!(failed.contains("the disk is broken"), "{failed}");
}

pub(crate) async fn leader_with_hung_disk_steps_down<E: Engine>() {
    let (first, log, [other, _third]) = flaky_cluster::<E>().await;
    log.mode.store(HANG, Ordering::SeqCst);
    // The two healthy disks are a quorum, so the write commits although the leader's disk hangs.
    drop(first.propose(number(1)));
    let mut status = first.watch();
    status
        .wait_for(|status| status.role != Role::Leader)
        .await
        .unwrap();
    eventually("a write at a follower", async || {
        other.propose(number(2)).await
    })
    .await;
    assert!(other.read(|ledger| ledger.0.contains(&1)).await.unwrap());
}
