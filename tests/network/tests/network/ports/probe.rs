//! [`Protocol`]: a minimal client for each kind of port.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use quorate::Tcp;
use quorate::admin::AdminClient;
use quorate::transport::Secret;
use quorate_consensus_api::{
    ClusterName, ConnectionState, EngineName, Identity, Incarnation, NodeId, PeerRefusalKind,
    StoreId, Transport,
};
use quorate_discovery::DiscoveryConfig;
use quorate_net::tls::{authorities, caller};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually;
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

/// The protocol of a port.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    Member,
    Gossip,
    Client,
    Redis,
    RedisWithTls,
    /// A request such as `GET /`, with a bearer token.
    Http(&'static str),
    Https(&'static str),
    /// etcd's JSON gateway, with the password of the user `root`.
    Etcd,
}

/// A port of the member 1 of `members`.
pub(super) struct Target<'a> {
    pub(super) members: &'a ProcessCluster,
    pub(super) cluster: &'a str,
    pub(super) address: SocketAddr,
}

impl Protocol {
    /// Returns whether the port serves this thread's host, if that presents `credential`.
    pub(super) fn is_served(self, target: &Target, credential: Option<&str>) -> bool {
        let secret = credential.map(|it| Secret::new(it).unwrap());
        let plain = || connect(target.address);
        match self {
            // The library's client would retry until its timeout.
            Self::Client if plain().is_err() => false,
            Self::Member => block_on(connect_as_member(target, secret)),
            Self::Gossip => block_on(gossip(target, secret)),
            Self::Client => block_on(async {
                let admin =
                    AdminClient::remote(target.cluster, [target.address.to_string()], secret);
                admin.members().await.is_ok()
            }),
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
                let token =
                    credential.map(|it| log_in(target.address, it).unwrap_or(it.to_owned()));
                let read = etcd(
                    target.address,
                    "kv/range",
                    token.as_deref(),
                    r#"{"key":"aw=="}"#,
                );
                read.is_ok_and(|(status, _)| status == 200)
            }
        }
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

fn tls(target: &Target) -> io::Result<impl Read + Write + use<>> {
    let trusted = authorities(&fs::read(target.members.path("ca.pem"))?, "").unwrap();
    let config = caller(trusted, None, b"http/1.1").unwrap();
    let mut config = (*config).clone();
    config.alpn_protocols.clear();
    let connection = ClientConnection::new(config.into(), "localhost".try_into().unwrap());
    Ok(StreamOwned::new(
        connection.unwrap(),
        connect(target.address)?,
    ))
}

async fn connect_as_member(target: &Target<'_>, secret: Option<Secret>) -> bool {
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
    let identity = Identity {
        cluster: ClusterName::new(target.cluster).unwrap(),
        node: NodeId(99),
        engine: EngineName("raft"),
        store: StoreId(99),
        incarnation: Incarnation(1),
    };
    transport.attach(&identity).unwrap();
    eventually("the end of the handshake", async || {
        let peer = transport.peers().pop()?;
        // A member refuses an unknown ID only after it has accepted the credential.
        let is_accepted = peer.reach == ConnectionState::Open
            || peer
                .refusal
                .is_some_and(|it| it.kind == PeerRefusalKind::UnknownPeer);
        (peer.reach != ConnectionState::Untried).then_some(is_accepted)
    })
    .await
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

/// Returns a token of etcd's user `root`.
pub(super) fn log_in(address: SocketAddr, password: &str) -> Option<String> {
    let body = format!(r#"{{"name":"root","password":"{password}"}}"#);
    let (_, response) = etcd(address, "auth/authenticate", None, &body).ok()?;
    let (_, rest) = response.split_once(r#""token":""#)?;
    Some(rest.split_once('"')?.0.to_owned())
}
