//! `kv client`: commands in a session, from a process of its own, through everything that happens to the members. For a
//! minute; or for as long as `QUORATE_CLIENT_SECONDS` says:
//!
//! `QUORATE_CLIENT_SECONDS=600 cargo test --release -p quorate-kv --test served counters_count -- --nocapture`

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::{Duration, Instant};

use testkit::Random;

use crate::processes::{Cluster, MEMBERS, answer_of, assert_refused, wait_for};
use tests::engines::Needs;
use tests::selected;

pub(crate) const SESSIONS: [&str; 2] = ["--client-listen", "{sessions}"];
/// Clients that count at the same time, each on a counter of its own.
const CLIENTS: usize = 3;
/// Between two faults each client is answered at least so many commands.
const COMMANDS_BETWEEN: u64 = 10;

/// What a client that carries out one command says, or what is wrong.
pub(crate) fn client(cluster: &Cluster, words: &[&str]) -> Result<String, String> {
    answer_of(cluster.session_client().args(words))
}

/// Increments a counter until the test stops it, line by line, and checks that each increment counts once. Returns how many.
fn increment(mut client: Command, counter: &str, stop: &AtomicBool, answered: &AtomicU64) -> u64 {
    client.args(["--deadline", "120"]);
    let mut process = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("kv starts");
    let mut commands = process.stdin.take().expect("its input is piped");
    let mut answers = BufReader::new(process.stdout.take().expect("its output is piped"));
    let mut told = 0;
    while !stop.load(Ordering::Relaxed) {
        writeln!(commands, "INCR {counter}").expect("it takes a command");
        let mut answer = String::new();
        answers.read_line(&mut answer).expect("it answers");
        told += 1;
        assert_eq!(answer.trim_end(), told.to_string(), "an increment was lost, or made twice");
        answered.store(told, Ordering::Relaxed);
    }
    drop(commands);
    assert!(process.wait().expect("it ends").success());
    told
}

/// What happens to members while clients count.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// It is cut off from the other members, but not from its clients.
    CutOff,
    /// It is paused for a while, and continues as if no time had passed.
    Pause,
    /// Another leads.
    HandOver,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::CutOff, Fault::Pause, Fault::HandOver];

fn strike(cluster: &mut Cluster, fault: Fault, dice: &mut Random) {
    let leader = cluster.leader();
    let victim = if dice.below(2) == 0 { leader } else { 1 + dice.below(3) };
    let time = Duration::from_millis(100 + dice.below(4000));
    match fault {
        Fault::Kill => {
            cluster.kill(victim);
            sleep(time);
            cluster.start_member(victim);
        }
        Fault::CutOff => cluster.cut_off(victim, time),
        Fault::Pause => {
            cluster.signal(victim, "-STOP");
            sleep(time);
            cluster.signal(victim, "-CONT");
        }
        // One that was away may have to catch up first.
        Fault::HandOver => {
            wait_for("another to lead", || cluster.admin(victim, &["transfer"]).ok().map(drop));
        }
    }
}

#[test]
fn counters_count_exactly_once_through_kills_partitions_and_changes_of_leadership() {
    let seconds = std::env::var("QUORATE_CLIENT_SECONDS").map_or(60, |text| text.parse().expect("a number"));
    let seed = u64::from(std::process::id());
    let mut dice = Random::new(seed);
    let hand_overs = "exactly_once::counters_count_exactly_once_through_kills_partitions_and_changes_of_leadership, hand-overs";
    let hands_over = selected::can_take(hand_overs, Needs::LeadershipTransfer);
    let faults = &FAULTS[..if hands_over { 4 } else { 3 }];
    let mut cluster = Cluster::start_wired(&SESSIONS);
    let (stop, answered) = (AtomicBool::new(false), [const { AtomicU64::new(0) }; CLIENTS]);
    let (end, mut struck) = (Instant::now() + Duration::from_secs(seconds), 0);
    let told: Vec<u64> = scope(|threads| {
        let count = |id: usize| {
            let (client, stop, answered) = (cluster.session_client(), &stop, &answered[id]);
            threads.spawn(move || increment(client, &format!("counter-{id}"), stop, answered))
        };
        let clients: Vec<_> = (0..CLIENTS).map(count).collect();
        let all_go_on = || {
            let before = answered.each_ref().map(|count| count.load(Ordering::Relaxed));
            wait_for("every client to be answered", || {
                let goes_on =
                    |id: usize| answered[id].load(Ordering::Relaxed) >= before[id] + COMMANDS_BETWEEN;
                let is_over = clients.iter().any(ScopedJoinHandle::is_finished);
                (is_over || (0..CLIENTS).all(goes_on)).then_some(())
            });
        };
        while Instant::now() < end || struck < faults.len() {
            all_go_on();
            // Each of them once, and then any.
            let fault = faults
                .get(struck)
                .copied()
                .unwrap_or_else(|| faults[dice.below(faults.len() as u64) as usize]);
            strike(&mut cluster, fault, &mut dice);
            struck += 1;
        }
        all_go_on();
        stop.store(true, Ordering::Relaxed);
        clients.into_iter().map(|client| client.join().expect("every answer is the next number")).collect()
    });
    println!("{told:?} increments through {struck} faults, seed {seed}");
    for (id, told) in told.into_iter().enumerate() {
        let counter = format!("counter-{id}");
        for member in MEMBERS {
            assert_eq!(cluster.ask::<u64>(member, &["GET", &counter]), Ok(told));
        }
        assert_eq!(client(&cluster, &["GET", &counter]), Ok(told.to_string()));
    }
}

#[test]
fn a_client_says_what_is_answered_and_what_is_wrong() {
    let cluster = Cluster::start_with(&SESSIONS);
    let ask = |words: &[&str]| client(&cluster, words);
    assert_eq!(ask(&["SET", "greeting", "hello there"]), Ok("OK".to_owned()));
    assert_eq!(ask(&["GET", "greeting"]), Ok("hello there".to_owned()));
    assert_eq!(ask(&["GET", "nothing"]), Ok("(nil)".to_owned()));
    assert_eq!(ask(&["INCRBY", "n", "-3"]), Ok("-3".to_owned()));
    assert_eq!(ask(&["MGET", "n", "nothing"]), Ok("-3\n(nil)".to_owned()));
    // A key that may have ended is asked for through the log.
    assert_eq!(ask(&["SET", "short", "v", "PX", "1"]), Ok("OK".to_owned()));
    sleep(Duration::from_millis(50));
    assert_eq!(ask(&["GET", "short"]), Ok("(nil)".to_owned()));

    let wrong = |words: &[&str]| ask(words).expect_err("it is wrong");
    assert!(wrong(&["INCR", "greeting"]).contains("ERR value is not an integer"));
    assert!(wrong(&["DANCE"]).contains("unknown command 'DANCE'"));
    assert!(wrong(&["ADMIN", "MEMBERS"]).contains("use redis-cli, or `kv admin`"));
    let other_cluster = ["--cluster", "other", "--deadline", "1", "GET", "n"];
    assert_refused(cluster.session_client().args(other_cluster), "belongs to the cluster kv");
    let nobody = crate::processes::kv().args(["client", "GET", "n"]).output().expect("kv starts");
    assert!(String::from_utf8_lossy(&nobody.stderr).contains("--servers"));
}

#[test]
fn the_lines_of_a_client_are_carried_out_in_order_and_a_transaction_as_one() {
    let cluster = Cluster::start_with(&SESSIONS);
    let mut process = cluster
        .session_client()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kv starts");
    let script = "SET k \"a b\"\n\nAPPEND k !\nGET k\nMULTI\nINCR n\nGET k\nEXEC\nWATCH k\nGET n\n";
    process.stdin.take().expect("its input is piped").write_all(script.as_bytes()).expect("it reads");
    let output = process.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines[..6], ["OK", "4", "a b!", "OK", "QUEUED", "QUEUED"], "{said}");
    assert_eq!(lines[6..8], ["1", "a b!"], "{said}");
    assert!(lines[8].starts_with("(error) ERR WATCH belongs to a connection"), "{said}");
    assert_eq!(lines[9..], ["1"], "{said}");
    let summary = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && summary.contains("1 of 9 commands ended with an error"), "{summary}");
}
