//! Clients and operators over TLS.

use quorate::Client;
use quorate::admin::AdminClient;
use quorate::client::{
    ClientAccess, ClientCredentials, ClientTls, ListenerTls, Permission, Remote, Secret,
};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate_tests::authority::Authority;
use tokio::net::TcpListener;

use super::served::{Counter, LONG, Served};

quorate_tests::on_every_engine! { quorate_tests::each: clients_and_operators_use_tls }

fn clients_and_operators_use_tls<E: Engine>() {
    super::run(encrypted::<E>);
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
