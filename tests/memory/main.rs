//! Memory use of a cluster: under any load, the heap stays within the configured budgets plus a
//! constant.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

#[cfg(feature = "client")]
mod clients;
mod keys;
mod peers;
mod reads;

use std::alloc::System;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::engine::Engine;
use quorate::machine::{Failure, Raw, Snapshot};
use quorate::{ApplyContext, FileLog, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_tests::ClusterSetup;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const MIB: usize = 1 << 20;
/// The sum of a node's budgets: the entry cache, the apply queue, requests, and entries in flight
/// to each of two peers.
const BUDGETS_BYTES: usize = (1 + 1 + 2 + 2) * MIB;
/// A node's allowance outside its budgets: socket and file buffers, received frames that are not
/// processed yet, and tasks.
const CONSTANT_BYTES: usize = 8 * MIB;

/// A state machine that sums the sizes of its commands, and stores no command.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Weight(usize);

impl StateMachine for Weight {
    type Command = Raw;
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, Raw(bytes): Raw) -> usize {
        self.0 += bytes.len();
        self.0
    }

    snapshot_with_serde!();
}

/// Returns a node configuration with the budgets of [`BUDGETS_BYTES`].
fn config() -> NodeConfig {
    NodeConfig::default()
        .inflight_bytes_max(MIB)
        .cache_bytes_max(MIB)
        .apply_bytes_max(MIB)
        .command_bytes_max(MIB)
        .request_bytes_max(2 * MIB)
}

/// Returns the bytes that the process has currently allocated.
fn allocated_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

/// Runs `work`, and returns the peak heap use in bytes, sampled every 2 ms.
async fn peak_allocated(work: impl Future<Output = ()>) -> usize {
    let peak = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let watch = async {
        while !is_done.load(Ordering::Relaxed) {
            peak.fetch_max(allocated_bytes(), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let work = async {
        work.await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(watch, work);
    peak.into_inner()
}

fn assert_within(what: &str, allocated: usize, limit: usize) {
    println!("{what}: {} KiB, limit {} KiB", allocated >> 10, limit >> 10);
    assert!(
        allocated < limit,
        "{what}: {allocated} bytes are allocated, the limit is {limit}"
    );
}

async fn write(node: &Node<Weight>, bytes: usize) {
    while node.propose(Raw(vec![7; bytes].into())).await.is_err() {}
}

/// Serializes the tests, because the allocator's statistics cover the whole process.
static SERIAL: Mutex<()> = Mutex::const_new(());

async fn cluster_under_load_stays_within_budgets<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let setup = ClusterSetup::<E>::new("weights", 1..=3)
        .config(config())
        .on_files()
        .on_tcp();
    let mut cluster = setup.start(Weight::default);
    let nodes = cluster.nodes();
    write(&nodes[0], 1).await;
    let before = allocated_bytes();
    let check = |what: &str, peak: usize| {
        assert_within(
            what,
            peak.saturating_sub(before),
            3 * (BUDGETS_BYTES + CONSTANT_BYTES),
        );
    };
    let small = async {
        for round in 0..60 {
            write(&nodes[round % 3], 100).await;
            let reads = (0..300).map(|read| nodes[read % 3].read(|weight| weight.0));
            assert!(join_all(reads).await.iter().all(Result::is_ok));
        }
    };
    check("small entries and many reads", peak_allocated(small).await);
    let large = async |nodes: &[Node<Weight>]| {
        // Keep many large values in flight.
        for _ in 0..4 {
            join_all((0..8).map(|at| write(&nodes[at % nodes.len()], MIB - 64))).await;
        }
    };
    check("large values", peak_allocated(large(cluster.nodes())).await);
    cluster.stop(3).await;
    check(
        "large values, and a peer that is away",
        peak_allocated(large(cluster.nodes())).await,
    );
    cluster.stop_all().await;
}

/// A state machine that stores all commands. Its snapshots share the stored buffers.
#[derive(Clone, Default)]
struct BlobStore(Vec<Bytes>);

impl StateMachine for BlobStore {
    type Command = Raw;
    type Response = usize;
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, Raw(bytes): Raw) -> usize {
        self.0.push(Bytes::copy_from_slice(&bytes));
        self.0.len()
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.0.clear();
        let mut len = [0; 8];
        while from.read(&mut len[..1])? == 1 {
            from.read_exact(&mut len[1..])?;
            let mut piece = vec![0; u64::from_le_bytes(len) as usize];
            from.read_exact(&mut piece)?;
            self.0.push(piece.into());
        }
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

impl Snapshot for BlobStore {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|piece| {
            out.write_all(&(piece.len() as u64).to_le_bytes())?;
            out.write_all(piece)
        })
    }
}

const STATE_BYTES: usize = 192 * MIB;
/// The allowance for a backup: a snapshot writer, a snapshot reader, a chunk of the backup, and the
/// node's normal memory.
const BACKUP_BYTES: usize = 16 * MIB;

/// Copies a backup to a file, and completes a write after each MiB.
async fn move_between_writes(node: &Node<BlobStore>, mut from: DuplexStream, to: &mut File) {
    while tokio::io::copy(&mut (&mut from).take(MIB as u64), to)
        .await
        .unwrap()
        > 0
    {
        node.propose(Raw(Bytes::from_static(b"small")))
            .await
            .unwrap();
    }
}

async fn backup_streams_state_and_blocks_no_write<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let setup = ClusterSetup::<E>::new("shelf", [1]).config(config());
    let log = |name: &str| FileLog::open(setup.directory(name)).unwrap();
    let node = setup
        .builder_on(1, BlobStore::default(), log("old"))
        .start()
        .unwrap();
    while allocated_bytes() < STATE_BYTES {
        node.propose(Raw(vec![7; MIB - 64].into())).await.unwrap();
    }
    let before = allocated_bytes();
    let path = setup.directory("backup");
    let peak = peak_allocated(async {
        let (mut backup, moved) = tokio::io::duplex(MIB);
        let mut file = File::create(&path).await.unwrap();
        let back_up = async {
            println!("{}", node.backup(&mut backup).await.unwrap());
            drop(backup);
        };
        let both = async { tokio::join!(back_up, move_between_writes(&node, moved, &mut file)) };
        timeout(Duration::from_secs(60), both)
            .await
            .expect("the backup and the writes wait for each other");
        file.sync_all().await.unwrap();
    });
    let allocated = peak.await.saturating_sub(before);
    println!("backup: {} KiB", allocated >> 10);
    assert!(
        allocated < BACKUP_BYTES,
        "{allocated} bytes are held for a backup"
    );
    node.shutdown().await;
    drop(node);

    let before = allocated_bytes();
    let new = log("new");
    let peak = peak_allocated(async {
        let new_cluster = NewCluster {
            name: "shelf-2".to_owned(),
            members: vec![NodeId(1)],
        };
        let file = File::open(&path).await.unwrap();
        let to = (NodeId(1), new);
        let restored =
            restore_backup::<E, _>("shelf", file, &new_cluster, to, BlobStore::default());
        assert!(restored.await.unwrap().0.len() > STATE_BYTES / MIB / 2);
    });
    let allocated = peak.await.saturating_sub(before);
    println!(
        "restore: {} KiB, of which the state has {}",
        allocated >> 10,
        STATE_BYTES >> 10
    );
    assert!(
        allocated < STATE_BYTES + BACKUP_BYTES,
        "{allocated} bytes are held for a state of {STATE_BYTES}"
    );
}

macro_rules! on_engine {
    ($name:ident, $engine:ty) => {
        mod $name {
            #[tokio::test]
            async fn cluster_under_load_stays_within_budgets() {
                super::cluster_under_load_stays_within_budgets::<$engine>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "takes long"]
            async fn backup_streams_state_and_blocks_no_write() {
                super::backup_streams_state_and_blocks_no_write::<$engine>().await;
            }
        }
    };
}

quorate_tests::on_every_engine!(on_engine);
