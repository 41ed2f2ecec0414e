//! `kv client`, as a separate process. `tests/nemesis` runs it while members fail.

use std::thread::sleep;
use std::time::Duration;

use quorate_tests::process::{output_of, run_with_input};
use quorate_tests::wait::eventually_blocking;

use crate::processes::{KvCluster, assert_refused};

pub(crate) const SESSIONS: [&str; 2] = ["--client-listen", "{host}:{client}"];

/// Runs `kv client` with a single command. Returns its output or its error.
pub(crate) fn client(cluster: &KvCluster, words: &[&str]) -> Result<String, String> {
    output_of(cluster.session_client().args(words))
}

#[test]
fn client_single_command_prints_reply_or_error() {
    let cluster = KvCluster::start_with(&SESSIONS);
    let query = |words: &[&str]| client(&cluster, words);
    assert_eq!(
        query(&["SET", "greeting", "hello there"]),
        Ok("OK".to_owned())
    );
    assert_eq!(query(&["GET", "greeting"]), Ok("hello there".to_owned()));
    assert_eq!(query(&["GET", "nothing"]), Ok("(nil)".to_owned()));
    assert_eq!(query(&["INCRBY", "n", "-3"]), Ok("-3".to_owned()));
    assert_eq!(query(&["MGET", "n", "nothing"]), Ok("-3\n(nil)".to_owned()));
    // A key that has expired only by the wall clock is read through the log.
    assert_eq!(
        query(&["SET", "short", "v", "PX", "1"]),
        Ok("OK".to_owned())
    );
    sleep(Duration::from_millis(50));
    assert_eq!(query(&["GET", "short"]), Ok("(nil)".to_owned()));

    let error_of = |words: &[&str]| query(words).expect_err("the input is rejected");
    assert!(error_of(&["INCR", "greeting"]).contains("ERR value is not an integer"));
    assert!(error_of(&["DANCE"]).contains("unknown command 'DANCE'"));
    assert!(error_of(&["ADMIN", "MEMBERS"]).contains("use redis-cli"));
    let other_cluster = ["--cluster", "other", "--deadline", "1", "GET", "n"];
    assert_refused(
        cluster.session_client().args(other_cluster),
        "belongs to the cluster kv",
    );
    let without_servers = crate::processes::kv()
        .args(["client", "GET", "n"])
        .output()
        .expect("kv starts");
    assert!(String::from_utf8_lossy(&without_servers.stderr).contains("--servers"));
}

#[test]
fn client_stdin_executes_lines_and_transaction_in_order() {
    let cluster = KvCluster::start_with(&SESSIONS);
    let script = "SET k \"a b\"\n\nAPPEND k !\nGET k\nMULTI\nINCR n\nGET k\nEXEC\nWATCH k\nGET n\n";
    let exit = run_with_input(&mut cluster.session_client(), script);
    let output = String::from_utf8_lossy(&exit.stdout).into_owned();
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(
        lines[..6],
        ["OK", "4", "a b!", "OK", "QUEUED", "QUEUED"],
        "{output}"
    );
    assert_eq!(lines[6..8], ["1", "a b!"], "{output}");
    assert!(
        lines[8].starts_with("(error) ERR WATCH belongs to a connection"),
        "{output}"
    );
    assert_eq!(lines[9..], ["1"], "{output}");
    let summary = String::from_utf8_lossy(&exit.stderr).into_owned();
    assert!(
        !exit.status.success() && summary.contains("1 of 9 commands ended with an error"),
        "{summary}"
    );
}

/// The cluster is idle, so the key has expired by the wall clock, but not by log time.
#[test]
fn keys_with_undecided_expiry_omits_expired_key() {
    let cluster = KvCluster::start_with(&SESSIONS);
    for words in [
        &["SET", "stays", "v"][..],
        &["SET", "expires", "v", "PX", "1"],
    ] {
        assert_eq!(client(&cluster, words).as_deref().map(str::trim), Ok("OK"));
    }
    eventually_blocking("the key to expire", || {
        (client(&cluster, &["KEYS", "*"]).ok()?.trim() == "stays").then_some(())
    });
}
