//! What a connection may ask its queries to have seen, and what it gets when the others are gone.

use redis::{Connection, RedisResult};

use crate::processes::{Cluster, MEMBERS, command, wait_for};
use tests::engines::Needs;
use tests::selected;

fn say<A: redis::FromRedisValue>(connection: &mut Connection, line: &str) -> RedisResult<A> {
    command(&line.split(' ').collect::<Vec<_>>()).query(connection)
}

#[test]
fn each_level_is_taken_and_a_wrong_one_is_refused() {
    let cluster = Cluster::start();
    let mut connection = cluster.connect(2).expect("all members serve");
    for level in ["LINEARIZABLE", "lease", "OWNWRITES", "STALE 5000"] {
        for line in [format!("CLIENT READLEVEL {level}"), format!("SET k {}", level.replace(' ', "-"))] {
            assert_eq!(say(&mut connection, &line), Ok("OK".to_owned()));
        }
        let seen: String = say(&mut connection, "GET k").expect("a healthy cluster");
        if !level.starts_with("STALE") {
            assert_eq!(seen, level.replace(' ', "-"));
        }
    }
    for wrong in
        ["CLIENT READLEVEL", "CLIENT READLEVEL best", "CLIENT READLEVEL STALE", "CLIENT READLEVEL STALE x"]
    {
        let refused: RedisResult<String> = say(&mut connection, wrong);
        let sentence = refused.expect_err(wrong).to_string();
        assert!(sentence.contains("STALE milliseconds"), "{sentence}");
    }
}

/// With the drift of clocks stated. Long timeouts make for a lease that does not end before the answer on a busy machine.
#[test]
fn a_leader_answers_from_its_lease_without_followers() {
    let name = "read_levels::a_leader_answers_from_its_lease_without_followers";
    if !selected::can_take(name, Needs::Leader) {
        return;
    }
    let cluster = Cluster::start_with(&["--lease-drift-ppm", "1000", "--election-timeout-ms", "8000"]);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader).expect("all members serve");
    for line in ["SET k v", "CLIENT READLEVEL LEASE"] {
        assert_eq!(say(&mut connection, line), Ok("OK".to_owned()));
    }
    let others = MEMBERS.into_iter().filter(|id| *id != leader);
    others.clone().for_each(|id| cluster.signal(id, "-STOP"));
    let seen: RedisResult<String> = say(&mut connection, "GET k");
    others.for_each(|id| cluster.signal(id, "-CONT"));
    assert_eq!(seen, Ok("v".to_owned()));
}

/// One member of three is left. It can say what it knows, and only that.
#[test]
fn a_member_alone_answers_what_needs_no_quorum() {
    let mut cluster = Cluster::start();
    let mut connection = cluster.connect(1).expect("all members serve");
    let mut answers = |line: &str, answer: &str| {
        assert_eq!(say(&mut connection, line), Ok(answer.to_owned()), "{line}");
    };
    answers("SET k v", "OK");
    cluster.kill(2);
    cluster.kill(3);
    answers("CLIENT READLEVEL OWNWRITES", "OK");
    answers("GET k", "v");
    answers("READONLY", "OK");
    // For a second at most it may say what it knew.
    wait_for("the answer to be too old to give", || {
        let seen: RedisResult<String> = say(&mut connection, "GET k");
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
    assert_eq!(say(&mut connection, "READWRITE"), Ok("OK".to_owned()));
    let refused: RedisResult<String> = say(&mut connection, "GET k");
    assert_eq!(refused.expect_err("nobody to ask").code(), Some("CLUSTERDOWN"));
}
