//! The port for clients beside gRPC: health and metrics over plain HTTP, and TLS.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use credentials::tls::{Certificate, authorities, caller};
use quorate::{LocalNetwork, MemoryLog, Node, Raft};
use quorate_etcd::{AccountChange, Caller, Command, Hidden, Offer, Server, ServerConfig, State, Tls};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// A server with a single member, which accepts clients there.
async fn serve(offer: Offer, tls: Option<Tls>) -> (Node<State>, SocketAddr) {
    serve_with(&ServerConfig::default(), offer, tls).await
}

async fn serve_with(config: &ServerConfig, offer: Offer, tls: Option<Tls>) -> (Node<State>, SocketAddr) {
    let state = State::default();
    let watches = state.watches();
    let node = Node::builder("ports", 1, [1], state).engine::<Raft>();
    let node: Node<State> =
        node.storage(MemoryLog::new()).transport(LocalNetwork::new().transport(1)).start().unwrap();
    node.wait_for_leader().await.unwrap();
    let server = Server::with_config(node.clone(), watches, config).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { server.accept_for(listener, offer, tls).await });
    (node, address)
}

async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> std::io::Result<String> {
    stream
        .write_all(format!("{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn get(address: SocketAddr, path: &str) -> String {
    ask(TcpStream::connect(address).await.unwrap(), &format!("GET {path}")).await.unwrap()
}

#[tokio::test]
async fn probes_and_dashboards_find_what_etcd_shows() {
    let (_node, address) = serve(Offer::Everything, None).await;
    for (path, status, shown) in [
        ("/health", "200", r#"{"health":"true","reason":""}"#),
        ("/health?serializable=true", "200", r#""health":"true""#),
        ("/livez", "200", "ok"),
        ("/readyz?verbose", "200", "[+]linearizable_read ok"),
        ("/version", "200", r#"{"etcdserver":"3.6.5-quorate."#),
        ("/metrics", "200", "\netcd_server_has_leader 1\n"),
        ("/v3/kv/range", "404", "not found"),
    ] {
        let answer = get(address, path).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(shown), "{answer}");
    }
    let refused = ask(TcpStream::connect(address).await.unwrap(), "POST /health").await.unwrap();
    assert!(refused.starts_with("HTTP/1.1 405"), "{refused}");
}

#[tokio::test]
async fn a_client_beyond_the_limit_waits_until_another_one_leaves() {
    let config = ServerConfig::default().connections_max(1);
    let (_node, address) = serve_with(&config, Offer::Everything, None).await;
    let first = TcpStream::connect(address).await.unwrap();
    let mut second = pin!(get(address, "/livez"));
    timeout(Duration::from_millis(100), &mut second).await.unwrap_err();
    drop(first);
    assert!(second.await.ends_with("ok\n"));
}

#[tokio::test]
async fn calls_are_counted_unless_their_method_is_made_up() {
    let (_node, address) = serve(Offer::Everything, None).await;
    for method in ["Put", "Put", "Invented"] {
        let call =
            format!("POST /etcdserverpb.KV/{method} HTTP/1.1\r\nContent-Type: application/grpc\r\nX: ");
        ask(TcpStream::connect(address).await.unwrap(), &call).await.unwrap();
    }
    let shown = get(address, "/metrics").await;
    let counted =
        r#"{grpc_code="Internal",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 2"#;
    assert!(shown.contains(counted) && !shown.contains("Invented"), "{shown}");
}

#[tokio::test]
async fn a_port_for_metrics_shows_no_key() {
    let (_node, address) = serve(Offer::Metrics, None).await;
    assert!(get(address, "/health").await.contains("true"));
    let range = "POST /etcdserverpb.KV/Range HTTP/1.1\r\nContent-Type: application/grpc\r\nX: ";
    let refused = ask(TcpStream::connect(address).await.unwrap(), range).await.unwrap();
    assert!(refused.starts_with("HTTP/1.1 405"), "{refused}");
}

/// A certificate with this name, its key, and who signed it.
struct Signed {
    authority: String,
    certificate: String,
    key: String,
}

fn signed(authority: &CertifiedIssuer<'_, KeyPair>, name: &str) -> Signed {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    let certificate = params.signed_by(&key, authority).unwrap().pem();
    Signed { authority: authority.pem(), certificate, key: key.serialize_pem() }
}

impl Signed {
    /// Puts the key "a" as who shows this certificate. HTTP/1 shows the head of the answer, where gRPC has its refusals.
    async fn put(&self, address: SocketAddr) -> String {
        let own =
            Certificate::parse(self.certificate.as_bytes(), self.key.as_bytes(), "the client's").unwrap();
        let roots = authorities(self.authority.as_bytes(), "").unwrap();
        let connector = TlsConnector::from(caller(roots, Some(&own), b"http/1.1").unwrap());
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        let request = "POST /etcdserverpb.KV/Put HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\
            Content-Type: application/grpc\r\nContent-Length: 8\r\n\r\n\0\0\0\0\x03\x0a\x01a";
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer).into_owned()
    }
}

#[tokio::test]
async fn a_certificate_names_its_user() {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name)
    };
    let own = signed(&authority, "member");
    let (root, certificate) = (file("ca.pem", &own.authority), file("own.pem", &own.certificate));
    let tls = Tls::from_files(certificate, file("key.pem", &own.key), Some(root)).unwrap().name_users();
    let (node, address) = serve(Offer::Everything, Some(tls)).await;
    let text = ToOwned::to_owned;
    for change in [
        AccountChange::AddUser { name: text("root"), password: None },
        AccountChange::GrantRole { user: text("root"), role: text("root") },
        AccountChange::AddUser { name: text("ann"), password: None },
        AccountChange::Enable { key: Hidden([7; 32]) },
    ] {
        node.propose(Command::Account(Caller::Server, change)).await.unwrap().unwrap();
    }
    for (name, refused) in
        [("ann", "permission%20denied"), ("nobody", "permission%20denied"), ("", "user%20name%20is%20empty")]
    {
        let answer = signed(&authority, name).put(address).await;
        assert!(answer.contains(refused), "{name}: {answer}");
    }
    let answer = signed(&authority, "root").put(address).await;
    assert!(answer.starts_with("HTTP/1.1 200") && !answer.contains("denied"), "{answer}");
}

#[tokio::test]
async fn an_encrypted_port_admits_clients_with_the_right_certificate() {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name)
    };
    let (root, certificate) = (file("ca.pem", authority.pem()), file("own.pem", own.pem()));
    let tls = Tls::from_files(certificate, file("key.pem", key.serialize_pem()), Some(root)).unwrap();
    let (_node, address) = serve(Offer::Everything, Some(tls)).await;

    let roots = authorities(authority.pem().as_bytes(), "").unwrap();
    let own =
        Certificate::parse(own.pem().as_bytes(), key.serialize_pem().as_bytes(), "the client's").unwrap();
    let connect = async |own| {
        let connector = TlsConnector::from(caller(roots.clone(), own, b"http/1.1").unwrap());
        let stream = TcpStream::connect(address).await.unwrap();
        ask(connector.connect("localhost".try_into().unwrap(), stream).await?, "GET /health").await
    };
    assert!(connect(Some(&own)).await.unwrap().contains("true"));
    connect(None).await.unwrap_err();
}

#[tokio::test]
async fn an_option_outside_of_its_range_is_refused() {
    let [node] = quorate::local::cluster(State::default).unwrap();
    let config = ServerConfig::default().bcrypt_cost(99);
    let refusal = Server::with_config(node, State::default().watches(), &config).err().unwrap().to_string();
    assert!(["bcrypt_cost", "99", "31"].iter().all(|part| refusal.contains(part)), "{refusal}");
}
