//! The gRPC server of the example, in real processes.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::io::Read;
use std::net::TcpStream;

use quorate_tests::authority::Authority;
use quorate_tests::ports::consecutive_ports;
use quorate_tests::process::{is_installed, output_of};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::{Wait, eventually};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};

use self::proto::counter_client::CounterClient;
use self::proto::{Amount, WatchRequest};

#[allow(
    clippy::pedantic,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod proto {
    tonic::include_proto!("counter");
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_grpc-service");
const ALONE: &str = "serve --id 1 --data {data} --peer 1={host}:{peer} \
                     --client-listen {host}:{client} --grpc-listen {host}:{grpc}";
const WRITERS: &str = "the-secret-of-the-writers";
const READERS: &str = "the-secret-of-the-readers";

async fn connect(address: &str) -> CounterClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    CounterClient::new(endpoint.connect().await.unwrap())
}

fn with_secret<T>(message: T, secret: &str) -> Request<T> {
    let mut request = Request::new(message);
    let value = format!("Bearer {secret}").parse().unwrap();
    request.metadata_mut().insert("authorization", value);
    request
}

/// Starts a cluster of a single member, and waits until it serves.
fn start(process: &mut ProcessCluster, flags: &str) {
    let words = format!("{ALONE} --http {{host}}:{{page}} {flags}");
    let mut command = process.command_for(1, PROGRAM, &words);
    process.launch(1, &mut command);
    quorate_tests::wait::eventually_blocking("the member to be ready", || {
        let response = quorate_tests::http::get(&process.address(1, "page"), "/ready");
        response.is_ok_and(|response| response.contains(" 200 "))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_serves_on_three_ports_and_stop_ends_stream() {
    let mut process = ProcessCluster::default();
    let client = consecutive_ports(12);
    let [gateway, page, grpc] = [client + 3, client + 6, client + 9];
    let dev = format!(
        "dev --client-port {client} --gateway-port {gateway} --http-port {page} --grpc-listen {grpc}"
    );
    let mut command = process.command_for(1, PROGRAM, &dev);
    process.launch(1, &mut command).wait_for_output("Ctrl-C");
    let mut clients = Vec::new();
    for port in grpc..grpc + 3 {
        let client = connect(&format!("127.0.0.1:{port}")).await;
        let add_nothing = async || client.clone().add(Amount { value: 0 }).await;
        eventually("a leader", add_nothing).await;
        clients.push(client);
    }
    for (client, total) in clients.iter_mut().zip([5, 10, 15]) {
        let response = client.add(Amount { value: 5 }).await.unwrap();
        assert_eq!(response.get_ref().value, total);
    }
    let mut totals = clients[0]
        .watch(WatchRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(totals.message().await.unwrap().unwrap().value, 15);
    process.terminate(1);
    // A connection that is cut off gives an error instead of the end.
    while totals.message().await.unwrap().is_some() {}
    assert!(!process.log(1).contains("has not ended"));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_of_clients_decide_each_call_and_reload_ends_stream() {
    let mut process = ProcessCluster::default();
    process.write_file("writers", WRITERS);
    process.write_file("readers", READERS);
    let flags = "--client-secret-file writers --client-read-secret-file readers";
    start(&mut process, flags);
    let mut client = connect(&process.address(1, "grpc")).await;
    let amount = Amount { value: 1 };
    for (request, code) in [
        (Request::new(amount), Code::Unauthenticated),
        (
            with_secret(amount, "a-secret-of-nobody-at-all"),
            Code::Unauthenticated,
        ),
        (with_secret(amount, READERS), Code::PermissionDenied),
    ] {
        assert_eq!(client.add(request).await.unwrap_err().code(), code);
    }
    let mut from_web_page = with_secret(amount, WRITERS);
    let origin = "https://example.com".parse().unwrap();
    from_web_page.metadata_mut().insert("origin", origin);
    let refusal = client.add(from_web_page).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
    let total = client.add(with_secret(amount, WRITERS)).await.unwrap();
    assert_eq!(total.get_ref().value, 1);

    let totals = client.watch(with_secret(WatchRequest {}, READERS)).await;
    let mut totals = totals.unwrap().into_inner();
    process.write_file("readers", "the-next-secret-of-the-readers");
    process.process(1).signal("-HUP");
    let end = async { while totals.message().await.is_ok_and(|total| total.is_some()) {} };
    tokio::time::timeout(Wait::DEFAULT.timeout, end)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_evict_each_other_but_no_authorized_client() {
    let mut process = ProcessCluster::default();
    start(&mut process, "--client-port.connections-max 64");
    let address = process.address(1, "grpc");
    let mut client = connect(&address).await;
    let mut totals = client.watch(WatchRequest {}).await.unwrap().into_inner();
    let idle: Vec<_> = (0..65)
        .map(|_| TcpStream::connect(&address).unwrap())
        .collect();
    idle[0]
        .set_read_timeout(Some(Wait::DEFAULT.timeout))
        .unwrap();
    (&idle[0]).read_to_end(&mut Vec::new()).unwrap();
    client.add(Amount { value: 1 }).await.unwrap();
    while totals.message().await.unwrap().unwrap().value == 0 {}
}

#[test]
fn port_with_tls_offers_h2_and_checks_certificate() {
    if !is_installed("curl", "port_with_tls") {
        return;
    }
    let mut process = ProcessCluster::default();
    let authority = Authority::named("counter");
    process.write_file("ca.pem", authority.pem());
    for name in ["node", "client"] {
        let [certificate, key] = authority.issue(&["127.0.0.1"]);
        process.write_file(&format!("{name}.pem"), certificate);
        process.write_file(&format!("{name}.key"), key);
    }
    // The frame of an empty message.
    process.write_file("request", [0; 5]);
    let flags = "--client-tls-cert node.pem --client-tls-key node.key --client-ca ca.pem";
    start(&mut process, flags);
    let add = |scheme: &str, flags: &str| {
        let words = format!(
            "-sS --noproxy * --cacert ca.pem -D - -o response -HContent-Type:application/grpc -HTE:trailers \
             --data-binary @request {flags} {scheme}://{{host}}:{{grpc}}/counter.Counter/Add"
        );
        output_of(&mut process.command_for(1, "curl", &words))
    };
    let admitted = add("https", "--http2 --cert client.pem --key client.key").unwrap();
    assert!(admitted.contains("grpc-status: 0"), "{admitted}");
    let anonymous = add("https", "--http2").unwrap();
    assert!(anonymous.contains("grpc-status: 16"), "{anonymous}");
    add("http", "--http2-prior-knowledge").unwrap_err();
    process.process(1).wait_for_log("does not use TLS");
}

#[test]
fn port_for_other_machines_needs_credential_and_tls() {
    let process = ProcessCluster::default();
    process.write_file("writers", WRITERS);
    for (flags, expected) in [
        ("", "without a credential"),
        ("--client-secret-file writers", "without TLS"),
    ] {
        let words = format!("{ALONE} --grpc-listen 0.0.0.0:{{grpc}} {flags}");
        let refusal = output_of(&mut process.command_for(1, PROGRAM, &words)).unwrap_err();
        assert!(
            refusal.contains("--grpc-listen at 0.0.0.0:") && refusal.contains(expected),
            "{refusal}"
        );
        assert!(!process.data(1).exists());
    }
}
