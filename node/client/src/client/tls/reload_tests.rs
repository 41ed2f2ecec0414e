//! Tests of the authorities of a listener and of a client: mistakes and removals.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_net::ByteStream;
use quorate_test_base::authority::Authority;
use quorate_test_base::files::write_private;
use tempfile::NamedTempFile;
use tokio::io::AsyncReadExt;
use tokio::join;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::Permission::{Administer, Read};
use crate::client::connection::Connection;
use crate::{ClientCredentials, ClientTls, ListenerTls};

fn listener_tls(authority: &Authority) -> ListenerTls {
    let [certificate, key] = authority.issue(&["localhost", "db1.test"]);
    ListenerTls::from_pem(&certificate, &key).unwrap()
}

#[test]
fn authority_that_would_raise_readers_is_refused_at_start_and_reload() {
    // The names are equal, so only signatures and keys tell these authorities apart.
    let [root, unrelated] = [(); 2].map(|()| Authority::default());
    let [readers, operators] = ["readers", "operators"].map(|name| root.intermediate(name));
    let file = NamedTempFile::new().unwrap();
    let load = || {
        listener_tls(&root)
            .admit(Administer, &file)?
            .admit_pem(Read, &readers.pem())
    };
    write_private(&file, [operators.pem(), unrelated.pem()].concat());
    let running = load().unwrap();
    for mistake in [[operators.pem(), root.pem()].concat(), readers.pem()] {
        write_private(&file, mistake);
        for error in [load().unwrap_err(), running.reload().unwrap_err()] {
            assert!(
                error
                    .0
                    .contains("\"readers\" in memory, whose clients may only read"),
                "{error}"
            );
        }
    }
    // Everybody may read, and operators may do more.
    let tls = listener_tls(&root).admit_pem(Read, &root.pem()).unwrap();
    tls.admit_pem(Administer, &operators.pem()).unwrap();
}

#[test]
fn reload_of_wrong_file_is_refused() {
    let authority = Authority::default();
    let file = NamedTempFile::new().unwrap();
    write_private(&file, authority.pem());
    let tls = listener_tls(&authority).admit(Read, &file).unwrap();
    let [certificate, key] = authority.issue(&["localhost", "db2.test"]);
    let error = tls.replace(&certificate, &key).unwrap_err();
    assert!(
        error
            .0
            .contains("none of the names of the certificate in use (db1.test)"),
        "{error}"
    );
    write_private(&file, certificate);
    let error = tls.reload().unwrap_err();
    assert!(error.0.contains("there is no authority in"), "{error}");
}

#[tokio::test]
async fn stream_of_custom_listener_fails_only_if_its_authority_is_removed() {
    let [servers, kept, removed] = ["servers", "kept", "removed"].map(Authority::named);
    let file = NamedTempFile::new().unwrap();
    write_private(&file, [kept.pem(), removed.pem()].concat());
    let tls = listener_tls(&servers).admit(Read, &file).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = "localhost:1".parse().unwrap();
    let mut connections = Vec::new();
    for issuer in [&kept, &removed] {
        let [certificate, key] = issuer.issue(&["client"]);
        let client = ClientTls::from_pem(&servers.pem()).unwrap();
        let client = client.certificate_pem(&certificate, &key).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let accepted = listener.accept().await.unwrap().0;
        let (near, far) = join!(tls.accept(accepted), client.connect(stream, &address));
        connections.push((near.unwrap().0, far.unwrap()));
    }
    write_private(&file, kept.pem());
    tls.reload().unwrap();
    let has_failed = connections
        .iter_mut()
        .map(|(near, _)| near.read_u8().now_or_never().is_some());
    assert_eq!(has_failed.collect::<Vec<_>>(), [false, true]);
}

#[tokio::test]
async fn connections_of_client_end_only_if_their_authority_is_removed() {
    let [kept, removed] = ["kept", "removed"].map(Authority::named);
    let file = NamedTempFile::new().unwrap();
    write_private(&file, [kept.pem(), removed.pem()].concat());
    let client = ClientTls::from_file(&file).unwrap();
    let credentials = ClientCredentials::from(client.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dial = async || {
        TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap()
    };
    let address = "localhost:1".parse().unwrap();
    let ended = Arc::new(Notify::new());
    let mut connections = Vec::new();
    for tls in [&kept, &removed].map(listener_tls) {
        let accept = async || {
            tls.accept(listener.accept().await.unwrap().0)
                .await
                .unwrap()
        };
        let (far, custom) = join!(accept(), client.connect(dial().await, &address));
        let stream = ByteStream::new(dial().await);
        let (member, socket) = join!(accept(), credentials.secure(stream, "localhost:1"));
        let connection = Connection::new(String::new(), socket.unwrap(), Some(ended.clone()));
        connections.push((custom.unwrap(), connection, [far, member]));
    }
    write_private(&file, kept.pem());
    client.reload().unwrap();
    let has_failed = connections
        .iter_mut()
        .map(|(custom, ..)| custom.read_u8().now_or_never().is_some());
    assert_eq!(has_failed.collect::<Vec<_>>(), [false, true]);
    timeout(Duration::from_secs(30), ended.notified())
        .await
        .unwrap();
    let has_ended = connections.iter().map(|it| it.1.has_ended());
    assert_eq!(has_ended.collect::<Vec<_>>(), [false, true]);
}

#[tokio::test]
async fn authority_as_certificate_of_member_is_explained() {
    let authority = Authority::default();
    let tls = ListenerTls::from_pem(&authority.pem(), &authority.key_pem()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = "localhost:1".parse().unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let accepted = listener.accept().await.unwrap().0;
    let client = ClientTls::from_pem(&authority.pem()).unwrap();
    let (_, refused) = join!(tls.accept(accepted), client.connect(stream, &address));
    let error = refused.map(drop).unwrap_err().to_string();
    assert!(
        error.contains("CA:FALSE") && !error.contains("OtherError"),
        "{error}"
    );
}
