//! `--http`: the status page of real members.

use std::io::{Read, Write};
use std::net::TcpStream;

use tempfile::NamedTempFile;
use tests::ports::free_ports;
use tests::selected;

use crate::console::told;
use crate::processes::{Cluster, MEMBERS, PATIENCE, answer_of, wait_for};

/// What a member answers; `None` if it does not.
fn get(cluster: &Cluster, id: u64, path: &str) -> Option<String> {
    get_with(cluster, id, path, "")
}

fn get_with(cluster: &Cluster, id: u64, path: &str, header: &str) -> Option<String> {
    get_at(cluster.session_port(id), path, header)
}

/// What the status page at this port answers.
pub(crate) fn get_at(port: u16, path: &str, header: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}

#[test]
fn each_member_shows_its_status_and_the_missing_members() {
    let mut cluster = Cluster::start_with(&["--http", "{sessions}"]);
    for id in MEMBERS {
        for (path, part) in [
            ("/", "<!doctype html>"),
            ("/health", "\nok"),
            ("/metrics", "\nquorate_commit_index{cluster=\"kv\""),
        ] {
            let answer = get(&cluster, id, path).expect("it answers");
            assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains(part), "{path}: {answer}");
        }
        wait_for("readiness", || get(&cluster, id, "/ready").filter(|answer| answer.contains(" 200 ")));
        wait_for("health", || {
            get(&cluster, id, "/status.json").filter(|it| it.contains("\"state\":\"healthy\""))
        });
    }
    let asked = cluster.leader();
    let gone = MEMBERS.into_iter().find(|id| *id != asked).expect("there are three");
    cluster.kill(gone);
    let is_missed = |status: &String| {
        let mends = !selected::capabilities().leader || status.contains(&format!(" remove {gone}\""));
        status.contains("\"state\":\"degraded\"") && status.contains("\"connection\":\"closed\"") && mends
    };
    wait_for("the page to name the missing member", || {
        get(&cluster, asked, "/status.json").filter(is_missed)
    });

    let last = MEMBERS.into_iter().find(|id| ![asked, gone].contains(id)).expect("there are three");
    cluster.kill(last);
    let reason = if selected::capabilities().leader { "majority" } else { "" };
    let is_unready = |answer: &String| answer.contains(" 503 ") && answer.contains(reason);
    wait_for("a member alone to be unready", || get(&cluster, asked, "/ready").filter(is_unready));
    assert!(get(&cluster, asked, "/health").expect("it answers").contains(" 200 "), "it runs");
}

#[test]
fn its_readers_need_a_password_if_clients_do() {
    let options = ["--requirepass", "sesame", "--adminpass", "open", "--http", "{sessions}"];
    let cluster = Cluster::assembled(&options);
    let visit = || {
        assert!(get(&cluster, 1, "/health").expect("it answers").ends_with("\r\n\r\nok\n"));
        for (password, code) in [("", " 401 "), ("guess", " 401 "), ("sesame", " 200 "), ("open", " 200 ")] {
            let header = format!("Authorization: Bearer {password}\r\n");
            let answer = get_with(&cluster, 1, "/metrics", &header).expect("it answers");
            assert!(answer.contains(code), "{password}: {answer}");
        }
    };
    told(&cluster, &mut cluster.command(1), "gave a wrong password", visit);
}

#[test]
fn an_open_page_is_reported_and_refused_if_clients_need_a_secret() {
    let cluster = Cluster::assembled(&[]);
    let [port, clients] = free_ports();
    let open = ["--http", &format!("0.0.0.0:{port}")];
    let line = told(&cluster, cluster.command(1).args(open), "can read it", || ());
    assert!(
        line.starts_with("kv: node 1: the status page at") && line.ends_with("set --requirepass-file"),
        "{line}"
    );

    let mut secret = NamedTempFile::new().expect("a file for the test");
    secret.write_all(b"0123456789abcdef").expect("it can be written");
    let mut command = cluster.command(1);
    command.args(open).args(["--client-listen", &format!("127.0.0.1:{clients}")]);
    command.arg("--client-secret-file").arg(secret.path());
    let refused = answer_of(&mut command).expect_err("it does not start");
    assert!(refused.contains(&format!("0.0.0.0:{port} would be open")), "{refused}");
}
