//! Concurrent clients: the order within pipelines, expiry across members, and limits.

use std::io::Read;
use std::net::TcpStream;
use std::thread::scope;

use quorate_tests::wait::eventually_blocking;
use redis::RedisResult;

use crate::processes::{KvCluster, MEMBERS, command};

#[test]
fn pipelined_commands_take_effect_in_order() {
    let cluster = KvCluster::start();
    scope(|threads| {
        for id in MEMBERS {
            let mut connection = cluster.connect(id).expect("all members serve");
            threads.spawn(move || {
                let key = format!("n-{id}");
                for round in 0..10 {
                    let mut pipeline = redis::pipe();
                    for _ in 0..100 {
                        pipeline
                            .cmd("INCR")
                            .arg(&key)
                            .cmd("GET")
                            .arg(&key)
                            .cmd("GET")
                            .arg(&key);
                    }
                    let replies: Vec<i64> =
                        pipeline.query(&mut connection).expect("a healthy cluster");
                    let expected = (1..=100).flat_map(|number| [round * 100 + number; 3]);
                    assert_eq!(replies, expected.collect::<Vec<_>>());
                }
            });
        }
    });
}

#[test]
fn expired_key_never_reappears_on_any_member() {
    let cluster = KvCluster::start();
    let mut connections = MEMBERS.map(|id| cluster.connect(id).expect("all members serve"));
    for _ in 0..5 {
        let set = command(&["SET", "k", "v", "PX", "150"]).query(&mut connections[0]);
        assert_eq!(set, Ok("OK".to_owned()));
        let mut present = |id: usize| -> bool {
            command(&["EXISTS", "k"])
                .query(&mut connections[id % 3])
                .expect("a healthy cluster")
        };
        let last = (0..100_000)
            .find(|id| !present(*id))
            .expect("the key expires");
        assert!((last..last + 6).all(|id| !present(id)), "the key came back");
    }
}

#[test]
fn client_over_limit_gets_error() {
    let limits = [
        "--key-bytes-max",
        "10",
        "--value-bytes-max",
        "20",
        "--request-bytes-max",
        "1000",
    ];
    let cluster = KvCluster::start_with(
        &[
            &limits[..],
            &["--connections-max", "5", "--pipeline-depth-max", "3"],
        ]
        .concat(),
    );
    let mut connection = cluster.connect(1).expect("all members serve");
    let mut query =
        |words: &[&str]| -> RedisResult<String> { command(words).query(&mut connection) };
    let too_long = "x".repeat(21);
    let output = |reply: RedisResult<String>| {
        reply
            .expect_err("the command exceeds the limit")
            .to_string()
    };

    assert!(
        output(query(&["GET", &too_long])).contains("key exceeds maximum allowed size (10 bytes)")
    );
    assert!(
        output(query(&["SET", "k", &too_long])).contains("string exceeds maximum allowed size")
    );
    assert_eq!(
        query(&["SET", "k", &too_long[1..]]).expect("the value is within the limit"),
        "OK"
    );
    assert!(output(query(&["APPEND", "k", "x"])).contains("string exceeds maximum allowed size"));
    // The errors above left the connection usable. An oversized command closes the connection.
    assert!(
        output(query(&["SET", "k", &"x".repeat(5000)]))
            .contains("a command is limited to 1000 bytes")
    );

    let mut connection = cluster.connect(1).expect("all members serve");
    let mut pipeline = redis::pipe();
    for _ in 0..50 {
        pipeline.cmd("INCR").arg("n");
    }
    let replies: Vec<i64> = pipeline
        .query(&mut connection)
        .expect("a pipeline may be longer than the limit");
    assert_eq!(replies, (1..=50).collect::<Vec<_>>());

    let mut admitted = vec![connection];
    while admitted.len() < 5 {
        admitted.push(eventually_blocking("earlier connections to close", || {
            cluster.connect(1)
        }));
    }
    let mut one_more = TcpStream::connect(cluster.address(1, "redis"))
        .expect("the member accepts the connection, to send the error");
    let mut output = String::new();
    one_more
        .read_to_string(&mut output)
        .expect("the server closes the connection");
    assert_eq!(output, "-ERR max number of clients reached\r\n");
    drop(admitted);
    eventually_blocking("a free connection slot", || cluster.connect(1));
}

/// `--value-bytes-max` is lowered to `--request-bytes-max`, which leaves no space for the rest of a
/// SET.
#[test]
fn set_with_value_at_request_limit_gets_error_without_disconnect() {
    let cluster = KvCluster::start_with(&["--request-bytes-max", "100000"]);
    let mut connection = cluster.connect(1).expect("all members serve");
    let mut query =
        |words: &[&str]| -> RedisResult<String> { command(words).query(&mut connection) };
    let key = "k".repeat(64 << 10);
    let value = "v".repeat(100_000);
    for key in ["k", &key] {
        let error = query(&["SET", key, &value])
            .expect_err("the command exceeds the limit")
            .to_string();
        assert!(
            error.contains("a command is limited to 100000 bytes"),
            "{error}"
        );
        assert_eq!(query(&["PING"]), Ok("PONG".to_owned()));
    }
    assert_eq!(query(&["EXISTS", "k"]), Ok("0".to_owned()));
    assert_eq!(query(&["SET", "k", &value[100..]]), Ok("OK".to_owned()));
}
