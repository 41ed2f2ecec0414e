//! The read levels of a connection, with and without a quorum.

use quorate_tests::wait::eventually_blocking;
use redis::{Connection, RedisResult};

use crate::processes::{KvCluster, MEMBERS, command};
use crate::selected;
use quorate_tests::engines::Needs;

fn send<A: redis::FromRedisValue>(connection: &mut Connection, line: &str) -> RedisResult<A> {
    command(&line.split(' ').collect::<Vec<_>>()).query(connection)
}

#[test]
fn readlevel_accepts_valid_levels_and_rejects_others() {
    let cluster = KvCluster::start();
    let mut connection = cluster.connect(2).expect("all members serve");
    for level in ["LINEARIZABLE", "lease", "OWNWRITES", "STALE 5000"] {
        for line in [
            format!("CLIENT READLEVEL {level}"),
            format!("SET k {}", level.replace(' ', "-")),
        ] {
            assert_eq!(send(&mut connection, &line), Ok("OK".to_owned()));
        }
        let seen: String = send(&mut connection, "GET k").expect("a healthy cluster");
        if !level.starts_with("STALE") {
            assert_eq!(seen, level.replace(' ', "-"));
        }
    }
    for wrong in [
        "CLIENT READLEVEL",
        "CLIENT READLEVEL best",
        "CLIENT READLEVEL STALE",
        "CLIENT READLEVEL STALE x",
    ] {
        let refused: RedisResult<String> = send(&mut connection, wrong);
        let message = refused.expect_err(wrong).to_string();
        assert!(message.contains("STALE milliseconds"), "{message}");
    }
}

/// The long election timeout keeps the lease from expiring before the reply on a busy machine.
#[test]
fn lease_read_with_paused_followers_succeeds() {
    let name = "read_levels::lease_read_with_paused_followers_succeeds";
    if !selected::can_take(name, Needs::Leader) {
        return;
    }
    let cluster =
        KvCluster::start_with(&["--lease-drift-ppm", "1000", "--election-timeout-ms", "8000"]);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader).expect("all members serve");
    for line in ["SET k v", "CLIENT READLEVEL LEASE"] {
        assert_eq!(send(&mut connection, line), Ok("OK".to_owned()));
    }
    let others = MEMBERS.into_iter().filter(|id| *id != leader);
    others
        .clone()
        .for_each(|id| cluster.process(id).signal("-STOP"));
    let seen: RedisResult<String> = send(&mut connection, "GET k");
    others.for_each(|id| cluster.process(id).signal("-CONT"));
    assert_eq!(seen, Ok("v".to_owned()));
}

/// With one of three members left, only the levels that need no quorum succeed.
#[test]
fn member_without_quorum_serves_only_local_read_levels() {
    let mut cluster = KvCluster::start();
    let mut connection = cluster.connect(1).expect("all members serve");
    let mut assert_reply = |line: &str, reply: &str| {
        assert_eq!(send(&mut connection, line), Ok(reply.to_owned()), "{line}");
    };
    assert_reply("SET k v", "OK");
    cluster.kill(2);
    cluster.kill(3);
    assert_reply("CLIENT READLEVEL OWNWRITES", "OK");
    assert_reply("GET k", "v");
    assert_reply("READONLY", "OK");
    // The local state may be served for at most 1 second.
    eventually_blocking("the local state to be too stale", || {
        let seen: RedisResult<String> = send(&mut connection, "GET k");
        match seen {
            Ok(value) => {
                assert_eq!(value, "v");
                None
            }
            Err(refused) => {
                assert_eq!(refused.code(), Some("CLUSTERDOWN"), "{refused}");
                Some(())
            }
        }
    });
    assert_eq!(send(&mut connection, "READWRITE"), Ok("OK".to_owned()));
    let refused: RedisResult<String> = send(&mut connection, "GET k");
    assert_eq!(
        refused.expect_err("there is no quorum").code(),
        Some("CLUSTERDOWN")
    );
}
