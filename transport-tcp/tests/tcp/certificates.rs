//! Tests of mutual TLS: a node refuses peers without the right certificate, and both sides report
//! the cause.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::health::{Findings, ProblemKind};
use quorate_consensus_api::{
    ClusterName, Identity, Lane, NodeId, PeerRefusalKind, Transport, TransportEvent,
};
use quorate_test_base::authority::Authority;
use quorate_test_base::wait::eventually;
use quorate_transport_tcp::{Listener, Secret, Tcp, Tls};
use rcgen::ExtendedKeyUsagePurpose;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::member::{Member, config, frame, identity, listen};
use crate::raw_peer::{REFUSAL, RawFrame, RawPeer, hello};
use crate::streams::{assert_frames_arrive, pair_in_memory};

const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// The refusal of node 1 when node 2 presents a wrong certificate.
const NOT_ACCEPTED: &str = "the certificate of node 2 is not accepted by node 1";

/// Issues the certificates of members.
trait MemberAuthority {
    /// Issues a certificate for server and client authentication. Returns the certificate and its
    /// key.
    fn issue_to(&self, name: &str) -> [Vec<u8>; 2];

    /// Returns TLS settings with a new certificate for `name`.
    fn tls(&self, name: &str) -> Tls;
}

impl MemberAuthority for Authority {
    fn issue_to(&self, name: &str) -> [Vec<u8>; 2] {
        let uses = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.issue_with(&[name], |params| params.extended_key_usages = uses)
    }

    fn tls(&self, name: &str) -> Tls {
        let [certificate, key] = self.issue_to(name);
        Tls::from_pem(&certificate, &key, &self.pem()).unwrap()
    }
}

fn name(node: u64) -> String {
    Tls::name_of(&ClusterName::new("orchard").unwrap(), NodeId(node))
}

/// Starts two members with these TLS settings, without waiting for a connection. `None` disables
/// TLS.
async fn pair(tls: [Option<Tls>; 2]) -> [Member; 2] {
    let configure = |tcp: Tcp, node: u64| match &tls[node as usize - 1] {
        Some(tls) => tcp.with_tls(tls),
        None => tcp,
    };
    Member::pair_with(configure).await
}

fn member(listener: Listener, node: u64, peers: &[(u64, SocketAddr)], tls: &Tls) -> Member {
    let tcp = listener
        .with_peers(node, peers)
        .with_config(config())
        .with_tls(tls);
    Member::attach(tcp, &identity(node))
}

/// Asserts that `member` reports a refusal that contains `text`, and that its status shows `kind`,
/// if given.
async fn assert_reports(member: &mut Member, text: &str, kind: Option<PeerRefusalKind>) {
    let mut reports = Vec::new();
    while !reports.iter().any(|reason: &String| reason.contains(text)) {
        assert!(
            reports.len() < 4,
            "no refusal contains {text:?}: {reports:?}"
        );
        reports.push(member.refusal().await.1);
    }
    if let Some(kind) = kind {
        assert_eq!(
            member.tcp.peers()[0]
                .refusal
                .as_ref()
                .map(|refusal| refusal.kind),
            Some(kind)
        );
    }
}

async fn nothing_arrives(members: [Member; 2]) {
    for mut member in members {
        let peer = member.tcp.peers()[0].peer;
        let _sent = member.tcp.send(peer, Lane::Data, frame(b"not for you"));
        for event in member.events_within(QUIET_PERIOD).await {
            let expected = matches!(
                event,
                TransportEvent::Unreachable(_) | TransportEvent::Refused { .. }
            );
            assert!(expected, "unexpected event {event:?}");
        }
    }
}

#[tokio::test]
async fn valid_certificates_connect() {
    let authority = Authority::default();
    let [mut a, mut b] = pair([1, 2].map(|node| Some(authority.tls(&name(node))))).await;
    a.exchange_frames(&mut b).await;
    // Head and body each exceed a TLS record, the socket buffer and the control queue.
    let part = |seed| crate::member::bytes(5 << 20, seed);
    let large = quorate_consensus_api::Frame {
        head: part(1),
        body: part(2),
    };
    for lane in [Lane::Control, Lane::Data, Lane::Bulk] {
        a.send(2, lane, &large);
        assert_eq!(b.frame().await, (NodeId(1), large.clone()));
    }
}

#[tokio::test]
async fn secret_with_tls_connects() {
    let authority = Authority::default();
    let secret = Secret::new("the very same secret").unwrap();
    let configure = |tcp: Tcp, node| {
        tcp.with_tls(&authority.tls(&name(node)))
            .with_secret(secret.clone())
    };
    let [mut a, mut b] = Member::pair_with(configure).await;
    a.exchange_frames(&mut b).await;
}

#[tokio::test]
async fn certificate_of_unknown_ca_is_refused() {
    let our_ca = Authority::default();
    let other_ca = Authority::default();
    let [mut a, mut b] = pair([Some(our_ca.tls(&name(1))), Some(other_ca.tls(&name(2)))]).await;
    assert_reports(&mut a, NOT_ACCEPTED, Some(PeerRefusalKind::Certificate)).await;
    assert_reports(&mut b, "does not accept the certificate of", None).await;
    nothing_arrives([a, b]).await;
}

#[tokio::test]
async fn server_certificate_of_other_node_is_refused() {
    let authority = Authority::default();
    // Node 1 dials node 2, but the process at that address presents the certificate of node 3.
    let a = listen().await;
    let b = listen().await;
    let peers = [(1, a.local_addr()), (3, b.local_addr())];
    let mut a = member(
        a,
        1,
        &[peers[0], (2, b.local_addr())],
        &authority.tls(&name(1)),
    );
    let mut b = member(b, 3, &peers, &authority.tls(&name(3)));
    assert_reports(&mut a, NOT_ACCEPTED, Some(PeerRefusalKind::Certificate)).await;
    // In the other direction, node 3 is refused as an unknown peer.
    assert_reports(&mut b, "node 3 is not among the peers of node 1", None).await;
}

/// Dials node 1 as node 2, with a certificate for `name` and the ALPN protocol `application`.
/// Returns the bytes of the response.
async fn response_to_client(
    authority: &Authority,
    name: &str,
    application: Option<&[u8]>,
    a: &Member,
) -> Vec<u8> {
    let [certificate, key] = authority.issue_to(name);
    let chain = vec![CertificateDer::from_pem_slice(&certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(&key).unwrap();
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(&authority.pem()).unwrap())
        .unwrap();
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    config.alpn_protocols = application
        .iter()
        .map(|application| application.to_vec())
        .collect();
    let stream = TcpStream::connect(a.tcp.local_addr()).await.unwrap();
    let to = ServerName::try_from(self::name(1)).unwrap();
    let mut caller = TlsConnector::from(Arc::new(config))
        .connect(to, stream)
        .await
        .unwrap();
    caller
        .write_all(&RawFrame::hello(&hello([1, 1], &identity(2), 1)).bytes())
        .await
        .unwrap();
    let mut response = Vec::new();
    let _end = caller.read_to_end(&mut response).await;
    response
}

/// Node 3 presents its own certificate, but claims to be node 2 in its hello.
#[tokio::test]
async fn client_certificate_of_other_node_is_refused() {
    let authority = Authority::default();
    // The real node 2 is not started, because its connection would clear the refusal from the
    // status.
    let (_reserved_port, dead_address) = crate::member::dead_address();
    let mut a = member(
        listen().await,
        1,
        &[(2, dead_address)],
        &authority.tls(&name(1)),
    );
    let response = response_to_client(&authority, &name(3), Some(b"quorate"), &a).await;
    assert_eq!(
        (response[3], response[32]),
        (REFUSAL, 10),
        "{}",
        String::from_utf8_lossy(&response)
    );
    assert_reports(&mut a, NOT_ACCEPTED, Some(PeerRefusalKind::Certificate)).await;
}

/// The certificate is valid, but the client offers no ALPN protocol.
#[tokio::test]
async fn client_without_alpn_is_refused() {
    let authority = Authority::default();
    let a = listen().await;
    let (_reserved_port, dead_address) = crate::member::dead_address();
    let mut a = member(a, 1, &[(2, dead_address)], &authority.tls(&name(1)));
    let response = response_to_client(&authority, &name(2), None, &a).await;
    assert_eq!(
        (response[3], response[32]),
        (REFUSAL, 11),
        "{}",
        String::from_utf8_lossy(&response)
    );
    assert_reports(
        &mut a,
        "its ALPN is not quorate",
        Some(PeerRefusalKind::Encryption),
    )
    .await;
}

/// The accepting side, such as a TLS-terminating proxy in front of the member, selects no ALPN
/// protocol.
#[tokio::test]
async fn server_without_alpn_is_refused() {
    assert_server_is_refused_as_other_service(Vec::new()).await;
}

/// The accepting side, such as a client port, rejects the ALPN protocol with an alert.
#[tokio::test]
async fn server_with_other_alpn_is_refused() {
    assert_server_is_refused_as_other_service(vec![b"h2".to_vec()]).await;
}

async fn assert_server_is_refused_as_other_service(alpn_protocols: Vec<Vec<u8>>) {
    let authority = Authority::default();
    let [certificate, key] = authority.issue_to(&name(2));
    let chain = vec![CertificateDer::from_pem_slice(&certificate).unwrap()];
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(&key).unwrap())
        .unwrap();
    config.alpn_protocols = alpn_protocols;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let accept_task = tokio::spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let _end = stream.read_to_end(&mut Vec::new()).await;
            }
        }
    });
    let mut a = member(listen().await, 1, &[(2, at)], &authority.tls(&name(1)));
    assert_reports(
        &mut a,
        "its ALPN is not quorate",
        Some(PeerRefusalKind::Encryption),
    )
    .await;
    accept_task.abort();
}

#[tokio::test]
async fn member_without_tls_is_refused() {
    let authority = Authority::default();
    let [mut a, mut b] = pair([Some(authority.tls(&name(1))), None]).await;
    assert_reports(
        &mut a,
        "node 1 demands TLS, and node 2 called without",
        None,
    )
    .await;
    let text = "node 1 demands TLS, and node 2 called without; use TLS on all nodes or on none";
    assert_reports(&mut b, text, Some(PeerRefusalKind::Encryption)).await;
    nothing_arrives([a, b]).await;
}

#[tokio::test]
async fn plaintext_client_is_refused_with_reason() {
    let authority = Authority::default();
    let [a, _b] = pair([1, 2].map(|node| Some(authority.tls(&name(node))))).await;
    let mut caller =
        RawPeer::dial_with_hello(a.tcp.local_addr(), &hello([1, 1], &identity(2), 1)).await;
    let refusal = caller.read_frame().await.unwrap();
    assert_eq!((refusal.kind, refusal.head[0]), (REFUSAL, 11));
    caller.wait_closed().await;
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xa5; 3_000],
        &[0x16, 3, 1, 0xff, 0xff, 1],
    ] {
        let mut caller = RawPeer::dial(a.tcp.local_addr()).await;
        caller.write(garbage).await;
        let mut rest = Vec::new();
        let _end_or_reset = caller.stream.read_to_end(&mut rest).await;
    }
}

#[tokio::test]
async fn replaced_certificates_apply_to_new_connections() {
    let old = Authority::default();
    let new = Authority::default();
    let certificates = [1, 2].map(|node| old.tls(&name(node)));
    let [mut a, mut b] = pair(certificates.clone().map(Some)).await;
    a.exchange_frames(&mut b).await;
    let replace = |tls: &Tls, node: u64| {
        let [certificate, key] = new.issue_to(&name(node));
        tls.replace(&certificate, &key, &new.pem())
    };
    // The certificate of another node is rejected, and nothing changes.
    let refused = replace(&certificates[0], 2).unwrap_err().to_string();
    assert!(
        refused.contains("is not for node-1.orchard.quorate"),
        "{refused}"
    );
    replace(&certificates[0], 1).unwrap();
    replace(&certificates[1], 2).unwrap();
    // Both members replace their connections, whose authority they no longer trust.
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    b.until(&TransportEvent::Connected(NodeId(1))).await;
    a.exchange_frames(&mut b).await;
    // A restarted peer is now refused with the old certificate, and admitted with the new
    // certificate.
    let b_at = b.tcp.local_addr();
    let peers = [(1, a.tcp.local_addr()), (2, b_at)];
    drop(b);
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    let listener = crate::reconnects::listen_again(b_at).await;
    let mut late = member(listener, 2, &peers, &old.tls(&name(2)));
    assert_reports(
        &mut late,
        "the certificate of node 1 is not accepted by node 2",
        None,
    )
    .await;
    drop(late);
    let listener = crate::reconnects::listen_again(b_at).await;
    let mut b = member(listener, 2, &peers, &certificates[1]);
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.exchange_frames(&mut b).await;
}

#[tokio::test]
async fn invalid_tls_settings_fail_at_start() {
    let authority = Authority::default();
    let pem = authority.pem();
    let [certificate, key] = authority.issue_to(&name(1));
    let assert_contains =
        |problem: String, text: &str| assert!(problem.contains(text), "{problem:?} lacks {text:?}");
    let parse = |certificate: &[u8], key: &[u8], authority: &[u8]| {
        Tls::from_pem(certificate, key, authority)
            .unwrap_err()
            .to_string()
    };
    assert_contains(
        parse(b"", &key, &pem),
        "the node's certificate cannot be read as PEM",
    );
    assert_contains(
        parse(&certificate, &certificate, &pem),
        "the node's private key cannot be read as PEM",
    );
    assert_contains(
        parse(&certificate, &key, &key),
        "the authority's certificate cannot be read as PEM",
    );
    assert_contains(
        parse(&certificate, &authority.issue_to("x.y")[1], &pem),
        "certificate and private key do not fit",
    );
    assert_contains(
        Tls::from_files("/nowhere", "/nowhere", "/nowhere")
            .unwrap_err()
            .to_string(),
        "cannot read /nowhere",
    );
    let mut wrong = listen()
        .await
        .with_peers(1, [(1, "")])
        .with_tls(&authority.tls(&name(2)));
    let problem = wrong.attach(&identity(1)).unwrap_err().to_string();
    assert_contains(problem, "is not for node-1.orchard.quorate");
    let spaced = Identity {
        cluster: ClusterName::new("old orchard").unwrap(),
        ..identity(1)
    };
    let mut unnamed = listen()
        .await
        .with_peers(1, [(1, "")])
        .with_tls(&authority.tls(&name(1)));
    let problem = unnamed.attach(&spaced).unwrap_err().to_string();
    assert_contains(
        problem,
        "is not allowed in a certificate: with TLS, use letters, digits, hyphens and dots",
    );
}

#[tokio::test]
async fn tls_on_in_memory_streams_checks_node_or_host_of_url() {
    let authority = Authority::default();
    assert_frames_arrive(&mut pair_in_memory(|tcp, node| {
        tcp.with_tls(&authority.tls(&name(node)))
    }))
    .await;
    let naming = |hosts: [&str; 2]| {
        pair_in_memory(|tcp, node| {
            tcp.with_tls(&authority.tls(hosts[node as usize - 1]).naming_hosts())
        })
    };
    assert_frames_arrive(&mut naming(["one.example", "two.example"])).await;
    assert_reports(
        &mut naming(["one.example", "other.example"])[0],
        NOT_ACCEPTED,
        None,
    )
    .await;
}

#[tokio::test]
async fn plaintext_peer_on_in_memory_stream_is_refused_with_reason() {
    let tls = Authority::default().tls(&name(1));
    let [_one, mut two] =
        pair_in_memory(|tcp, node| if node == 1 { tcp.with_tls(&tls) } else { tcp });
    assert_reports(&mut two, "node 1 demands TLS", None).await;
}

#[cfg(unix)]
#[tokio::test]
async fn tls_with_secret_on_unix_sockets_carries_frames() {
    let authority = Authority::default();
    let directory = tempfile::tempdir().unwrap();
    let secure = |tcp: Tcp, node| {
        tcp.with_tls(&authority.tls(&name(node)))
            .with_secret(Secret::new([1; 32]).unwrap())
    };
    assert_frames_arrive(&mut crate::streams::pair_on_unix_sockets(
        directory.path(),
        secure,
    ))
    .await;
}

/// Returns the remedy of the problem that optional TLS causes, if `member` has that problem.
fn next_step(member: &Member) -> Option<String> {
    let mut findings = Findings::default();
    member.tcp.check_health(&mut findings);
    findings
        .conditions
        .into_iter()
        .find(|condition| condition.kind == ProblemKind::TlsOptional)
        .map(|condition| condition.remedy)
}

#[tokio::test]
async fn optional_tls_connects_to_every_stage_and_names_next_step() {
    let authority = Authority::default();
    let tls = |node| authority.tls(&name(node));
    for (other, expected) in [
        (None, "restart node 2 with its certificate"),
        (Some(tls(2).optional()), "require TLS"),
        (Some(tls(2)), "require TLS"),
    ] {
        let is_optional = other.as_ref().is_some_and(Tls::is_optional);
        let [mut a, mut b] = pair([Some(tls(1).optional()), other]).await;
        a.until_open().await;
        b.until_open().await;
        a.exchange_frames(&mut b).await;
        let remedy = next_step(&a).unwrap();
        assert!(remedy.starts_with(expected), "{remedy}");
        assert_eq!(next_step(&b).is_some(), is_optional);
    }
}

#[tokio::test]
async fn optional_tls_with_rejected_certificate_does_not_fall_back() {
    let our_ca = Authority::default();
    // Node 2 trusts node 1, so node 1 rejects both as the dialling side and as the dialled side.
    let [certificate, key] = Authority::named("foreign").issue_to(&name(2));
    let foreign = Tls::from_pem(&certificate, &key, &our_ca.pem()).unwrap();
    let members = pair([our_ca.tls(&name(1)), foreign].map(|tls| Some(tls.optional()))).await;
    for member in &members {
        eventually("the refusal", async || {
            member.tcp.peers()[0].refusal.is_some()
        })
        .await;
    }
    nothing_arrives(members).await;
}

#[tokio::test]
async fn optional_tls_checks_secret_on_plain_connection() {
    let tls = Authority::default().tls(&name(1)).optional();
    let configure = |tcp: Tcp, node: u64| {
        let secret = Secret::new(format!("the secret of node {node}")).unwrap();
        let tcp = tcp.with_secret(secret);
        if node == 1 { tcp.with_tls(&tls) } else { tcp }
    };
    let [mut a, b] = Member::pair_with(configure).await;
    assert_reports(&mut a, "were given different secrets", None).await;
    nothing_arrives([a, b]).await;
}

#[tokio::test]
async fn port_for_other_machines_needs_required_credential_or_insecure() {
    let tls = Authority::default().tls(&name(1));
    let secret = Secret::new([1; 32]).unwrap();
    let wildcard = async || {
        Tcp::listen("0.0.0.0:0")
            .await
            .unwrap()
            .with_peers(1, [(1, "")])
    };
    let channel = || quorate_transport_tcp::Incoming::channel().1;
    // `None` for a refusal, and otherwise whether the transport reports an open port.
    let cases = [
        (wildcard().await, None),
        (wildcard().await.with_tls(&tls.clone().optional()), None),
        (Tcp::from_incoming(1, [(1, "")], channel()), None),
        (
            Tcp::from_incoming(1, [(1, "")], channel().trusted()),
            Some(false),
        ),
        (wildcard().await.with_tls(&tls), Some(false)),
        (
            wildcard().await.with_secret(secret).insecure(true),
            Some(false),
        ),
        (wildcard().await.insecure(true), Some(true)),
    ];
    for (case, (mut transport, expected)) in cases.into_iter().enumerate() {
        let reports = transport.attach(&identity(1)).ok().map(|()| {
            let mut findings = Findings::default();
            transport.check_health(&mut findings);
            findings
                .conditions
                .iter()
                .any(|it| it.kind == ProblemKind::Insecure)
        });
        assert_eq!(reports, expected, "case {case}");
    }
}
