//! When nodes, hosts and registers accept the handshake of release 0.1.3, whose secret encrypts
//! nothing. `tests/released/secret_upgrade.py` runs that release itself.

use std::future::poll_fn;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use quorate::admin::{NewCluster, change_engine};
use quorate::backup::restore_backup;
use quorate::client::{ClientAccess, Permission, Secret, WaitingListener};
use quorate::config::ClientListenerConfig;
use quorate::engine::Engine;
use quorate::{FileLog, Node, NodeConfig, NodeId};
use quorate_consensus_api::{
    Batch, ClusterName, EngineName, Frame, Identity, Incarnation, Lane, LogStorage, Op, SendError,
    StorageError, StoreId, Transport, TransportError, TransportEvent, WriteSeq,
};
use quorate_lock::lock;
use quorate_net::Side;
use quorate_tests::sum::{Sum, count_to};
use quorate_tests::wait::eventually;
use quorate_tests::watched::Watched;
use quorate_tests::{ClusterSetup, stop};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

quorate_tests::on_every_engine! { on_engine:
    new_cluster_refuses_from_each_start_on,
    new_cluster_restarted_before_first_agreement_refuses,
    node_that_joins_new_cluster_refuses_once_it_knows_the_cluster,
    upgraded_cluster_refuses_members_for_good_and_accepts_clients,
    restore_begins_new_cluster_and_change_of_engine_does_not,
    host_with_joining_replica_follows_its_other_groups,
}

const CLUSTER: &str = "sums";
const REFUSAL: &str = "whose secret encrypts nothing";

/// The values that a transport has got in `refuse_old_members`.
#[derive(Clone, Default)]
struct Decisions(Arc<Mutex<Vec<bool>>>);

impl Decisions {
    fn refuses(&self) -> bool {
        lock(&self.0).last() == Some(&true)
    }

    fn has_always_refused(&self) -> bool {
        self.refuses() && !lock(&self.0).contains(&false)
    }

    fn has_always_accepted(&self) -> bool {
        let decisions = lock(&self.0);
        !decisions.is_empty() && !decisions.contains(&true)
    }

    fn observe<T>(&self, inner: T) -> Observed<T> {
        Observed {
            inner,
            decisions: self.clone(),
            drops_bodies: false,
        }
    }
}

/// A transport that records its [`Decisions`].
struct Observed<T> {
    inner: T,
    decisions: Decisions,
    /// Whether frames lose their bodies. The registers of release 0.1.3 send none.
    drops_bodies: bool,
}

impl<T: Transport> Transport for Observed<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, mut frame: Frame) -> Result<(), SendError> {
        if self.drops_bodies {
            frame.body.clear();
        }
        self.inner.send(to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.inner.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }

    fn refuse_old_members(&self, refuses: bool) {
        lock(&self.decisions.0).push(refuses);
    }
}

/// Describes three members. Without `has_schema`, the schema is too large for an agreement.
fn on_files<E>(has_schema: bool) -> ClusterSetup<E, FileLog> {
    let mut config = NodeConfig::default();
    if !has_schema {
        config = config.command_bytes_max(32);
    }
    ClusterSetup::new(CLUSTER, 1..=3).config(config).on_files()
}

fn start<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64) -> (Node<Sum>, Decisions) {
    let decisions = Decisions::default();
    let transport = decisions.observe(setup.network.transport(id));
    let builder = setup.builder(id, Sum(0)).transport(transport);
    (builder.start().unwrap(), decisions)
}

/// Bootstraps the cluster, writes, and stops it.
async fn bootstrap<E: Engine>(setup: &ClusterSetup<E, FileLog>) {
    let started = [1, 2, 3].map(|id| start(setup, id));
    for (node, decisions) in &started {
        count_to(node, 1).await;
        assert!(decisions.has_always_refused());
    }
    stop(started.map(|(node, _)| node)).await;
}

/// Changes the hard state in the log of the stopped node `id`.
async fn rewrite(mut log: FileLog, id: u64, engine: EngineName, change: fn(&mut Vec<u8>)) {
    let identity = Identity {
        cluster: ClusterName::new(CLUSTER).unwrap(),
        node: NodeId(id),
        engine,
        store: StoreId::default(),
        incarnation: Incarnation(1),
    };
    let summary = log.attach(&identity).unwrap().outline;
    let mut state = summary.hard_state.unwrap().to_vec();
    change(&mut state);
    let batch = [Op::HardState(state.into())].into_iter().collect();
    log.submit(WriteSeq(1), batch).unwrap();
    poll_fn(|cx| log.poll_durable(cx)).await.unwrap();
}

/// Leaves a stopped cluster whose hard states are as release 0.1.3 writes them.
async fn bootstrap_as_last_release<E: Engine>(setup: &ClusterSetup<E, FileLog>) {
    /// The offset of the byte after the origin.
    const AT: usize = 65;
    bootstrap(setup).await;
    for id in 1..=3 {
        let without_age = |state: &mut Vec<u8>| match state[AT] {
            0 => state.truncate(AT + 1),
            _ => state[AT] = 1,
        };
        rewrite(setup.log(id), id, E::NAME, without_age).await;
    }
}

fn secret() -> Secret {
    Secret::new("a secret of clients").unwrap()
}

fn access() -> ClientAccess {
    ClientAccess::default().secret(Permission::Write, secret())
}

/// Runs the handshake of a client of release 0.1.3. Returns the reason of a refusal.
async fn connect_as_old_client(address: SocketAddr) -> Result<(), String> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let hello = [&b"qrclnt02\0"[..], &[7; 16]].concat();
    stream.write_all(&hello).await.unwrap();
    let mut challenge = [0; 17];
    stream.read_exact(&mut challenge).await.unwrap();
    let key = secret().proving_key();
    let proof = key.proof(Side::Caller, &hello, &challenge);
    let response = [&[1], &proof[..]].concat();
    stream.write_all(&response).await.unwrap();
    if stream.read_u8().await.unwrap() == 0 {
        return Ok(());
    }
    let mut reason = vec![0; stream.read_u16_le().await.unwrap().into()];
    stream.read_exact(&mut reason).await.unwrap();
    Err(String::from_utf8(reason).unwrap())
}

async fn accepts_old_client(node: &Node<Sum>) -> bool {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = ClientListenerConfig::default().serve(socket, node.clone(), access());
    let listener = listener.unwrap();
    match connect_as_old_client(listener.local_addr()).await {
        Ok(()) => true,
        Err(reason) => {
            assert!(reason.contains(REFUSAL), "{reason}");
            false
        }
    }
}

/// Starts node `id` without its peers, so that it can learn nothing. Returns whether it accepts old
/// members, and whether it accepts old clients.
async fn accepted_alone<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64) -> (bool, bool) {
    let (node, decisions) = start(setup, id);
    let accepts_clients = accepts_old_client(&node).await;
    node.shutdown().await;
    (!decisions.has_always_refused(), accepts_clients)
}

/// Adds node 4 to the running cluster of `member`.
async fn add_node_4(member: &Node<Sum>, joining: &Node<Sum>) {
    let add = async || member.add_learner(4, "").await;
    eventually("the new learner", add).await;
    count_to(joining, 1).await;
}

async fn new_cluster_refuses_from_each_start_on<E: Engine>() {
    for has_schema in [true, false] {
        let setup = on_files::<E>(has_schema);
        bootstrap(&setup).await;
        for id in 1..=3 {
            assert_eq!(accepted_alone(&setup, id).await, (false, false));
        }
    }
}

/// `data/<commit>` has the log of node 1 of a new and of an upgraded cluster. To write the data of a
/// new format, run this test with `QUORATE_WRITE_DATA=<directory>`.
#[cfg(feature = "raft")]
#[tokio::test]
async fn stored_age_of_every_format_still_counts() {
    use quorate::config::FileLogConfig;
    use quorate_tests::copy_directory;

    let small = || {
        on_files::<quorate::Raft>(false).logs(|path| {
            let config = FileLogConfig::default().segment_bytes(64 << 10);
            FileLog::open_with_config(path, config.files_renumbered(true)).unwrap()
        })
    };
    for (name, is_upgraded) in [("new", false), ("upgraded", true)] {
        let written = small();
        if is_upgraded {
            bootstrap_as_last_release(&written).await;
        }
        let started = [1, 2, 3].map(|id| start(&written, id));
        eventually("the refusal", async || started[0].1.refuses()).await;
        count_to(&started[0].0, 1).await;
        stop(started.map(|(node, _)| node)).await;
        let current =
            std::env::var_os("QUORATE_WRITE_DATA").map_or(written.directory("data"), Into::into);
        copy_directory(&written.directory("1"), &current.join(name));

        let stored = quorate_tests::root().join("tests/cluster/upgrades/data/d5b74a72");
        for data in [current, stored] {
            let setup = small();
            copy_directory(&data.join(name), &setup.directory("1"));
            assert_eq!(accepted_alone(&setup, 1).await, (false, is_upgraded));
        }
    }
}

async fn new_cluster_restarted_before_first_agreement_refuses<E: Engine>() {
    let setup = on_files::<E>(true);
    let refuse_entries = |batch: &Batch| -> Result<(), StorageError> {
        if batch.ops().iter().any(|op| matches!(op, Op::Put(_))) {
            let error = io::Error::other("no entry is written");
            return Err(StorageError::io("cannot write", "log")(error));
        }
        Ok(())
    };
    let nodes = [1, 2, 3].map(|id| {
        let log = Watched(setup.log(id), refuse_entries);
        setup.builder_on(id, Sum(0), log).start().unwrap()
    });
    let has_failed = async || nodes.iter().any(|node| node.status().stopped.is_some());
    eventually("the first entry", has_failed).await;
    stop(nodes).await;

    let nodes = [1, 2, 3].map(|id| start(&setup, id).0);
    for node in &nodes {
        count_to(node, 1).await;
        assert!(!accepts_old_client(node).await);
    }
    stop(nodes).await;
}

async fn node_that_joins_new_cluster_refuses_once_it_knows_the_cluster<E: Engine>() {
    let setup = on_files::<E>(false);
    let (joining, decisions) = start(&setup, 4);
    assert!(decisions.has_always_accepted(), "its cluster may be old");
    assert!(!accepts_old_client(&joining).await);

    let members: [_; 3] = setup.start(Sum::default).into_nodes();
    add_node_4(&members[0], &joining).await;
    eventually("the refusal", async || decisions.refuses()).await;
    assert!(!accepts_old_client(&joining).await);
    stop(members.into_iter().chain([joining])).await;
    assert_eq!(accepted_alone(&setup, 4).await, (false, false));
}

async fn upgraded_cluster_refuses_members_for_good_and_accepts_clients<E: Engine>() {
    for has_schema in [false, true] {
        let mut setup = on_files::<E>(false);
        bootstrap_as_last_release(&setup).await;
        setup.config = on_files::<E>(has_schema).config;
        let [(one, first), (two, second)] = [1, 2].map(|id| start(&setup, id));
        count_to(&one, 3).await;
        assert!(first.has_always_accepted() && second.has_always_accepted());
        stop([one, two]).await;
        assert_eq!(accepted_alone(&setup, 1).await, (true, true));

        let started = [1, 2, 3, 4].map(|id| start(&setup, id));
        for (_, decisions) in &started[..3] {
            eventually("the refusal", async || decisions.refuses()).await;
        }
        add_node_4(&started[0].0, &started[3].0).await;
        stop(started.map(|(node, _)| node)).await;
        for id in 1..=4 {
            assert_eq!(accepted_alone(&setup, id).await, (false, true), "{id}");
        }
    }
}

async fn restore_begins_new_cluster_and_change_of_engine_does_not<E: Engine>() {
    for is_new in [false, true] {
        let old = on_files::<E>(false);
        if !is_new {
            bootstrap_as_last_release(&old).await;
        }
        let nodes = [1, 2, 3].map(|id| start(&old, id).0);
        count_to(&nodes[0], 2).await;
        let mut backup = Vec::new();
        nodes[0].backup(&mut backup).await.unwrap();
        nodes[0].take_snapshot().await.unwrap();
        stop(nodes).await;

        let [restored, changed] = [false; 2].map(on_files::<E>);
        let cluster = NewCluster {
            name: "restored".to_owned(),
            members: [1, 2, 3].map(NodeId).into(),
        };
        let restored = restored.other_cluster("restored", 1..=3);
        for id in 1..=3 {
            let from = Cursor::new(backup.clone());
            let to = (NodeId(id), restored.log(id));
            let restore = restore_backup::<E, _>(CLUSTER, from, &cluster, to, Sum(0));
            restore.await.unwrap();
            let to = (NodeId(id), changed.log(id));
            let change = change_engine::<E, E>(CLUSTER, (NodeId(1), old.log(1)), to);
            change.await.unwrap();
        }
        bootstrap(&restored).await;
        assert_eq!(accepted_alone(&restored, 2).await, (false, false));

        let nodes = [1, 2, 3].map(|id| start(&changed, id).0);
        count_to(&nodes[1], 3).await;
        stop(nodes).await;
        assert_eq!(accepted_alone(&changed, 2).await.1, !is_new);
    }
}

#[allow(clippy::unused_async, reason = "a host needs a runtime")]
async fn host_with_joining_replica_follows_its_other_groups<E: Engine>() {
    let setup = ClusterSetup::<E>::new(CLUSTER, [1]).for_hosts();
    let start_host = |id| {
        let decisions = Decisions::default();
        let transport = decisions.observe(setup.network.transport(id));
        let host = setup.host_builder(id).transport(transport).start();
        (host.unwrap(), decisions)
    };
    let (host, decisions) = start_host(1);
    let _new = host.group(1_u32, [1], Sum(0)).start().unwrap();
    let _joining = host.group(2_u32, [3], Sum(0)).join().start().unwrap();
    assert!(decisions.has_always_refused());

    let (empty, decisions) = start_host(2);
    let _joining = empty.group(2_u32, [3], Sum(0)).join().start().unwrap();
    assert!(decisions.has_always_accepted(), "its cluster may be old");
    let _new = empty.group(3_u32, [2], Sum(0)).start().unwrap();
    assert!(decisions.refuses());
}

#[tokio::test]
async fn waiting_listener_tells_old_client_nothing() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = WaitingListener::serve(socket, CLUSTER, access(), || "private".into()).unwrap();
    let refusal = connect_as_old_client(listener.local_addr()).await;
    assert!(refusal.unwrap_err().contains(REFUSAL));
}

#[cfg(all(feature = "paxos", feature = "tcp"))]
mod registers {
    use quorate::registers::{NAME, Registers, RegistersConfig};
    use quorate::transport::SystemClock;
    use quorate_tests::TcpNetwork;
    use tempfile::TempDir;

    use super::*;

    struct Cluster(TcpNetwork, TempDir);

    impl Cluster {
        fn new() -> Self {
            Self(TcpNetwork::new(1..=3), TempDir::new().unwrap())
        }

        /// Opens the log of node `id`, once the node's task has released it.
        async fn log(&self, id: u64) -> FileLog {
            let open = async || FileLog::open(self.1.path().join(id.to_string()));
            eventually::<Result<_, StorageError>>("the log", open).await
        }

        async fn start(&self, id: u64, is_old: bool) -> (Registers, Decisions) {
            let log = self.log(id).await;
            let decisions = Decisions::default();
            let transport = Observed {
                drops_bodies: is_old,
                ..decisions.observe(self.0.transport(id))
            };
            let config = RegistersConfig::new(CLUSTER, id, [1, 2, 3]);
            let registers = Registers::start(config, log, transport, SystemClock::new());
            (registers.await.unwrap(), decisions)
        }

        /// Bootstraps the cluster, and stops it.
        async fn bootstrap(&self) {
            let mut started = Vec::new();
            for id in 1..=3 {
                started.push(self.start(id, false).await);
            }
            for (node, decisions) in &started {
                write(node).await;
                assert!(decisions.has_always_refused());
            }
        }
    }

    async fn write(node: &Registers) {
        eventually("a write", async || node.propose("key", "value").await).await;
    }

    #[tokio::test]
    async fn new_registers_refuse_from_each_start_on() {
        let cluster = Cluster::new();
        cluster.bootstrap().await;
        assert!(cluster.start(1, false).await.1.has_always_refused());
    }

    #[tokio::test]
    async fn upgraded_registers_accept_until_last_member_is_upgraded() {
        let cluster = Cluster::new();
        cluster.bootstrap().await;
        for id in 1..=3 {
            rewrite(cluster.log(id).await, id, NAME, |state| state.truncate(9)).await;
        }
        std::fs::remove_dir_all(cluster.1.path().join("2")).unwrap();
        let (one, first) = cluster.start(1, false).await;
        let (two, second) = cluster.start(2, false).await;
        assert!(lock(&second.0)[0], "an empty node begins by refusing");
        eventually("node 2 learns", async || !second.refuses()).await;
        let (old, _) = cluster.start(3, true).await;
        write(&two).await;
        assert!(first.has_always_accepted() && !second.refuses());

        drop(old);
        let _three = cluster.start(3, false).await;
        let both_refuse = async || first.refuses() && second.refuses();
        eventually("the refusal", both_refuse).await;
        // The write follows that of the decision in the log.
        eventually("a write", async || one.propose("last", "value").await).await;
        drop(one);
        assert!(cluster.start(1, false).await.1.has_always_refused());
    }
}
