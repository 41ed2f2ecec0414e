//! [`Protocol`]: a minimal client for each kind of port.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use quorate::Tcp;
use quorate::admin::AdminClient;
use quorate::client::{ClientCredentials, ClientTls};
use quorate::transport::{Secret, Tls};
use quorate_consensus_api::{
    ClusterName, ConnectionState, EngineName, Identity, Incarnation, NodeId, PeerRefusalKind,
    StoreId, Transport,
};
use quorate_discovery::DiscoveryConfig;
use quorate_net::tls::{Certificate, authorities, caller};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

/// The protocol of a port.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    Member,
    MemberWithTls,
    Gossip,
    Client,
    ClientWithTls,
    Redis,
    RedisWithTls,
    /// A request such as `GET /`, with a bearer token.
    Http(&'static str),
    Https(&'static str),
    /// etcd's JSON gateway, with the password of the user `root`.
    Etcd,
    /// etcd's own protocol, with the password of the user `root`.
    Grpc,
    GrpcWithTls,
}

/// A port of the member 1 of `members`.
pub(super) struct Target<'a> {
    pub(super) members: &'a ProcessCluster,
    pub(super) cluster: &'a str,
    pub(super) address: SocketAddr,
}

impl Protocol {
    /// Returns whether the port serves this thread's host, if that presents the credential in
    /// `file`: a secret, or a certificate with its key.
    pub(super) fn is_served(self, target: &Target, file: Option<&str>) -> bool {
        let read = |extension| {
            let file = file.filter(|it| it.ends_with(extension))?;
            Some(target.read(file))
        };
        let (password, certificate) = (read(".secret"), read(".pem"));
        let (credential, certificate) = (password.as_deref(), certificate.as_deref());
        let secret = credential.map(|it| Secret::new(it).unwrap());
        let token = || credential.map(|it| log_in(target.address, it).unwrap_or(it.to_owned()));
        let plain = || connect(target.address);
        let tls = |target| tls(target, certificate);
        match self {
            // The library's client would retry until its timeout.
            Self::Client | Self::ClientWithTls if plain().is_err() => false,
            Self::Member | Self::MemberWithTls => {
                // The engine of an example depends on the features of the build.
                let connect =
                    |it| block_on(connect_as_member(target, it, secret.clone(), certificate));
                let mut engines = ["raft", "multi-paxos", "paxos"].map(EngineName).into_iter();
                engines.find_map(connect).unwrap()
            }
            Self::Gossip => block_on(gossip(target, secret)),
            Self::Client => block_on(list_members(target, secret.map_or_default(Into::into))),
            Self::ClientWithTls => {
                let mut tls = ClientTls::from_pem(target.read("ca.pem").as_bytes()).unwrap();
                if let Some(pem) = certificate.map(str::as_bytes) {
                    tls = tls.certificate_pem(pem, pem).unwrap();
                }
                block_on(list_members(target, ClientCredentials::default().tls(tls)))
            }
            Self::Redis => plain()
                .and_then(|it| count_keys(it, credential))
                .unwrap_or(false),
            Self::RedisWithTls => tls(target)
                .and_then(|it| count_keys(it, credential))
                .unwrap_or(false),
            Self::Http(request) => {
                is_admitted(plain().and_then(|it| http(it, request, credential, "")))
            }
            Self::Https(request) => {
                is_admitted(tls(target).and_then(|it| http(it, request, credential, "")))
            }
            Self::Etcd => {
                let read = etcd(
                    target.address,
                    "kv/range",
                    token().as_deref(),
                    r#"{"key":"aw=="}"#,
                );
                read.is_ok_and(|(status, _)| status == 200)
            }
            Self::Grpc => {
                let token = token();
                block_on(async {
                    let stream = tokio::net::TcpStream::connect(target.address).await.ok()?;
                    read_by_grpc(stream, token).await
                })
                .is_some()
            }
            Self::GrpcWithTls => block_on(async {
                let stream = tokio::net::TcpStream::connect(target.address).await.ok()?;
                let connector = TlsConnector::from(tls_config(target, certificate, b"h2"));
                let stream = connector.connect("localhost".try_into().unwrap(), stream);
                read_by_grpc(stream.await.ok()?, None).await
            })
            .is_some(),
        }
    }
}

impl Target<'_> {
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.members.path(file)).unwrap()
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(future)
}

pub(super) fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    Ok(stream)
}

fn tls_config(target: &Target, certificate: Option<&str>, protocol: &[u8]) -> Arc<ClientConfig> {
    let trusted = authorities(target.read("ca.pem").as_bytes(), "").unwrap();
    let parse = |pem: &str| Certificate::parse(pem.as_bytes(), pem.as_bytes(), "").unwrap();
    caller(trusted, certificate.map(parse).as_ref(), protocol).unwrap()
}

fn tls(target: &Target, certificate: Option<&str>) -> io::Result<impl Read + Write + use<>> {
    let mut config = (*tls_config(target, certificate, b"http/1.1")).clone();
    config.alpn_protocols.clear();
    let connection = ClientConnection::new(config.into(), "localhost".try_into().unwrap());
    Ok(StreamOwned::new(
        connection.unwrap(),
        connect(target.address)?,
    ))
}

async fn list_members(target: &Target<'_>, credentials: ClientCredentials) -> bool {
    let addresses = [target.address.to_string()];
    let admin = AdminClient::with_credentials(target.cluster, addresses, credentials);
    admin.members().await.is_ok()
}

/// Returns whether the member accepts the credential, or `None` if it runs another engine.
async fn connect_as_member(
    target: &Target<'_>,
    engine: EngineName,
    secret: Option<Secret>,
    certificate: Option<&str>,
) -> Option<bool> {
    // The ID of a member of quorate-etcd is a hash, which its log has.
    let log = target.members.log(1);
    let hashed = log
        .split_once("member etcd (")
        .map(|(_, rest)| rest.split(')').next().unwrap());
    let id = hashed.map_or(1, |hex| u64::from_str_radix(hex, 16).unwrap());
    let listener = Tcp::listen("127.0.0.1:0").await.unwrap();
    let mut transport = listener.with_peers(99, [(id, target.address)]);
    if let Some(secret) = secret {
        transport = transport.with_secret(secret);
    }
    if let Some(pem) = certificate {
        // The transport checks its own certificate, so it also trusts the wrong authority.
        let trusted = target.read("ca.pem") + &target.read("wrong-ca.pem");
        let tls = Tls::from_pem(pem.as_bytes(), pem.as_bytes(), trusted.as_bytes());
        transport = transport.with_tls(&tls.unwrap());
    }
    let identity = Identity {
        cluster: ClusterName::new(target.cluster).unwrap(),
        node: NodeId(99),
        engine,
        store: StoreId(99),
        incarnation: Incarnation(1),
    };
    transport.attach(&identity).unwrap();
    let peer = eventually("the end of the handshake", async || {
        let peer = transport.peers().pop()?;
        (peer.reach != ConnectionState::Untried).then_some(peer)
    })
    .await;
    match peer.refusal.map(|it| it.kind) {
        Some(PeerRefusalKind::Engine) => None,
        // A member refuses an unknown ID only after it has accepted the credential.
        Some(PeerRefusalKind::UnknownPeer) => Some(true),
        _ => Some(peer.reach == ConnectionState::Open),
    }
}

async fn gossip(target: &Target<'_>, secret: Option<Secret>) -> bool {
    let directory = tempfile::tempdir().unwrap();
    let config = DiscoveryConfig::default()
        .expected(2)
        .secret(secret)
        .insecure(true);
    let seeds = [target.address.to_string()];
    let discovery = config.start(target.cluster, seeds, "0.0.0.0:7000", directory.path());
    let discovery = discovery.await.unwrap();
    // A refused datagram gets no response, so only the member's log shows the refusal.
    let route = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
    route.connect(target.address).unwrap();
    let refusal = format!("{}:7000", route.local_addr().unwrap().ip());
    eventually("a response or a refusal", async || {
        let is_served = discovery.machines().len() > 1;
        let log = target.members.log(1);
        let is_refused = log
            .lines()
            .any(|line| line.contains(&refusal) && line.contains("secret"));
        (is_served || is_refused).then_some(is_served)
    })
    .await
}

fn count_keys(mut stream: impl Read + Write, password: Option<&str>) -> io::Result<bool> {
    let log_in = password.map_or_default(|it| format!("AUTH {it}\r\n"));
    stream.write_all(format!("{log_in}DBSIZE\r\n").as_bytes())?;
    let reply = BufReader::new(stream).lines().nth(password.iter().len());
    Ok(reply.transpose()?.is_some_and(|line| line.starts_with(':')))
}

/// Returns the status and the whole response.
pub(super) fn http(
    mut stream: impl Read + Write,
    request: &str,
    token: Option<&str>,
    body: &str,
) -> io::Result<(u16, String)> {
    let token = token.map_or_default(|it| format!("Authorization: Bearer {it}\r\n"));
    let length = body.len();
    let head =
        format!("Host: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{token}");
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n{body}").as_bytes())?;
    let mut response = Vec::new();
    // A server may close the connection without TLS's closing alert.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response).into_owned();
    let status = response.split(' ').nth(1).and_then(|it| it.parse().ok());
    Ok((status.ok_or(io::ErrorKind::UnexpectedEof)?, response))
}

/// Returns whether a request has reached its route, which may have rejected its content.
fn is_admitted(response: io::Result<(u16, String)>) -> bool {
    response.is_ok_and(|(status, _)| !matches!(status, 401 | 403))
}

/// Calls `method` of etcd's JSON gateway.
pub(super) fn etcd(
    address: SocketAddr,
    method: &str,
    token: Option<&str>,
    body: &str,
) -> io::Result<(u16, String)> {
    http(
        connect(address)?,
        &format!("POST /v3/{method}"),
        token,
        body,
    )
}

/// Reads a key with etcd's method `Range`. Returns `None` unless the call succeeds.
async fn read_by_grpc(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    token: Option<String>,
) -> Option<()> {
    let (mut client, connection) = h2::client::handshake(stream).await.ok()?;
    tokio::spawn(connection);
    let mut request = hyper::Request::post("http://localhost/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc");
    if let Some(token) = token {
        request = request.header("token", token);
    }
    let (response, mut body) = client.send_request(request.body(()).unwrap(), false).ok()?;
    // An uncompressed message of 3 bytes, whose field 1 is the key `k`.
    body.send_data(b"\0\0\0\0\x03\x0a\x01k"[..].into(), true)
        .ok()?;
    let mut body = response.await.ok()?.into_body();
    while body.data().await.transpose().ok()?.is_some() {}
    (body.trailers().await.ok()??.get("grpc-status")? == "0").then_some(())
}

/// Returns a token of etcd's user `root`.
pub(super) fn log_in(address: SocketAddr, password: &str) -> Option<String> {
    let body = format!(r#"{{"name":"root","password":"{password}"}}"#);
    let (_, response) = etcd(address, "auth/authenticate", None, &body).ok()?;
    let (_, rest) = response.split_once(r#""token":""#)?;
    Some(rest.split_once('"')?.0.to_owned())
}
