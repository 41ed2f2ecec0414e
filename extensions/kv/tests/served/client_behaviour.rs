//! Compatibility with Redis libraries and tools beyond single commands, HTTP requests on the Redis
//! port, and the release of memory.

use std::io::{Read, Write};
use std::net::TcpStream;
#[cfg(target_os = "linux")]
use std::{thread::sleep, time::Duration};

#[cfg(target_os = "linux")]
use quorate_tests::wait::eventually_blocking;
use redis::RedisResult;

use crate::differential::{RawConnection, encode};
#[cfg(target_os = "linux")]
use crate::processes::command;
use crate::processes::{KvCluster, TIMEOUT};

/// Most libraries send a whole pipeline before they read. This pipeline exceeds the socket buffers
/// of both sides.
#[test]
fn long_pipeline_sent_before_reading_completes() {
    const COMMANDS: usize = 20_000;
    let cluster = KvCluster::start();
    let text = "x".repeat(1000);
    let mut stream = TcpStream::connect(cluster.address(1, "redis")).expect("all members serve");
    stream
        .set_write_timeout(Some(TIMEOUT))
        .expect("the timeout can be set");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("the timeout can be set");
    stream
        .write_all(&encode(&["ECHO", &text]).repeat(COMMANDS))
        .expect("the server accepts all commands");
    let mut replies = vec![0; COMMANDS * format!("$1000\r\n{text}\r\n").len()];
    stream
        .read_exact(&mut replies)
        .expect("the server replies to all commands");
    assert!(replies.ends_with(b"x\r\n"));
}

/// Any web page can make a browser post to a local port, with Redis commands in the body.
#[test]
fn http_request_executes_no_command() {
    let cluster = KvCluster::start();
    // Either POST or `Host:` must suffice, because some proxies omit `Host:`.
    for head in [
        "POST / HTTP/1.0\r\n\r\n",
        "PUT / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    ] {
        let mut stream =
            TcpStream::connect(cluster.address(1, "redis")).expect("all members serve");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("the timeout can be set");
        stream
            .write_all(format!("{head}SET posted 1\r\nECHO done\r\n").as_bytes())
            .expect("the server accepts the bytes");
        let mut replies = Vec::new();
        // The close may surface as an error, because the server left input unread.
        let _ = stream.read_to_end(&mut replies);
        assert!(
            !replies.ends_with(b"done\r\n"),
            "{}",
            replies.escape_ascii()
        );
    }
    assert_eq!(cluster.query(2, &["EXISTS", "posted"]), Ok(0));
}

#[test]
fn unsupported_command_error_names_missing_feature() {
    let cluster = KvCluster::start();
    let output = |words: &[&str]| {
        let reply: RedisResult<String> = cluster.query(1, words);
        reply.expect_err("the command is unsupported").to_string()
    };
    for (command, feature) in [
        ("EVAL", "scripts"),
        ("subscribe", "publish and subscribe"),
        ("HSET", "hashes"),
        ("RENAME", "way to rename"),
        ("BGSAVE", "need of it: every change is on the disks"),
    ] {
        assert!(
            output(&[command, "a", "b"]).contains(&format!("this server has no {feature}")),
            "{command}"
        );
    }
    // The HELP that the error recommends must exist.
    for command in ["CLIENT", "COMMAND", "CONFIG"] {
        assert!(
            output(&[command, "DANCE"]).contains(&format!("Try {command} HELP")),
            "{command}"
        );
        let help: Vec<String> = cluster
            .query(1, &[command, "help"])
            .expect("the help page exists");
        assert!(
            help[0].starts_with(command)
                && help.last().is_some_and(|line| line.contains("this help"))
        );
    }
    let info = RawConnection::connect(cluster.port(2, "redis"))
        .exchange(&encode(&["INFO", "replication"]));
    assert!(
        info.contains("\\r\\nrole:master\\r\\nquorate_role:"),
        "{info}"
    );
}

/// `redis-cli --stat` and graphical clients display these fields, and show garbage for a missing
/// field.
#[test]
fn info_has_fields_that_tools_expect() {
    let cluster = KvCluster::start();
    let done: RedisResult<String> = cluster.query(1, &["MSET", "a", "1", "b", "2"]);
    done.expect("a healthy cluster");
    let done: RedisResult<i64> = cluster.query(1, &["EXPIRE", "a", "1000"]);
    done.expect("a healthy cluster");
    let info: String = cluster.query(1, &["INFO"]).expect("INFO needs no leader");
    for field in [
        "used_memory",
        "blocked_clients",
        "total_connections_received",
        "total_commands_processed",
    ] {
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        assert!(
            value.is_some_and(|value| value.parse::<u64>().is_ok()),
            "{field}: {info}"
        );
    }
    assert!(
        info.ends_with("\r\n\r\n# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0\r\n"),
        "{info:?}"
    );
    let keyspace: String = cluster
        .query(1, &["INFO", "keyspace"])
        .expect("INFO needs no leader");
    assert_eq!(keyspace, "# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0\r\n");
}

/// Returns the resident memory of a member, in bytes.
#[cfg(target_os = "linux")]
fn resident(cluster: &KvCluster, id: u64) -> u64 {
    cluster
        .process(id)
        .status_field("VmRSS:")
        .expect("/proc is readable")
        << 10
}

/// Snapshots and the log must not keep the deleted values in memory either.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "takes long"]
fn memory_after_flushall_is_released() {
    let cluster = KvCluster::start();
    let mut connection = cluster.connect(1).unwrap();
    let value = "v".repeat(1000);
    for batch in 0..200 {
        let mut fill = command(&["MSET"]);
        (0..500).for_each(|key| {
            fill.arg(format!("{batch}-{key}")).arg(&value);
        });
        eventually_blocking("the keys to be set", || {
            fill.query::<String>(&mut connection)
        });
    }
    let full = resident(&cluster, 1);
    assert!(full > 100_000_000, "{full} bytes");
    eventually_blocking("the keys to be deleted", || {
        command(&["FLUSHALL"]).query::<String>(&mut connection)
    });
    eventually_blocking("the memory to be released", || {
        resident(&cluster, 1) < full / 2
    });
}

/// No client reads or writes after the EXPIRE commands. The store's timer removes the keys 70 s
/// after they have expired.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "waits for a minute"]
fn memory_of_expired_keys_in_idle_cluster_is_released() {
    const KEYS: usize = 100;
    let cluster = KvCluster::start();
    let mut connection = cluster.connect(1).unwrap();
    let value = "v".repeat(1_000_000);
    for key in 0..KEYS {
        let fill = command(&["SET", &key.to_string(), &value]);
        eventually_blocking("a key to be set", || fill.query::<String>(&mut connection));
    }
    let full = resident(&cluster, 1);
    assert!(full > 100_000_000, "{full} bytes");
    let mut expire_all = redis::pipe();
    (0..KEYS).for_each(|key| {
        expire_all.cmd("EXPIRE").arg(key).arg(1);
    });
    eventually_blocking("the TTLs to be set", || {
        expire_all.query::<Vec<usize>>(&mut connection)
    });
    sleep(Duration::from_secs(70));
    eventually_blocking("the memory to be released", || {
        resident(&cluster, 1) < full / 2
    });
}
