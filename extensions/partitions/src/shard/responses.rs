//! [`Responses`]: the replicated table by which a shard recognizes the retries of exactly-once
//! commands.
//!
//! The table evicts whole clients, oldest first, and raises its *floor* to the newest request of an
//! evicted client. A request at or below the floor is never applied, because its record may be
//! gone. So eviction and wrong clocks cause rejections, but never a duplicate.
//!
//! A split copies the whole table to the new group, so the records need no keys. The constants here
//! are part of the replicated behaviour: a change needs a new command.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use quorate_consensus_api::{Failure, LogTime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::shard::once::RequestId;

/// Time after its newest request at which a client is evicted, in milliseconds.
const RETENTION_MS: u64 = 300_000;
/// Maximum time by which a request may be ahead of the table's clock, in milliseconds. Evicting
/// such a request raises the floor as far.
const AHEAD_MS_MAX: u64 = 10_000;
/// Maximum size of the table in bytes.
const TABLE_BYTES_MAX: usize = 4 << 20;
/// Size in bytes of a client's records above which its commands are recorded without their
/// responses.
const CLIENT_BYTES_MAX: usize = 1 << 20;
/// Bytes that a client counts in addition to its records.
const CLIENT_OVERHEAD_BYTES: usize = 128;
/// Bytes that a record counts in addition to its response.
const RECORD_OVERHEAD_BYTES: usize = 48;
/// Number of buckets of clients. A database stores each bucket in a record, so a transaction
/// rewrites only a part of the table.
pub(super) const BUCKETS: u32 = u64::BITS;
/// The shift that turns a client's ID into its bucket: the highest bits select the bucket.
const BUCKET_SHIFT: u32 = u128::BITS - BUCKETS.ilog2();

/// The recent exactly-once commands of a shard, with their responses.
#[derive(Clone, Default, Debug)]
pub(crate) struct Responses {
    times: Times,
    clients: BTreeMap<u128, Client>,
    /// The clients, by the time of their newest request.
    by_age: BTreeSet<(u64, u128)>,
    /// The size of all clients, for `TABLE_BYTES_MAX`.
    bytes: usize,
    /// A bit for each bucket that has changed since the last call of
    /// [`take_changed_buckets`](Self::take_changed_buckets).
    changed_buckets: u64,
}

/// The clock and the floor of a table, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Times {
    /// A running maximum of log time, because the table continues in another log after a split. 0
    /// until the table is used.
    now_ms: u64,
    /// The highest time up to which clients may have been evicted.
    floor_ms: u64,
}

/// The records of one client.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Client {
    /// The floor when this entry was created. The entry knows all requests of the client that were
    /// issued later.
    since_ms: u64,
    /// The time at which the client's newest applied request was issued.
    newest_ms: u64,
    /// The lowest sequence number for which the client may still wait.
    acknowledged: u64,
    /// The applied commands by sequence number, each with its response if that is kept.
    records: BTreeMap<u64, Option<Bytes>>,
    #[serde(skip)]
    bytes: usize,
}

/// The result of looking up an exactly-once command.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// The command was never applied.
    New,
    /// The command must not be applied again. Holds its response, if that is kept.
    Applied(Option<Bytes>),
    /// The table cannot tell whether the command was applied, or must not record it yet.
    TimeRejected { now_ms: u64 },
}

impl Times {
    /// Returns true if the table has never seen a command or an import.
    pub(crate) const fn is_unused(self) -> bool {
        self.now_ms == 0
    }
}

impl Responses {
    pub(crate) const fn times(&self) -> Times {
        self.times
    }

    /// Advances the clock to `time`, evicts the expired clients, and looks `id` up.
    pub(super) fn admit(&mut self, id: RequestId, time: LogTime) -> Admission {
        self.advance(time);
        self.raise_floor(self.times.now_ms.saturating_sub(RETENTION_MS));
        let Times { now_ms, floor_ms } = self.times;
        let client = self.clients.get(&id.client);
        if mutated("shard/retry-applied") {
            return Admission::New;
        }
        if let Some(client) = client {
            match client.records.get(&id.sequence) {
                Some(response) => return Admission::Applied(response.clone()),
                None if id.sequence < client.acknowledged => return Admission::Applied(None),
                None => {}
            }
        }
        let mut is_too_old = id.issued_ms <= client.map_or(floor_ms, |client| client.since_ms);
        is_too_old &= !mutated("shard/expired-retry-applied");
        if is_too_old || id.issued_ms > now_ms.saturating_add(AHEAD_MS_MAX) {
            return Admission::TimeRejected { now_ms };
        }
        Admission::New
    }

    /// Records a command that [`admit`](Self::admit) has admitted. `response` is `None` if it
    /// cannot be encoded.
    pub(super) fn record(&mut self, id: RequestId, response: Option<&[u8]>) {
        let mut client = self.remove(id.client).unwrap_or_else(|| Client {
            since_ms: self.times.floor_ms,
            newest_ms: 0,
            acknowledged: 0,
            records: BTreeMap::new(),
            bytes: CLIENT_OVERHEAD_BYTES,
        });
        client.newest_ms = client.newest_ms.max(id.issued_ms);
        client.acknowledged = client.acknowledged.max(id.acknowledged.min(id.sequence));
        while let Some(oldest) = client
            .records
            .first_entry()
            .filter(|record| *record.key() < client.acknowledged)
        {
            client.bytes -= record_bytes(oldest.remove().as_ref());
        }
        let response =
            response.filter(|response| client.bytes + response.len() <= CLIENT_BYTES_MAX);
        let response = response.map(Bytes::copy_from_slice);
        client.bytes += record_bytes(response.as_ref());
        client.records.insert(id.sequence, response);
        self.insert(id.client, client);
        while self.bytes > TABLE_BYTES_MAX
            && let Some(&(newest_ms, _)) = self.by_age.first()
        {
            self.raise_floor(newest_ms);
        }
    }

    /// Evicts all clients, and rejects every request that a shard may have admitted up to `time`.
    pub(super) fn forget_all(&mut self, time: LogTime) {
        self.advance(time);
        self.raise_floor(self.times.now_ms.saturating_add(AHEAD_MS_MAX));
    }

    /// Advances the clock. It stays above the floor, so that a new request is always possible.
    fn advance(&mut self, time: LogTime) {
        self.times.now_ms = self
            .times
            .now_ms
            .max(time.0)
            .max(self.times.floor_ms.saturating_add(1));
    }

    /// Raises the floor to at least `floor_ms`, and evicts the clients without a later request.
    fn raise_floor(&mut self, floor_ms: u64) {
        self.times.floor_ms = self.times.floor_ms.max(floor_ms);
        while let Some(&(_, id)) = self
            .by_age
            .first()
            .filter(|(newest_ms, _)| *newest_ms <= floor_ms)
        {
            self.remove(id);
        }
    }

    fn insert(&mut self, id: u128, client: Client) {
        self.remove(id);
        self.bytes += client.bytes;
        self.by_age.insert((client.newest_ms, id));
        self.clients.insert(id, client);
    }

    fn remove(&mut self, id: u128) -> Option<Client> {
        self.changed_buckets |= 1 << (id >> BUCKET_SHIFT);
        let client = self.clients.remove(&id)?;
        self.bytes -= client.bytes;
        self.by_age.remove(&(client.newest_ms, id));
        Some(client)
    }
}

/// The encodings: of the whole table for snapshots and splits, and of each bucket for a database.
impl Responses {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&(self.times, &self.clients))
    }

    /// Decodes a table. All its buckets count as changed.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let (times, clients) = decode(bytes)?;
        let mut table = Self {
            changed_buckets: u64::MAX,
            ..Self::with_times(times)
        };
        table.extend(clients);
        Ok(table)
    }

    pub(super) fn with_times(times: Times) -> Self {
        Self {
            times,
            ..Self::default()
        }
    }

    pub(super) fn encode_bucket(&self, bucket: u32) -> Vec<u8> {
        let clients = self.clients.range(u128::from(bucket) << BUCKET_SHIFT..);
        encode(
            &clients
                .take_while(|(id, _)| *id >> BUCKET_SHIFT == bucket.into())
                .collect::<Vec<_>>(),
        )
    }

    pub(super) fn insert_bucket(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        decode(bytes).map(|clients| self.extend(clients))
    }

    pub(super) fn take_changed_buckets(&mut self) -> impl Iterator<Item = u32> + use<> {
        let changed = mem::take(&mut self.changed_buckets);
        (0..BUCKETS).filter(move |bucket| changed >> bucket & 1 == 1)
    }

    fn extend(&mut self, clients: Vec<(u128, Client)>) {
        for (id, mut client) in clients {
            let records = client
                .records
                .values()
                .map(|response| record_bytes(response.as_ref()));
            client.bytes = CLIENT_OVERHEAD_BYTES + records.sum::<usize>();
            self.insert(id, client);
        }
    }
}

fn record_bytes(response: Option<&Bytes>) -> usize {
    RECORD_OVERHEAD_BYTES + response.map_or(0, Bytes::len)
}

/// Encodes a part of a shard's own state.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value)
        .expect("the shard's own types have known lengths, so they always encode")
}

/// Decodes a part of a shard's own state.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(damaged()),
    }
}

pub(crate) fn damaged() -> Failure {
    Failure("the records of the partition are damaged".to_owned())
}
