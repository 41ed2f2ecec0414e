//! [`Keys`]: the idempotency keys of recent commands, and their cached responses.
//!
//! A client chooses a key for a command, and sends the key with every attempt. Like the sessions,
//! the keys are replicated state that depends only on the log and on log time.
//!
//! A client cannot notice that its key was forgotten. So a key stays for the whole retention, and a
//! full table refuses new keys. Only responses are dropped early. Keys and responses both leave in
//! the order of their arrival, so each is a [`PagedQueue`].

mod paged_queue;
mod records;
mod snapshot;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{ApplyContext, Failure, LogTime};

use crate::applier::keys::paged_queue::{PAGE_BYTES, PagedQueue};
pub use crate::applier::keys::records::StoredKeys;
use crate::applier::{AnyApplier, OpenTransaction};
use crate::format::request_header::{KeyHash, KeyHeader};
use crate::reply::KeyedReply;

/// The log time for which a key is remembered after its command was applied.
pub const KEY_RETENTION: Duration = Duration::from_hours(1);
/// Maximum number of keys. With [`KEY_RETENTION`], it sustains 333 new keys per second.
pub const KEYS_MAX: usize = 1_200_000;

/// Bounds on the keys. They must be equal on all replicas and in all releases.
#[derive(Debug)]
pub(crate) struct KeyLimits {
    pub(crate) keys_max: usize,
    /// Maximum bytes of all cached responses.
    pub(crate) responses_bytes_max: u64,
    /// Maximum bytes of a cached response.
    pub(crate) response_bytes_max: usize,
    /// Number of records that the pages of a queue use in a database. It must exceed the number of
    /// pages of a full queue.
    pub(crate) ring_pages: u64,
}

impl KeyLimits {
    /// The limits that all replicas use.
    pub(crate) const CURRENT: Self = Self {
        keys_max: KEYS_MAX,
        responses_bytes_max: 32 << 20,
        response_bytes_max: 1 << 20,
        ring_pages: 1 << 14,
    };

    /// Returns the length in bytes up to which a queue fits into its records.
    const fn ring_bytes(&self) -> u64 {
        (self.ring_pages - 1) * PAGE_BYTES
    }
}

const _: () = assert!(KEYS_MAX as u64 * KeyUse::BYTES <= KeyLimits::CURRENT.ring_bytes());
const _: () = assert!(KeyLimits::CURRENT.responses_bytes_max <= KeyLimits::CURRENT.ring_bytes());

/// The application of a command with a key.
struct KeyUse {
    header: KeyHeader,
    time: LogTime,
    /// The position of the response in its queue.
    response_at: u64,
    /// The length of the response in bytes, or `None` if it was never cached.
    response_len: Option<u32>,
}

impl KeyUse {
    /// Size of the encoding in bytes.
    const BYTES: u64 = 16 + 12 + 8 + 8 + 4;
    /// The encoded length of a response that was never cached.
    const UNCACHED: u32 = u32::MAX;

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(Self::BYTES as usize);
        out.put_slice(&self.header.key);
        out.put_slice(&self.header.fingerprint);
        out.put_u64_le(self.time.0);
        out.put_u64_le(self.response_at);
        out.put_u32_le(self.response_len.unwrap_or(Self::UNCACHED));
        out
    }

    fn decode(from: &[u8]) -> Option<Self> {
        let (&key, from) = from.split_first_chunk()?;
        let (&fingerprint, mut from) = from.split_first_chunk()?;
        Some(Self {
            header: KeyHeader { key, fingerprint },
            time: LogTime(from.try_get_u64_le().ok()?),
            response_at: from.try_get_u64_le().ok()?,
            response_len: Some(from.try_get_u32_le().ok()?).filter(|len| *len != Self::UNCACHED),
        })
    }
}

/// The stored part of [`Keys`]. A clone shares the pages, and serves as a snapshot.
#[derive(Clone, Default, Debug)]
pub struct KeyQueues {
    /// An encoded [`KeyUse`] for each key, oldest first.
    uses: PagedQueue,
    responses: PagedQueue,
}

impl KeyQueues {
    fn use_at(&self, position: u64) -> Option<KeyUse> {
        KeyUse::decode(&self.uses.get(position, KeyUse::BYTES)?)
    }

    fn response_of(&self, key_use: &KeyUse) -> Option<Bytes> {
        let len = key_use.response_len?.into();
        self.responses
            .get(key_use.response_at, len)
            .map(Bytes::from)
    }

    /// Returns whether there are no keys.
    pub const fn is_empty(&self) -> bool {
        self.uses.len() == 0
    }

    /// Returns all keys, oldest first.
    pub fn into_entries(self) -> impl Iterator<Item = KeyEntry> {
        let positions = self.uses.range().clone().step_by(KeyUse::BYTES as usize);
        positions.filter_map(move |position| {
            let key_use = self.use_at(position)?;
            Some(KeyEntry {
                header: key_use.header,
                time: key_use.time,
                response: self.response_of(&key_use),
            })
        })
    }
}

/// A key with the outcome of its command, as it moves to the table of another group.
#[derive(Debug)]
pub struct KeyEntry {
    /// The hashes of the key and of its fingerprint.
    pub header: KeyHeader,
    /// The log time at which the command was applied.
    pub time: LogTime,
    /// The response, if it is cached.
    pub response: Option<Bytes>,
}

/// The idempotency keys of a replica.
#[derive(Debug)]
pub struct Keys {
    limits: &'static KeyLimits,
    queues: KeyQueues,
    /// The position of each key's [`KeyUse`].
    positions: BTreeMap<KeyHash, u64>,
}

impl Default for Keys {
    fn default() -> Self {
        Self::new(&KeyLimits::CURRENT)
    }
}

impl Keys {
    pub(crate) fn new(limits: &'static KeyLimits) -> Self {
        Self {
            limits,
            queues: KeyQueues::default(),
            positions: BTreeMap::new(),
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.limits);
    }

    /// Returns the keys in `queues`, or `None` if the last key is cut short.
    fn from_queues(limits: &'static KeyLimits, queues: KeyQueues) -> Option<Self> {
        let positions = queues.uses.range().clone().step_by(KeyUse::BYTES as usize);
        let positions = positions
            .map(|position| Some((queues.use_at(position)?.header.key, position)))
            .collect::<Option<_>>()?;
        Some(Self {
            limits,
            queues,
            positions,
        })
    }

    /// Removes the keys whose retention has passed, and their responses.
    #[inline]
    pub fn expire(&mut self, now: LogTime) {
        while !self.positions.is_empty()
            && let position = self.queues.uses.range().start
            && let Some(oldest) = self.queues.use_at(position)
            && Duration::from_millis(now.millis_since(oldest.time)) > KEY_RETENTION
        {
            self.positions.remove(&oldest.header.key);
            self.queues.uses.drop_before(position + KeyUse::BYTES);
            let len = oldest.response_len.unwrap_or(0);
            let response_end = oldest.response_at.saturating_add(len.into());
            self.queues.responses.drop_before(response_end);
        }
    }

    /// Returns the reply to a command that must not be applied. Returns `None` for a new key that
    /// has room.
    pub fn reply_without_applying(&self, header: KeyHeader) -> Option<KeyedReply> {
        let position = self.positions.get(&header.key);
        let Some(earlier) = position.and_then(|position| self.queues.use_at(*position)) else {
            let is_full = self.positions.len() >= self.limits.keys_max;
            return is_full.then_some(KeyedReply::TooManyKeys);
        };
        if earlier.header != header {
            return Some(KeyedReply::KeyReused);
        }
        Some(KeyedReply::Replayed(self.queues.response_of(&earlier)))
    }

    /// Adds a key of another table, unless it is known. The key may exceed the limit of new keys.
    /// Returns false if the records of a database have no room for it.
    pub fn inherit(&mut self, entry: &KeyEntry) -> bool {
        if self.positions.contains_key(&entry.header.key) {
            return true;
        }
        let has_room = self.queues.uses.len() + KeyUse::BYTES <= self.limits.ring_bytes();
        if has_room {
            self.insert(entry.header, entry.time, entry.response.as_deref());
        }
        has_room
    }

    /// Adds the key of an applied command. `response` is `None` if it could not be encoded.
    pub fn insert(&mut self, header: KeyHeader, time: LogTime, response: Option<&[u8]>) {
        let KeyQueues { uses, responses } = &mut self.queues;
        let response = response.filter(|bytes| bytes.len() <= self.limits.response_bytes_max);
        let key_use = KeyUse {
            header,
            time,
            response_at: responses.range().end,
            response_len: response.map(|bytes| bytes.len() as u32),
        };
        self.positions.insert(header.key, uses.range().end);
        uses.push(&key_use.encode());
        responses.push(response.unwrap_or_default());
        let end = responses.range().end;
        responses.drop_before(end.saturating_sub(self.limits.responses_bytes_max));
    }
}

impl AnyApplier {
    /// Returns the number of idempotency keys that the state remembers.
    pub fn key_count(&self) -> usize {
        self.keys.positions.len()
    }

    /// Returns the reason why this state machine cannot have idempotency keys, if there is one.
    pub const fn key_refusal(&self) -> Option<&'static str> {
        match self.persisted {
            Some(_) => Some(PERSISTS_OWN_STATE),
            None => None,
        }
    }

    /// Applies a command, unless its key is known or has no room.
    pub(super) fn apply_with_key(
        &mut self,
        at: ApplyContext,
        header: KeyHeader,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<KeyedReply, Failure> {
        let reply = match self.key_refusal() {
            Some(reason) => Some(KeyedReply::Refused(reason)),
            // The snapshots and the records of an earlier level would lose the key.
            None if !self.version.has_keys() => Some(KeyedReply::Refused(NOT_AGREED)),
            None => self.keys.reply_without_applying(header),
        };
        self.record_position(at, reply.is_none());
        if let Some(reply) = reply {
            return Ok(reply);
        }
        let response = self.execute_and_encode(at, command, transaction)?;
        self.keys.insert(header, at.time, response.as_deref());
        Ok(KeyedReply::Applied(response))
    }
}

const PERSISTS_OWN_STATE: &str = "this state machine persists its own state, which cannot include idempotency keys; implement `DiskStateMachine`";
const NOT_AGREED: &str = "the members have not agreed on idempotency keys";
