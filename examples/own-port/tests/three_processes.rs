//! Runs 3 member processes with 1 port each and a client process, and kills the leader while the client adds.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tests::ports::free_ports;
use tests::process::Process;

/// Sends a request, and returns the response. Returns `None` if the member does not listen.
fn try_get(port: u16, path: &str) -> Option<String> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).ok()?;
    write!(socket, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    socket.read_to_string(&mut response).ok()?;
    Some(response)
}

/// Repeats a request until the body of its response is a number.
fn number_at(port: u16, path: &str) -> usize {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let response = try_get(port, path).unwrap_or_default();
        if let Some(number) = response.split_once("\r\n\r\n").and_then(|(_, body)| body.parse().ok()) {
            return number;
        }
        assert!(Instant::now() < deadline, "{path} at port {port}: {response}");
        sleep(Duration::from_millis(50));
    }
}

#[test]
fn client_on_http_port_adds_exactly_once_while_leader_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    fs::write(&secret, "a secret that all members share").unwrap();
    let ports: [u16; 3] = free_ports();
    let urls = ports.map(|port| format!("http://127.0.0.1:{port}")).join(",");
    let program = || {
        let mut program = Command::new(env!("CARGO_BIN_EXE_own-port"));
        program.args(["--members", &urls, "--secret"]).arg(&secret);
        program
    };
    let start = |id: usize| {
        let (listen, data) = (format!("127.0.0.1:{}", ports[id - 1]), directory.path().join(id.to_string()));
        Process::start(program().args(["serve", &id.to_string(), "--listen", &listen, "--data"]).arg(data))
    };
    let mut members = [1, 2, 3].map(start);
    let mut client =
        Process(program().arg("add").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut input = client.0.stdin.take().unwrap();
    let mut counts = BufReader::new(client.0.stdout.take().unwrap()).lines();
    let mut count = 0;
    let mut expect_counts = |lines: usize| {
        for _ in 0..lines {
            count += 1;
            assert_eq!(counts.next().expect("the client runs").unwrap(), count.to_string());
        }
        count
    };

    // The second round needs the member that the first round has restarted.
    for _ in 0..2 {
        input.write_all(b"1\n").unwrap();
        expect_counts(1);
        let leader = number_at(ports[0], "/leader");
        input.write_all("1\n".repeat(200).as_bytes()).unwrap();
        expect_counts(10);
        members[leader - 1].0.kill().unwrap();
        members[leader - 1].0.wait().unwrap();
        let total = expect_counts(190);
        members[leader - 1] = start(leader);
        assert_eq!(ports.map(|port| number_at(port, "/count")), [total; 3]);
    }
    drop(input);
    assert!(client.0.wait().unwrap().success());
    assert!(try_get(ports[0], "/quorate/members").unwrap().starts_with("HTTP/1.1 426"));
    for member in members {
        assert!(member.end_by("-TERM"), "upgraded connections must not block the shutdown");
    }
}
