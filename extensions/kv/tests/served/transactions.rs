//! MULTI, EXEC, WATCH and SCAN: compared with redis-server, and spread over several members.

use std::collections::BTreeSet;
use std::thread::{scope, sleep};
use std::time::Duration;

use redis::Connection;

use crate::differential::{RawConnection, RedisServer, encode, words};
use crate::processes::{KvCluster, MEMBERS, command};
use crate::selected;

/// Each line has the number of a connection (1 or 2) and its command. A line with 0 is a sleep in
/// milliseconds, during which the key `lock` expires. The second `lock` has a long TTL, because
/// WATCH must come before its expiry even on a busy machine.
const SCRIPT: &str = "
1 EXEC
1 DISCARD
1 MULTI
1 MULTI
1 SET a 1
1 INCR a
1 GET a
1 PING
1 ECHO hello
2 GET a
1 EXEC
2 GET a
1 MULTI
1 SET a x
1 INCR a
1 APPEND a y
1 SET a 1 NX XX
1 EXEC
1 GET a
1 MULTI
1 SET b 1
1 NONSENSE
1 SET
1 SET b 2
1 EXEC
1 GET b
1 MULTI
1 SET b 1
1 DISCARD
1 EXEC
1 GET b
1 WATCH a
1 MULTI
1 SET a mine
1 EXEC
1 WATCH a missing
2 SET a theirs
1 MULTI
1 SET a mine
1 EXEC
1 GET a
1 WATCH missing
2 SET missing here
1 MULTI
1 GET missing
1 EXEC
1 WATCH a
2 SET a theirs
1 UNWATCH
1 MULTI
1 SET a mine
1 EXEC
1 WATCH a
2 DEL a
1 MULTI
1 SET a mine
1 EXEC
1 GET a
1 WATCH a
1 SET a own
1 MULTI
1 GET a
1 EXEC
1 WATCH a
2 SET a theirs
1 WATCH a
1 MULTI
1 GET a
1 EXEC
1 WATCH b
2 SET b other
1 MULTI
1 DISCARD
1 MULTI
1 GET b
1 EXEC
1 MULTI
1 WATCH a
1 UNWATCH
1 EXEC
1 MULTI
1 EXEC
1 MSET k1 a k2 b
1 MULTI
1 MGET k1 none k2
1 DEL k1 k2
1 EXISTS k1 k2
1 FLUSHALL
1 DBSIZE
1 EXEC
1 SET k v EX 100
1 MULTI
1 GETEX k PERSIST
1 TTL k
1 GETRANGE k 0 0
1 GETDEL k
1 GETDEL k
1 EXISTS k
1 EXEC
2 SET lock theirs PX 100
0 200
1 WATCH lock
1 MULTI
1 SET lock mine
1 EXEC
2 SET lock theirs PX 5000
1 WATCH lock
0 5100
1 MULTI
1 SET lock mine
1 EXEC
1 DEL lock
1 SCAN 0
1 SCAN x
1 SCAN 0 COUNT 0
1 SCAN 0 MATCH
1 SCAN 0 NONSENSE 1
1 SET one 1
1 SCAN 0
1 SCAN 0 COUNT 1000 MATCH o*
1 SCAN 0 COUNT 1000 MATCH x*
1 SCAN 0 TYPE list
1 SCAN 0 TYPE string
";

#[test]
fn transactions_and_scan_reply_as_in_redis() {
    let Some(redis_server) = RedisServer::start() else {
        return;
    };
    let cluster = KvCluster::start();
    let mut redis = [(); 2].map(|()| RawConnection::connect(redis_server.port));
    let mut ours = [1, 2].map(|id| RawConnection::connect(cluster.port(id, "redis")));
    for (number, line) in SCRIPT
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.is_empty())
    {
        let (connection_number, line) = line.split_once(' ').expect("a connection and its command");
        if connection_number == "0" {
            sleep(Duration::from_millis(line.parse().expect("milliseconds")));
            continue;
        }
        let connection_number = usize::from(connection_number == "2");
        let bytes = encode(&words(line));
        let ours = ours[connection_number].query(&bytes);
        let redis = redis[connection_number].query(&bytes);
        assert_eq!(ours, redis, "line {number}: {line}");
    }
    // In a pipeline, the commands behind WATCH must wait for it.
    let pipelined = [
        "SET a 1", "WATCH a", "GET a", "MULTI", "INCR a", "PING", "EXEC", "GET a",
    ];
    let bytes: Vec<u8> = pipelined
        .iter()
        .flat_map(|line| encode(&words(line)))
        .collect();
    assert_eq!(ours[0].exchange(&bytes), redis[0].exchange(&bytes));
    let bytes = encode(&["HELLO", "3"]);
    let _ = (ours[1].exchange(&bytes), redis[1].exchange(&bytes));
    let aborted = ["WATCH a", "SET a 2", "MULTI", "GET a", "EXEC"];
    let bytes: Vec<u8> = aborted
        .iter()
        .flat_map(|line| encode(&words(line)))
        .collect();
    assert_eq!(ours[1].exchange(&bytes), redis[1].exchange(&bytes));
}

/// Clients of all members transfer money between two accounts concurrently. The sum must stay
/// constant.
const ROUNDS: u64 = 40;

/// Moves `id` from `x` to `y` in [`ROUNDS`] transactions. Each transaction also increments a
/// counter, which resolves an unknown outcome.
fn transfer_rounds(connection: &mut Connection, id: u64) {
    let counter = format!("rounds-{id}");
    let is_leaderless = !selected::capabilities().leader;
    let mut acknowledged = 0;
    let mut unknown = 0;
    loop {
        command(&["WATCH", "x", "y"])
            .exec(connection)
            .expect("a healthy cluster");
        let (x, y, rounds): (u64, u64, Option<u64>) = command(&["MGET", "x", "y", &counter])
            .query(connection)
            .expect("a healthy cluster");
        assert_eq!(x + y, 2000, "a read saw a partial transaction");
        let rounds = rounds.unwrap_or(0);
        assert!(
            (acknowledged..=acknowledged + unknown).contains(&rounds),
            "{rounds} transactions applied, {acknowledged} acknowledged, {unknown} unknown"
        );
        if rounds == ROUNDS {
            return;
        }
        let mut queue = redis::pipe();
        queue
            .cmd("MULTI")
            .set("x", x - id)
            .set("y", y + id)
            .incr(&counter, 1);
        queue.exec(connection).expect("the commands are queued");
        match command(&["EXEC"]).query::<Option<(String, String, u64)>>(connection) {
            Ok(done) => acknowledged += u64::from(done.is_some()),
            // Without a leader, the members compete for each slot. On a busy machine, a member can
            // lose until its request times out.
            Err(error) if is_leaderless && error.code() == Some("TIMEOUT") => unknown += 1,
            Err(error) if is_leaderless && error.code() == Some("CLUSTERDOWN") => {}
            Err(error) => panic!("EXEC fails: {error}"),
        }
    }
}

#[test]
fn concurrent_transactions_are_atomic_and_isolated() {
    let cluster = KvCluster::start();
    assert_eq!(
        cluster.query(1, &["MSET", "x", "1000", "y", "1000"]),
        Ok("OK".to_owned())
    );
    scope(|threads| {
        for id in MEMBERS {
            let mut connection = cluster.connect(id).expect("all members serve");
            threads.spawn(move || transfer_rounds(&mut connection, id));
        }
    });
    let (x, y): (u64, u64) = cluster
        .query(2, &["MGET", "x", "y"])
        .expect("a healthy cluster");
    assert_eq!(
        (x, y),
        (1000 - 6 * ROUNDS, 1000 + 6 * ROUNDS),
        "a change was lost"
    );
}

#[test]
fn scan_across_members_returns_every_key_once() {
    let cluster = KvCluster::start();
    let mut fill = redis::pipe();
    let names: BTreeSet<String> = (0..500).map(|number| format!("key-{number}")).collect();
    for name in &names {
        fill.cmd("SET").arg(name).arg(1).ignore();
    }
    fill.exec(&mut cluster.connect(1).expect("all members serve"))
        .expect("a healthy cluster");
    let mut cursor = String::from("0");
    let mut seen = Vec::new();
    let mut number = 0;
    loop {
        let member = MEMBERS[number % MEMBERS.len()];
        let page = cluster.query(member, &["SCAN", &cursor, "COUNT", "37"]);
        let (next, keys): (String, Vec<String>) = page.expect("a healthy cluster");
        assert!(
            keys.len() < 100,
            "a page of {} keys, asked for 37",
            keys.len()
        );
        // Some clients store a cursor as a floating-point number, which has 53 bits.
        assert!(
            next.parse::<u64>().is_ok_and(|next| next < 1 << 53),
            "cursor {next}"
        );
        (cursor, number) = (next, number + 1);
        seen.extend(keys);
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), names.len(), "each key is returned once");
    assert_eq!(seen.into_iter().collect::<BTreeSet<_>>(), names);
}
