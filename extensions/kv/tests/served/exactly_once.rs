//! `kv client`, as a separate process, while members fail. The fault test runs for 60 seconds, or for `QUORATE_CLIENT_SECONDS`:
//!
//! `QUORATE_CLIENT_SECONDS=600 cargo test --release -p quorate-kv --test served counters_count -- --nocapture`

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::{Duration, Instant};

use testkit::Random;

use crate::processes::{Cluster, MEMBERS, assert_refused, output_of, wait_for};
use tests::engines::Needs;
use tests::selected;

pub(crate) const SESSIONS: [&str; 2] = ["--client-listen", "{sessions}"];
/// Number of concurrent clients. Each client has its own counter.
const CLIENTS: usize = 3;
/// Minimum number of commands that each client completes between 2 faults.
const COMMANDS_BETWEEN: u64 = 10;

/// Runs `kv client` with a single command. Returns its output or its error.
pub(crate) fn client(cluster: &Cluster, words: &[&str]) -> Result<String, String> {
    output_of(cluster.session_client().args(words))
}

/// Increments `counter` through the client's standard input until `stop` is set, and asserts that each increment is applied exactly once.
/// Returns the number of increments.
fn increment(mut client: Command, counter: &str, stop: &AtomicBool, acknowledged: &AtomicU64) -> u64 {
    client.args(["--deadline", "120"]);
    let mut process = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("kv starts");
    let mut commands = process.stdin.take().expect("stdin is piped");
    let mut replies = BufReader::new(process.stdout.take().expect("stdout is piped"));
    let mut increments = 0;
    while !stop.load(Ordering::Relaxed) {
        writeln!(commands, "INCR {counter}").expect("the client accepts a command");
        let mut reply = String::new();
        replies.read_line(&mut reply).expect("a response arrives");
        increments += 1;
        assert_eq!(reply.trim_end(), increments.to_string(), "an increment was lost, or made twice");
        acknowledged.store(increments, Ordering::Relaxed);
    }
    drop(commands);
    assert!(process.wait().expect("the process exits").success());
    increments
}

/// A fault that the test injects into a member.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// A partition from the other members, but not from clients.
    Partition,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// A leadership transfer.
    TransferLeadership,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Partition, Fault::Pause, Fault::TransferLeadership];

fn inject(cluster: &mut Cluster, fault: Fault, random: &mut Random) {
    let leader = cluster.leader();
    let victim = if random.below(2) == 0 { leader } else { 1 + random.below(3) };
    let time = Duration::from_millis(100 + random.below(4000));
    match fault {
        Fault::Kill => {
            cluster.kill(victim);
            sleep(time);
            cluster.start_member(victim);
        }
        Fault::Partition => cluster.partition(victim, time),
        Fault::Pause => {
            cluster.signal(victim, "-STOP");
            sleep(time);
            cluster.signal(victim, "-CONT");
        }
        // Retries, because a member that was down may have to catch up first.
        Fault::TransferLeadership => {
            wait_for("a leadership transfer", || cluster.admin(victim, &["transfer"]).ok().map(drop));
        }
    }
}

#[test]
fn counters_count_exactly_once_under_faults() {
    let seconds = std::env::var("QUORATE_CLIENT_SECONDS").map_or(60, |text| text.parse().expect("a number"));
    let seed = u64::from(std::process::id());
    let mut random = Random::new(seed);
    let transfers = "exactly_once::counters_count_exactly_once_under_faults, leadership transfers";
    let can_transfer = selected::can_take(transfers, Needs::LeadershipTransfer);
    let faults = &FAULTS[..if can_transfer { 4 } else { 3 }];
    let mut cluster = Cluster::start_with_proxies(&SESSIONS);
    let (stop, acknowledged) = (AtomicBool::new(false), [const { AtomicU64::new(0) }; CLIENTS]);
    let (end, mut injected) = (Instant::now() + Duration::from_secs(seconds), 0);
    let increments: Vec<u64> = scope(|threads| {
        let count = |id: usize| {
            let (client, stop, acknowledged) = (cluster.session_client(), &stop, &acknowledged[id]);
            threads.spawn(move || increment(client, &format!("counter-{id}"), stop, acknowledged))
        };
        let clients: Vec<_> = (0..CLIENTS).map(count).collect();
        let wait_for_all_clients = || {
            let before = acknowledged.each_ref().map(|count| count.load(Ordering::Relaxed));
            wait_for("every client to make progress", || {
                let has_progressed =
                    |id: usize| acknowledged[id].load(Ordering::Relaxed) >= before[id] + COMMANDS_BETWEEN;
                let is_over = clients.iter().any(ScopedJoinHandle::is_finished);
                (is_over || (0..CLIENTS).all(has_progressed)).then_some(())
            });
        };
        while Instant::now() < end || injected < faults.len() {
            wait_for_all_clients();
            // Each fault once, and then random faults.
            let fault = faults
                .get(injected)
                .copied()
                .unwrap_or_else(|| faults[random.below(faults.len() as u64) as usize]);
            inject(&mut cluster, fault, &mut random);
            injected += 1;
        }
        wait_for_all_clients();
        stop.store(true, Ordering::Relaxed);
        clients.into_iter().map(|client| client.join().expect("every reply is the next number")).collect()
    });
    println!("{increments:?} increments through {injected} faults, seed {seed}");
    for (id, increments) in increments.into_iter().enumerate() {
        let counter = format!("counter-{id}");
        for member in MEMBERS {
            assert_eq!(cluster.query::<u64>(member, &["GET", &counter]), Ok(increments));
        }
        assert_eq!(client(&cluster, &["GET", &counter]), Ok(increments.to_string()));
    }
}

#[test]
fn client_single_command_prints_reply_or_error() {
    let cluster = Cluster::start_with(&SESSIONS);
    let query = |words: &[&str]| client(&cluster, words);
    assert_eq!(query(&["SET", "greeting", "hello there"]), Ok("OK".to_owned()));
    assert_eq!(query(&["GET", "greeting"]), Ok("hello there".to_owned()));
    assert_eq!(query(&["GET", "nothing"]), Ok("(nil)".to_owned()));
    assert_eq!(query(&["INCRBY", "n", "-3"]), Ok("-3".to_owned()));
    assert_eq!(query(&["MGET", "n", "nothing"]), Ok("-3\n(nil)".to_owned()));
    // A key that has expired only by the wall clock is read through the log.
    assert_eq!(query(&["SET", "short", "v", "PX", "1"]), Ok("OK".to_owned()));
    sleep(Duration::from_millis(50));
    assert_eq!(query(&["GET", "short"]), Ok("(nil)".to_owned()));

    let error_of = |words: &[&str]| query(words).expect_err("the input is rejected");
    assert!(error_of(&["INCR", "greeting"]).contains("ERR value is not an integer"));
    assert!(error_of(&["DANCE"]).contains("unknown command 'DANCE'"));
    assert!(error_of(&["ADMIN", "MEMBERS"]).contains("use redis-cli, or `kv admin`"));
    let other_cluster = ["--cluster", "other", "--deadline", "1", "GET", "n"];
    assert_refused(cluster.session_client().args(other_cluster), "belongs to the cluster kv");
    let without_servers = crate::processes::kv().args(["client", "GET", "n"]).output().expect("kv starts");
    assert!(String::from_utf8_lossy(&without_servers.stderr).contains("--servers"));
}

#[test]
fn client_stdin_executes_lines_and_transaction_in_order() {
    let cluster = Cluster::start_with(&SESSIONS);
    let mut process = cluster
        .session_client()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kv starts");
    let script = "SET k \"a b\"\n\nAPPEND k !\nGET k\nMULTI\nINCR n\nGET k\nEXEC\nWATCH k\nGET n\n";
    process.stdin.take().expect("stdin is piped").write_all(script.as_bytes()).expect("the I/O succeeds");
    let exit = process.wait_with_output().expect("the process exits");
    let output = String::from_utf8_lossy(&exit.stdout).into_owned();
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[..6], ["OK", "4", "a b!", "OK", "QUEUED", "QUEUED"], "{output}");
    assert_eq!(lines[6..8], ["1", "a b!"], "{output}");
    assert!(lines[8].starts_with("(error) ERR WATCH belongs to a connection"), "{output}");
    assert_eq!(lines[9..], ["1"], "{output}");
    let summary = String::from_utf8_lossy(&exit.stderr).into_owned();
    assert!(!exit.status.success() && summary.contains("1 of 9 commands ended with an error"), "{summary}");
}

/// The cluster is idle, so the key has expired by the wall clock, but not by log time.
#[test]
fn keys_with_undecided_expiry_omits_expired_key() {
    let cluster = Cluster::start_with(&SESSIONS);
    for words in [&["SET", "stays", "v"][..], &["SET", "expires", "v", "PX", "1"]] {
        assert_eq!(client(&cluster, words).as_deref().map(str::trim), Ok("OK"));
    }
    wait_for("the key to expire", || {
        (client(&cluster, &["KEYS", "*"]).ok()?.trim() == "stays").then_some(())
    });
}
