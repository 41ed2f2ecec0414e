//! The listed commands against Debian's redis-server and against kv: the same bytes in, the same bytes out.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use redis_protocol::resp2::decode::decode;
use tempfile::TempDir;
use testkit::Random;

use crate::processes::{Cluster, MEMBERS, PATIENCE, wait_for};
use tests::ports::free_ports;
use tests::process::Process;

/// A server of the original, if it is installed. Ends with the test.
pub(crate) struct Original {
    _process: Process,
    pub(crate) port: u16,
    _folder: TempDir,
}

impl Original {
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    fn start_with(options: &[&str]) -> Option<Self> {
        let [port] = free_ports();
        let folder = TempDir::new().expect("a folder for the test");
        let started = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
            .args(["--proto-max-bulk-len", "1mb", "--databases", "1"])
            .args(options)
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .spawn();
        let Ok(process) = started else {
            println!("skipped: no redis-server is installed to compare with");
            return None;
        };
        let original = Self { _process: Process(process), port, _folder: folder };
        wait_for("redis-server", || TcpStream::connect(("127.0.0.1", port)).ok());
        Some(original)
    }
}

/// A connection that hands over bytes and takes bytes.
pub(crate) struct Wire(TcpStream);

impl Wire {
    pub(crate) fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        stream.set_nodelay(true).expect("no delay");
        Self(stream)
    }

    /// Sends these bytes and one more command behind them, whose answer shows where theirs end.
    pub(crate) fn exchange(&mut self, bytes: &[u8]) -> String {
        const LAST: &[u8] = b"$13\r\nthat was all.\r\n";
        let bytes = [bytes, &encode(&["ECHO", "that was all."])].concat();
        let answer = self.answer(&bytes, |answer| answer.ends_with(LAST));
        answer[..answer.len() - LAST.len()].escape_ascii().to_string()
    }

    /// Sends one command and returns its one answer, in the second version of the protocol.
    pub(crate) fn ask(&mut self, bytes: &[u8]) -> String {
        let is_whole = |answer: &[u8]| {
            decode(answer).expect("it is an answer").is_some_and(|(_, end)| end >= answer.len())
        };
        self.answer(bytes, is_whole).escape_ascii().to_string()
    }

    fn answer(&mut self, bytes: &[u8], is_whole: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        self.0.write_all(bytes).expect("it takes bytes");
        let (mut answer, mut chunk) = (Vec::new(), [0; 4096]);
        while !is_whole(&answer) {
            let count = self.0.read(&mut chunk).expect("it answers in time");
            assert!(count > 0, "closed after {}", answer.escape_ascii());
            answer.extend(&chunk[..count]);
        }
        answer
    }

    /// Sends these bytes and returns all that is answered until the server closes the connection.
    fn last_words(mut self, bytes: &[u8]) -> String {
        self.0.write_all(bytes).expect("it takes bytes");
        let mut answer = Vec::new();
        let closed = self.0.read_to_end(&mut answer);
        closed.unwrap_or_else(|error| panic!("{} and then {error}", answer.escape_ascii()));
        answer.escape_ascii().to_string()
    }
}

pub(crate) fn encode(words: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).bytes());
    }
    bytes
}

/// The words of a line; `''` is the empty word.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').map(|word| if word == "''" { "" } else { word }).collect()
}

/// Commands in order; a digit alone means: wait so many tenths of a second.
const LINES: &str = include_str!("commands.txt");

#[test]
fn every_command_is_answered_as_redis_answers_it() {
    let Some(original) = Original::start() else { return };
    let cluster = Cluster::start();
    let mut redis = Wire::connect(original.port);
    let mut members = MEMBERS.map(|id| Wire::connect(cluster.client_port(id)));
    let mut section_start = Instant::now();
    for (turn, line) in LINES.lines().filter(|line| !line.is_empty()).enumerate() {
        if line.starts_with('#') {
            section_start = Instant::now();
            continue;
        }
        if let Ok(tenths) = line.parse::<u64>() {
            sleep(Duration::from_millis(100 * tenths));
            continue;
        }
        let bytes = encode(&words(line));
        // Each command goes through another member: it must make no difference.
        let ours = members[turn % MEMBERS.len()].exchange(&bytes);
        let theirs = redis.exchange(&bytes);
        if let Some((ours, theirs)) = seconds_left(line, &ours).zip(seconds_left(line, &theirs)) {
            // A TTL is set in the section that reads it. The servers count from different moments of that section.
            let tolerance = (section_start.elapsed() + Duration::from_millis(500)).as_secs();
            assert!(ours.abs_diff(theirs) <= tolerance, "{line}: {ours} s, but {theirs} s in Redis");
        } else {
            assert_eq!(comparable(line, ours), comparable(line, theirs), "{line}");
        }
    }
}

/// Returns the response to `TTL` for a key that has a time to live.
fn seconds_left(line: &str, response: &str) -> Option<u64> {
    line.strip_prefix("TTL ")?;
    response.strip_prefix(':')?.strip_suffix("\\r\\n")?.parse().ok()
}

/// KEYS has no order in Redis.
fn comparable(line: &str, answer: String) -> String {
    if !line.to_ascii_lowercase().starts_with("keys ") {
        return answer;
    }
    let mut parts: Vec<&str> = answer.split("\\r\\n").collect();
    parts.sort_unstable();
    parts.join(" ")
}

#[test]
fn pipelines_of_random_commands_are_answered_as_redis_answers_them() {
    let Some(original) = Original::start() else { return };
    let cluster = Cluster::start();
    let mut redis = Wire::connect(original.port);
    let mut members = MEMBERS.map(|id| Wire::connect(cluster.client_port(id)));
    let mut random = Random::new(7);
    for round in 0..60 {
        let lines: Vec<String> = (0..=random.below(200)).map(|_| command(&mut random)).collect();
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(&words(line))).collect();
        let ours = members[round % MEMBERS.len()].exchange(&bytes);
        assert_eq!(at_once(&ours), at_once(&redis.exchange(&bytes)), "round {round}: {lines:?}");
    }
}

/// On a busy machine a moment may pass between a TTL of 1000 s and the question how much of it is left.
fn at_once(answers: &str) -> String {
    answers.replace(":999\\r\\n", ":1000\\r\\n").replace(":998\\r\\n", ":1000\\r\\n")
}

/// A random command.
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
    let form = random.pick(&FORMS).expect("there are some");
    let fill = |word| match word {
        "k" => *random.pick(&["a", "b", "c", "d"]).expect("there are some"),
        "v" => *random.pick(&["1", "-7", "text", "''", "9223372036854775807"]).expect("there are some"),
        word => word,
    };
    form.split(' ').map(fill).collect::<Vec<_>>().join(" ")
}

#[test]
fn what_is_not_the_protocol_ends_the_connection_as_in_redis() {
    let Some(original) = Original::start() else { return };
    let cluster = Cluster::start();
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
        let ours = Wire::connect(cluster.client_port(2)).last_words(bytes);
        let redis = Wire::connect(original.port).last_words(bytes);
        assert_eq!(ours, redis, "{}", bytes.escape_ascii());
    }
}

#[test]
fn a_password_is_asked_for_as_in_redis() {
    const OPTIONS: [&str; 2] = ["--requirepass", "open sesame"];
    let Some(original) = Original::start_with(&OPTIONS) else { return };
    let mut cluster = Cluster::assembled(&OPTIONS);
    cluster.start_member(1); // what is asked here takes no others
    let ports = [cluster.client_port(1), original.port];
    let [mut ours, mut redis] = ports.map(Wire::connect);
    for words in [
        &["GET", "a"][..],
        &["GET"],
        &["NONSENSE"],
        &["PING"],
        &["MULTI"],
        &["CLIENT", "ID"],
        &["INFO"],
        &["ADMIN"], // which Redis does not know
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
        let (ours, redis) = (ours.ask(&bytes), redis.ask(&bytes));
        match words[0] {
            "ADMIN" => assert_eq!(ours, "-NOAUTH Authentication required.\\r\\n"),
            _ => assert_eq!(ours, redis, "{words:?}"),
        }
    }
    for port in ports {
        let greeting =
            Wire::connect(port).exchange(&encode(&["HELLO", "3", "AUTH", "default", "open sesame"]));
        assert!(greeting.starts_with("%7\\r\\n"), "{greeting}");
    }
    let long = "x".repeat(16 << 10);
    for bytes in [
        &b"*11\r\n"[..],
        b"*2\r\n$4\r\nECHO\r\n$16385\r\n",
        &[encode(&["ECHO", &long]), encode(&["ECHO", &(long.clone() + "x")])].concat(),
    ] {
        let [ours, redis] = ports.map(|port| Wire::connect(port).last_words(bytes));
        assert_eq!(ours, redis, "{}", bytes.escape_ascii());
    }
    let authenticated =
        [encode(&["AUTH", "open sesame"]), encode(&["ECHO", &long.repeat(2)]), encode(&["QUIT"])];
    let [ours, redis] = ports.map(|port| Wire::connect(port).last_words(&authenticated.concat()));
    assert_eq!(ours, redis);
}

#[test]
fn the_third_version_of_the_protocol_is_spoken_as_redis_speaks_it() {
    let Some(original) = Original::start() else { return };
    let cluster = Cluster::start();
    let mut redis = Wire::connect(original.port);
    let mut ours = Wire::connect(cluster.client_port(3));
    for line in ["HELLO 4", "HELLO x", "HELLO 3 SETNAME a SETNAME", "HELLO 3 SETNAME a", "CLIENT GETNAME"] {
        let bytes = encode(&words(line));
        let (ours, redis) = (ours.exchange(&bytes), redis.exchange(&bytes));
        if line.ends_with("SETNAME a") {
            assert!(ours.starts_with("%7\\r\\n$6\\r\\nserver\\r\\n"), "{ours}");
            assert!(redis.starts_with("%7\\r\\n$6\\r\\nserver\\r\\n"), "{redis}");
        } else {
            assert_eq!(ours, redis, "{line}");
        }
    }
    let bytes = encode(&words("COMMAND INFO get"));
    for answer in [ours.exchange(&bytes), redis.exchange(&bytes)] {
        assert!(answer.starts_with("*1\\r\\n*10\\r\\n$3\\r\\nget\\r\\n:2\\r\\n~"), "{answer}");
    }
    for line in ["GET none", "MSET a 1", "MGET a none", "SET b 2 GET", "CONFIG GET databases", "INCR a"] {
        let bytes = encode(&words(line));
        assert_eq!(ours.exchange(&bytes), redis.exchange(&bytes), "{line}");
    }
}
