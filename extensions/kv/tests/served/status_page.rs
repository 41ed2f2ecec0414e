//! `--http`: the status page of real members.

use std::io::{Read, Write};
use std::net::TcpStream;

use tempfile::NamedTempFile;
use tests::ports::free_ports;

use crate::console::wait_for_log_line;
use crate::processes::{Cluster, MEMBERS, TIMEOUT, output_of, wait_for};
use crate::selected;

/// Returns a member's HTTP response to a GET of `path`, or `None` if the request fails.
fn get(cluster: &Cluster, id: u64, path: &str) -> Option<String> {
    get_with(cluster, id, path, "")
}

fn get_with(cluster: &Cluster, id: u64, path: &str, header: &str) -> Option<String> {
    get_at(cluster.session_port(id), path, header)
}

/// Returns the HTTP response to a GET of `path` on `port`, or `None` if the request fails.
pub(crate) fn get_at(port: u16, path: &str, header: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n").as_bytes()).ok()?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).ok()?;
    Some(reply)
}

#[test]
fn status_page_with_killed_members_reports_them() {
    let mut cluster = Cluster::start_with(&["--http", "{sessions}"]);
    for id in MEMBERS {
        for (path, part) in [
            ("/", "<!doctype html>"),
            ("/health", "\nok"),
            ("/metrics", "\nquorate_commit_index{cluster=\"kv\""),
        ] {
            let reply = get(&cluster, id, path).expect("a response arrives");
            assert!(reply.starts_with("HTTP/1.1 200 ") && reply.contains(part), "{path}: {reply}");
        }
        wait_for("readiness", || get(&cluster, id, "/ready").filter(|reply| reply.contains(" 200 ")));
        wait_for("health", || {
            get(&cluster, id, "/status.json").filter(|it| it.contains("\"state\":\"healthy\""))
        });
    }
    let observer = cluster.leader();
    let killed = MEMBERS.into_iter().find(|id| *id != observer).expect("the cluster has 3 members");
    cluster.kill(killed);
    let reports_killed_member = |status: &String| {
        let has_remedy = !selected::capabilities().leader || status.contains(&format!(" remove {killed}\""));
        status.contains("\"state\":\"degraded\"")
            && status.contains("\"connection\":\"closed\"")
            && has_remedy
    };
    wait_for("the page to name the missing member", || {
        get(&cluster, observer, "/status.json").filter(reports_killed_member)
    });

    let last =
        MEMBERS.into_iter().find(|id| ![observer, killed].contains(id)).expect("the cluster has 3 members");
    cluster.kill(last);
    let reason = if selected::capabilities().leader { "majority" } else { "" };
    let is_unready = |reply: &String| reply.contains(" 503 ") && reply.contains(reason);
    wait_for("a member alone to be unready", || get(&cluster, observer, "/ready").filter(is_unready));
    assert!(
        get(&cluster, observer, "/health").expect("a response arrives").contains(" 200 "),
        "the member stays healthy"
    );
}

#[test]
fn status_page_with_client_password_requires_it() {
    let options = ["--requirepass", "sesame", "--adminpass", "open", "--http", "{sessions}"];
    let cluster = Cluster::unstarted(&options);
    let visit = || {
        assert!(get(&cluster, 1, "/health").expect("a response arrives").ends_with("\r\n\r\nok\n"));
        for (password, code) in [("", " 401 "), ("guess", " 401 "), ("sesame", " 200 "), ("open", " 200 ")] {
            let header = format!("Authorization: Bearer {password}\r\n");
            let reply = get_with(&cluster, 1, "/metrics", &header).expect("a response arrives");
            assert!(reply.contains(code), "{password}: {reply}");
        }
    };
    wait_for_log_line(&cluster, &mut cluster.command(1), "gave a wrong password", visit);
}

#[test]
fn open_status_page_causes_warning_or_prevents_start() {
    let cluster = Cluster::unstarted(&[]);
    let [port, clients] = free_ports();
    let open = ["--http", &format!("0.0.0.0:{port}")];
    let line = wait_for_log_line(&cluster, cluster.command(1).args(open), "can read it", || ());
    assert!(line.contains("the status page at") && line.contains("set --requirepass-file"), "{line}");

    let mut secret = NamedTempFile::new().expect("a file for the test");
    secret.write_all(b"0123456789abcdef").expect("the file is writable");
    let mut command = cluster.command(1);
    command.args(open).args(["--client-listen", &format!("127.0.0.1:{clients}")]);
    command.arg("--client-secret-file").arg(secret.path());
    let refused = output_of(&mut command).expect_err("the member fails to start");
    assert!(refused.contains(&format!("0.0.0.0:{port} would be open")), "{refused}");
}
