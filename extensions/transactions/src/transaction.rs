//! [`Transaction`]: the reads and buffered writes of a closure before the commit.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Payload, Time};
use quorate_partitions::{Key, KeyRange};
use smallvec::SmallVec;

use crate::access_set::{AccessSet, SCANS_MAX, TRANSACTION_KEYS_MAX, check_key, check_limit};
use crate::coordinator::{Coordinator, Inheritance};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Access, Row, Version, Write};
use crate::range::{Cursor, shorten_bounds, successor};
use crate::route::Freshness;
use crate::scan::Entry;
use crate::view::decode;

/// Maximum number of partitions that the scans of one transaction cover. A partition counts once
/// for each scan.
const SCANNED_PARTS_MAX: usize = 4096;
/// Maximum bytes of the values that one scan in a transaction reads.
const SCAN_BYTES_MAX: usize = 16 << 20;

/// Positions in the accesses of a run.
type Positions = SmallVec<[usize; 4]>;

/// One run of a transaction's closure. It buffers the writes and records the reads; nothing is
/// locked before the commit.
pub struct Transaction {
    coordinator: Arc<Coordinator>,
    /// The values that the previous transactions in the queues of contended keys are committing.
    inheritance: Inheritance,
    /// The consistency level of this run's reads.
    freshness: Freshness,
    deadline: Time,
    set: AccessSet,
    /// The positions in `set.accesses`, sorted by key.
    index: Positions,
    /// The value that was read for each position in `set.accesses`; `None` if the key was not read.
    values: SmallVec<[Option<Write>; 2]>,
    /// The number of partitions that the scans have covered.
    scanned_parts: usize,
    /// The first failed read or write. The run cannot commit then, even if the closure ignores the
    /// error.
    failure: Option<Error>,
}

impl Transaction {
    pub(crate) fn new(
        coordinator: Arc<Coordinator>,
        inheritance: Inheritance,
        freshness: Freshness,
        deadline: Time,
    ) -> Self {
        Self {
            coordinator,
            inheritance,
            freshness,
            deadline,
            set: AccessSet::default(),
            index: SmallVec::new(),
            values: SmallVec::new(),
            scanned_parts: 0,
            failure: None,
        }
    }

    /// Returns the value of `key`: this transaction's own write if there is one, else the value in
    /// the table. To read several keys, prefer [`get_many`](Self::get_many).
    ///
    /// # Errors
    /// [`Error::Encoding`] if the value is not a `V`. After any other error this run of the closure
    /// cannot commit: return the error.
    pub async fn get<V: Payload>(&mut self, key: impl AsRef<[u8]>) -> Result<Option<V>, Error> {
        Ok(self.get_many([key]).await?.pop().flatten())
    }

    /// Returns the values of `keys` in their order, as a [`get`](Self::get) of each key would. All
    /// keys are read concurrently, so the call takes one round trip instead of one for each key.
    ///
    /// A key may occur several times. For values of different types, read
    /// [`Raw`](quorate_consensus_api::Raw) values first: a later `get` of a key that the run has read sends
    /// no request.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_many<V: Payload>(
        &mut self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Vec<Option<V>>, Error> {
        let positions = keys
            .into_iter()
            .map(|key| self.find_or_add_access(key.as_ref()))
            .collect();
        let positions: Positions = self.record_failure(positions)?;
        let fetched = self.fetch_values(&positions).await;
        self.record_failure(fetched)?;
        let value_at = |position: usize| {
            let Write(value) = self.known_value(position).ok_or_else(Error::unexpected)?;
            decode(&self.set.accesses[position].key, value.clone())
        };
        positions.into_iter().map(value_at).collect()
    }

    /// Returns the first `limit` entries of `range`, sorted by key, including this transaction's
    /// own writes.
    ///
    /// The transaction conflicts with any other that changes, deletes or inserts a key in the
    /// scanned range, so there are no phantoms. If `limit` is reached, the scanned range ends with
    /// the last returned key. With hash partitions, a scan involves all partitions.
    ///
    /// # Errors
    /// [`Error::TooLarge`] above [`TRANSACTION_KEYS_MAX`] keys, 16 MiB of values in a scan, 64
    /// scans, or 4,096 partitions in all scans. After any error this run of the closure cannot
    /// commit: return the error.
    pub async fn scan(&mut self, range: KeyRange, limit: usize) -> Result<Vec<Entry>, Error> {
        let entries = self.entries_of(shorten_bounds(range), limit).await;
        self.record_failure(entries)
    }

    /// Sets `key` to `value` when the transaction commits.
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Encoding`]; the transaction does not commit then.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Payload) -> Result<(), Error> {
        let value = value
            .into_limited_bytes()
            .map_err(|problem| Error::of_key(key.as_ref(), problem));
        let written = value.and_then(|value| self.write(key.as_ref(), Some(value)));
        self.record_failure(written)
    }

    /// Deletes `key` when the transaction commits.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; the transaction does not commit then.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        let written = self.write(key.as_ref(), None);
        self.record_failure(written)
    }

    /// Remembers the first error of the run, and passes `result` on.
    fn record_failure<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result
            && self.failure.is_none()
        {
            self.failure = Some(error.clone());
        }
        result
    }

    fn check_deadline(&self) -> Result<(), Error> {
        if self.coordinator.monotonic() < self.deadline {
            Ok(())
        } else {
            Err(Error::TimedOut)
        }
    }

    /// Returns the value that this run has written or read at a position.
    fn known_value(&self, position: usize) -> Option<&Write> {
        self.set.accesses[position]
            .write
            .as_ref()
            .or_else(|| self.values[position].as_ref())
    }

    /// Returns true if an earlier scan has covered `key` without finding it. The key then stays
    /// absent for the rest of the run: validation accepts any key in a scanned range that was read,
    /// so a later read of an inserted key would hide a phantom.
    fn was_absent_in_scan(&self, key: &[u8]) -> bool {
        let mut is_scanned = self.set.ranges.iter().any(|range| range.contains(key));
        is_scanned &= !mutated("transaction/scan-not-repeatable");
        let was_read = |position: usize| self.values[position].is_some();
        is_scanned && !self.position_of(key).is_ok_and(was_read)
    }

    /// Makes the values at `positions` known, and records their reads. Asks the table only for the
    /// values that the run cannot determine itself.
    async fn fetch_values(&mut self, positions: &[usize]) -> Result<(), Error> {
        let mut unknown = Vec::new();
        for &position in positions {
            if self.known_value(position).is_some() {
                continue;
            }
            let key = self.set.accesses[position].key.clone();
            if self.was_absent_in_scan(&key) {
                self.record_read(position, Version::default());
            } else if let Some(inherited) = self.inheritance.value(&key) {
                self.set.inherited.push((key, inherited.0.clone()));
                self.values[position] = Some(inherited.clone());
            } else {
                unknown.push(key);
            }
        }
        unknown.sort_unstable();
        unknown.dedup();
        for (key, version) in self.read(&unknown).await? {
            let position = self.position_of(&key).map_err(|_| Error::unexpected())?;
            self.record_read(position, version);
            if mutated("transaction/batch-unvalidated") {
                let read = &mut self.set.accesses[position].read;
                read.take_if(|_| unknown.len() > 1);
            }
        }
        Ok(())
    }

    /// Returns the newest versions of `keys` in the table.
    async fn read(&self, keys: &[Bytes]) -> Result<BTreeMap<Bytes, Version>, Error> {
        if keys.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.check_deadline()?;
        self.coordinator
            .read_in_turn(keys, &self.inheritance, self.freshness, self.deadline)
            .await
    }

    /// Records the version of a key, unless the key was read before.
    fn record_read(&mut self, position: usize, Version { time, value }: Version) {
        if self.values[position].is_none() {
            self.set.accesses[position].read = Some(time);
            self.values[position] = Some(Write(value));
        }
    }

    /// Returns the first `limit` entries of `range`, and records the scan.
    async fn entries_of(&mut self, mut range: KeyRange, limit: usize) -> Result<Vec<Entry>, Error> {
        if range.is_empty() || limit == 0 {
            return Ok(Vec::new());
        }
        check_limit(self.set.ranges.len() + 1, SCANS_MAX, "scans")?;
        // The result begins with the values that this run knows. `stored` has the table's keys,
        // also those that the run has overwritten.
        let known = self
            .set
            .accesses
            .iter()
            .enumerate()
            .filter(|(_, access)| range.contains(&access.key));
        let mut result: BTreeMap<Bytes, Bytes> = known
            .filter_map(|(at, access)| Some((access.key.clone(), self.known_value(at)?.0.clone()?)))
            .collect();
        let mut stored = BTreeMap::<Bytes, Version>::new();
        let mut cursor = Cursor::new(range.clone());
        loop {
            // Each hash partition may have lower keys than the previous partitions, so the end of
            // the range moves down repeatedly.
            if let Some(end) = result.keys().nth(limit - 1).map(|last| successor(last)) {
                result.split_off(&end);
                stored.split_off(&end);
                cursor.end_at(Key(end.clone()));
                range.end = Some(Key(end));
            }
            check_limit(stored.len(), TRANSACTION_KEYS_MAX, "keys")?;
            check_limit(
                result.values().map(Bytes::len).sum(),
                SCAN_BYTES_MAX,
                "bytes of values in a scan",
            )?;
            self.check_deadline()?;
            let rows = self
                .coordinator
                .scan_newest(&mut cursor, limit, self.freshness, self.deadline)
                .await?;
            let Some(rows) = rows else { break };
            // The keys with a prepared write are read again, which resolves their locks.
            let (in_doubt, decided): (Vec<Row>, Vec<Row>) = rows
                .into_iter()
                .filter(|row| !self.was_absent_in_scan(&row.key))
                .partition(|row| row.intent.is_some());
            let in_doubt: Vec<Bytes> = in_doubt.into_iter().map(|row| row.key).collect();
            let resolved = self.read(&in_doubt).await?;
            let decided = decided.into_iter().map(|row| (row.key, row.version));
            for (key, version) in decided.chain(resolved) {
                let Some(value) = version.value.clone() else {
                    continue;
                };
                let is_known = self
                    .position_of(&key)
                    .is_ok_and(|position| self.known_value(position).is_some());
                if !is_known {
                    result.insert(key.clone(), value);
                }
                stored.insert(key, version);
            }
        }
        self.record_scan(range, stored)?;
        Ok(result
            .into_iter()
            .map(|(key, value)| Entry::new(key, value))
            .collect())
    }

    /// Records a scanned range, and a read of each key that exists in it.
    fn record_scan(
        &mut self,
        range: KeyRange,
        stored: BTreeMap<Bytes, Version>,
    ) -> Result<(), Error> {
        for (key, version) in stored {
            let position = self.find_or_add_access(&key)?;
            self.record_read(position, version);
        }
        self.scanned_parts += self.coordinator.parts(&range)?.len();
        check_limit(
            self.scanned_parts,
            SCANNED_PARTS_MAX,
            "partitions in its scans",
        )?;
        self.set.bytes += range.start.0.len() + range.end.as_ref().map_or(0, |end| end.0.len());
        self.set.ranges.push(range);
        self.set.check_size_with(0)
    }

    /// Buffers a write of `key`. A `value` of `None` deletes the key.
    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> Result<(), Error> {
        let added = value.as_ref().map_or(0, Bytes::len);
        let position = self.find_or_add_access(key)?;
        let replaced = self.set.accesses[position].write.replace(Write(value));
        let removed = match replaced {
            Some(Write(Some(value))) => value.len(),
            _ => 0,
        };
        self.set.bytes = self.set.bytes + added - removed;
        self.set.check_size_with(0)
    }

    /// Returns the position of the key's access, or else the rank at which to insert it into the
    /// index.
    fn position_of(&self, key: &[u8]) -> Result<usize, usize> {
        let rank = self
            .index
            .binary_search_by_key(&key, |position| &self.set.accesses[*position].key)?;
        Ok(self.index[rank])
    }

    /// Returns the position of the key's access, and adds an access if there is none.
    fn find_or_add_access(&mut self, key: &[u8]) -> Result<usize, Error> {
        let rank = match self.position_of(key) {
            Ok(position) => return Ok(position),
            Err(rank) => rank,
        };
        check_key(key)?;
        let position = self.set.accesses.len();
        check_limit(position + 1, TRANSACTION_KEYS_MAX, "keys")?;
        self.set.bytes += key.len();
        self.set.check_size_with(0)?;
        self.index.insert(rank, position);
        self.set.accesses.push(Access {
            key: Bytes::copy_from_slice(key),
            read: None,
            write: None,
        });
        self.values.push(None);
        Ok(position)
    }

    /// Returns the accesses, and the first failed read or write.
    pub(crate) fn into_access_set(self) -> (AccessSet, Option<Error>) {
        (self.set, self.failure)
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.set.accesses.iter().map(|access| &access.key))
            .finish()
    }
}
