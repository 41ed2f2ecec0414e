//! `--http`: the status page of real members.

use std::io::Write;

use quorate_tests::http;
use quorate_tests::ports::free_ports;
use quorate_tests::process::output_of;
use quorate_tests::wait::eventually_blocking;
use tempfile::NamedTempFile;

use crate::console::wait_for_log_line;
use crate::processes::{KvCluster, MEMBERS};
use crate::selected;

#[test]
fn status_page_with_killed_members_reports_them() {
    let mut cluster = KvCluster::start_with(&["--http", "{host}:{page}"]);
    for id in MEMBERS {
        for (path, part) in [
            ("/", "<!doctype html>"),
            ("/health", "\nok"),
            ("/metrics", "\nquorate_commit_index{cluster=\"kv\""),
        ] {
            let reply = cluster.page(id, path).expect("a response arrives");
            assert!(
                reply.starts_with("HTTP/1.1 200 ") && reply.contains(part),
                "{path}: {reply}"
            );
        }
        cluster.wait_for_page(id, "/ready", " 200 ");
        cluster.wait_for_page(id, "/status.json", "\"state\":\"healthy\"");
        for name in ["proposal", "read", "queue", "write", "apply"] {
            cluster.wait_for_page(
                id,
                "/status.json",
                &format!("\"name\":\"{name}\",\"count\":"),
            );
        }
    }
    let observer = cluster.leader();
    let killed = MEMBERS
        .into_iter()
        .find(|id| *id != observer)
        .expect("the cluster has three members");
    cluster.kill(killed);
    let reports_killed_member = |status: &String| {
        let has_remedy = status.contains(&format!(" --user admin ADMIN remove {killed}\""));
        status.contains("\"state\":\"degraded\"")
            && status.contains("\"connection\":\"closed\"")
            && has_remedy
    };
    eventually_blocking("the page to name the missing member", || {
        cluster
            .page(observer, "/status.json")
            .ok()
            .filter(reports_killed_member)
    });

    let last = MEMBERS
        .into_iter()
        .find(|id| ![observer, killed].contains(id))
        .expect("the cluster has three members");
    cluster.kill(last);
    let reason = if selected::capabilities().leader {
        "majority"
    } else {
        ""
    };
    let is_unready = |reply: &String| reply.contains(" 503 ") && reply.contains(reason);
    eventually_blocking("a member alone to be unready", || {
        cluster.page(observer, "/ready").ok().filter(is_unready)
    });
    assert!(
        cluster
            .page(observer, "/health")
            .expect("a response arrives")
            .contains(" 200 "),
        "the member stays healthy"
    );
}

#[test]
fn status_page_with_client_password_requires_it() {
    let options = ["--adminpass-file", "adminpass", "--http", "{host}:{page}"];
    let cluster = KvCluster::unstarted(&options).with_password("sesame");
    cluster.write_file("adminpass", "open");
    let visit = || {
        assert!(
            http::get(&cluster.address(1, "page"), "/health")
                .expect("a response arrives")
                .ends_with("\r\n\r\nok\n")
        );
        for (password, code) in [
            ("", " 401 "),
            ("guess", " 401 "),
            ("sesame", " 200 "),
            ("open", " 200 "),
        ] {
            let reply = http::get_with_token(&cluster.address(1, "page"), "/metrics", password)
                .expect("a response arrives");
            assert!(reply.contains(code), "{password}: {reply}");
        }
    };
    wait_for_log_line(
        &cluster,
        &mut cluster.command(1),
        "gave a wrong password",
        visit,
    );
}

#[test]
fn page_without_password_logs_limit_and_plaintext_password_fails() {
    let cluster = KvCluster::unstarted(&[]);
    let [port] = free_ports();
    let open = ["--http", &format!("0.0.0.0:{port}")];
    let line = wait_for_log_line(
        &cluster,
        cluster.command(1).args(open),
        "get only /health",
        || (),
    );
    assert!(
        line.contains("the status page at") && line.contains("to --http-password-file"),
        "{line}"
    );

    let mut password = NamedTempFile::new().expect("a file for the test");
    password
        .write_all(b"0123456789abcdef")
        .expect("the file is writable");
    let mut command = cluster.command(1);
    command
        .args(open)
        .arg("--http-password-file")
        .arg(password.path());
    let refused = output_of(&mut command).expect_err("the member fails to start");
    assert!(
        refused.contains(&format!("0.0.0.0:{port} without TLS")),
        "{refused}"
    );
}
