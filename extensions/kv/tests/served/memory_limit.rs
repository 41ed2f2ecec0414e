//! A member with little memory, whose clients send or request more than that memory.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread::scope;

use quorate_tests::process::{Process, with_data_limit};
use quorate_tests::wait::eventually_blocking;

use crate::processes::{KvCluster, TIMEOUT, command};

const MIB: usize = 1 << 20;

/// A cluster of one member with 256 MiB.
struct Member {
    process: Process,
    cluster: KvCluster,
}

impl Member {
    fn start() -> Self {
        let cluster = KvCluster::unstarted(&[]);
        let mut command = with_data_limit(&cluster.command_as("node", 1, &[1]), 256 * MIB);
        let process = cluster.start_substitute(1, &mut command);
        cluster.set(1, "small", "value");
        Self { process, cluster }
    }

    /// Sends `input` on a new connection.
    fn send(&self, input: &[u8]) -> BufReader<TcpStream> {
        let mut stream = TcpStream::connect(self.cluster.address(1, "redis")).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        // The member may disconnect the client.
        let _ = stream.write_all(input);
        BufReader::new(stream)
    }

    fn assert_large_write_succeeds(&self) {
        let set = encode(&["SET", "large", &"v".repeat(MIB)]);
        let reply = line(&mut self.send(&set));
        assert_eq!(reply, "+OK\r\n", "{}", self.process.log());
    }
}

fn encode(words: &[&str]) -> Vec<u8> {
    command(words).get_packed_command()
}

fn line(from: &mut impl BufRead) -> String {
    let mut line = String::new();
    from.read_line(&mut line).unwrap();
    line
}

#[test]
fn burst_of_large_commands_beyond_memory_is_served() {
    let member = Member::start();
    let key = "k".repeat(60_000);
    let mut words = vec!["EXISTS"];
    words.resize(50, &key);
    let exists = encode(&words);
    let ask = || {
        eventually_blocking("a reply", || {
            let mut client = member.send(&exists);
            let reply = line(&mut client);
            assert!(!reply.contains("the node is busy"), "{reply}");
            // On a busy machine, the last reads of the burst miss their deadline.
            if reply.starts_with("-CLUSTERDOWN") {
                return Err(reply);
            }
            assert_eq!(reply, ":0\r\n");
            Ok(client)
        })
    };
    let _idle_clients: Vec<_> = scope(|threads| {
        let asking: Vec<_> = (0..100).map(|_| threads.spawn(ask)).collect();
        asking.into_iter().map(|it| it.join().unwrap()).collect()
    });
    member.assert_large_write_succeeds();
}

#[test]
fn stalled_senders_that_hold_the_budget_are_disconnected() {
    let member = Member::start();
    let set = encode(&["SET", "large", &"v".repeat(MIB)]);
    let _stalled: Vec<_> = (0..12).map(|_| member.send(&set[..40_000])).collect();
    member.process.wait_for_log("it held memory for commands");
    member.assert_large_write_succeeds();
}

#[test]
fn transaction_beyond_memory_disconnects_only_its_client() {
    let member = Member::start();
    let input = ["MULTI\r\n", &"GET a\r\n".repeat(1_000_000)].concat();
    let _client = member.send(input.as_bytes());
    member.process.wait_for_log("it held memory for commands");
    member.assert_large_write_succeeds();
}

#[test]
fn unread_replies_beyond_memory_arrive_completely() {
    const VALUES: usize = 30;
    let member = Member::start();
    member.assert_large_write_succeeds();
    let mut words = vec!["MGET"];
    words.resize(1 + VALUES, "large");
    let input = [encode(&words), encode(&["PING"])].concat();
    let mut clients: Vec<_> = (0..20).map(|_| member.send(&input)).collect();
    for client in &mut clients {
        assert_eq!(line(client), format!("*{VALUES}\r\n"));
    }
    let value = format!("${MIB}\r\n{}\r\n", "v".repeat(MIB));
    let expected = value.repeat(VALUES) + "+PONG\r\n";
    let mut received = vec![0; expected.len()];
    clients[0].read_exact(&mut received).unwrap();
    assert!(received == expected.as_bytes());
}
