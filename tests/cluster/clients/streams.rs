//! Members and clients on connections that the service supplies and dials.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use quorate::admin::AdminClient;
use quorate::backup::RestoreListener;
use quorate::client::{
    ByteStream, ClientAccess, ClientCredentials, Incoming, Permission, Remote, Secret,
};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::{Client, ClientListener, Node, NodeId, Tcp};
use quorate_tests::duplex_network::DuplexNetwork;
use quorate_tests::sum::Sum;
use quorate_tests::{ClusterSetup, lone_node};
use tokio::io::{AsyncReadExt, duplex};

fn secret(byte: u8) -> Secret {
    Secret::new([byte; 32]).unwrap()
}

fn access() -> ClientAccess {
    ClientAccess::default().secret(Permission::Administer, secret(1))
}

fn credentials(network: &DuplexNetwork) -> ClientCredentials {
    ClientCredentials::from(secret(1)).dialer(network.dialer())
}

fn url(id: u64, path: &str) -> String {
    format!("memory://node-{id}.example/{path}")
}

fn urls(path: &str) -> [(u64, String); 3] {
    [1, 2, 3].map(|id| (id, url(id, path)))
}

fn listen(network: &DuplexNetwork, address: &str) -> Incoming {
    let (sender, incoming) = Incoming::channel();
    network.listen(address, move |stream| sender.send(stream));
    incoming.trusted()
}

/// Returns the transport of member `id`, which listens at `address` and knows the three initial
/// members.
fn transport(network: &DuplexNetwork, id: u64, address: &str) -> Tcp {
    let mut peers = quorate::transport::Peers::from(urls("members"));
    peers.set(id, address);
    Tcp::from_incoming(id, peers, listen(network, address))
        .with_dialer(network.dialer())
        .with_secret(secret(2))
}

fn serve(incoming: impl Into<Incoming>, node: &Node<Sum>, access: ClientAccess) -> ClientListener {
    ClientListenerConfig::default()
        .serve(incoming, node.clone(), access)
        .unwrap()
}

/// Returns a client of the single member at `address`.
fn client(address: &str, credentials: ClientCredentials) -> Client<Sum> {
    let members = Remote::members_with_credentials("sums", [(1_u64, address)], credentials);
    Client::with_config(members, ClientConfig::default())
}

pub(crate) async fn member_is_added_and_moved_by_url<E: Engine>() {
    let network = DuplexNetwork::default();
    let setup = ClusterSetup::<E>::new("sums", 1..=3);
    let start = |id, address: &str| {
        setup
            .builder(id, Sum(0))
            .transport(transport(&network, id, address))
            .start()
            .unwrap()
    };
    let nodes = urls("members").map(|(id, address)| start(id, &address));
    let _listener = serve(listen(&network, &url(1, "clients")), &nodes[0], access());
    let client = client(&url(1, "clients"), credentials(&network));
    assert_eq!(client.execute(&5).await.unwrap(), 5);

    let admin = AdminClient::with_credentials("sums", [url(1, "clients")], credentials(&network));
    let learner = start(4, "/run/node 4.sock");
    admin.add_learner(4, "/run/node 4.sock").await.unwrap();
    assert_eq!(learner.read(|sum| sum.0).await.unwrap(), 5);
    // The change of address closes the connections to the old address, which cannot be dialled
    // again.
    network.rename("/run/node 4.sock", &url(4, "moved"));
    admin.set_address(4, url(4, "moved")).await.unwrap();
    assert_eq!(
        admin.members().await.unwrap().address(NodeId(4)),
        Some(&*url(4, "moved"))
    );
    assert_eq!(client.execute(&1).await.unwrap(), 6);
    assert_eq!(learner.read(|sum| sum.0).await.unwrap(), 6);
    let refused = admin
        .set_address(4, url(4, &"x".repeat(300)))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("255"), "{refused}");
}

pub(crate) async fn hosts_serve_groups_on_in_memory_streams<E: Engine>() {
    let network = DuplexNetwork::default();
    let setup = ClusterSetup::<E>::new("sums", 1..=3).for_hosts();
    let _hosts = urls("members").map(|(id, address)| {
        let host = setup
            .host_builder(id)
            .transport(transport(&network, id, &address))
            .start()
            .unwrap();
        let incoming = listen(&network, &url(id, "clients"));
        let listener = ClientListenerConfig::default()
            .serve_host(incoming, &host, access())
            .unwrap();
        for group in [7_u32, 8] {
            listener
                .add_group(
                    host.group(group, [1, 2, 3], Sum::default())
                        .start()
                        .unwrap(),
                )
                .unwrap();
        }
        (host, listener)
    });
    for group in [7_u32, 8] {
        let members =
            Remote::members_of_group("sums", group, urls("clients"), credentials(&network));
        let client = Client::<Sum>::with_config(members, ClientConfig::default());
        assert_eq!(
            client.execute(&group.into()).await.unwrap(),
            u64::from(group)
        );
        assert_eq!(client.query(&()).await.unwrap(), u64::from(group));
    }
}

pub(crate) async fn backup_and_restore_work_on_in_memory_streams<E: Engine>() {
    let network = DuplexNetwork::default();
    let directory = tempfile::tempdir().unwrap();
    let node = lone_node("sums", Sum::default())
        .engine::<E>()
        .start()
        .unwrap();
    node.propose(9).await.unwrap();
    let _listener = serve(listen(&network, "old"), &node, access());
    let admin = |address| AdminClient::with_credentials("", [address], credentials(&network));
    let mut backup = Vec::new();
    admin("old").backup(&mut backup).await.unwrap();
    let restoring = RestoreListener::serve(listen(&network, "new"), "sums-2", access()).unwrap();
    let open_log = || quorate::FileLog::open(directory.path());
    let (new, restoring) = (
        admin("new"),
        restoring.begin::<E, _, _>("sums", [1], 1, open_log, Sum::default),
    );
    let (sent, state) = tokio::join!(new.restore(&*backup), restoring);
    sent.unwrap();
    assert_eq!(state.0, 9);
}

pub(crate) async fn unix_socket_admits_only_secret_and_tls<E: Engine>() {
    use tokio::net::{UnixListener, UnixStream};

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("clients.sock").display().to_string();
    let node = lone_node("sums", Sum::default())
        .engine::<E>()
        .start()
        .unwrap();
    let access = access();
    let credentials = ClientCredentials::default().dialer(UnixStream::connect::<String>);
    let refusal = async |credentials: ClientCredentials| {
        AdminClient::with_credentials("sums", [&path], credentials)
            .members()
            .await
            .unwrap_err()
            .to_string()
    };
    #[cfg(feature = "tls")]
    let (authority, plaintext) = (
        quorate_tests::authority::Authority::default(),
        credentials.clone(),
    );
    #[cfg(feature = "tls")]
    let (access, unnamed, credentials) = {
        let [certificate, key] = authority.issue(&["node-1.example"]);
        let tls = quorate::client::ClientTls::from_pem(&authority.pem()).unwrap();
        (
            access.tls(quorate::client::ListenerTls::from_pem(&certificate, &key).unwrap()),
            credentials.clone().tls(tls.clone()),
            credentials.tls(tls.server_name("node-1.example").unwrap()),
        )
    };
    let _listener = serve(UnixListener::bind(&path).unwrap(), &node, access);
    #[cfg(feature = "tls")]
    for (credentials, reason) in [(plaintext, "TLS"), (unnamed, "set a server name")] {
        let refusal = refusal(credentials.secret(secret(1))).await;
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert!(
        refusal(credentials.clone().secret(secret(3)))
            .await
            .contains("does not accept the client's secret")
    );
    assert_eq!(
        client(&path, credentials.secret(secret(1)))
            .execute(&3)
            .await
            .unwrap(),
        3
    );
}

pub(crate) async fn client_retries_dialer_that_fails_hangs_or_panics<E: Engine>() {
    let network = DuplexNetwork::default();
    let node = lone_node("sums", Sum::default())
        .engine::<E>()
        .start()
        .unwrap();
    let _listener = serve(listen(&network, "clients"), &node, access());
    let failing = async |_: String| Err::<ByteStream, _>(io::Error::other("the tunnel is closed"));
    let admin = AdminClient::with_credentials(
        "sums",
        ["clients"],
        ClientCredentials::default().dialer(failing),
    );
    let error = admin.members().await.unwrap_err();
    assert!(
        error.is_unreachable() && error.to_string().contains("the tunnel is closed"),
        "{error}"
    );

    let attempts = AtomicUsize::new(0);
    let unreliable = move |address: String| {
        let attempt = attempts.fetch_add(1, Relaxed);
        let network = network.clone();
        async move {
            match attempt {
                0 => Err(io::Error::other("the proxy is down")),
                1 => pending().await,
                2 => panic!("a bug in the dialer"),
                _ => network.connect(&address),
            }
        }
    };
    let client = client(
        "clients",
        ClientCredentials::from(secret(1)).dialer(unreliable),
    );
    assert_eq!(client.execute(&4).await.unwrap(), 4);
}

pub(crate) async fn errors_and_end_of_incoming_disconnect_no_client<E: Engine>() {
    let node = lone_node("sums", Sum::default())
        .engine::<E>()
        .start()
        .unwrap();
    let (near, far) = duplex(1024);
    let connections =
        stream::iter([Err(io::Error::other("out of descriptors"))]).chain(stream::iter([Ok(far)]));
    let _listener = serve(Incoming::new(connections), &node, access());
    let near = std::sync::Mutex::new(Some(near));
    let once = move |_: String| {
        std::future::ready(near.lock().unwrap().take().ok_or(io::Error::other("used")))
    };
    let client = client("only", ClientCredentials::from(secret(1)).dialer(once));
    for sum in 1..=3 {
        assert_eq!(client.execute(&1).await.unwrap(), sum);
    }
}

pub(crate) async fn silent_streams_beyond_limit_are_closed<E: Engine>() {
    let network = DuplexNetwork::default();
    let node = lone_node("sums", Sum::default())
        .engine::<E>()
        .start()
        .unwrap();
    let config = ClientListenerConfig::default()
        .connections_max(64)
        .io_timeout(Duration::from_secs(3600));
    let _listener = config
        .serve(listen(&network, "clients"), node, access())
        .unwrap();
    let mut silent = [(); 70].map(|()| network.connect("clients").unwrap());
    for stream in &mut silent[..6] {
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }
    assert_eq!(
        client("clients", credentials(&network))
            .execute(&1)
            .await
            .unwrap(),
        1
    );
}
