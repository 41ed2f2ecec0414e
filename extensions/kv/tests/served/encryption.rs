//! Clients that connect with TLS: those of Redis, and `kv client`.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::files::Files;
use crate::processes::{Cluster, answer_of, assert_refused, kv, wait_for};
use tests::ports::free_ports;

/// Whether this client is installed. Prints that the test is skipped if not.
fn is_installed(client: &str) -> bool {
    let is_installed = Command::new(client).arg("--version").output().is_ok();
    if !is_installed {
        println!("skipped: no {client} is installed to connect with");
    }
    is_installed
}

/// Members that show their clients the certificate of this machine, and have these further options.
fn encrypting(folder: &Files, options: &[&str]) -> Cluster {
    let (certificate, key) = (folder.path("host.pem"), folder.path("host-key.pem"));
    Cluster::assembled(&[options, &["--client-tls-cert", &certificate, "--client-tls-key", &key]].concat())
}

#[test]
fn redis_clients_connect_with_tls() {
    if !is_installed("redis-cli") {
        return;
    }
    let folder = Files::new().with_new_certificates();
    let [port] = free_ports();
    let (address, port) = (format!("127.0.0.1:{port}"), port.to_string());
    let mut cluster = encrypting(&folder, &["--requirepass", "sesame", "--tls-listen", &address]);
    cluster.start_member(1); // what is asked here takes no others
    let echo = |text: &str, authority: &str| {
        let mut client = Command::new("redis-cli");
        client
            .args(["-p", &port, "--tls", "--cacert", authority, "-x", "ECHO"])
            .env("REDISCLI_AUTH", "sesame");
        let mut client = client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("it starts");
        // If it cannot connect, it does not read.
        let _ = client.stdin.take().expect("its input is piped").write_all(text.as_bytes());
        String::from_utf8(client.wait_with_output().expect("it ends").stdout).expect("it is text")
    };
    let status = |options: &[&str]| {
        answer_of(
            kv().args(["admin", "--endpoint", &address])
                .args(options)
                .arg("status")
                .env("REDISCLI_AUTH", "sesame"),
        )
    };
    let told = status(&["--tls-ca", &folder.path("ca.pem")]);
    assert!(told.as_ref().is_ok_and(|told| told.contains("node 1 ")), "{told:?}");
    assert!(status(&[]).is_err(), "without TLS nothing is answered there");

    fs::copy(folder.path("ca.pem"), folder.path("first-ca.pem")).expect("a file can be copied");
    let long = "x".repeat(3 << 20);
    assert!(echo(&long, &folder.path("first-ca.pem")).trim_end() == long, "all of it comes back");

    let folder = folder.with_new_certificates();
    cluster.signal(1, "-HUP");
    wait_for("the new certificate", || {
        (echo("hello", &folder.path("ca.pem")).trim_end() == "hello").then_some(())
    });
    assert!(!echo("hello", &folder.path("first-ca.pem")).contains("hello"), "the old one is still shown");
}

#[test]
fn browsers_connect_with_tls() {
    if !is_installed("curl") {
        return;
    }
    let folder = Files::new().with_new_certificates();
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let mut cluster = encrypting(&folder, &["--https", &address]);
    cluster.start_member(1);
    let get = |scheme: &str| {
        let (url, authority) = (format!("{scheme}://{address}/health"), folder.path("ca.pem"));
        answer_of(Command::new("curl").args(["-sS", "--noproxy", "*", "--cacert", &authority, &url]))
    };
    assert_eq!(get("https"), Ok("ok".to_owned()));
    assert!(get("http").is_err());
}

#[test]
fn clients_with_sessions_must_use_tls_once_there_is_a_certificate() {
    let folder = Files::new().with_new_certificates();
    let cluster = encrypting(&folder, &["--client-listen", "{sessions}"]).started();
    let set = |options: &[&str]| answer_of(cluster.session_client().args(options).args(["SET", "k", "v"]));
    assert_eq!(set(&["--tls-ca", &folder.path("ca.pem")]), Ok("OK".to_owned()));
    assert_refused(cluster.session_client().args(["--deadline", "1", "SET", "k", "v"]), "it demands TLS");
}
