//! The warnings that a member prints, and a member whose output is full or closed.

use std::fs::File;
use std::io::{ErrorKind, Write, pipe};
use std::net::{Shutdown, TcpStream};
use std::process::{Command, Stdio};
use std::thread;

use quorate_tests::process::Process;
use quorate_tests::wait::eventually_blocking;

use crate::processes::KvCluster;

#[test]
fn member_with_full_or_closed_output_keeps_serving() {
    let full = || {
        Stdio::from(
            File::options()
                .write(true)
                .open("/dev/full")
                .expect("/dev/full exists"),
        )
    };
    let closed_pipe = || Stdio::from(pipe().expect("the system has pipes").1);
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    for [output, errors] in [[full(), full()], [closed_pipe(), closed_pipe()]] {
        // The member logs its start, and a warning about this limit.
        let mut command = cluster.command(3);
        command
            .args(["--value-bytes-max", "60MB"])
            .stdout(output)
            .stderr(errors);
        let process = Process::spawn(&mut command).unwrap();
        eventually_blocking("the member to serve writes", || {
            cluster.query::<String>(3, &["SET", "k", "v"])
        });
        assert!(process.exit_status().is_none(), "the member keeps running");
    }
}

/// Starts member 1 alone with `command`, and calls `meanwhile` once it serves clients. Returns the
/// first line of its standard error that contains `words`.
pub(crate) fn wait_for_log_line(
    cluster: &KvCluster,
    command: &mut Command,
    words: &str,
    meanwhile: impl FnOnce(),
) -> String {
    let process = cluster.start_substitute(1, command);
    meanwhile();
    process.wait_for_log(words)
}

#[test]
fn lowered_limit_is_logged_at_startup() {
    let cluster = KvCluster::unstarted(&["--value-bytes-max", "60MB", "--connections-max", "500"]);
    let line = wait_for_log_line(
        &cluster,
        &mut cluster.command(1),
        "--value-bytes-max is",
        || (),
    );
    assert!(line.contains("raise --request-bytes-max"), "{line}");
    let member = cluster.command(1);
    let mut few_files = Command::new("sh");
    few_files
        .args(["-c", "ulimit -n 1024 && exec \"$0\" \"$@\""])
        .arg(member.get_program());
    let line = wait_for_log_line(
        &cluster,
        few_files.args(member.get_args()),
        "--connections-max is",
        || (),
    );
    assert!(
        line.contains("is 256 and not 500") && line.contains("ulimit -n"),
        "{line}"
    );
}

#[test]
fn library_warnings_are_printed() {
    let cluster = KvCluster::unstarted(&[]);
    let connect_to_peer_port = || {
        // Not a valid handshake.
        let mut stream =
            TcpStream::connect(cluster.address(1, "peer")).expect("the peer port is open");
        stream.write_all(&[b'x'; 100]).expect("the I/O succeeds");
    };
    let line = wait_for_log_line(
        &cluster,
        &mut cluster.command(1),
        "refused a connection",
        connect_to_peer_port,
    );
    assert!(
        line.contains(" WARN ")
            && line.contains("refused a connection")
            && line.contains("127.0.0.1:"),
        "{line}"
    );
    let mut all = cluster.command(1);
    let line = wait_for_log_line(&cluster, all.env("RUST_LOG", "info"), " INFO ", || ());
    assert!(line.contains("node{id=1 cluster=kv}"), "{line}");
}

#[test]
fn invalid_log_filter_is_reported() {
    let cluster = KvCluster::unstarted(&[]);
    for filter in ["quorate=loud", "a=b=c"] {
        let reported = format!("RUST_LOG is {filter:?}");
        let line = wait_for_log_line(
            &cluster,
            cluster.command(1).env("RUST_LOG", filter),
            &reported,
            || (),
        );
        assert!(
            line.contains("write error, warn, info, debug or trace"),
            "{line}"
        );
    }
}

#[test]
#[ignore = "waits for a minute"]
fn stalled_client_is_disconnected_and_logged() {
    assert_stall_is_logged(&["--answers-bytes-max", "1MB"], usize::MAX);
}

/// The replies fit into the shared budget, so the OS closes the connection.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "waits for a minute"]
fn stalled_client_within_budget_is_logged() {
    assert_stall_is_logged(&[], 32);
}

/// Sends `requests` requests whose replies have 1 MiB, and reads nothing.
fn assert_stall_is_logged(options: &[&str], requests: usize) {
    let cluster = KvCluster::unstarted(options);
    let mut client = None;
    let flood = || {
        let stream = TcpStream::connect(cluster.address(1, "redis"))
            .expect("the member accepts connections");
        let mut flooding = stream.try_clone().expect("the socket can be cloned");
        let word = "x".repeat(1 << 20);
        let request = format!("*2\r\n$4\r\nECHO\r\n${}\r\n{word}\r\n", word.len());
        // Ends at the latest when the server disconnects the client.
        let flood = thread::spawn(move || {
            (0..requests).all(|_| flooding.write_all(request.as_bytes()).is_ok())
        });
        client = Some((stream, flood));
    };
    let line = wait_for_log_line(&cluster, &mut cluster.command(1), "was disconnected", flood);
    let (stream, flood) = client.expect("the client has connected");
    assert!(
        line.contains(
            &stream
                .local_addr()
                .expect("the socket has an address")
                .to_string()
        ),
        "{line}"
    );
    assert!(
        line.contains("it read no replies") && line.contains("--answers-bytes-max"),
        "{line}"
    );
    let ended = stream.shutdown(Shutdown::Both);
    assert!(ended.is_ok() || ended.is_err_and(|error| error.kind() == ErrorKind::NotConnected));
    flood.join().expect("the thread has finished");
}

/// A client's machine may disappear without closing the connection.
#[cfg(target_os = "linux")]
#[test]
fn idle_client_gets_keepalive_probes() {
    let mut cluster = KvCluster::unstarted(&[]);
    cluster.start_member(1);
    let client =
        TcpStream::connect(cluster.address(1, "redis")).expect("the member accepts connections");
    let [server, client] =
        [client.peer_addr(), client.local_addr()].map(|end| end.expect("the socket is connected"));
    eventually_blocking("its connection to be probed", || {
        quorate_tests::keepalive::is_probed(server, client)
    });
}
