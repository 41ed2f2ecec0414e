//! [`Keys`]: the idempotency keys of recent commands, and their cached responses.
//!
//! A client chooses a key for a command, and sends the key with every attempt. Like the sessions,
//! the keys are replicated state that depends only on the log and on log time.
//!
//! A client cannot notice that its key was forgotten. So a key stays for the whole retention, and a
//! full table refuses new keys. Only responses are dropped early. Keys and responses both leave in
//! the order of their arrival, so each is a queue.
//!
//! A command carries the limit of the member that proposes it. So all replicas accept and refuse
//! the same commands, whatever their own options are.

mod index;
mod paged_queue;
mod records;
mod snapshot;
mod use_queue;

use std::iter;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Failure, LogTime};

use crate::applier::keys::index::KeyIndex;
use crate::applier::keys::paged_queue::{PAGE_BYTES, PagedQueue};
pub use crate::applier::keys::records::StoredKeys;
use crate::applier::keys::use_queue::{KeyUse, UNCACHED_LEN, UseQueue};
use crate::applier::{AnyApplier, OpenTransaction};
use crate::format::request_header::{IMPLIED_KEYS_MAX, KeyFill, KeyHeader};
use crate::reply::KeyedReply;

/// The log time for which a key is remembered after its command was applied.
pub const KEY_RETENTION: Duration = Duration::from_hours(1);

/// Bounds on the keys. They must be equal on all replicas and in all releases.
#[derive(Debug)]
pub(crate) struct KeyLimits {
    /// Maximum number of keys for a command that carries no limit.
    pub(crate) implied_keys_max: u32,
    /// Maximum bytes of all cached responses.
    pub(crate) responses_bytes_max: u64,
    /// Maximum bytes of a cached response.
    pub(crate) response_bytes_max: usize,
    /// Number of records that the pages of a queue use in a database. It must exceed the number of
    /// pages of the responses, and of `implied_keys_max` keys.
    pub(crate) ring_pages: u64,
    /// Number of records for the keys that have outgrown `ring_pages`. It bounds any table.
    pub(crate) large_ring_pages: u64,
    /// Maximum number of records of the large ring that a transaction empties, in addition to as
    /// many as it writes.
    pub(crate) emptied_pages_max: u64,
}

impl KeyLimits {
    /// The limits that all replicas use.
    pub(crate) const CURRENT: Self = Self {
        implied_keys_max: IMPLIED_KEYS_MAX,
        responses_bytes_max: 32 << 20,
        response_bytes_max: 1 << 20,
        ring_pages: 1 << 14,
        large_ring_pages: 1 << 21,
        emptied_pages_max: 256,
    };

    /// Returns the length in bytes up to which a queue fits into its records.
    const fn ring_bytes(&self) -> u64 {
        (self.ring_pages - 1) * PAGE_BYTES
    }

    /// Returns the length in bytes up to which the keys fit into the large ring.
    const fn large_ring_bytes(&self) -> u64 {
        (self.large_ring_pages - 1) * PAGE_BYTES
    }
}

const _: () = assert!(IMPLIED_KEYS_MAX as u64 * KeyUse::BYTES <= KeyLimits::CURRENT.ring_bytes());
const _: () = assert!(KeyLimits::CURRENT.responses_bytes_max <= KeyLimits::CURRENT.ring_bytes());
const _: () = assert!(KeyLimits::CURRENT.response_bytes_max < UNCACHED_LEN as usize);

/// The stored part of [`Keys`]. A clone shares the pages, and serves as a snapshot.
#[derive(Clone, Default, Debug)]
pub struct KeyQueues {
    uses: UseQueue,
    responses: PagedQueue,
}

impl KeyQueues {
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
        let mut number = self.uses.numbers().start;
        let mut next = self.uses.get(number);
        iter::from_fn(move || {
            let key_use = next?;
            next = self.uses.after(number, &key_use);
            number += 1;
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
    index: KeyIndex,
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
            index: KeyIndex::default(),
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.limits);
    }

    /// Returns the keys in `queues`, or `None` if the queues do not end with the same response.
    fn from_queues(limits: &'static KeyLimits, queues: KeyQueues) -> Option<Self> {
        let KeyQueues { uses, responses } = &queues;
        let last = uses.numbers().next_back().and_then(|last| uses.get(last));
        if last.is_some_and(|last| last.response_end() != responses.range().end) {
            return None;
        }
        Some(Self {
            limits,
            index: KeyIndex::of(uses),
            queues,
        })
    }

    /// Removes the keys whose retention has passed, and their responses.
    #[inline]
    pub fn expire(&mut self, now: LogTime) {
        let KeyQueues { uses, responses } = &mut self.queues;
        if uses.drop_expired(|time| Duration::from_millis(now.millis_since(time)) > KEY_RETENTION) {
            let oldest = uses.get(uses.numbers().start);
            responses.drop_before(oldest.map_or(u64::MAX, |oldest| oldest.response_at));
            self.index.trim(uses);
        }
    }

    /// Returns whether the records of a database have room for another key.
    const fn has_room(&self) -> bool {
        (self.queues.uses.len() + 1) * KeyUse::BYTES <= self.limits.large_ring_bytes()
    }

    /// Returns the reply to a command that must not be applied. Returns `None` for a new key, if
    /// the table has fewer than `keys_max` keys.
    pub fn reply_without_applying(&self, header: KeyHeader, keys_max: u32) -> Option<KeyedReply> {
        let uses = &self.queues.uses;
        let number = self.index.find(uses, &header.key);
        let Some(earlier) = number.and_then(|number| uses.get(number)) else {
            let is_full = uses.len() >= keys_max.into() || !self.has_room();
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
        if self
            .index
            .find(&self.queues.uses, &entry.header.key)
            .is_some()
        {
            return true;
        }
        let has_room = self.has_room();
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
        uses.push(&key_use);
        self.index.add_last(uses);
        responses.push(response.unwrap_or_default());
        let end = responses.range().end;
        responses.drop_before(end.saturating_sub(self.limits.responses_bytes_max));
    }
}

impl AnyApplier {
    /// Returns the number of idempotency keys that the state remembers.
    pub const fn key_count(&self) -> usize {
        self.keys.queues.uses.len() as usize
    }

    /// Returns how full the table is, relative to the limit of release 0.1.3.
    pub(super) const fn key_fill(&self) -> KeyFill {
        let implied = self.keys.limits.implied_keys_max as usize;
        if self.key_count() > implied {
            KeyFill::Above
        } else if self.key_count() >= implied / 6 * 5 {
            KeyFill::Near
        } else {
            KeyFill::Low
        }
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
        keys_max: Option<u32>,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<KeyedReply, Failure> {
        let keys_max = keys_max.unwrap_or(self.keys.limits.implied_keys_max);
        let reply = match self.key_refusal() {
            Some(reason) => Some(KeyedReply::Refused(reason)),
            // The snapshots and the records of an earlier level would lose the key.
            None if !self.version.has_keys() => Some(KeyedReply::Refused(NOT_AGREED)),
            None => self.keys.reply_without_applying(header, keys_max),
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
