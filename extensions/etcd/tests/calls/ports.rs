//! Tests of the client port other than gRPC: health and metrics over plain HTTP, connection limits
//! and TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::first_member;
use quorate::{Node, NodeConfig};
use quorate_etcd::{
    AccountChange, Caller, Command, Hidden, PortServices, Server, ServerConfig, State, Tls,
    TlsConfig,
};
use quorate_net::tls::{Certificate, authorities, caller, pem};
use quorate_tests::authority::Authority;
use quorate_tests::wait::eventually;
use rcgen::DnType;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ClientConfig, SupportedProtocolVersion};

/// Starts a single-member cluster, and returns its client address.
async fn serve(services: PortServices, tls: Option<Tls>) -> (Node<State>, SocketAddr) {
    first_member(
        1,
        NodeConfig::default(),
        &ServerConfig::default(),
        services,
        tls,
    )
    .await
}

async fn http_request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<String> {
    stream
        .write_all(
            format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
                .as_bytes(),
        )
        .await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

async fn get(address: SocketAddr, path: &str) -> String {
    http_request(
        TcpStream::connect(address).await.unwrap(),
        &format!("GET {path}"),
    )
    .await
    .unwrap()
}

#[tokio::test]
async fn http_endpoints_match_etcd() {
    let (_node, address) = serve(PortServices::Everything, None).await;
    for (path, status, shown) in [
        ("/health", "200", r#"{"health":"true","reason":""}"#),
        ("/health?serializable=true", "200", r#""health":"true""#),
        ("/livez", "200", "ok"),
        ("/readyz?verbose", "200", "[+]linearizable_read ok"),
        ("/version", "200", r#"{"etcdserver":"3.6.5","#),
        ("/metrics", "200", "\netcd_server_has_leader 1\n"),
        ("/v2/keys", "404", "not found"),
    ] {
        let response = get(address, path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(shown),
            "{response}"
        );
    }
    let refused = http_request(TcpStream::connect(address).await.unwrap(), "POST /health")
        .await
        .unwrap();
    assert!(refused.starts_with("HTTP/1.1 405"), "{refused}");
}

#[tokio::test]
async fn connection_above_limit_waits_for_free_slot() {
    let config = ServerConfig::default().connections_max(1);
    let (_node, address) = first_member(
        1,
        NodeConfig::default(),
        &config,
        PortServices::Everything,
        None,
    )
    .await;
    let first = TcpStream::connect(address).await.unwrap();
    let mut second = pin!(get(address, "/livez"));
    timeout(Duration::from_millis(100), &mut second)
        .await
        .unwrap_err();
    drop(first);
    assert!(second.await.ends_with("ok\n"));
}

#[tokio::test]
async fn metrics_count_only_known_methods() {
    let (_node, address) = serve(PortServices::Everything, None).await;
    for method in ["Put", "Put", "Invented"] {
        let call = format!(
            "POST /etcdserverpb.KV/{method} HTTP/1.1\r\nContent-Type: application/grpc\r\nX: "
        );
        http_request(TcpStream::connect(address).await.unwrap(), &call)
            .await
            .unwrap();
    }
    let shown = get(address, "/metrics").await;
    let counted = r#"{grpc_code="Internal",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 2"#;
    assert!(
        shown.contains(counted) && !shown.contains("Invented"),
        "{shown}"
    );
}

#[tokio::test]
async fn metrics_port_rejects_grpc() {
    let (_node, address) = serve(PortServices::Metrics, None).await;
    assert!(get(address, "/health").await.contains("true"));
    let range = "POST /etcdserverpb.KV/Range HTTP/1.1\r\nContent-Type: application/grpc\r\nX: ";
    let refused = http_request(TcpStream::connect(address).await.unwrap(), range)
        .await
        .unwrap();
    assert!(refused.starts_with("HTTP/1.1 405"), "{refused}");
}

/// Returns a certificate for `localhost` with the common name `name`, and its key.
fn signed(authority: &Authority, name: &str) -> [Vec<u8>; 2] {
    authority.issue_with(&["localhost"], |params| {
        params.distinguished_name.push(DnType::CommonName, name);
    })
}

/// Returns a server's TLS configuration that requires client certificates from `authority`, and the
/// directory with its files.
pub(crate) fn mutual_tls(authority: &Authority) -> (Tls, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: Vec<u8>| {
        quorate_tests::files::write_private(directory.path().join(name), text);
        directory.path().join(name)
    };
    let [certificate, key] = signed(authority, "member");
    let root = file("ca.pem", authority.pem());
    (
        Tls::from_files(
            file("own.pem", certificate),
            file("key.pem", key),
            Some(root),
        )
        .unwrap(),
        directory,
    )
}

/// Connects with a client certificate for `name`, or without a certificate.
pub(crate) async fn connect(
    address: SocketAddr,
    authority: &Authority,
    name: Option<&str>,
) -> io::Result<TlsStream<TcpStream>> {
    let client_certificate = name.map(|name| signed(authority, name));
    let client_certificate = client_certificate
        .map(|[certificate, key]| Certificate::parse(&certificate, &key, "the client's").unwrap());
    let roots = authorities(&authority.pem(), "").unwrap();
    let connector =
        TlsConnector::from(caller(roots, client_certificate.as_ref(), b"http/1.1").unwrap());
    connector
        .connect(
            "localhost".try_into().unwrap(),
            TcpStream::connect(address).await.unwrap(),
        )
        .await
}

/// Puts the key "a" with a client certificate for `name`. Returns the raw HTTP/1 response, whose
/// headers contain any gRPC error.
async fn put(address: SocketAddr, authority: &Authority, name: &str) -> String {
    let mut stream = connect(address, authority, Some(name)).await.unwrap();
    let request = "POST /etcdserverpb.KV/Put HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\
        Content-Type: application/grpc\r\nContent-Length: 8\r\n\r\n\0\0\0\0\x03\x0a\x01a";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn connection_is_closed_only_once_its_authority_is_removed() {
    let authority = Authority::default();
    let other = Authority::named("other");
    let (tls, directory) = mutual_tls(&authority);
    let (_node, address) = serve(PortServices::Everything, Some(tls)).await;
    let mut stream = connect(address, &authority, Some("client")).await.unwrap();
    let mut is_served = async || {
        let request = b"HEAD /version HTTP/1.1\r\nHost: a\r\n\r\n";
        let _ = stream.write_all(request).await;
        stream
            .read(&mut [0; 4096])
            .await
            .is_ok_and(|bytes| bytes > 0)
    };
    assert!(is_served().await);
    let [certificate, key] = signed(&other, "member");
    std::fs::write(directory.path().join("own.pem"), certificate).unwrap();
    std::fs::write(directory.path().join("key.pem"), key).unwrap();
    for (trusted, expected) in [
        ([authority.pem(), other.pem()].concat(), true),
        (other.pem(), false),
    ] {
        std::fs::write(directory.path().join("ca.pem"), trusted).unwrap();
        // Each new connection reloads the files.
        connect(address, &other, Some("client")).await.unwrap();
        assert_eq!(is_served().await, expected);
    }
}

#[tokio::test]
async fn client_certificate_identifies_user() {
    let authority = Authority::default();
    let (tls, _directory) = mutual_tls(&authority);
    let (node, address) = serve(PortServices::Everything, Some(tls.name_users())).await;
    let text = ToOwned::to_owned;
    for change in [
        AccountChange::AddUser {
            name: text("root"),
            password: None,
        },
        AccountChange::GrantRole {
            user: text("root"),
            role: text("root"),
        },
        AccountChange::AddUser {
            name: text("ann"),
            password: None,
        },
        AccountChange::Enable {
            key: Hidden([7; 32]),
        },
    ] {
        node.propose(Command::Account(Caller::Server, change))
            .await
            .unwrap()
            .unwrap();
    }
    for (name, refused) in [
        ("ann", "permission%20denied"),
        ("nobody", "permission%20denied"),
        ("", "user%20name%20is%20empty"),
    ] {
        let response = put(address, &authority, name).await;
        assert!(response.contains(refused), "{name}: {response}");
    }
    let response = put(address, &authority, "root").await;
    assert!(
        response.starts_with("HTTP/1.1 200") && !response.contains("denied"),
        "{response}"
    );
}

#[tokio::test]
async fn mutual_tls_port_requires_client_certificate() {
    let authority = Authority::default();
    let (tls, _directory) = mutual_tls(&authority);
    let (_node, address) = serve(PortServices::Everything, Some(tls)).await;
    let health =
        async |name| http_request(connect(address, &authority, name).await?, "GET /health").await;
    assert!(health(Some("client")).await.unwrap().contains("true"));
    health(None).await.unwrap_err();
}

#[tokio::test]
async fn config_option_out_of_range_is_rejected() {
    let [node] = quorate::local::cluster(State::default).unwrap();
    let config = ServerConfig::default().bcrypt_cost(99);
    let error = Server::with_config(node, State::default().watches(), &config)
        .err()
        .unwrap()
        .to_string();
    assert!(
        ["bcrypt_cost", "99", "31"]
            .iter()
            .all(|part| error.contains(part)),
        "{error}"
    );
}

#[tokio::test]
async fn unusable_certificate_does_not_replace_certificate_in_use() {
    let authority = Authority::default();
    let (tls, directory) = mutual_tls(&authority);
    let (node, address) = serve(PortServices::Everything, Some(tls)).await;
    let until = |year| {
        authority.issue_with(&["localhost"], |params| {
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
        })
    };
    let foreign = signed(&Authority::default(), "member");
    for ([certificate, key], expected_year) in [
        (until(3000), 3000),
        (until(2020), 3000),
        (foreign, 3000),
        (until(3001), 3001),
    ] {
        std::fs::write(directory.path().join("own.pem"), certificate).unwrap();
        quorate_tests::files::write_private(directory.path().join("key.pem"), key);
        connect(address, &authority, Some("client")).await.unwrap();
        let expected = rcgen::date_time_ymd(expected_year, 1, 1)
            .unix_timestamp()
            .unsigned_abs()
            * 1000;
        eventually(
            "the report of the certificate and its authority",
            async || {
                let certificates = node.health_report().await.unwrap().certificates;
                certificates.len() == 2 && certificates[0].not_after.0 == expected
            },
        )
        .await;
    }
}

/// Returns true if a port admits a client with `version` and `identity`. `adjust` changes the files
/// and the policy of the port.
async fn admits(
    authority: &Authority,
    adjust: impl FnOnce(&mut TlsConfig),
    version: &'static SupportedProtocolVersion,
    [certificate, key]: &[Vec<u8>; 2],
) -> bool {
    let (_, directory) = mutual_tls(authority);
    let mut config = TlsConfig::new(
        directory.path().join("own.pem"),
        directory.path().join("key.pem"),
    );
    config.authority = Some(directory.path().join("ca.pem"));
    adjust(&mut config);
    let (_node, address) = serve(PortServices::Everything, Some(Tls::new(config).unwrap())).await;
    let client = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(authorities(&authority.pem(), "").unwrap())
        .with_client_auth_cert(
            pem::certificates(certificate, "").unwrap(),
            pem::private_key(key, "").unwrap(),
        );
    let connector = TlsConnector::from(Arc::new(client.unwrap()));
    let stream = TcpStream::connect(address).await.unwrap();
    let response = async {
        http_request(
            connector
                .connect("localhost".try_into().unwrap(), stream)
                .await?,
            "GET /livez",
        )
        .await
    };
    response
        .await
        .is_ok_and(|response| response.ends_with("ok\n"))
}

#[tokio::test]
async fn tls_policy_decides_which_clients_are_admitted() {
    type Adjust = fn(&mut TlsConfig);
    let authority = Authority::default();
    let cases: [(Adjust, _); 9] = [
        (|_| (), [true, true]),
        (|config| config.allows_tls12 = false, [false, true]),
        (|config| config.allows_tls13 = false, [true, false]),
        (
            |config| config.cipher_suites = vec!["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305".into()],
            [true, true],
        ),
        (
            |config| config.cipher_suites = vec!["TLS_RSA_WITH_RC4_128_SHA".into()],
            [false, true],
        ),
        (
            |config| config.allowed_common_names = vec!["other".into(), "client".into()],
            [true, true],
        ),
        (
            |config| config.allowed_common_names = vec!["other".into()],
            [false, false],
        ),
        (
            |config| config.allowed_hosts = vec!["localhost".into()],
            [true, true],
        ),
        (
            |config| config.allowed_hosts = vec!["other".into()],
            [false, false],
        ),
    ];
    for (case, (adjust, expected)) in cases.into_iter().enumerate() {
        for (version, expected) in [&TLS12, &TLS13].into_iter().zip(expected) {
            let is_admitted =
                admits(&authority, adjust, version, &signed(&authority, "client")).await;
            assert_eq!(is_admitted, expected, "case {case} with {version:?}");
        }
    }
}

#[tokio::test]
async fn self_signed_authority_is_admitted_while_trusted_and_valid() {
    let self_signed = |year| {
        let mut params = rcgen::CertificateParams::default();
        let key = rcgen::KeyPair::generate().unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        [
            params.self_signed(&key).unwrap().pem().into_bytes(),
            key.serialize_pem().into_bytes(),
        ]
    };
    let valid = self_signed(3000);
    let expired = self_signed(2020);
    let unknown = self_signed(3000);
    let trusted = [&*valid[0], &expired[0]].concat();
    let trust = |config: &mut TlsConfig| {
        std::fs::write(config.authority.as_ref().unwrap(), &trusted).unwrap();
    };
    for (identity, expected) in [(&valid, true), (&expired, false), (&unknown, false)] {
        assert_eq!(
            admits(&Authority::default(), trust, &TLS13, identity).await,
            expected
        );
    }
}
