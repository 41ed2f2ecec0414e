//! [`Load`]: clients that read and write a few shared keys, and a linearizability check of their history.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use redis::Connection;
use testkit::linearizability::{Call, check};

use crate::processes::{command, wait_for};

const KEYS: u64 = 8;

/// The state and the recorded history of the clients.
pub(crate) struct Load {
    since: Instant,
    stop: AtomicBool,
    /// The Redis ports that the clients may use.
    ports: Mutex<Vec<u16>>,
    /// The next value to write. Every write has a unique value.
    values: AtomicU64,
    calls: Mutex<HashMap<u64, Vec<Call>>>,
    /// The time of each acknowledged write, in nanoseconds after `since`.
    acknowledged: Mutex<Vec<u64>>,
}

impl Load {
    /// Returns a load for the members with these Redis ports.
    pub(crate) fn on(ports: Vec<u16>) -> Self {
        Self {
            since: Instant::now(),
            stop: AtomicBool::new(false),
            ports: Mutex::new(ports),
            values: AtomicU64::new(1),
            calls: Mutex::default(),
            acknowledged: Mutex::default(),
        }
    }

    fn now(&self) -> u64 {
        self.since.elapsed().as_nanos() as u64
    }

    pub(crate) fn add_port(&self, port: u16) {
        self.ports.lock().unwrap().push(port);
    }

    pub(crate) fn remove_port(&self, removed: u16) {
        self.ports.lock().unwrap().retain(|port| *port != removed);
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Returns the number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// Waits until more than 200 further writes have been acknowledged.
    pub(crate) fn wait_for_progress(&self) {
        let before = self.acknowledged();
        wait_for("writes to continue", || (self.acknowledged() > before + 200).then_some(()));
    }

    /// Runs a client until [`stop`](Self::stop) is called. The client reconnects to another member after an error.
    pub(crate) fn run(&self, client: u64) {
        let mut connection: Option<Connection> = None;
        for number in client.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let Some(open) = connection.as_mut() else {
                let port = {
                    let ports = self.ports.lock().unwrap();
                    ports[number as usize % ports.len()]
                };
                connection = connect(port);
                sleep(Duration::from_millis(2));
                continue;
            };
            let (key, begun) = (number % KEYS, self.now());
            let name = format!("key-{key}");
            let call = if number % 3 == 0 {
                let observed = command(&["GET", &name]).query::<Option<u64>>(open);
                if observed.is_err() {
                    connection = None;
                }
                observed.ok().map(|observed| Call::read(begun, self.now(), observed))
            } else {
                let value = self.values.fetch_add(1, Ordering::Relaxed);
                let written = command(&["SET", &name, &value.to_string()]).query::<String>(open).is_ok();
                let acknowledged = written.then(|| self.now());
                match acknowledged {
                    Some(at) => self.acknowledged.lock().unwrap().push(at),
                    None => connection = None,
                }
                Some(Call::write(begun, acknowledged, value))
            };
            self.calls.lock().unwrap().entry(key).or_default().extend(call);
        }
    }

    /// Returns the longest interval between 2 acknowledged writes.
    pub(crate) fn longest_pause(&self) -> Duration {
        let mut acknowledged = self.acknowledged.lock().unwrap().clone();
        acknowledged.sort_unstable();
        let pause = acknowledged.windows(2).map(|pair| pair[1] - pair[0]).max();
        Duration::from_nanos(pause.unwrap_or_default())
    }

    /// Asserts that the history of each key is linearizable. Returns the number of calls.
    pub(crate) fn assert_linearizable(&self) -> usize {
        let calls = self.calls.lock().unwrap();
        for (key, calls) in calls.iter() {
            check(calls).unwrap_or_else(|why| panic!("key {key}: {why}"));
        }
        calls.values().map(Vec::len).sum()
    }
}

/// Connects to the Redis port `port`, with a connect timeout of 1 second and a read timeout of 10 seconds.
fn connect(port: u16) -> Option<Connection> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).unwrap();
    let connection = client.get_connection_with_timeout(Duration::from_secs(1)).ok()?;
    connection.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
    Some(connection)
}
