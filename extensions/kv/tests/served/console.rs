//! What a member says to its operator, and that it serves on if that finds no room, or no reader.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write, pipe};
use std::net::{Shutdown, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;

use tests::process::Process;

use crate::processes::{Cluster, PATIENCE, wait_for};

#[test]
fn a_member_whose_output_nobody_reads_serves() {
    let full = || Stdio::from(File::options().write(true).open("/dev/full").expect("it is always full"));
    let gone = || Stdio::from(pipe().expect("the system has pipes").1);
    let mut cluster = Cluster::start();
    cluster.kill(3);
    for [output, errors] in [[full(), full()], [gone(), gone()]] {
        // It has something to say on both: that it serves, and that this limit was lowered.
        let mut command = cluster.command(3);
        let mut process =
            Process::start(command.args(["--value-bytes-max", "60MB"]).stdout(output).stderr(errors));
        wait_for("the member to serve writes", || cluster.ask::<String>(3, &["SET", "k", "v"]).ok());
        assert!(process.0.try_wait().expect("it is ours").is_none(), "it runs on");
    }
}

/// Starts a member that needs no others for what it is asked, and calls `meanwhile` once it serves. Returns its first line on
/// standard error that has these words.
pub(crate) fn told(
    cluster: &Cluster,
    command: &mut Command,
    words: &str,
    meanwhile: impl FnOnce(),
) -> String {
    let mut process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::piped()));
    let errors = BufReader::new(process.0.stderr.take().expect("its errors are piped"));
    let (tell, telling) = mpsc::channel();
    thread::spawn(move || errors.lines().map_while(Result::ok).for_each(|line| drop(tell.send(line))));
    wait_for("the member to serve", || cluster.ask::<String>(1, &["PING"]).ok());
    meanwhile();
    loop {
        match telling.recv_timeout(PATIENCE * 3) {
            Ok(line) if line.contains(words) => return line,
            Ok(_) => {}
            Err(end) => panic!("it never says {words:?}: {end}"),
        }
    }
}

#[test]
fn a_lowered_limit_is_reported_at_the_start() {
    let cluster = Cluster::assembled(&["--value-bytes-max", "60MB", "--connections-max", "500"]);
    let line = told(&cluster, &mut cluster.command(1), "--value-bytes-max is", || ());
    assert!(line.contains("raise --request-bytes-max"), "{line}");
    let member = cluster.command(1);
    let mut few_files = Command::new("sh");
    few_files.args(["-c", "ulimit -n 1024 && exec \"$0\" \"$@\""]).arg(member.get_program());
    let line = told(&cluster, few_files.args(member.get_args()), "--connections-max is", || ());
    assert!(line.contains("is 256 and not 500") && line.contains("ulimit -n"), "{line}");
}

#[test]
fn what_the_libraries_warn_of_reaches_the_operator() {
    let cluster = Cluster::assembled(&[]);
    let call = || {
        // No member's greeting.
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.peer_port(1))).expect("it listens");
        stream.write_all(&[b'x'; 100]).expect("it reads");
    };
    let line = told(&cluster, &mut cluster.command(1), "refused a connection", call);
    assert!(line.starts_with("kv: node 1: refused a connection address=127.0.0.1:"), "{line}");
    let mut all = cluster.command(1);
    let line = told(&cluster, all.env("RUST_LOG", "info"), " INFO ", || ());
    assert!(line.contains("node{id=1 cluster=kv}"), "{line}");
    told(&cluster, cluster.command(1).env("RUST_LOG", "quorate=loud"), "RUST_LOG is \"quorate=loud\"", || ());
}

/// It sends on and on, and reads nothing.
#[test]
#[ignore = "waits for a minute"]
fn a_client_that_reads_no_answers_is_logged() {
    let cluster = Cluster::assembled(&["--answers-bytes-max", "1MB"]);
    let mut client = None;
    let flood = || {
        let stream = TcpStream::connect(("127.0.0.1", cluster.client_port(1))).expect("it serves");
        let mut flooding = stream.try_clone().expect("a socket has another handle");
        let word = "x".repeat(1 << 20);
        let request = format!("*2\r\n$4\r\nECHO\r\n${}\r\n{word}\r\n", word.len());
        // Until it is disconnected.
        let flood = thread::spawn(move || while flooding.write_all(request.as_bytes()).is_ok() {});
        client = Some((stream, flood));
    };
    let line = told(&cluster, &mut cluster.command(1), "was disconnected", flood);
    let (stream, flood) = client.expect("it was connected");
    assert!(line.contains(&stream.local_addr().expect("it has one").to_string()), "{line}");
    assert!(line.contains("it left answers waiting") && line.contains("--answers-bytes-max"), "{line}");
    let ended = stream.shutdown(Shutdown::Both);
    assert!(ended.is_ok() || ended.is_err_and(|error| error.kind() == ErrorKind::NotConnected));
    flood.join().expect("it has ended");
}

/// Its machine may be gone, which closes no connection.
#[cfg(target_os = "linux")]
#[test]
fn a_quiet_client_is_looked_after() {
    let mut cluster = Cluster::assembled(&[]);
    cluster.start_member(1);
    let client = TcpStream::connect(("127.0.0.1", cluster.client_port(1))).expect("it serves");
    let [server, client] = [client.peer_addr(), client.local_addr()].map(|end| end.expect("it is connected"));
    wait_for("its connection to be probed", || tests::keepalive::is_probed(server, client).then_some(()));
}
