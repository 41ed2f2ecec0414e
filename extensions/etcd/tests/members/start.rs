//! The start of a member: its configuration, and its probes and signals before the node runs.
//!
//! A named pipe in the place of a file stands for a slow disk: the member waits until the test
//! writes to the pipe.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_etcd::wire::{MemberAddRequest, MemberAddResponse, PutRequest, PutResponse};
use quorate_tests::blocked_log::BlockedLog;
use quorate_tests::http::{self, status_and_body};
use quorate_tests::process::{Process, is_installed, output_of};
use quorate_tests::wait::{Wait, eventually_blocking};
use tokio::time::timeout;

use super::processes::{EtcdCluster, PROGRAM};

/// Time for which a test checks that a client gets no response.
const OBSERVATION_TIME: Duration = Duration::from_millis(500);
/// The preface of HTTP/2, and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The HTTP/2 frame of `GET http://localhost/livez`.
const GET_LIVEZ: &[u8] = b"\0\0\x15\x01\x05\0\0\0\x01\x82\x86\x04\x06/livez\x01\x09localhost";

/// Returns a cluster that has only member 1, with further `flags`.
fn alone(flags: &str) -> EtcdCluster {
    let mut cluster = EtcdCluster::new("raft");
    let flags = format!("--initial-cluster=n1=http://{{host}}:{{peer}} {flags}");
    let flags: &str = cluster.expand(1, &flags).leak();
    cluster.flags = flags.split_whitespace().collect();
    cluster
}

/// Returns a stopped member that has the key "key".
async fn stopped_member() -> EtcdCluster {
    let mut cluster = alone("");
    cluster.spawn(1, "new");
    cluster.put(1, "key".to_owned()).await;
    cluster.kill(1);
    cluster
}

fn create_pipe(path: &Path) {
    output_of(Command::new("mkfifo").arg(path)).unwrap();
}

/// Replaces a file by a named pipe, and returns the file's content.
fn replace_by_pipe(path: &Path) -> Vec<u8> {
    let content = fs::read(path).unwrap();
    fs::remove_file(path).unwrap();
    create_pipe(path);
    content
}

fn status(cluster: &EtcdCluster, id: u64, port: &str, path: &str) -> u16 {
    let address = cluster.address(id, port);
    status_and_body(&eventually_blocking(path, || http::get(&address, path))).0
}

fn assert_alive_and_not_ready(cluster: &EtcdCluster, id: u64) {
    for port in ["metrics", "client"] {
        for path in [
            "/livez",
            "/livez/serializable_read",
            "/health?exclude=NOSPACE&serializable=true",
            "/version",
        ] {
            assert_eq!(status(cluster, id, port, path), 200, "{port} {path}");
        }
    }
    for path in ["/readyz", "/readyz/serializable_read", "/health"] {
        assert_eq!(status(cluster, id, "metrics", path), 503, "{path}");
    }
}

/// Reads from `stream` until `text` has arrived.
fn read_until(stream: &mut TcpStream, text: &[u8]) {
    let read_timeout = Some(Wait::DEFAULT.timeout);
    stream.set_read_timeout(read_timeout).unwrap();
    let mut received = Vec::new();
    while !received.ends_with(text) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        received.extend(byte);
    }
}

#[tokio::test]
async fn member_that_reads_its_log_is_alive_and_stops_on_sigterm() {
    if !is_installed("python3", "member_that_reads_its_log") {
        return;
    }
    let mut cluster = stopped_member().await;
    for flag in ["--force-new-cluster=false", "--force-new-cluster"] {
        cluster.flags.push(flag);
        let mut log = BlockedLog::new(&cluster.data(1));
        cluster.spawn(1, "new");
        log.wait_for_reader();
        assert_eq!(status(&cluster, 1, "client", "/readyz"), 503);
        assert_alive_and_not_ready(&cluster, 1);
        cluster.terminate(1);
        assert!(!cluster.log(1).contains("panicked"));
    }
}

#[test]
fn member_that_waits_to_join_is_alive_and_not_ready() {
    let mut cluster = EtcdCluster::new("raft");
    cluster.spawn_until_logged(4, "existing", "cannot join yet");
    assert_alive_and_not_ready(&cluster, 4);
    cluster.terminate(4);
    assert!(!cluster.log(4).contains("panicked"));
}

#[tokio::test]
async fn connections_and_calls_of_starting_member_pass_to_its_node() {
    let mut cluster = stopped_member().await;
    let origin = cluster.data(1).join("origin.json");
    let content = replace_by_pipe(&origin);
    cluster.spawn(1, "new");
    let connect = |bytes: &[u8]| {
        let address = cluster.address(1, "client");
        let mut stream = eventually_blocking("the port", || TcpStream::connect(&address));
        stream.write_all(bytes).unwrap();
        stream
    };
    let livez = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut prober = connect(livez);
    read_until(&mut prober, b"\r\n\r\nok\n");
    read_until(&mut connect(&[PREFACE, GET_LIVEZ].concat()), b"ok\n");

    // etcd's clients prefer the members that have sent their settings.
    let mut balancer = connect(PREFACE);
    balancer.set_read_timeout(Some(OBSERVATION_TIME)).unwrap();
    balancer.read(&mut [0]).unwrap_err();
    let put = PutRequest {
        key: "early".into(),
        ..PutRequest::default()
    };
    let mut call = Box::pin(cluster.call_once::<_, PutResponse>(1, "KV/Put", put));
    timeout(OBSERVATION_TIME, &mut call).await.unwrap_err();

    fs::write(&origin, content).unwrap();
    call.await.unwrap();
    read_until(&mut balancer, b"\x04\0\0\0\0\0");
    prober.write_all(livez).unwrap();
    read_until(&mut prober, b"\r\n\r\nok\n");
    assert_eq!(status(&cluster, 1, "metrics", "/readyz"), 200);
}

#[cfg(target_os = "linux")]
#[test]
fn first_process_of_container_ends_on_sigterm_in_any_command() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--pid", "--kill-child"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|it| it.success()) {
        println!("skipped: this machine has no PID namespaces");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("etcd.yaml");
    create_pipe(&pipe);
    for words in [&[][..], &["restore", "backup.db"]] {
        let mut command = unshare();
        command.arg(PROGRAM).args(words).arg("--config-file");
        let parent = Process::start(command.arg(&pipe));
        // This returns once the program has opened the pipe.
        let _writer = fs::File::create(&pipe).unwrap();
        let id = parent.id();
        let child = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        output_of(Command::new("kill").args(["-TERM", child.trim()])).unwrap();
        assert_eq!(parent.wait().code(), Some(143), "{words:?}");
    }
}

#[tokio::test]
async fn config_file_with_tab_after_each_colon_is_read() {
    let mut cluster = EtcdCluster::new("raft");
    let text = "# é\r\nname:\tn1:tabbed\r\ndata-dir:\t\t{data}\n\
        listen-client-urls:\thttp://{host}:{client}\nlisten-peer-urls:\t'http://{host}:{peer}'\n\
        logger:\t|\n  é:\té\nquota-backend-bytes:\t-1\n\
        client-transport-security:\t\n  client-cert-auth:\tfalse\n";
    let file = cluster.write_file("etcd.yaml", cluster.expand(1, text));
    let mut command = Command::new(PROGRAM);
    command
        .arg("--config-file")
        .arg(file)
        .env_remove("RUST_LOG");
    cluster.launch(1, &mut command).wait_for_log("is ready");
    assert_eq!(cluster.list(1).await.members[0].name, "n1:tabbed");
}

#[tokio::test]
async fn member_listed_by_name_and_advertised_by_address_starts() {
    let mut cluster = alone(
        "--initial-cluster=n1=http://localhost:{peer} \
         --initial-advertise-peer-urls=http://127.0.0.1:{peer}",
    );
    let listed = cluster.expand(1, "http://localhost:{peer}");
    for _ in 0..2 {
        cluster.spawn_until_logged(1, "new", "is ready");
        assert_eq!(cluster.list(1).await.members[0].peer_urls, [&*listed]);
        cluster.kill(1);
    }
}

#[tokio::test]
async fn member_added_by_name_and_advertised_by_address_joins() {
    let mut cluster = alone("");
    cluster.start_member(1, "new").await;
    let listed = cluster.expand(2, "http://localhost:{peer}");
    let add = MemberAddRequest {
        peer_urls: vec![listed.clone()],
        is_learner: false,
    };
    let added = cluster.call::<_, MemberAddResponse>(1, "Cluster/MemberAdd", add);
    added.await.unwrap();
    let flag = format!("--initial-cluster=n1={},n2={listed}", cluster.peer_url(1));
    cluster.flags = vec![flag.leak()];
    cluster.spawn_until_logged(2, "existing", "is ready");
    cluster.wait_for_voters(1, 2).await;
}

#[tokio::test]
async fn member_listed_by_name_of_another_address_is_refused() {
    let mut cluster = alone(
        "--initial-cluster=n1=http://localhost:{peer} \
         --initial-advertise-peer-urls=http://127.0.0.2:{peer}",
    );
    let refusal = cluster.restore(1, Path::new("backup.db")).unwrap_err();
    assert!(refusal.contains("write the same URLs"), "{refusal}");
    cluster.spawn_until_logged(1, "new", "write the same URLs");
    assert_eq!(cluster.exit_code(1).await, Some(1));
}
