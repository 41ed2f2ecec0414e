//! Sends HTTP requests to three member processes, while a member is killed and then all are
//! restarted.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::net::TcpStream;
use std::process::Command;

use quorate_tests::http;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use serde_json::{Value, json};

fn start_all(cluster: &mut ProcessCluster) {
    let serve = format!(
        "serve --id {{id}} --data {{data}} --gateway-listen {{host}}:{{http}} --client-listen {{host}}:{{client}} --peer {}",
        cluster.address_list(1..=3, "peer")
    );
    for id in 1..=3 {
        let mut command = cluster.command_for(id, env!("CARGO_BIN_EXE_http-service"), &serve);
        cluster.launch(id, &mut command);
    }
}

/// A client of the member at an address.
struct Client(String);

impl Client {
    /// Sends a request. Retries until the member listens, and on status 503, which means that the
    /// request was not applied.
    fn send(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        eventually_blocking("the member to listen", || TcpStream::connect(&self.0));
        let request = format!("{method} {path}");
        eventually_blocking(&request, || {
            let response = http::send(
                &self.0,
                &request,
                "Content-Type: application/json\r\n",
                body,
            )
            .unwrap();
            let (status, body) = http::status_and_body(&response);
            let body: Value = serde_json::from_str(body).expect("JSON");
            if status == 503 {
                Err(body)
            } else {
                Ok((status, body))
            }
        })
    }

    fn put(&self, value: &str, version: u64) -> (u16, Value) {
        self.send(
            "PUT",
            "/settings/theme",
            &json!({ "value": value, "version": version }).to_string(),
        )
    }

    fn get(&self, name: &str) -> (u16, Value) {
        self.send("GET", &format!("/settings/{name}"), "")
    }
}

fn setting(value: &str, version: u64) -> Value {
    json!({ "value": value, "version": version })
}

#[test]
fn settings_survive_kill_and_full_restart() {
    let mut cluster = ProcessCluster::default();
    start_all(&mut cluster);
    let [one, two, three] = [1, 2, 3].map(|id| Client(cluster.address(id, "http")));
    assert_eq!(one.put("dark", 0), (200, setting("dark", 1)));
    assert_eq!(two.get("theme"), (200, setting("dark", 1)));
    assert_eq!(
        two.put("light", 0),
        (409, setting("dark", 1)),
        "a write with a stale version is rejected"
    );
    assert_eq!(three.get("font"), (404, setting("", 0)));
    let (status, problem) = three.send("PUT", "/settings/theme", "dark");
    assert!(
        status == 400 && problem["error"].is_string(),
        "{status} {problem}"
    );
    assert_eq!(three.send("GET", "/health", "").0, 200);

    cluster.kill(1);
    let mut response = two.put("light", 1);
    while response.0 == 504 {
        // The write may have been applied. In that case the retry is rejected, and its response
        // contains the written setting.
        response = two.put("light", 1);
    }
    assert_eq!(response.1, setting("light", 2));
    assert_eq!(three.get("theme"), (200, setting("light", 2)));

    cluster.terminate(2);
    cluster.terminate(3);
    start_all(&mut cluster);
    for member in [one, two, three] {
        assert_eq!(member.get("theme"), (200, setting("light", 2)));
    }
}

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(env!("CARGO_BIN_EXE_http-service"))
        .arg("--version")
        .output()
        .unwrap();
    assert!(printed.status.success());
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        concat!("http-service ", env!("CARGO_PKG_VERSION"), "\n")
    );
}
