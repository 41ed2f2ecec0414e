//! Tests of the emulated network with real sockets. Without the privileges that the network needs,
//! the tests pass and print the reason.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod kubernetes;
mod ports;

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, iter, thread};

use quorate_network::{HOSTS_MAX, Link, Network};

const TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

fn network(hosts: usize) -> Option<Network> {
    match Network::new(hosts) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            eprintln!("skipped: {error}");
            None
        }
        network => Some(network.unwrap()),
    }
}

fn bind(network: &Network, host: usize) -> UdpSocket {
    let socket = network
        .run_on(host, || UdpSocket::bind((network.address(host), 7)))
        .unwrap()
        .unwrap();
    socket.set_read_timeout(TIMEOUT).unwrap();
    socket
}

/// Sends `count` datagrams of 1 byte over the current link, repairs the link, and returns how many
/// datagrams arrived.
fn count_delivered(network: &Network, from: usize, to: usize, count: u64) -> usize {
    let sender = bind(network, from);
    let receiver = bind(network, to);
    // A packet has 28 bytes of IP and UDP headers.
    let expected_bytes = network.sent_bytes(from, to) + 29 * count;
    let begin = Instant::now();
    let send = |byte| {
        assert_eq!(
            sender
                .send_to(&[byte], receiver.local_addr().unwrap())
                .unwrap(),
            1
        );
    };
    (0..count).for_each(|_| send(0));
    while network.sent_bytes(from, to) != expected_bytes {
        assert!(
            Some(begin.elapsed()) < TIMEOUT,
            "the counter is at {}",
            network.sent_bytes(from, to)
        );
        thread::sleep(Duration::from_millis(1));
    }
    // Packets arrive in order, so a last datagram marks the end.
    network.set_one_way(from, to, Link::default());
    send(1);
    let receive = || {
        let mut byte = [0];
        receiver.recv(&mut byte).unwrap();
        byte[0]
    };
    iter::repeat_with(receive)
        .take_while(|byte| *byte == 0)
        .count()
}

#[test]
fn round_trip_takes_at_least_both_delays() {
    let Some(network) = network(2) else { return };
    network.set_one_way(
        0,
        1,
        Link {
            delay: Duration::from_millis(100),
            ..Link::default()
        },
    );
    network.set_one_way(1, 0, Link::with_round_trip(Duration::from_millis(400)));
    assert!(network.round_trip(0, 1).unwrap() >= Duration::from_millis(300));
}

#[test]
fn cut_drops_packets_of_its_direction_only() {
    let Some(network) = network(2) else { return };
    network.set_one_way(0, 1, Link::CUT);
    assert_eq!(count_delivered(&network, 1, 0, 10), 10);
    assert_eq!(network.sent_bytes(0, 1), 0);
    assert_eq!(count_delivered(&network, 0, 1, 10), 0);
}

#[test]
fn isolated_host_neither_sends_nor_receives() {
    let Some(network) = network(3) else { return };
    network.isolate(2);
    let delivered =
        [(0, 1), (0, 2), (2, 1)].map(|(from, to)| count_delivered(&network, from, to, 10));
    assert_eq!(delivered, [10, 0, 0]);
}

#[test]
fn lossy_link_drops_its_share() {
    let Some(network) = network(2) else { return };
    network.set_all(Link {
        loss: 0.75,
        ..Link::default()
    });
    let delivered = count_delivered(&network, 0, 1, 400);
    assert!((70..130).contains(&delivered), "{delivered}");
}

#[test]
fn tcp_over_slow_lossy_link_delivers_everything() {
    let Some(network) = network(2) else { return };
    network.set_all(Link {
        loss: 0.02,
        megabits_per_second: NonZeroU32::new(16),
        ..Link::default()
    });
    let address = (network.address(1), 7);
    let listener = network
        .run_on(1, || TcpListener::bind(address))
        .unwrap()
        .unwrap();
    let mut sender = network
        .run_on(0, || TcpStream::connect(address))
        .unwrap()
        .unwrap();
    let sent: Vec<u8> = (0..1_000_000_u32)
        .map(|index| (index % 251) as u8)
        .collect();
    let begin = Instant::now();
    let mut received = Vec::new();
    let bytes = sent.clone();
    thread::spawn(move || sender.write_all(&bytes).unwrap());
    let (mut receiver, _) = listener.accept().unwrap();
    receiver.set_read_timeout(TIMEOUT).unwrap();
    receiver.read_to_end(&mut received).unwrap();
    assert!(received == sent);
    assert!(begin.elapsed() >= Duration::from_millis(500));
}

#[test]
fn command_runs_on_its_host() {
    let Some(network) = network(2) else { return };
    let output = network
        .command_on(1, "ip")
        .args(["-brief", "address"])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("10.77.0.2/24"),
        "{output:?}"
    );
}

/// Returns the file that names the namespace of `host`.
fn namespace_file(network: &Network, host: usize) -> PathBuf {
    let inode = |path: &Path| {
        fs::metadata(path)
            .ok()
            .map(|metadata| (metadata.dev(), metadata.ino()))
    };
    let own = network
        .run_on(host, || inode(Path::new("/proc/thread-self/ns/net")))
        .unwrap();
    let mut files = fs::read_dir("/var/run/netns")
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files.find(|file| inode(file) == own).unwrap()
}

#[test]
fn namespaces_of_dropped_networks_and_ended_processes_are_deleted() {
    let Some(first) = network(1) else { return };
    let mut ended = Command::new("true").spawn().unwrap();
    ended.wait().unwrap();
    let stale = format!("quorate-network-{}-0", ended.id());
    // A concurrent test can delete the namespace while `ip` creates it.
    assert!((0..10).any(|_| {
        Command::new("ip")
            .args(["netns", "add", &stale])
            .status()
            .unwrap()
            .success()
    }));
    let file = namespace_file(&first, 0);
    let _second = network(1);
    assert!(file.exists() && !file.with_file_name(stale).exists());
    drop(first);
    assert!(!file.exists());
}

#[test]
fn invalid_number_of_hosts_is_refused() {
    for hosts in [0, HOSTS_MAX + 1] {
        assert_eq!(
            Network::new(hosts).err().map(|error| error.kind()),
            Some(ErrorKind::InvalidInput)
        );
    }
}
