//! The state machines of the single group and of the partitions, and their commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate::disk::DiskError;
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::Partition;
use quorate_test_base::Failure;
use serde::{Deserialize, Serialize};

/// Number of keys that the measured commands overwrite.
const KEYS: u64 = 1000;
pub(crate) const VALUE_BYTES: usize = 256;
/// Size of a value that [`fill`] writes.
const LARGE_VALUE_BYTES: usize = 10_000;

/// Returns the key with this number. Keys sort like their numbers.
pub(crate) fn key(number: u64) -> String {
    format!("{number:08}")
}

/// Returns the key of the measured request with this number.
pub(crate) fn request_key(number: u64) -> String {
    key(number % KEYS)
}

/// Returns the command of the measured request with this number.
pub(crate) fn put(number: u64) -> Command {
    Command::Put(request_key(number), "v".repeat(VALUE_BYTES))
}

/// Returns an idempotency key as long as a UUID, which no other process or `number` has.
pub(crate) fn idempotency_key(number: u64) -> String {
    format!("{:015}-{number:020}", std::process::id())
}

/// Writes a state of `megabytes` through `propose`.
pub(crate) async fn fill(
    megabytes: usize,
    propose: impl AsyncFn(Command) -> Result<(), Failure>,
) -> Result<(), Failure> {
    const IN_FLIGHT: usize = 512;
    /// Further values overwrite the first keys, so that a new replica cannot catch up from the log
    /// that a node keeps after a snapshot.
    const OVERWRITTEN_MAX: usize = 4000;
    let keys = megabytes * 1_000_000 / LARGE_VALUE_BYTES;
    let numbers = (0..keys).cycle().take(keys + OVERWRITTEN_MAX.min(2 * keys));
    let command = |number| Command::Put(key(number as u64), "v".repeat(LARGE_VALUE_BYTES));
    let writes = stream::iter(numbers).map(|number| propose(command(number)));
    writes.buffer_unordered(IN_FLIGHT).try_collect().await
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String, String),
    /// Adds events until the outbox has this many.
    Emit(usize),
    Delivered(u64),
}

/// A map with an outbox, which counts its commands and their entries.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Store {
    values: BTreeMap<String, Bytes>,
    outbox: OutboxQueue<u64>,
    pub(crate) commands: u64,
    pub(crate) entries: u64,
    last_index: u64,
}

impl StateMachine for Store {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, at: ApplyContext, command: Command) {
        self.commands += 1;
        self.entries += u64::from(at.index.0 != self.last_index);
        self.last_index = at.index.0;
        match command {
            Command::Put(key, value) => {
                self.values.insert(key, value.into());
            }
            Command::Emit(count) => {
                for event in self.outbox.pending(count).len()..count {
                    self.outbox.push(event as u64);
                }
            }
            Command::Delivered(sequence) => self.outbox.remove_upto(sequence),
        }
    }

    fn is_internal_command(command: &Command) -> bool {
        matches!(command, Command::Delivered(_))
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Store {
    type Query = String;
    /// The length of the value.
    type Answer = Option<usize>;

    fn query(&self, key: String) -> Option<usize> {
        self.values.get(&key).map(Bytes::len)
    }
}

impl Outbox<Command> for Store {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// The values of a [`Store`] alone, because a partition has no outbox.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Values(BTreeMap<String, Bytes>);

impl StateMachine for Values {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, command: Command) {
        if let Command::Put(key, value) = command {
            self.0.insert(key, value.into());
        }
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Values {
    type Query = String;
    type Answer = Option<usize>;

    fn query(&self, key: String) -> Option<usize> {
        self.0.get(&key).map(Bytes::len)
    }
}

impl Partition for Values {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match command {
            Command::Put(key, _) => Some(key),
            Command::Emit(_) | Command::Delivered(_) => None,
        }
    }

    fn query_keys(key: &String) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(&*String::from_utf8_lossy(at)))
    }
}
