//! Clients that find the members from one address, and follow them.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate::admin::{AdminClient, Membership};
use quorate::archive::{Archiver, ArchiverConfig, ArchiverEvent};
use quorate::client::{
    ClientAccess, ClientCredentials, Incoming, Permission, Remote, Secret, WaitingListener,
};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::{Client, ClientListener, Node, NodeConfig, NodeId};
use quorate_tests::duplex_network::DuplexNetwork;
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TestCluster};
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::sleep;

/// An address whose dial never completes.
const BLACK_HOLE: &str = "black-hole.example:6400";

fn address(id: u64) -> String {
    format!("node-{id}.example:6400")
}

fn secret(byte: u8) -> Secret {
    Secret::new([byte; 32]).unwrap()
}

fn access() -> ClientAccess {
    ClientAccess::default()
        .secret(Permission::Administer, secret(1))
        .secret(Permission::Write, secret(2))
        .secret(Permission::Read, secret(3))
}

/// Returns options with which a request that is retried outlasts the test.
fn no_deadline() -> ClientConfig {
    ClientConfig::default().request_timeout(Duration::from_secs(3600))
}

fn listen(network: &DuplexNetwork, address: &str) -> Incoming {
    let (sender, incoming) = Incoming::channel();
    network.listen(address, move |stream| sender.send(stream));
    incoming
}

fn advertising(address: &str) -> ClientListenerConfig {
    ClientListenerConfig::default().advertised_address(Some(address.to_owned()))
}

/// Serves `node` at `address`, and advertises that address.
fn serve(
    network: &DuplexNetwork,
    address: &str,
    node: &Node<Sum>,
    access: ClientAccess,
) -> ClientListener {
    let incoming = listen(network, address);
    advertising(address)
        .serve(incoming, node.clone(), access)
        .unwrap()
}

/// A client's access to the network, which records the dials and the open connections.
#[derive(Clone)]
struct Dials {
    network: DuplexNetwork,
    seen: Arc<Mutex<BTreeMap<String, Dialled>>>,
}

/// The number of dials of an address, and a token that each of its open connections holds.
type Dialled = (usize, Arc<()>);

impl Dials {
    fn new(network: &DuplexNetwork) -> Self {
        Self {
            network: network.clone(),
            seen: Arc::default(),
        }
    }

    fn credentials(&self, secret: Secret) -> ClientCredentials {
        let dials = self.clone();
        ClientCredentials::from(secret).dialer(move |address: String| {
            let mut seen = dials.seen.lock().unwrap();
            let (count, token) = seen.entry(address.clone()).or_default();
            *count += 1;
            let token = token.clone();
            let connected = dials.network.connect(&address);
            async move {
                if address == BLACK_HOLE {
                    pending::<()>().await;
                }
                let mut member = connected?;
                let (near, mut far) = duplex(4096);
                tokio::spawn(async move {
                    let _ = copy_bidirectional(&mut far, &mut member).await;
                    drop(token);
                });
                io::Result::Ok(near)
            }
        })
    }

    fn client(&self, cluster: &str, address: &str, secret: Secret) -> Client<Sum> {
        Client::connect(cluster, [address], self.credentials(secret), no_deadline())
    }

    fn count(&self, address: &str) -> usize {
        let seen = self.seen.lock().unwrap();
        seen.get(address).map_or(0, |(count, _)| *count)
    }

    /// Waits until the client is connected to exactly the members `ids`.
    async fn wait_for(&self, ids: impl IntoIterator<Item = u64>) {
        let wanted: Vec<String> = ids.into_iter().map(address).collect();
        eventually(&format!("connections to {wanted:?}"), async || {
            let seen = self.seen.lock().unwrap();
            let open = seen
                .iter()
                .filter(|(_, (_, token))| Arc::strong_count(token) > 1);
            let open: Vec<String> = open.map(|(address, _)| address.clone()).collect();
            if open == wanted { Ok(()) } else { Err(open) }
        })
        .await;
    }
}

/// The members of a cluster, each with a listener at its [`address`].
struct ListeningCluster {
    members: TestCluster<Sum>,
    network: DuplexNetwork,
    listeners: BTreeMap<u64, ClientListener>,
}

impl ListeningCluster {
    fn start<E: Engine>() -> Self {
        let mut cluster = Self {
            members: ClusterSetup::<E>::new("sums", 1..=3).start(Sum::default),
            network: DuplexNetwork::default(),
            listeners: BTreeMap::new(),
        };
        (1..=3).for_each(|id| cluster.serve(id, access()));
        cluster
    }

    fn serve(&mut self, id: u64, access: ClientAccess) {
        let listener = serve(&self.network, &address(id), self.members.node(id), access);
        self.listeners.insert(id, listener);
    }

    /// Replaces member `old` by member `old + 3`. The old node keeps running.
    async fn replace(&mut self, old: u64) {
        let new = old + 3;
        self.members.start(new);
        self.serve(new, access());
        let wanted = Membership::of_voters((old + 1..=new).map(NodeId)).unwrap();
        let member = self.members.node(old + 1);
        eventually("the change", async || {
            member.change_membership(wanted.clone()).await
        })
        .await;
    }

    async fn stop(&mut self, id: u64) {
        self.listeners.remove(&id);
        self.members.stop(id).await;
    }
}

pub(crate) async fn busy_and_idle_clients_outlive_all_original_members<E: Engine>() {
    let mut cluster = ListeningCluster::start::<E>();
    let dials = [(); 3].map(|()| Dials::new(&cluster.network));
    let busy = dials[0].client("sums", &address(1), secret(2));
    let idle = dials[1].client("", &address(1), secret(3));
    let admin = AdminClient::with_credentials("", [address(1)], dials[2].credentials(secret(1)));
    assert_eq!(idle.query(&()).await, Ok(0));
    eventually("the members", async || admin.members().await).await;
    let end = Arc::new(AtomicBool::new(false));
    let worker = tokio::spawn({
        let end = end.clone();
        async move {
            let mut sum = 0;
            while !end.load(Relaxed) {
                sum += 1;
                assert_eq!(busy.execute(&1).await, Ok(sum));
                sleep(Duration::from_millis(5)).await;
            }
            sum
        }
    });
    join_all(dials.iter().map(|dials| dials.wait_for(1..=3))).await;
    for old in 1..=3 {
        cluster.replace(old).await;
        if old == 1 {
            // The admin client keeps its own connection to the given address.
            join_all(dials[..2].iter().map(|dials| dials.wait_for(2..=4))).await;
        }
        cluster.stop(old).await;
        join_all(dials.iter().map(|dials| dials.wait_for(old + 1..=old + 3))).await;
    }
    end.store(true, Relaxed);
    let sum = worker.await.unwrap();
    assert_eq!(idle.query(&()).await, Ok(sum));
    let members = eventually("the new members", async || admin.members().await).await;
    assert_eq!(members.voters(), [4, 5, 6].map(NodeId));
    let statuses = admin.statuses().await;
    assert!(matches!(&statuses[..], [(given, Err(_))] if *given == address(1)));

    drop((idle, statuses));
    drop(admin);
    join_all(dials.iter().map(|dials| dials.wait_for([]))).await;
}

pub(crate) async fn archiver_outlives_its_only_given_member<E: Engine>() {
    let mut cluster = ListeningCluster::start::<E>();
    let dials = Dials::new(&cluster.network);
    let admin = AdminClient::with_credentials("", [address(1)], dials.credentials(secret(1)));
    let directory = tempfile::tempdir().unwrap();
    let archiver = Archiver::open(directory.path(), admin, ArchiverConfig::default());
    let archived = Arc::new(AtomicU64::new(0));
    let record = {
        let archived = archived.clone();
        move |event| {
            if let ArchiverEvent::Archived { index, .. } | ArchiverEvent::BaseTaken { index, .. } =
                event
            {
                archived.fetch_max(index.0, Relaxed);
            }
        }
    };
    let running = tokio::spawn(archiver.await.unwrap().run(pending(), record));
    dials.wait_for(1..=3).await;
    for old in 1..=3 {
        cluster.replace(old).await;
        cluster.stop(old).await;
        dials.wait_for(old + 1..=old + 3).await;
    }
    let node = cluster.members.node(4);
    let (index, _) = eventually("a write", async || node.propose_indexed(1).await).await;
    eventually("the archive", async || archived.load(Relaxed) >= index.0).await;
    running.abort();
}

pub(crate) async fn wrong_advertised_addresses_get_no_request<E: Engine>() {
    let members = ClusterSetup::<E>::new("sums", 1..=3).start(Sum::default);
    let other = ClusterSetup::<E>::new("sums", [3]).start_node(3, Sum::default());
    read_sum(&other).await;
    let network = DuplexNetwork::default();
    let _other_listener = serve(&network, &address(3), &other, access());
    let open = |id, advertised: &str| {
        let incoming = listen(&network, &format!("private-{id}"));
        let listener = advertising(advertised).serve(incoming, members.node(id).clone(), access());
        listener.unwrap()
    };
    let first = open(1, BLACK_HOLE);
    let _listeners = [open(2, BLACK_HOLE), open(3, &address(3))];
    network.rename("private-1", "balancer");
    let dials = Dials::new(&network);
    let client = dials.client("sums", "balancer", secret(2));
    assert_eq!(client.execute(&1).await, Ok(1));
    eventually("the second search", async || dials.count(&address(3)) > 1).await;
    for _ in 0..6 {
        assert_eq!(client.query(&()).await, Ok(1));
    }
    let shown = format!("{client:?}");
    assert!(!shown.contains('2') && !shown.contains('3'), "{shown}");

    network.rename("private-2", "balancer");
    first.close().await;
    assert_eq!(client.execute(&1).await, Ok(2));
    assert_eq!(read_sum(&other).await, 0);
}

pub(crate) async fn other_cluster_at_given_address_gets_no_command<E: Engine>() {
    let network = DuplexNetwork::default();
    let start = || ClusterSetup::<E>::new("sums", [1]).start_node(1, Sum::default());
    let [first, second] = [start(), start()];
    read_sum(&second).await;
    let listener = serve(&network, &address(1), &first, access());
    let dials = Dials::new(&network);
    let clients = ["sums", ""].map(|cluster| dials.client(cluster, &address(1), secret(2)));
    for client in &clients {
        client.execute(&1).await.unwrap();
    }
    listener.close().await;
    dials.wait_for([]).await;

    let listener = serve(&network, &address(1), &second, access());
    let before = dials.count(&address(1));
    let commands = clients.map(|client| tokio::spawn(async move { client.execute(&1).await }));
    let is_finished = || commands.iter().any(tokio::task::JoinHandle::is_finished);
    eventually("several attempts", async || {
        dials.count(&address(1)) > before + 10 || is_finished()
    })
    .await;
    assert_eq!(read_sum(&second).await, 0);

    listener.close().await;
    let _listener = serve(&network, &address(1), &first, access());
    for command in commands {
        command.await.unwrap().unwrap();
    }
    assert_eq!(read_sum(&first).await, 4);
}

pub(crate) async fn only_rejection_of_new_client_ends_request_at_once<E: Engine>() {
    let mut cluster = ListeningCluster::start::<E>();
    let dials = Dials::new(&cluster.network);
    for (name, byte, cause) in [("sums", 9, "secret"), ("other", 2, "not to other")] {
        let credentials = dials.credentials(secret(byte));
        let client = Client::<Sum>::connect(name, [1, 2].map(address), credentials, no_deadline());
        let members = [1, 2].map(|id| (id, address(id)));
        let members =
            Remote::members_with_credentials(name, members, dials.credentials(secret(byte)));
        for client in [client, Client::with_config(members, no_deadline())] {
            let error = client.execute(&1).await.unwrap_err();
            let is_explained = error.is_handshake_failure() && error.to_string().contains(cause);
            assert!(is_explained, "{error}");
        }
    }
    let credentials = ClientCredentials::default();
    let invalid = Client::<Sum>::connect("sums", ["no-port"], credentials, no_deadline());
    let error = invalid.query(&()).await.unwrap_err();
    assert!(error.to_string().contains("no-port:PORT"), "{error}");

    // A member that is starting refuses clients too.
    let incoming = listen(&cluster.network, &address(1));
    let _waiting = WaitingListener::serve(incoming, "sums", access(), String::new).unwrap();
    let dials = Dials::new(&cluster.network);
    let client = dials.client("sums", &address(1), secret(2));
    let admit_later = async |cluster: &mut ListeningCluster| {
        let before = dials.count(&address(1));
        eventually("retries", async || dials.count(&address(1)) > before + 6).await;
        cluster.serve(1, access());
    };
    let (sum, ()) = tokio::join!(client.execute(&1), admit_later(&mut cluster));
    assert_eq!(sum, Ok(1));

    // In a rotation, the members may drop a secret before a client has its new secret.
    for id in 1..=3 {
        cluster.serve(
            id,
            ClientAccess::default().secret(Permission::Write, secret(9)),
        );
    }
    dials.wait_for([]).await;
    let (sum, ()) = tokio::join!(client.execute(&1), admit_later(&mut cluster));
    assert_eq!(sum, Ok(2));

    // A client that gets another list during a rotation is no new client.
    cluster.serve(
        1,
        ClientAccess::default().secret(Permission::Write, secret(9)),
    );
    let members = [(1_u64, address(1))];
    let members = Remote::members_with_credentials("sums", members, dials.credentials(secret(2)));
    client.set_members(members);
    let (sum, ()) = tokio::join!(client.execute(&1), admit_later(&mut cluster));
    assert_eq!(sum, Ok(3));
}

pub(crate) async fn clients_share_health_checks<E: Engine>() {
    let config = NodeConfig::default().health_interval(Duration::ZERO);
    let setup = ClusterSetup::<E>::new("sums", [1]).config(config);
    let node = setup.start_node(1, Sum::default());
    read_sum(&node).await;
    let checks = Arc::new(AtomicU64::new(0));
    let counter = checks.clone();
    let _guard = node.add_health_check(move |_| {
        counter.fetch_add(1, Relaxed);
    });
    let network = DuplexNetwork::default();
    let _listener = serve(&network, &address(1), &node, access());
    let dials = Dials::new(&network);
    let begun = Instant::now();
    let mut clients = Vec::new();
    for _ in 0..30 {
        let client = dials.client("sums", &address(1), secret(3));
        client.query(&()).await.unwrap();
        clients.push(client);
    }
    eventually("a check", async || checks.load(Relaxed) > 0).await;
    // The member runs at most one check per second, and one more if its bootstrap changes its
    // members.
    assert!(checks.load(Relaxed) <= begun.elapsed().as_secs() + 2);
}

pub(crate) async fn client_of_group_finds_its_hosts_until_it_gets_list<E: Engine>() {
    let network = DuplexNetwork::default();
    let setup = ClusterSetup::<E>::new("sums", 1..=3).for_hosts();
    let [first, _second, _third] = [1, 2, 3].map(|id| {
        let host = setup.start_host(id);
        let incoming = listen(&network, &address(id));
        let listener = advertising(&address(id)).serve_host(incoming, &host, access());
        let listener = listener.unwrap();
        let node = host.group(7, [1, 2, 3], Sum::default()).start().unwrap();
        listener.add_group(node).unwrap();
        (host, listener)
    });
    let dials = Dials::new(&network);
    let credentials = dials.credentials(secret(2));
    let client = Client::<Sum>::connect_to_group(
        "sums",
        7,
        [address(1)],
        credentials.clone(),
        no_deadline(),
    );
    assert_eq!(client.execute(&1).await, Ok(1));
    dials.wait_for(1..=3).await;
    first.1.close().await;
    assert_eq!(client.execute(&1).await, Ok(2));

    let list = Remote::members_of_group("sums", 7, [(3_u64, address(3))], credentials);
    client.set_members(list);
    assert_eq!(client.execute(&1).await, Ok(3));
    dials.wait_for([3]).await;
}

#[cfg(feature = "tls")]
mod encrypted {
    use quorate::client::{ClientTls, ListenerTls};
    use quorate_tests::authority::Authority;

    use super::*;

    quorate_tests::on_every_engine! { quorate_tests::each: advertised_host_is_server_name }

    fn advertised_host_is_server_name<E: Engine>() {
        super::super::run(async || {
            let authority = Authority::default();
            let mut cluster = ListeningCluster::start::<E>();
            // The certificate of member 3 has the name of the given address, and not its own name.
            for (id, name) in [(1, 1), (2, 2), (3, 1)] {
                let [certificate, key] = authority.issue(&[&format!("node-{name}.example")]);
                let tls = ListenerTls::from_pem(&certificate, &key).unwrap();
                cluster.serve(id, access().tls(tls));
            }
            let dials = Dials::new(&cluster.network);
            let tls = ClientTls::from_pem(&authority.pem()).unwrap();
            let credentials = dials.credentials(secret(2)).tls(tls);
            let client = Client::<Sum>::connect("sums", [address(1)], credentials, no_deadline());
            assert_eq!(client.execute(&1).await, Ok(1));
            eventually("a dial", async || dials.count(&address(3)) > 0).await;
            dials.wait_for(1..=2).await;
            cluster.listeners.remove(&1);
            dials.wait_for([2]).await;
            assert_eq!(client.execute(&1).await, Ok(2));
        });
    }
}
