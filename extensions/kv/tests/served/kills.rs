//! Kills and restarts members at random under load, for 60 seconds or for `QUORATE_KILL_SECONDS`:
//!
//! `QUORATE_KILL_SECONDS=600 cargo test --release -p quorate-kv --test served random_kills -- --nocapture`

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use testkit::Random;

use crate::load::{Load, connect};
use crate::processes::{Cluster, MEMBERS, command, wait_for};

/// Number of clients that write their own keys as fast as they can.
const WRITERS: u64 = 6;
/// Number of clients that read and write a few shared keys.
const SHARED_KEY_CLIENTS: u64 = 3;
const KEYS_PER_WRITER: u64 = 200;
/// Bound for a data directory, which holds at most a snapshot, the entries since the last 2 snapshots, and preallocated segments.
const DIRECTORY_BYTES_MAX: u64 = 640 << 20;

/// The last acknowledged value and the last attempted value of a key. The stored value must lie between them.
#[derive(Clone, Copy, Default)]
struct KeyWrites {
    acknowledged: u64,
    attempted: u64,
}

type WrittenKeys = HashMap<String, KeyWrites>;

#[test]
fn random_kills_keep_acknowledged_writes_and_linearizability() {
    let seconds =
        std::env::var("QUORATE_KILL_SECONDS").map_or(60, |text| text.parse().expect("a number of seconds"));
    let seed = u64::from(std::process::id());
    let mut cluster = Cluster::start();
    println!("engine {}, {seconds} s of random kills, seed {seed}", cluster.info(1, "engine"));
    let ports = MEMBERS.map(|id| cluster.client_port(id));
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let load = Load::on(ports.to_vec());
    let written_keys: Vec<WrittenKeys> = scope(|threads| {
        let (stop, written, load) = (&stop, &written, &load);
        let shared_key_clients: Vec<_> =
            (0..SHARED_KEY_CLIENTS).map(|id| threads.spawn(move || load.run(id))).collect();
        let writers: Vec<_> =
            (0..WRITERS).map(|id| threads.spawn(move || write(id, ports, stop, written))).collect();
        let kills =
            kill_at_random(&mut cluster, Duration::from_secs(seconds), &mut Random::new(seed), written);
        wait_for("writes to the shared keys", || (load.acknowledged() > 100).then_some(()));
        stop.store(true, Ordering::Relaxed);
        load.stop();
        shared_key_clients.into_iter().for_each(|client| client.join().expect("no client panics"));
        println!("{kills} kills, {} writes acknowledged", written.load(Ordering::Relaxed));
        writers.into_iter().map(|writer| writer.join().expect("no writer panics")).collect()
    });
    cluster.assert_converged();
    let contents = cluster.contents(1);
    for (key, KeyWrites { acknowledged, attempted }) in written_keys.into_iter().flatten() {
        let stored = contents.get(&key).map_or(0, |value| value.parse().expect("a number"));
        assert!(
            (acknowledged..=attempted).contains(&stored),
            "{key} is {stored}, not {acknowledged} to {attempted}"
        );
    }
    println!("{} calls on the shared keys are linearizable", load.assert_linearizable());
    for id in MEMBERS {
        let bytes = bytes_in(&cluster.data(id));
        println!("the directory of node {id} holds {} MiB", bytes >> 20);
        assert!(bytes < DIRECTORY_BYTES_MAX, "the directory of node {id} has grown to {bytes} bytes");
    }
}

/// Kills and restarts members; after each kill the cluster must write again. Returns the number of kills.
fn kill_at_random(cluster: &mut Cluster, time: Duration, random: &mut Random, written: &AtomicU64) -> u64 {
    let end = Instant::now() + time;
    let mut kills = 0;
    while Instant::now() < end {
        sleep(Duration::from_millis(500 + random.below(2500)));
        let victim = 1 + random.below(3);
        if random.below(8) == 0 {
            cluster.kill_all();
            MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
        } else {
            cluster.kill(victim);
            wait_for_writes(written);
            sleep(Duration::from_millis(random.below(4000)));
            cluster.start_member(victim);
        }
        kills += 1;
        wait_for_writes(written);
    }
    kills
}

fn wait_for_writes(written: &AtomicU64) {
    let before = written.load(Ordering::Relaxed);
    wait_for("writes to continue", || (written.load(Ordering::Relaxed) >= before + 20).then_some(()));
}

/// Writes increasing numbers to the keys of writer `id` through any available member. Reads back every 16th write.
fn write(id: u64, ports: [u16; 3], stop: &AtomicBool, written: &AtomicU64) -> WrittenKeys {
    let mut written_keys = WrittenKeys::new();
    let mut random = Random::new(id);
    let mut connection = None;
    for number in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let Some(open) = connection.as_mut() else {
            connection = connect(ports[random.below(3) as usize]);
            sleep(Duration::from_millis(5));
            continue;
        };
        let key = format!("{id}-{}", random.below(KEYS_PER_WRITER));
        let entry = written_keys.entry(key.clone()).or_default();
        entry.attempted = number;
        match command(&["SET", &key, &number.to_string()]).query::<String>(open) {
            Ok(_) => {
                entry.acknowledged = number;
                written.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) => connection = None,
        }
        if number % 16 == 0
            && let Some(open) = connection.as_mut()
            && let Ok(stored) = command(&["GET", &key]).query::<Option<u64>>(open)
        {
            let KeyWrites { acknowledged, attempted } = written_keys[&key];
            let stored = stored.unwrap_or_default();
            assert!(
                (acknowledged..=attempted).contains(&stored),
                "{key} reads {stored}, not {acknowledged} to {attempted}"
            );
        }
    }
    written_keys
}

/// Returns the total size of the files in `directory` and its subdirectories.
fn bytes_in(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).expect("the directory exists");
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.filter_map(Result::ok).map(size).sum()
}
