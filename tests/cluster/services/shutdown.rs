//! The end of a node whose state machine is busy: requests fail first, and long work is cancelled.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use quorate::engine::Engine;
use quorate::machine::{Failure, Index, Snapshot};
use quorate::{ApplyContext, Error, Node, NodeConfig, ReadLevel, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::timeout;

use super::disk::add_all;
use super::site::{Site, numbers};

const LOCAL: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// Delays and counts the calls to a [`Slow`].
#[derive(Default)]
struct Controls {
    /// While set, each command waits.
    blocks: AtomicBool,
    /// While set, a snapshot or a restore continues until an error, and then reports success.
    is_endless: AtomicBool,
    /// Set once a call waits or is endless.
    is_busy: AtomicBool,
    commands: AtomicUsize,
    /// Whether the state machine claims to persist its state.
    is_persistent: bool,
}

impl Controls {
    /// Repeats `io` until it fails, if the work is endless. Returns whether the work was endless.
    fn repeats(&self, mut io: impl FnMut() -> io::Result<usize>) -> bool {
        let is_endless = self.is_endless.load(SeqCst);
        while is_endless && io().is_ok() {
            self.is_busy.store(true, SeqCst);
            thread::sleep(Duration::from_millis(2));
        }
        is_endless
    }

    async fn wait_until_busy(&self) {
        eventually("the work begins", async || self.is_busy.load(SeqCst)).await;
    }
}

/// A sum in memory, which is its own snapshot.
#[derive(Clone)]
struct Slow(u64, Arc<Controls>);

impl StateMachine for Slow {
    type Command = u64;
    type Response = u64;
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        while self.1.blocks.load(SeqCst) {
            self.1.is_busy.store(true, SeqCst);
            thread::sleep(Duration::from_millis(2));
        }
        self.1.commands.fetch_add(1, SeqCst);
        self.0 += add;
        self.0
    }

    fn applied(&self) -> Option<Index> {
        self.1.is_persistent.then_some(Index::ZERO)
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let mut sum = [0; 8];
        if !self.1.repeats(|| from.read(&mut [0])) {
            from.read_exact(&mut sum)?;
        }
        self.0 = u64::from_le_bytes(sum);
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

impl Snapshot for Slow {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        if self.1.repeats(|| out.write(&[0xff])) {
            return Ok(());
        }
        out.write_all(&self.0.to_le_bytes())
    }
}

/// Awaits a future that would otherwise never end.
async fn ends<T>(future: impl Future<Output = T>) -> T {
    let ended = timeout(Duration::from_secs(30), future).await;
    ended.expect("the wait has a bound")
}

async fn start<E: Engine>(site: &Site, id: u64, controls: &Arc<Controls>) -> Node<Slow> {
    let state = Slow(0, controls.clone());
    site.start_with::<E, _>(id, state).await.unwrap()
}

async fn sum(node: &Node<Slow>) -> u64 {
    eventually("a read", async || node.read(|slow| slow.0).await).await
}

/// Blocks `node` in the first of 100 commands of an entry, and commits another entry behind it.
/// Runs `end`, and releases the command once both writes have failed.
async fn end_while_blocked(
    node: Node<Slow>,
    controls: &Controls,
    end: impl AsyncFnOnce(Node<Slow>),
) {
    sum(&node).await;
    controls.blocks.store(true, SeqCst);
    let running = node.propose_batch([1; 100]);
    controls.wait_until_busy().await;
    let queued = node.propose(1000);
    let mut status = node.watch();
    let release = async {
        assert!(running.await.unwrap_err().may_have_happened());
        assert!(queued.await.unwrap_err().may_have_happened());
        drop(status.wait_for(|status| status.stopped.is_some()).await);
        controls.blocks.store(false, SeqCst);
        while status.changed().await.is_ok() {}
    };
    ends(async { tokio::join!(end(node), release) }).await;
}

fn short_timeout() -> NodeConfig {
    NodeConfig::default().request_timeout(Duration::from_secs(2))
}

pub(crate) async fn shutdown_during_command_fails_requests_and_skips_backlog<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config = short_timeout();
    let controls = Arc::default();
    let node = start::<E>(&site, 1, &controls).await;
    end_while_blocked(node, &controls, async |node| {
        let read = node.read_at(LOCAL, |_| ());
        let (read, ()) = tokio::join!(read, node.shutdown());
        read.unwrap_err();
    })
    .await;
    assert_eq!(controls.commands.load(SeqCst), 1);
    let node = start::<E>(&site, 1, &controls).await;
    assert_eq!(sum(&node).await % 1000, 100, "the log has the whole entry");
    node.shutdown().await;
}

pub(crate) async fn last_handle_dropped_during_command_skips_backlog<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config = short_timeout();
    let controls = Arc::default();
    let node = start::<E>(&site, 1, &controls).await;
    end_while_blocked(node, &controls, async |node| drop(node)).await;
    assert_eq!(controls.commands.load(SeqCst), 1);
}

pub(crate) async fn removal_and_host_shutdown_during_command_skip_backlog<E: Engine>() {
    let setup = ClusterSetup::<E>::new("sums", [1]).config(short_timeout());
    let host = setup.for_hosts().start_host(1);
    for group in [1, 2] {
        let controls = Arc::<Controls>::default();
        let state = Slow(0, controls.clone());
        let node = host.group(group, [1], state).start().unwrap();
        end_while_blocked(node, &controls, async |_node| match group {
            1 => host.remove(group).await.unwrap(),
            _ => host.shutdown().await,
        })
        .await;
        assert_eq!(controls.commands.load(SeqCst), 1);
    }
}

pub(crate) async fn failure_during_command_fails_waiting_read_with_cause<E: Engine>() {
    let site = Site::new(&[1]);
    let controls = Arc::<Controls>::default();
    let node = start::<E>(&site, 1, &controls).await;
    sum(&node).await;
    controls.blocks.store(true, SeqCst);
    let write = node.propose(1);
    controls.wait_until_busy().await;
    let read = node.read_at(LOCAL, |_| ());
    node.read_barrier(LOCAL).await.unwrap();
    node.fail("a test".to_owned());
    let cause = "a test".into();
    assert_eq!(ends(read).await, Err(Error::Stopped { cause }));
    assert!(ends(write).await.unwrap_err().may_have_happened());
    controls.blocks.store(false, SeqCst);
    node.shutdown().await;
}

pub(crate) async fn shutdown_completes_accepted_requests_and_refuses_others<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config.request_timeout = Duration::from_secs(120);
    let controls = Arc::<Controls>::default();
    let node = start::<E>(&site, 1, &controls).await;
    sum(&node).await;
    controls.blocks.store(true, SeqCst);
    let write = node.propose_batch([1, 2]);
    controls.wait_until_busy().await;
    let read = node.read_at(LOCAL, |slow| slow.0);
    // The first poll requests the shutdown, and the node responds to the next call afterwards.
    assert!(node.shutdown().now_or_never().is_none());
    node.metric_families().await.unwrap();
    let late = ends(node.read_at(LOCAL, |_| ())).await;
    assert!(matches!(late, Err(Error::Stopped { .. })), "{late:?}");
    controls.blocks.store(false, SeqCst);
    ends(node.shutdown()).await;
    assert_eq!(write.await, Ok(vec![1, 3]));
    assert_eq!(read.await, Ok(3));
}

pub(crate) async fn shutdown_of_persistent_machine_finishes_running_entry<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config = short_timeout();
    let controls = Arc::new(Controls {
        is_persistent: true,
        ..Controls::default()
    });
    let node = start::<E>(&site, 1, &controls).await;
    end_while_blocked(node, &controls, async |node| node.shutdown().await).await;
    assert_eq!(controls.commands.load(SeqCst), 100);
}

pub(crate) async fn shutdown_during_snapshot_cancels_and_discards_snapshot<E: Engine>() {
    let site = Site::new(&[1]);
    let controls = Arc::<Controls>::default();
    let node = start::<E>(&site, 1, &controls).await;
    node.propose(7).await.unwrap();
    controls.is_endless.store(true, SeqCst);
    let shutdown = async {
        controls.wait_until_busy().await;
        ends(node.shutdown()).await;
    };
    let (taken, ()) = tokio::join!(node.take_snapshot(), shutdown);
    assert!(matches!(taken, Err(Error::Stopped { .. })), "{taken:?}");
    let node = start::<E>(&site, 1, &Arc::default()).await;
    assert_eq!(sum(&node).await, 7);
    node.shutdown().await;
}

/// Returns a site of three members that keep no entry behind a snapshot.
fn without_retention() -> Site {
    let mut site = Site::new(&[1, 2, 3]);
    site.setup.config.keep_bytes_max = 0;
    site
}

/// Stops the last of `nodes`, and makes it miss 20 commands and a snapshot.
async fn leave_behind<S: StateMachine<Command: Clone>>(nodes: &[Node<S>], command: S::Command) {
    let barrier = async || nodes[2].read_barrier(ReadLevel::Linearizable).await;
    eventually("the cluster starts", barrier).await;
    nodes[2].shutdown().await;
    for _ in 0..20 {
        let write = async || nodes[0].propose(command.clone()).await.is_ok();
        eventually("a write", write).await;
    }
    for node in &nodes[..2] {
        node.read_barrier(ReadLevel::Linearizable).await.unwrap();
        node.take_snapshot().await.unwrap();
    }
}

pub(crate) async fn shutdown_during_restore_cancels_it_until_next_start<E: Engine>() {
    let site = without_retention();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(start::<E>(&site, id, &Arc::default()).await);
    }
    leave_behind(&nodes, 1).await;
    let controls = Arc::<Controls>::default();
    let builder = site.setup.builder(3, Slow(0, controls.clone()));
    let restoring = builder.engine::<E>().start().unwrap();
    controls.is_endless.store(true, SeqCst);
    controls.wait_until_busy().await;
    ends(restoring.shutdown()).await;
    nodes[2] = start::<E>(&site, 3, &Arc::default()).await;
    assert_eq!(sum(&nodes[2]).await, sum(&nodes[0]).await);
    stop(nodes).await;
}

pub(crate) async fn shutdown_during_import_installs_no_partial_database<E: Engine>() {
    let site = without_retention();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let node = site.start_with::<E, Jobs>(id, Jobs::default());
        nodes.push(node.await.unwrap());
    }
    leave_behind(&nodes, Command::Add(1)).await;
    let probe = site.probe(3);
    let builder = site.setup.builder(3, site.state(3));
    let importing = builder.engine::<E>().start().unwrap();
    probe.is_endless.store(true, SeqCst);
    eventually("the import begins", async || probe.is_blocked.load(SeqCst)).await;
    ends(importing.shutdown()).await;
    assert!(importing.database_error().is_none());
    probe.is_endless.store(false, SeqCst);
    let node = site.start::<E>(3).await;
    let expected = nodes[0].read(|jobs| jobs.numbers.clone()).await;
    assert_eq!(Ok(numbers(&node).await), expected);
    node.shutdown().await;
    stop(nodes).await;
}

pub(crate) async fn stop_during_transaction_commits_up_to_running_entry<E: Engine>() {
    let site = Site::new(&[1]);
    let probe = site.probe(1);
    let node = site.start::<E>(1).await;
    for first in [0, 2, 4, 6] {
        let batch = [first, first + 1].map(Command::Add);
        node.propose_batch(batch).await.unwrap();
    }
    // Only the first transaction was flushed, so the next start has a backlog of entries.
    node.shutdown().await;
    let flushed = site.state(1).jobs().numbers.len();
    assert!(flushed <= 2);
    probe.commits_per_write.store(1, SeqCst);
    probe.blocks.store(true, SeqCst);
    let node = site.start::<E>(1).await;
    eventually("the command blocks", async || probe.is_blocked.load(SeqCst)).await;
    node.fail("a test".to_owned());
    quorate_tests::nodes::wait_until_stopped(&node).await;
    probe.blocks.store(false, SeqCst);
    node.shutdown().await;
    assert_eq!(site.state(1).jobs().numbers.len(), flushed + 2);
    let node = site.start::<E>(1).await;
    assert!(numbers(&node).await.into_iter().eq(0..8));
    node.shutdown().await;
}

pub(crate) async fn shutdown_during_export_cancels_backup_and_closes_database<E: Engine>() {
    let site = Site::new(&[1]);
    let probe = site.probe(1);
    let node = site.start::<E>(1).await;
    add_all(&node, 0..3).await;
    probe.is_endless.store(true, SeqCst);
    let shutdown = async {
        eventually("the export begins", async || probe.is_blocked.load(SeqCst)).await;
        ends(node.shutdown()).await;
        site.start::<E>(1).await
    };
    let (backup, restarted) = tokio::join!(node.backup(Vec::new()), shutdown);
    assert!(backup.is_err() && node.database_error().is_none());
    assert_eq!(numbers(&restarted).await, [0, 1, 2]);
    restarted.shutdown().await;
}

/// Shuts `node` down once its digest is in progress, and checks that the digest fails.
async fn shut_down_during_digest<S: StateMachine>(node: &Node<S>, has_begun: &AtomicBool) {
    let digest = node.prepare_digest([7; 16]).await.unwrap();
    node.propose_noop(Bytes::from_static(&[7; 16]))
        .await
        .unwrap();
    let shutdown = async {
        eventually("the digest begins", async || has_begun.load(SeqCst)).await;
        node.shutdown().await;
    };
    let (digest, ()) = ends(async { tokio::join!(digest, shutdown) }).await;
    digest.unwrap_err();
}

pub(crate) async fn shutdown_during_digest_cancels_it_in_memory_and_on_disk<E: Engine>() {
    let site = Site::new(&[1]);
    let controls = Arc::<Controls>::default();
    let node = start::<E>(&site, 1, &controls).await;
    sum(&node).await;
    controls.is_endless.store(true, SeqCst);
    shut_down_during_digest(&node, &controls.is_busy).await;
    let is_dropped = async || Arc::strong_count(&controls) == 1;
    ends(eventually("the snapshot is dropped", is_dropped)).await;

    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    site.probe(1).is_endless.store(true, SeqCst);
    shut_down_during_digest(&node, &site.probe(1).is_blocked).await;
}
