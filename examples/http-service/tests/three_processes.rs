//! Sends HTTP requests to 3 member processes, while a member is killed and then all are restarted.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

struct Member {
    process: Child,
    http: String,
}

impl Member {
    fn start(id: usize, directory: &Path, peers: &[String], http: &[String]) -> Self {
        let http = http[id - 1].clone();
        let mut program = Command::new(env!("CARGO_BIN_EXE_http-service"));
        program.args([&id.to_string(), "--http", &http, "--peers", &peers.join(",")]);
        let process = program.arg("--data").arg(directory.join(id.to_string())).spawn().unwrap();
        Self { process, http }
    }

    /// Sends a request, and retries on status 503, which means that the request was not applied.
    fn send(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        for _ in 0..50 {
            match self.try_send(method, path, body) {
                Some((503, _)) | None => sleep(Duration::from_millis(200)),
                Some(response) => return response,
            }
        }
        panic!("{method} {path} got no response");
    }

    /// Sends a request once. Returns `None` if the member is not listening yet.
    fn try_send(&self, method: &str, path: &str, body: &str) -> Option<(u16, Value)> {
        let mut socket = TcpStream::connect(&self.http).ok()?;
        let length = body.len();
        write!(
            socket,
            "{method} {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}",
            self.http
        )
        .unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
        let status = head.split(' ').nth(1).expect("a status").parse().unwrap();
        Some((status, serde_json::from_str(body).expect("JSON")))
    }

    /// Stops the member with SIGTERM, and asserts that it exits successfully.
    fn stop(mut self) {
        let signalled = Command::new("kill").arg(self.process.id().to_string()).status().unwrap();
        assert!(
            signalled.success() && self.process.wait().unwrap().success(),
            "the member must exit successfully"
        );
    }

    fn put(&self, value: &str, version: u64) -> (u16, Value) {
        self.send("PUT", "/settings/theme", &json!({ "value": value, "version": version }).to_string())
    }

    fn get(&self, name: &str) -> (u16, Value) {
        self.send("GET", &format!("/settings/{name}"), "")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn setting(value: &str, version: u64) -> Value {
    json!({ "value": value, "version": version })
}

#[test]
fn settings_survive_kill_and_full_restart() {
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = ports.map(|port| port.local_addr().unwrap().to_string());
    let (peers, http) = addresses.split_at(3);
    let start = |id| Member::start(id, directory.path(), peers, http);

    let [one, two, three] = [1, 2, 3].map(start);
    assert_eq!(one.put("dark", 0), (200, setting("dark", 1)));
    assert_eq!(two.get("theme"), (200, setting("dark", 1)));
    assert_eq!(two.put("light", 0), (409, setting("dark", 1)), "a write with a stale version is rejected");
    assert_eq!(three.get("font"), (404, setting("", 0)));
    let (status, problem) = three.send("PUT", "/settings/theme", "dark");
    assert!(status == 400 && problem["error"].is_string(), "{status} {problem}");
    assert_eq!(three.send("GET", "/health", "").0, 200);

    drop(one);
    let mut response = two.put("light", 1);
    while response.0 == 504 {
        // The write may have been applied. In that case the retry is rejected, and its response contains the written setting.
        response = two.put("light", 1);
    }
    assert_eq!(response.1, setting("light", 2));
    assert_eq!(three.get("theme"), (200, setting("light", 2)));

    two.stop();
    three.stop();
    let members = [1, 2, 3].map(start);
    for member in &members {
        assert_eq!(member.get("theme"), (200, setting("light", 2)));
    }
}

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(env!("CARGO_BIN_EXE_http-service")).arg("--version").output().unwrap();
    assert!(printed.status.success());
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        concat!("http-service ", env!("CARGO_PKG_VERSION"), "\n")
    );
}
