//! Tests of the handshake with TLS on both sides, with TLS on one side only, and with wrong
//! certificates.

use quorate_net::ByteStream;
use quorate_test_base::authority::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::join;
use tokio::net::TcpListener;

use super::*;
use crate::client::credentials::ClientCredentials;
use crate::client::handshake::client_handshake;
use crate::protocol::permission::Permission;
use crate::server::access::ClientAccess;
use crate::server::handshake::server_handshake;
use crate::server::tls::ListenerTls;

fn listener_tls(authority: &Authority, names: &[&str]) -> ListenerTls {
    let [certificate, key] = authority.issue(names);
    ListenerTls::from_pem(&certificate, &key).unwrap()
}

fn client_tls(authority: &Authority) -> ClientTls {
    ClientTls::from_pem(&authority.pem()).unwrap()
}

/// Runs a handshake in which the client dials `host`. Returns the client's result and the
/// permission that the member grants.
async fn handshake_at(
    host: &str,
    access: &ClientAccess,
    credentials: &ClientCredentials,
) -> (Result<(), String>, Option<Permission>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let dialling = async {
        let stream = TcpStream::connect(address).await.unwrap();
        let socket = credentials
            .secure(ByteStream::new(stream), &format!("{host}:6400"))
            .await?;
        client_handshake(
            socket,
            "orchard",
            &crate::protocol::wire::Destination::DEFAULT,
            credentials,
        )
        .await
        .map(drop)
        .map_err(|failure| failure.reason)
    };
    let serving = async {
        let socket = access
            .secure(ByteStream::new(listener.accept().await.unwrap().0))
            .await
            .ok()?;
        let admitted = server_handshake(socket, "orchard", access, || false, |_| Ok(()))
            .await
            .ok()??;
        Some(admitted.permission)
    };
    join!(dialling, serving)
}

async fn run_handshake(
    access: &ClientAccess,
    credentials: impl Into<ClientCredentials>,
) -> (Result<(), String>, Option<Permission>) {
    handshake_at("127.0.0.1", access, &credentials.into()).await
}

fn assert_refused((outcome, admitted): (Result<(), String>, Option<Permission>), text: &str) {
    let outcome = outcome.unwrap_err();
    assert!(outcome.contains(text), "{outcome:?} lacks {text:?}");
    assert_eq!(admitted, None, "{outcome}");
}

const WRITES: (Result<(), String>, Option<Permission>) = (Ok(()), Some(Permission::Write));

#[tokio::test]
async fn member_certificate_must_name_dialled_host() {
    let cluster_ca = Authority::default();
    let access =
        ClientAccess::default().tls(listener_tls(&cluster_ca, &["127.0.0.1", "node-1.example"]));
    let credentials = ClientCredentials::from(client_tls(&cluster_ca));
    for host in ["127.0.0.1", "node-1.example"] {
        assert_eq!(
            handshake_at(host, &access, &credentials).await,
            WRITES,
            "{host}"
        );
    }
    for host in ["127.0.0.2", "node-2.example"] {
        assert_refused(
            handshake_at(host, &access, &credentials).await,
            "is only valid for",
        );
    }
    let with_name = client_tls(&cluster_ca)
        .server_name("node-1.example")
        .unwrap()
        .into();
    assert_eq!(
        handshake_at("node-2.example", &access, &with_name).await,
        WRITES
    );
    let wrongly_named = client_tls(&cluster_ca)
        .server_name("node-2.example")
        .unwrap();
    assert_refused(
        run_handshake(&access, wrongly_named).await,
        "dial one of these names",
    );
    assert_refused(
        run_handshake(&access, client_tls(&Authority::default())).await,
        "another authority has signed its certificate",
    );
    assert!(
        client_tls(&cluster_ca)
            .server_name("a b")
            .unwrap_err()
            .to_string()
            .contains("is not a host name")
    );
}

#[tokio::test]
async fn tls_on_one_side_only_fails_with_reason() {
    let cluster_ca = Authority::default();
    let tls_only = ClientAccess::default().tls(listener_tls(&cluster_ca, &["127.0.0.1"]));
    for without in [
        ClientCredentials::default(),
        ClientCredentials::default().for_admin(),
    ] {
        assert_refused(
            run_handshake(&tls_only, without).await,
            "it demands TLS; give the client the certificate",
        );
    }
    assert_refused(
        run_handshake(&ClientAccess::default(), client_tls(&cluster_ca)).await,
        "connect without TLS",
    );
}

#[tokio::test]
async fn certificates_and_secrets_grant_permissions() {
    let cluster_ca = Authority::default();
    let operators = Authority::default();
    let secret = |byte| quorate_net::Secret::new([byte; 32]).unwrap();
    let tls = listener_tls(&cluster_ca, &["127.0.0.1"]);
    let tls = tls
        .admit_pem(Permission::Administer, &operators.pem())
        .unwrap();
    let tls = tls.admit_pem(Permission::Read, &cluster_ca.pem()).unwrap();
    let access = ClientAccess::default().tls(tls);
    assert!(!access.is_open_to(Permission::Read));
    let presenting = |authority: &Authority| {
        let [certificate, key] = authority.issue(&["somebody"]);
        client_tls(&cluster_ca)
            .certificate_pem(&certificate, &key)
            .unwrap()
    };
    let granted = |permission| (Ok(()), Some(permission));
    assert_eq!(
        run_handshake(&access, presenting(&operators)).await,
        granted(Permission::Administer)
    );
    assert_eq!(
        run_handshake(&access, presenting(&cluster_ca)).await,
        granted(Permission::Read)
    );
    assert_refused(
        run_handshake(&access, client_tls(&cluster_ca)).await,
        "it asks for a secret or a certificate",
    );
    assert_refused(
        run_handshake(&access, presenting(&Authority::default())).await,
        "it does not accept the client's certificate",
    );
    // With a certificate and a secret, the higher permission applies.
    let access = access.secret(Permission::Write, secret(1));
    let both =
        |authority: &Authority| ClientCredentials::from(presenting(authority)).secret(secret(1));
    assert_eq!(
        run_handshake(&access, both(&cluster_ca)).await,
        granted(Permission::Write)
    );
    assert_eq!(
        run_handshake(&access, both(&operators)).await,
        granted(Permission::Administer)
    );
    let with_secret = |byte| ClientCredentials::from(client_tls(&cluster_ca)).secret(secret(byte));
    assert_eq!(
        run_handshake(&access, with_secret(1)).await,
        granted(Permission::Write)
    );
    assert_refused(
        run_handshake(&access, with_secret(2)).await,
        "does not accept the client's secret",
    );
}

#[tokio::test]
async fn reloaded_certificates_apply_to_new_connections() {
    let old = Authority::default();
    let new = Authority::default();
    let directory = std::env::temp_dir().join(format!("quorate-client-tls-{}", std::process::id()));
    std::fs::create_dir_all(&directory).unwrap();
    let [certificate, key, ca] =
        ["node.pem", "node-key.pem", "ca.pem"].map(|name| directory.join(name));
    let save = |authority: &Authority| {
        let [certificate_pem, key_pem] = authority.issue(&["127.0.0.1"]);
        std::fs::write(&certificate, certificate_pem).unwrap();
        quorate_test_base::files::write_private(&key, key_pem);
        std::fs::write(&ca, authority.pem()).unwrap();
    };
    save(&old);
    let listener = ListenerTls::from_files(&certificate, &key).unwrap();
    let client = ClientTls::from_file(&ca).unwrap();
    let access = ClientAccess::default().tls(listener.clone());
    assert_eq!(run_handshake(&access, client.clone()).await, WRITES);
    save(&new);
    listener.reload().unwrap();
    assert_refused(
        run_handshake(&access, client.clone()).await,
        "another authority has signed its certificate",
    );
    client.reload().unwrap();
    assert_eq!(run_handshake(&access, client.clone()).await, WRITES);
    std::fs::remove_dir_all(&directory).unwrap();
    let unread = listener.reload().unwrap_err().to_string();
    assert!(
        unread.contains("correct its path or its rights"),
        "{unread}"
    );
    assert_eq!(
        run_handshake(&access, client.clone()).await,
        WRITES,
        "a failed reload changes nothing"
    );
    let [certificate, key] = old.issue(&["127.0.0.1"]);
    listener.replace(&certificate, &key).unwrap();
    assert_refused(
        run_handshake(&access, client).await,
        "another authority has signed its certificate",
    );
}

#[tokio::test]
async fn reload_on_clone_updates_derived_settings() {
    let cluster_ca = Authority::default();
    let operators = Authority::default();
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["client.pem", "client-key.pem"].map(|name| directory.path().join(name));
    let save = |authority: &Authority| {
        let [certificate_pem, key_pem] = authority.issue(&["somebody"]);
        std::fs::write(&certificate, certificate_pem).unwrap();
        quorate_test_base::files::write_private(&key, key_pem);
    };
    let listener_clone = listener_tls(&cluster_ca, &["127.0.0.1"]);
    let tls = listener_clone
        .clone()
        .admit_pem(Permission::Administer, &operators.pem())
        .unwrap();
    let access = ClientAccess::default().tls(tls);
    save(&cluster_ca);
    let client_clone = client_tls(&cluster_ca);
    let client = client_clone
        .clone()
        .certificate(&certificate, &key)
        .unwrap();
    assert_refused(
        run_handshake(&access, client.clone()).await,
        "it does not accept the client's certificate",
    );
    save(&operators);
    client_clone.reload().unwrap();
    assert_eq!(
        run_handshake(&access, client.clone()).await,
        (Ok(()), Some(Permission::Administer))
    );
    let [certificate, key] = Authority::default().issue(&["127.0.0.1"]);
    listener_clone.replace(&certificate, &key).unwrap();
    assert_refused(
        run_handshake(&access, client).await,
        "another authority has signed its certificate",
    );
}

#[tokio::test]
async fn addition_to_clone_does_not_affect_other_clones() {
    let cluster_ca = Authority::default();
    let operators = Authority::default();
    let tls = listener_tls(&cluster_ca, &["127.0.0.1"]);
    let open = ClientAccess::default().tls(tls.clone());
    let tls = tls
        .admit_pem(Permission::Administer, &operators.pem())
        .unwrap();
    let closed = ClientAccess::default().tls(tls);
    let client = client_tls(&cluster_ca);
    let [certificate, key] = operators.issue(&["somebody"]);
    let operator = client.clone().certificate_pem(&certificate, &key).unwrap();
    assert_eq!(
        run_handshake(&closed, operator.clone()).await,
        (Ok(()), Some(Permission::Administer))
    );
    assert_refused(
        run_handshake(&closed, client.clone()).await,
        "it asks for a secret or a certificate",
    );
    assert_eq!(
        [
            run_handshake(&open, operator).await,
            run_handshake(&open, client).await
        ],
        [WRITES, WRITES]
    );
}

#[tokio::test]
async fn custom_listeners_can_use_tls() {
    let cluster_ca = Authority::default();
    let tls = listener_tls(&cluster_ca, &["127.0.0.1"]);
    let client = client_tls(&cluster_ca);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let dial = async || TcpStream::connect(address).await.unwrap();
    let accept = async || listener.accept().await.unwrap().0;

    let dialling = async {
        client
            .connect(dial().await, &address.into())
            .await
            .unwrap()
            .read_u8()
            .await
    };
    let serving = async {
        tls.accept(accept().await)
            .await
            .unwrap()
            .0
            .write_u8(7)
            .await
    };
    assert_eq!(join!(dialling, serving).0.unwrap(), 7);

    let browser = tls::caller(
        tls::authorities(&cluster_ca.pem(), "").unwrap(),
        None,
        b"http/1.1",
    );
    let browser = TlsConnector::from(browser.unwrap());
    let dialling = async {
        browser
            .connect(address.ip().into(), dial().await)
            .await
            .unwrap()
            .read_u8()
            .await
    };
    let serving = async {
        tls.clone()
            .accept_http(accept().await)
            .await
            .unwrap()
            .write_u8(8)
            .await
    };
    assert_eq!(join!(dialling, serving).0.unwrap(), 8);

    let dialling = async {
        client
            .connect(dial().await, &address.into())
            .await
            .map(drop)
    };
    let (outcome, refused) = join!(dialling, async {
        tls.clone().accept_http(accept().await).await.is_err()
    });
    assert!(
        refused
            && outcome
                .unwrap_err()
                .to_string()
                .contains("it uses TLS for something else")
    );
}

#[tokio::test]
async fn tls_alert_with_unread_input_is_not_lost() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (member, _) = listener.accept().await.unwrap();
    let tls = listener_tls(&Authority::default(), &["127.0.0.1"]);
    let sending = async {
        client.write_all(&vec![0xff; 50_000]).await.unwrap();
        let mut alert = Vec::new();
        client.read_to_end(&mut alert).await.expect("no reset");
        drop(client);
        alert
    };
    let (alert, refused) = join!(sending, tls.accept(member));
    assert!(
        refused.is_err() && alert.starts_with(&[0x15, 3]),
        "{alert:?} begins with no alert"
    );
}
