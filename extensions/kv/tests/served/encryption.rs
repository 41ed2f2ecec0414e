//! TLS for Redis clients, browsers and `kv client`.

use std::fs;
use std::process::Command;

use crate::files::Files;
use crate::processes::{KvCluster, assert_refused, command, connect};
use quorate_tests::ports::free_ports;
use quorate_tests::process::{is_installed, output_of, run_with_input};
use quorate_tests::wait::eventually_blocking;

/// Returns an unstarted cluster with the additional `options`, whose members present the
/// certificate for 127.0.0.1 to clients.
fn encrypting(directory: &Files, options: &[&str]) -> KvCluster {
    let certificate = directory.path("host.pem");
    let key = directory.path("host-key.pem");
    KvCluster::unstarted(
        &[
            options,
            &["--client-tls-cert", &certificate, "--client-tls-key", &key],
        ]
        .concat(),
    )
}

#[test]
fn redis_clients_connect_with_tls() {
    if !is_installed("redis-cli", "redis_clients_connect_with_tls") {
        return;
    }
    let directory = Files::new().with_new_certificates();
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let port = port.to_string();
    let mut cluster = encrypting(&directory, &["--tls-listen", &address]).with_password("sesame");
    cluster.start_member(1); // the commands of this test need no quorum
    let echo = |text: &str, authority: &str| {
        let mut client = Command::new("redis-cli");
        client
            .args(["-p", &port, "--tls", "--cacert", authority, "-x", "ECHO"])
            .env("REDISCLI_AUTH", "sesame");
        String::from_utf8(run_with_input(&mut client, text).stdout).expect("the output is UTF-8")
    };
    let refused = connect(&address).and_then(|mut it| command(&["AUTH", "sesame"]).exec(&mut it));
    assert!(refused.is_err(), "the TLS port rejects plaintext clients");

    fs::copy(directory.path("ca.pem"), directory.path("first-ca.pem"))
        .expect("a file can be copied");
    let long = "x".repeat(3 << 20);
    assert!(
        echo(&long, &directory.path("first-ca.pem")).trim_end() == long,
        "the whole text is echoed"
    );

    let directory = directory.with_new_certificates();
    cluster.process(1).signal("-HUP");
    eventually_blocking("the new certificate", || {
        echo("hello", &directory.path("ca.pem")).trim_end() == "hello"
    });
    assert!(
        !echo("hello", &directory.path("first-ca.pem")).contains("hello"),
        "the old certificate is still presented"
    );
}

#[test]
fn browsers_connect_with_tls() {
    if !is_installed("curl", "browsers_connect_with_tls") {
        return;
    }
    let directory = Files::new().with_new_certificates();
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let mut cluster = encrypting(&directory, &["--https", &address]);
    cluster.start_member(1);
    let get = |scheme: &str| {
        let url = format!("{scheme}://{address}/health");
        let authority = directory.path("ca.pem");
        output_of(Command::new("curl").args([
            "-sS",
            "--noproxy",
            "*",
            "--cacert",
            &authority,
            &url,
        ]))
    };
    assert_eq!(get("https"), Ok("ok".to_owned()));
    assert!(get("http").is_err());
}

#[test]
fn client_port_with_certificate_requires_tls() {
    let directory = Files::new().with_new_certificates();
    let cluster = encrypting(&directory, &["--client-listen", "{host}:{client}"]).started();
    let set = |options: &[&str]| {
        output_of(
            cluster
                .session_client()
                .args(options)
                .args(["SET", "k", "v"]),
        )
    };
    assert_eq!(
        set(&["--tls-ca", &directory.path("ca.pem")]),
        Ok("OK".to_owned())
    );
    assert_refused(
        cluster
            .session_client()
            .args(["--deadline", "1", "SET", "k", "v"]),
        "it demands TLS",
    );
}
