//! [`Writer`]: a Redis client that writes new keys to all machines in turn, and remembers the acknowledged keys.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use redis::{Client, Connection, RedisResult};

use super::site::{MACHINES, REDIS_PASSWORD, Site};
use crate::processes::{connect, wait_for};

/// Timeout after which the writer tries the next machine.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of writes on a connection.
const WRITES_PER_CONNECTION: u64 = 10;

/// A thread that writes until the value is dropped.
pub(super) struct Writer {
    acknowledged: Arc<Mutex<Vec<u64>>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(super) fn start(site: &Site<'_>) -> Self {
        let (acknowledged, is_stopped) = (Arc::<Mutex<Vec<u64>>>::default(), Arc::<AtomicBool>::default());
        let addresses: Vec<String> = (1..=MACHINES).map(|machine| site.address(machine, 6379)).collect();
        let (keys, stop) = (acknowledged.clone(), is_stopped.clone());
        let thread = thread::spawn(move || {
            let turns = (0..).step_by(WRITES_PER_CONNECTION as usize).zip(addresses.iter().cycle());
            for (first, address) in turns.take_while(|_| !stop.load(Relaxed)) {
                sleep(Duration::from_millis(20));
                let Ok(mut connection) = open(address) else { continue };
                let set =
                    |key: &u64| redis::cmd("SET").arg(key).arg(key).query::<()>(&mut connection).is_ok();
                for key in (first..first + WRITES_PER_CONNECTION).take_while(set) {
                    keys.lock().unwrap().push(key);
                    sleep(Duration::from_millis(10));
                }
            }
        });
        Self { acknowledged, is_stopped, thread: Some(thread) }
    }

    pub(super) fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Waits until further writes have been acknowledged.
    pub(super) fn wait_for_progress(&self) {
        let before = self.acknowledged().len();
        wait_for("writes to continue", || (self.acknowledged().len() > before + 10).then_some(()));
    }

    /// Stops writing, and returns all acknowledged keys.
    pub(super) fn finish(mut self) -> Vec<u64> {
        self.wait_for_progress();
        self.is_stopped.store(true, Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.acknowledged()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
    }
}

fn open(address: &str) -> RedisResult<Connection> {
    let connection = Client::open(format!("redis://:{REDIS_PASSWORD}@{address}/"))?
        .get_connection_with_timeout(WRITE_TIMEOUT)?;
    connection.set_read_timeout(Some(WRITE_TIMEOUT))?;
    Ok(connection)
}

/// Asserts that `machine` has each key, with the key as its value.
pub(super) fn assert_has(site: &Site<'_>, machine: usize, keys: &[u64]) {
    let values: Vec<Option<u64>> = wait_for("the keys", || {
        let mut connection = connect(&format!(":{REDIS_PASSWORD}@{}", site.address(machine, 6379))).ok()?;
        redis::cmd("MGET").arg(keys).query(&mut connection).ok()
    });
    let lost: Vec<_> = keys.iter().zip(values).filter(|(key, value)| *value != Some(**key)).collect();
    assert!(lost.is_empty(), "machine {machine} has lost acknowledged writes: {lost:?}");
    println!("machine {machine} has all {} acknowledged keys", keys.len());
}
