//! Differential tests: kv and Debian's redis-server get the same bytes, and must reply with the
//! same bytes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_testkit::Random;
use quorate_tests::process::is_installed;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use redis_protocol::resp2::decode::decode;

use crate::processes::{KvCluster, MEMBERS, TIMEOUT};

/// A `redis-server` process, which is killed on drop.
pub(crate) struct RedisServer {
    _processes: ProcessCluster,
    pub(crate) port: u16,
}

impl RedisServer {
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    fn start_with(options: &[&str]) -> Option<Self> {
        if !is_installed("redis-server", "the comparison with Redis") {
            return None;
        }
        let mut processes = ProcessCluster::default();
        let arguments = "--port {redis} --bind 127.0.0.1 --proto-max-bulk-len 1mb --databases 1";
        let mut command = processes.command_for(1, "redis-server", arguments);
        processes.launch(1, command.args(["--save", ""]).args(options));
        let port = processes.port(1, "redis");
        eventually_blocking("redis-server", || TcpStream::connect(("127.0.0.1", port)));
        Some(Self {
            _processes: processes,
            port,
        })
    }
}

/// A connection that sends and receives raw bytes. Replies are returned with ASCII escapes.
pub(crate) struct RawConnection(TcpStream);

impl RawConnection {
    pub(crate) fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("the timeout can be set");
        stream.set_nodelay(true).expect("TCP_NODELAY can be set");
        Self(stream)
    }

    /// Sends any number of commands, and returns their replies. A trailing ECHO marks the end of
    /// the replies.
    pub(crate) fn exchange(&mut self, bytes: &[u8]) -> String {
        const LAST: &[u8] = b"$13\r\nthat was all.\r\n";
        let bytes = [bytes, &encode(&["ECHO", "that was all."])].concat();
        let reply = self.send_until(&bytes, |reply| reply.ends_with(LAST));
        reply[..reply.len() - LAST.len()].escape_ascii().to_string()
    }

    /// Sends a single command, and returns its RESP2 reply.
    pub(crate) fn query(&mut self, bytes: &[u8]) -> String {
        let is_whole = |reply: &[u8]| {
            decode(reply)
                .expect("the reply is valid RESP2")
                .is_some_and(|(_, end)| end >= reply.len())
        };
        self.send_until(bytes, is_whole).escape_ascii().to_string()
    }

    fn send_until(&mut self, bytes: &[u8], is_whole: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        self.0
            .write_all(bytes)
            .expect("the server accepts the bytes");
        let mut reply = Vec::new();
        let mut chunk = [0; 4096];
        while !is_whole(&reply) {
            let count = self.0.read(&mut chunk).expect("the server replies in time");
            assert!(count > 0, "closed after {}", reply.escape_ascii());
            reply.extend(&chunk[..count]);
        }
        reply
    }

    /// Sends `bytes`, and returns all replies until the server closes the connection.
    fn send_until_closed(mut self, bytes: &[u8]) -> String {
        self.0
            .write_all(bytes)
            .expect("the server accepts the bytes");
        let mut reply = Vec::new();
        let closed = self.0.read_to_end(&mut reply);
        closed.unwrap_or_else(|error| panic!("{} and then {error}", reply.escape_ascii()));
        reply.escape_ascii().to_string()
    }
}

pub(crate) fn encode(words: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).bytes());
    }
    bytes
}

/// Splits a line at spaces. `''` stands for the empty word.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ')
        .map(|word| if word == "''" { "" } else { word })
        .collect()
}

/// The commands to send. A line with only a number is a sleep, in tenths of a second.
const LINES: &str = include_str!("commands.txt");

#[test]
fn listed_commands_reply_as_in_redis() {
    let Some(redis_server) = RedisServer::start() else {
        return;
    };
    let cluster = KvCluster::start();
    let mut redis = RawConnection::connect(redis_server.port);
    let mut members = MEMBERS.map(|id| RawConnection::connect(cluster.port(id, "redis")));
    let mut section_start = Instant::now();
    for (number, line) in LINES.lines().filter(|line| !line.is_empty()).enumerate() {
        if line.starts_with('#') {
            section_start = Instant::now();
            continue;
        }
        if let Ok(tenths) = line.parse::<u64>() {
            sleep(Duration::from_millis(100 * tenths));
            continue;
        }
        let bytes = encode(&words(line));
        // Rotates through the members, which must all reply alike.
        let ours = members[number % MEMBERS.len()].exchange(&bytes);
        let expected = redis.exchange(&bytes);
        if let Some((ours, expected)) = seconds_left(line, &ours).zip(seconds_left(line, &expected))
        {
            // A TTL is set in the section that reads it. The servers count from different moments
            // of that section.
            let tolerance = (section_start.elapsed() + Duration::from_millis(500)).as_secs();
            assert!(
                ours.abs_diff(expected) <= tolerance,
                "{line}: {ours} s, but {expected} s in Redis"
            );
        } else {
            assert_eq!(comparable(line, ours), comparable(line, expected), "{line}");
        }
    }
}

/// Returns the response to `TTL` for a key that has a time to live.
fn seconds_left(line: &str, response: &str) -> Option<u64> {
    line.strip_prefix("TTL ")?;
    response
        .strip_prefix(':')?
        .strip_suffix("\\r\\n")?
        .parse()
        .ok()
}

/// Sorts the reply to KEYS, whose order is unspecified in Redis. Returns other replies unchanged.
fn comparable(line: &str, reply: String) -> String {
    if !line.to_ascii_lowercase().starts_with("keys ") {
        return reply;
    }
    let mut parts: Vec<&str> = reply.split("\\r\\n").collect();
    parts.sort_unstable();
    parts.join(" ")
}

#[test]
fn random_pipelines_reply_as_in_redis() {
    let Some(redis_server) = RedisServer::start() else {
        return;
    };
    let cluster = KvCluster::start();
    let mut redis = RawConnection::connect(redis_server.port);
    let mut members = MEMBERS.map(|id| RawConnection::connect(cluster.port(id, "redis")));
    let mut random = Random::new(7);
    let start = Instant::now();
    for round in 0..60 {
        let lines: Vec<String> = (0..=random.below(200))
            .map(|_| command(&mut random))
            .collect();
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(&words(line))).collect();
        let ours = members[round % MEMBERS.len()].exchange(&bytes);
        let expected = redis.exchange(&bytes);
        let elapsed = start.elapsed();
        assert_eq!(
            round_ttls(ours, elapsed),
            round_ttls(expected, elapsed),
            "round {round}: {lines:?}"
        );
    }
}

/// Replaces each TTL that can remain of 1,000 s after at most `elapsed` with 1,000 s. The servers
/// count from different moments.
fn round_ttls(replies: String, elapsed: Duration) -> String {
    let remaining = 999_u64.saturating_sub(elapsed.as_secs())..1000;
    remaining.fold(replies, |replies, ttl| {
        replies.replace(&format!(":{ttl}\\r\\n"), ":1000\\r\\n")
    })
}

/// Returns a random command.
fn command(random: &mut Random) -> String {
    const FORMS: [&str; 40] = [
        "GET k",
        "GET k",
        "GET k",
        "MGET k k k",
        "STRLEN k",
        "EXISTS k k",
        "TYPE k",
        "DBSIZE",
        "PING",
        "TTL k",
        "SET k v",
        "SET k v",
        "SET k v NX",
        "SET k v XX",
        "SET k v GET",
        "SET k v KEEPTTL",
        "SET k v EX 1000",
        "SETNX k v",
        "GETSET k v",
        "MSET k v k v",
        "DEL k k",
        "INCR k",
        "DECR k",
        "INCRBY k v",
        "DECRBY k v",
        "APPEND k v",
        "EXPIRE k 1000",
        "PERSIST k",
        "EXPIRE k -1",
        "EXPIRE k 1000 NX",
        "EXPIRE k 1000 XX",
        "SETEX k 1000 v",
        "GETEX k PERSIST",
        "GETDEL k",
        "UNLINK k k",
        "MSETNX k v k v",
        "GETRANGE k 0 1",
        "SETRANGE k 2 v",
        "EXPIRETIME none",
        "GETX k",
    ];
    let form = random.pick(&FORMS).expect("the list is not empty");
    let fill = |word| match word {
        "k" => *random
            .pick(&["a", "b", "c", "d"])
            .expect("the list is not empty"),
        "v" => *random
            .pick(&["1", "-7", "text", "''", "9223372036854775807"])
            .expect("the list is not empty"),
        word => word,
    };
    form.split(' ').map(fill).collect::<Vec<_>>().join(" ")
}

#[test]
fn protocol_errors_close_connection_as_in_redis() {
    let Some(redis_server) = RedisServer::start() else {
        return;
    };
    let cluster = KvCluster::start();
    let table: [&[u8]; 10] = [
        b"*x\r\n",
        b"*2147483648\r\n",
        b"*1\r\n*1\r\n",
        b"*1\r\n:1\r\n",
        b"*1\r\n$x\r\n",
        b"*1\r\n$-1\r\n",
        b"*2\r\n$3\r\nGET\r\n$999999999999\r\n",
        b"PING\r\nset k 'a\r\n",
        b"*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nQUIT\r\n*1\r\n$4\r\nPING\r\n",
        b"echo \"a b\"\r\n\r\n*0\r\nquit\r\n",
    ];
    for bytes in table {
        let ours = RawConnection::connect(cluster.port(2, "redis")).send_until_closed(bytes);
        let redis = RawConnection::connect(redis_server.port).send_until_closed(bytes);
        assert_eq!(ours, redis, "{}", bytes.escape_ascii());
    }
}

#[test]
fn authentication_replies_as_in_redis() {
    const OPTIONS: [&str; 2] = ["--requirepass", "open sesame"];
    let Some(redis_server) = RedisServer::start_with(&OPTIONS) else {
        return;
    };
    let mut cluster = KvCluster::unstarted(&[]).with_password(OPTIONS[1]);
    cluster.start_member(1); // the commands of this test need no quorum
    let ports = [cluster.port(1, "redis"), redis_server.port];
    let [mut ours, mut redis] = ports.map(RawConnection::connect);
    for words in [
        &["GET", "a"][..],
        &["GET"],
        &["NONSENSE"],
        &["PING"],
        &["MULTI"],
        &["CLIENT", "ID"],
        &["INFO"],
        &["ADMIN"], // unknown to Redis
        &["HELLO"],
        &["HELLO", "3"],
        &["HELLO", "9"],
        &["HELLO", "3", "AUTH", "default"],
        &["HELLO", "3", "AUTH", "default", "sesame"],
        &["HELLO", "3", "SETNAME", "me"],
        &["AUTH"],
        &["AUTH", ""],
        &["AUTH", "sesame"],
        &["AUTH", "open sesame!"],
        &["AUTH", "nobody", "open sesame"],
        &["AUTH", "default", "open", "sesame"],
        &["ECHO", "still nothing"],
        &["AUTH", "open sesame"],
        &["ECHO", "welcome"],
        &["AUTH", "sesame"],
        &["ECHO", "and it stays so"],
        &["AUTH", "default", "open sesame"],
    ] {
        let bytes = encode(words);
        let ours = ours.query(&bytes);
        let redis = redis.query(&bytes);
        match words[0] {
            "ADMIN" => assert_eq!(ours, "-NOAUTH Authentication required.\\r\\n"),
            _ => assert_eq!(ours, redis, "{words:?}"),
        }
    }
    for port in ports {
        let hello_reply = RawConnection::connect(port).exchange(&encode(&[
            "HELLO",
            "3",
            "AUTH",
            "default",
            "open sesame",
        ]));
        assert!(hello_reply.starts_with("%7\\r\\n"), "{hello_reply}");
    }
    let long = "x".repeat(16 << 10);
    for bytes in [
        &b"*11\r\n"[..],
        b"*2\r\n$4\r\nECHO\r\n$16385\r\n",
        &[
            encode(&["ECHO", &long]),
            encode(&["ECHO", &(long.clone() + "x")]),
        ]
        .concat(),
    ] {
        let [ours, redis] = ports.map(|port| RawConnection::connect(port).send_until_closed(bytes));
        assert_eq!(ours, redis, "{}", bytes.escape_ascii());
    }
    let authenticated = [
        encode(&["AUTH", "open sesame"]),
        encode(&["ECHO", &long.repeat(2)]),
        encode(&["QUIT"]),
    ];
    let [ours, redis] =
        ports.map(|port| RawConnection::connect(port).send_until_closed(&authenticated.concat()));
    assert_eq!(ours, redis);
}

#[test]
fn resp3_replies_as_in_redis() {
    let Some(redis_server) = RedisServer::start() else {
        return;
    };
    let cluster = KvCluster::start();
    let mut redis = RawConnection::connect(redis_server.port);
    let mut ours = RawConnection::connect(cluster.port(3, "redis"));
    for line in [
        "HELLO 4",
        "HELLO x",
        "HELLO 3 SETNAME a SETNAME",
        "HELLO 3 SETNAME a",
        "CLIENT GETNAME",
    ] {
        let bytes = encode(&words(line));
        let ours = ours.exchange(&bytes);
        let redis = redis.exchange(&bytes);
        if line.ends_with("SETNAME a") {
            assert!(ours.starts_with("%7\\r\\n$6\\r\\nserver\\r\\n"), "{ours}");
            assert!(redis.starts_with("%7\\r\\n$6\\r\\nserver\\r\\n"), "{redis}");
        } else {
            assert_eq!(ours, redis, "{line}");
        }
    }
    let bytes = encode(&words("COMMAND INFO get"));
    for reply in [ours.exchange(&bytes), redis.exchange(&bytes)] {
        assert!(
            reply.starts_with("*1\\r\\n*10\\r\\n$3\\r\\nget\\r\\n:2\\r\\n~"),
            "{reply}"
        );
    }
    for line in [
        "GET none",
        "MSET a 1",
        "MGET a none",
        "SET b 2 GET",
        "CONFIG GET databases",
        "INCR a",
    ] {
        let bytes = encode(&words(line));
        assert_eq!(ours.exchange(&bytes), redis.exchange(&bytes), "{line}");
    }
}
