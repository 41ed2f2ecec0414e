//! [`Transaction`]: the reads and buffered writes of a closure before the commit.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use consensus_api::{Payload, Time};
use smallvec::SmallVec;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::protocol::{Access, TRANSACTION_BYTES_MAX, Write};
use crate::route::Freshness;
use crate::view::decode;

/// Maximum number of keys that one transaction reads or writes.
pub const TRANSACTION_KEYS_MAX: usize = 4096;
/// Maximum length of a key, in bytes. Every lock holds a copy of its transaction's primary key.
pub const KEY_BYTES_MAX: usize = 1024;

/// One run of a transaction's closure. It buffers the writes and records the reads; nothing is locked before the commit.
pub struct Transaction {
    coordinator: Arc<Coordinator>,
    freshness: Freshness,
    deadline: Time,
    /// The accesses, in the order in which their keys were first used.
    accesses: Vec<Access>,
    /// The positions in `accesses`, sorted by key.
    index: SmallVec<[usize; 4]>,
    /// The values that were read, by position.
    values: Vec<Option<Bytes>>,
    bytes: usize,
    /// The first failed read or write. The run cannot commit then, even if the closure ignores the error.
    failure: Option<Error>,
}

/// The read set and write set of one run of the closure.
pub(crate) struct AccessSet {
    /// The accesses, in the order in which their keys were first used.
    pub(crate) accesses: Vec<Access>,
    bytes: usize,
}

impl Transaction {
    pub(crate) const fn new(coordinator: Arc<Coordinator>, freshness: Freshness, deadline: Time) -> Self {
        Self {
            coordinator,
            freshness,
            deadline,
            accesses: Vec::new(),
            index: SmallVec::new_const(),
            values: Vec::new(),
            bytes: 0,
            failure: None,
        }
    }

    /// Returns the value of `key`: this transaction's own write if there is one, else the value in the table.
    ///
    /// # Errors
    /// [`Error::Encoding`] if the value is not a `V`. After any other error this run of the closure cannot commit: return the error.
    pub async fn get<V: Payload>(&mut self, key: impl AsRef<[u8]>) -> Result<Option<V>, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let value = self.value_of(&key).await;
        decode(&key, self.record_failure(value)?)
    }

    /// Sets `key` to `value` when the transaction commits.
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Encoding`]; the transaction does not commit then.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Payload) -> Result<(), Error> {
        let value = value.into_bytes().map_err(|problem| Error::of_key(key.as_ref(), problem));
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

    fn record_failure<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| _ = self.failure.get_or_insert_with(|| error.clone()))
    }

    async fn value_of(&mut self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        let position = self.find_or_add_access(key)?;
        match &self.accesses[position] {
            Access { write: Some(Write(value)), .. } => return Ok(value.clone()),
            Access { read: Some(_), .. } => return Ok(self.values[position].clone()),
            _ => {}
        }
        let version = self.coordinator.read_newest(key, self.freshness, self.deadline).await?;
        self.accesses[position].read = Some(version.time);
        self.values.resize(self.accesses.len(), None);
        self.values[position].clone_from(&version.value);
        Ok(version.value)
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> Result<(), Error> {
        let added = value.as_ref().map_or(0, Bytes::len);
        let position = self.find_or_add_access(key)?;
        let replaced = self.accesses[position].write.replace(Write(value));
        self.bytes = self.bytes + added - replaced.and_then(|write| write.0).map_or(0, |value| value.len());
        check_bytes(self.bytes)
    }

    /// Returns the position of the key's access, and adds an access if there is none.
    fn find_or_add_access(&mut self, key: &[u8]) -> Result<usize, Error> {
        let rank = match self.index.binary_search_by_key(&key, |position| &self.accesses[*position].key) {
            Ok(rank) => return Ok(self.index[rank]),
            Err(rank) => rank,
        };
        check_key(key)?;
        let position = self.accesses.len();
        if position >= TRANSACTION_KEYS_MAX {
            return Err(Error::TooLarge { max: TRANSACTION_KEYS_MAX, unit: "keys" });
        }
        self.bytes += key.len();
        check_bytes(self.bytes)?;
        self.index.insert(rank, position);
        self.accesses.push(Access { key: Bytes::copy_from_slice(key), read: None, write: None });
        Ok(position)
    }

    /// Returns the accesses, and the first failed read or write.
    pub(crate) fn into_access_set(self) -> (AccessSet, Option<Error>) {
        (AccessSet { accesses: self.accesses, bytes: self.bytes }, self.failure)
    }
}

impl AccessSet {
    pub(crate) fn first_key(&self) -> Bytes {
        self.accesses.first().map(|access| access.key.clone()).unwrap_or_default()
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.accesses.iter().any(|access| access.write.is_some())
    }

    /// Checks that the transaction stays within its size limit when the encoded result is added.
    pub(crate) fn check_size_with(&self, encoded_result: &[u8]) -> Result<(), Error> {
        check_bytes(self.bytes + encoded_result.len())
    }
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.len() > KEY_BYTES_MAX {
        Err(Error::TooLarge { max: KEY_BYTES_MAX, unit: "bytes in a key" })
    } else {
        Ok(())
    }
}

fn check_bytes(bytes: usize) -> Result<(), Error> {
    if bytes > TRANSACTION_BYTES_MAX {
        Err(Error::TooLarge { max: TRANSACTION_BYTES_MAX, unit: "bytes" })
    } else {
        Ok(())
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.accesses.iter().map(|access| &access.key)).finish()
    }
}
