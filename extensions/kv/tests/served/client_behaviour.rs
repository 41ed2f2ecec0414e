//! What clients of Redis do beside single commands, and programs that are none.

use std::io::{Read, Write};
use std::net::TcpStream;
#[cfg(target_os = "linux")]
use std::{thread::sleep, time::Duration};

use redis::RedisResult;

use crate::differential::{Wire, encode};
use crate::processes::{Cluster, PATIENCE};
#[cfg(target_os = "linux")]
use crate::{
    processes::{command, wait_for},
    stopped::resident_kib,
};

/// Most libraries send a pipeline whole and read then. Neither side's buffers hold all of this one.
#[test]
fn a_long_pipeline_may_be_sent_whole_before_an_answer_is_read() {
    const COMMANDS: usize = 20_000;
    let cluster = Cluster::start();
    let text = "x".repeat(1000);
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.client_port(1))).expect("all members serve");
    stream.set_write_timeout(Some(PATIENCE)).expect("a time limit");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    stream.write_all(&encode(&["ECHO", &text]).repeat(COMMANDS)).expect("it takes all of them");
    let mut answers = vec![0; COMMANDS * format!("$1000\r\n{text}\r\n").len()];
    stream.read_exact(&mut answers).expect("it answers all of them");
    assert!(answers.ends_with(b"x\r\n"));
}

/// Any page may have a browser post to a port of the machine it runs on, with commands for a body.
#[test]
fn a_browser_is_no_client() {
    let cluster = Cluster::start();
    // Either line tells: some programs between a browser and its server leave out the second.
    for head in ["POST / HTTP/1.0\r\n\r\n", "PUT / HTTP/1.1\r\nHost: localhost\r\n\r\n"] {
        let mut stream =
            TcpStream::connect(("127.0.0.1", cluster.client_port(1))).expect("all members serve");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        stream.write_all(format!("{head}SET posted 1\r\nECHO done\r\n").as_bytes()).expect("it takes bytes");
        let mut answers = Vec::new();
        // The end of the connection may come as an error, for bytes were left unread.
        let _ = stream.read_to_end(&mut answers);
        assert!(!answers.ends_with(b"done\r\n"), "{}", answers.escape_ascii());
    }
    assert_eq!(cluster.ask(2, &["EXISTS", "posted"]), Ok(0));
}

#[test]
fn what_there_is_not_is_refused_by_name() {
    let cluster = Cluster::start();
    let said = |words: &[&str]| {
        let answer: RedisResult<String> = cluster.ask(1, words);
        answer.expect_err("there is no such thing").to_string()
    };
    for (command, what) in [
        ("EVAL", "scripts"),
        ("subscribe", "publish and subscribe"),
        ("HSET", "hashes"),
        ("RENAME", "way to rename"),
        ("BGSAVE", "need of it: every change is on the disks"),
    ] {
        assert!(said(&[command, "a", "b"]).contains(&format!("this server has no {what}")), "{command}");
    }
    // Where a refusal sends to HELP, there is some.
    for command in ["CLIENT", "COMMAND", "CONFIG"] {
        assert!(said(&[command, "DANCE"]).contains(&format!("Try {command} HELP")), "{command}");
        let help: Vec<String> = cluster.ask(1, &[command, "help"]).expect("there is a page");
        assert!(help[0].starts_with(command) && help.last().is_some_and(|line| line.contains("this help")));
    }
    let info = Wire::connect(cluster.client_port(2)).exchange(&encode(&["INFO", "replication"]));
    assert!(info.contains("\\r\\nrole:master\\r\\nquorate_role:"), "{info}");
}

/// `redis-cli --stat` and programs with windows show these, and nonsense where one is missing.
#[test]
fn info_has_the_numbers_that_tools_show() {
    let cluster = Cluster::start();
    let done: RedisResult<String> = cluster.ask(1, &["MSET", "a", "1", "b", "2"]);
    done.expect("a healthy cluster");
    let done: RedisResult<i64> = cluster.ask(1, &["EXPIRE", "a", "1000"]);
    done.expect("a healthy cluster");
    let info: String = cluster.ask(1, &["INFO"]).expect("INFO needs no leader");
    for field in ["used_memory", "blocked_clients", "total_connections_received", "total_commands_processed"]
    {
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        assert!(value.is_some_and(|value| value.parse::<u64>().is_ok()), "{field}: {info}");
    }
    assert!(info.ends_with("\r\n\r\n# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0\r\n"), "{info:?}");
    let keyspace: String = cluster.ask(1, &["INFO", "keyspace"]).expect("INFO needs no leader");
    assert_eq!(keyspace, "# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0\r\n");
}

/// How many bytes of the machine's memory a member takes.
#[cfg(target_os = "linux")]
fn resident(cluster: &Cluster, id: u64) -> u64 {
    resident_kib(cluster, id).expect("Linux tells") << 10
}

/// Nor is what a snapshot or the log still holds of them in the way.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "takes long"]
fn memory_that_keys_took_is_given_back() {
    let cluster = Cluster::start();
    let mut connection = cluster.connect(1).unwrap();
    let value = "v".repeat(1000);
    for batch in 0..200 {
        let mut fill = command(&["MSET"]);
        (0..500).for_each(|key| {
            fill.arg(format!("{batch}-{key}")).arg(&value);
        });
        wait_for("the keys to be set", || fill.query::<String>(&mut connection).ok());
    }
    let full = resident(&cluster, 1);
    assert!(full > 100_000_000, "{full} bytes");
    wait_for("the keys to go", || command(&["FLUSHALL"]).query::<String>(&mut connection).ok());
    wait_for("the memory to go", || (resident(&cluster, 1) < full / 2).then_some(()));
}

/// No client writes any more, or reads them. A member removes such keys a minute after they have expired.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "waits for a minute"]
fn memory_that_ended_keys_took_is_given_back_while_the_cluster_rests() {
    const KEYS: usize = 100;
    let cluster = Cluster::start();
    let mut connection = cluster.connect(1).unwrap();
    let value = "v".repeat(1_000_000);
    for key in 0..KEYS {
        let fill = command(&["SET", &key.to_string(), &value]);
        wait_for("a key to be set", || fill.query::<String>(&mut connection).ok());
    }
    let full = resident(&cluster, 1);
    assert!(full > 100_000_000, "{full} bytes");
    let mut ends = redis::pipe();
    (0..KEYS).for_each(|key| {
        ends.cmd("EXPIRE").arg(key).arg(1);
    });
    wait_for("the keys to end", || ends.query::<Vec<usize>>(&mut connection).ok());
    sleep(Duration::from_secs(60));
    wait_for("the memory to go", || (resident(&cluster, 1) < full / 2).then_some(()));
}
