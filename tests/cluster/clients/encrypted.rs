//! Clients and operators over TLS.

use std::time::Duration;

use quorate::admin::AdminClient;
use quorate::client::{
    ClientAccess, ClientCredentials, ClientTls, ListenerTls, Permission, Remote, Secret,
};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::{Client, Error};
use quorate_tests::authority::Authority;
use quorate_tests::wait::eventually;
use tokio::net::TcpListener;

use super::served::{Counter, LONG, Served};

quorate_tests::on_every_engine! { quorate_tests::each: clients_and_operators_use_tls, removed_credentials_lose_connections }

fn clients_and_operators_use_tls<E: Engine>() {
    super::run(encrypted::<E>);
}

fn removed_credentials_lose_connections<E: Engine>() {
    super::run(removed_credentials::<E>);
}

async fn removed_credentials<E: Engine>() {
    const OLD: &[u8] = b"the old secret of services";
    const NEW: &[u8] = b"the new secret of services";
    let [servers, clients] = ["servers", "clients"].map(Authority::named);
    let trusted = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trusted, clients.pem()).unwrap();
    let [certificate, key] = servers.issue(&["127.0.0.1"]);
    let tls = ListenerTls::from_pem(&certificate, &key).unwrap();
    let tls = tls.admit(Permission::Write, &trusted).unwrap();
    let [writers, readers, rotating] = [OLD; 3].map(|secret| Secret::new(secret).unwrap());
    let access = ClientAccess::default()
        .tls(tls.clone())
        .secret(Permission::Write, writers.clone())
        .secret(Permission::Read, readers.clone());
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = ClientListenerConfig::default().serve(socket, cluster.node(1).clone(), access);
    let listener = listener.unwrap();
    let address = listener.local_addr().to_string();

    let anonymous = ClientTls::from_pem(&servers.pem()).unwrap();
    let [certificate, key] = clients.issue(&["client"]);
    let members_authority = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&members_authority, servers.pem()).unwrap();
    let client_tls = ClientTls::from_file(&members_authority).unwrap();
    let [distrusting, by_certificate, outdated, rotated] = [
        ClientCredentials::from(client_tls.clone()).secret(Secret::new(NEW).unwrap()),
        anonymous
            .clone()
            .certificate_pem(&certificate, &key)
            .unwrap()
            .into(),
        ClientCredentials::from(anonymous.clone()).secret(Secret::new(OLD).unwrap()),
        ClientCredentials::from(anonymous).secret(rotating.clone()),
    ]
    .map(|credentials| {
        let members: Vec<_> =
            Remote::members_with_credentials("counters", [(1_u64, &address)], credentials)
                .collect();
        // Both clients use the same connection. A client retries a refusal until its timeout.
        let impatient = ClientConfig::default().request_timeout(Duration::from_millis(200));
        [ClientConfig::default(), impatient]
            .map(|config| Client::<Counter>::with_config(members.clone(), config))
    });
    let [by_certificate, impatient_by_certificate] = by_certificate;
    let [outdated, impatient_outdated] = outdated;
    let [rotated, _] = rotated;
    let [distrusting, impatient_distrusting] = distrusting;
    writers.replace(OLD, &[NEW]).unwrap();
    for client in [&by_certificate, &outdated, &rotated] {
        client.execute(&1).await.unwrap();
    }

    rotating.replace(NEW, &[]).unwrap();
    writers.replace(NEW, &[]).unwrap();
    rotated.execute(&1).await.unwrap();
    // The old secret now only reads.
    assert_eq!(outdated.query(&()).await, Ok(4));
    outdated.execute(&1).await.unwrap_err();
    readers.replace(b"the new secret of readers", &[]).unwrap();
    assert_handshake_fails(&impatient_outdated).await;

    assert_eq!(distrusting.query(&()).await, Ok(4));
    std::fs::write(&members_authority, clients.pem()).unwrap();
    client_tls.reload().unwrap();
    assert_handshake_fails(&impatient_distrusting).await;

    assert_eq!(by_certificate.query(&()).await, Ok(4));
    std::fs::write(&trusted, servers.pem()).unwrap();
    tls.reload().unwrap();
    assert_handshake_fails(&impatient_by_certificate).await;
}

/// Asserts that no query succeeds, until a query fails at the handshake of a new connection.
async fn assert_handshake_fails(client: &Client<Counter>) {
    eventually("a failed handshake", async || {
        let error = client.query(&()).await.unwrap_err();
        matches!(error, Error::HandshakeFailed { .. })
    })
    .await;
}

async fn encrypted<E: Engine>() {
    let authority = Authority::default();
    let [certificate, key] = authority.issue(&["node-1.counters.quorate", "127.0.0.1"]);

    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let authority = authority.pem();
    let secret = Secret::new("a secret of services").unwrap();
    let tls = ListenerTls::from_pem(&certificate, &key).unwrap();
    let tls = tls.admit_pem(Permission::Administer, &authority).unwrap();
    let access = ClientAccess::default()
        .tls(tls)
        .secret(Permission::Write, secret.clone());
    let listener = ClientListenerConfig::default().serve(
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        cluster.node(1).clone(),
        access,
    );
    let listener = listener.unwrap();
    let address = listener.local_addr().to_string();

    let tls = ClientTls::from_pem(&authority).unwrap();
    let service = ClientCredentials::from(tls.clone()).secret(secret);
    let members =
        Remote::members_with_credentials("counters", [(1_u64, &address)], service.clone());
    let client: Client<Counter> = Client::with_config(members, ClientConfig::default());
    // A response of 2 MiB spans many TLS records.
    assert_eq!(client.execute(&LONG).await.unwrap().1.len(), 2 << 20);
    let queries = (0..100).map(|_| client.query(&()));
    assert_eq!(
        futures::future::try_join_all(queries).await,
        Ok(vec![LONG; 100])
    );

    let refused = AdminClient::with_credentials("", [&address], service)
        .take_snapshot()
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("may write, not administer"),
        "{refused}"
    );
    let operator = tls.certificate_pem(&certificate, &key).unwrap();
    AdminClient::with_credentials("", [&address], operator)
        .take_snapshot()
        .await
        .unwrap();
}
