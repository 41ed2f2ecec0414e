//! [`Sessions`]: client sessions, which deduplicate commands and cache their responses.
//!
//! A client that gets no response cannot know whether its command was applied. If it numbers its
//! commands (session, sequence), it can retry safely, because the replicas cache the responses. See
//! Ongaro's thesis, section 6.3, and *Patterns of Distributed Systems*, "Idempotent Receiver".
//!
//! Sessions are replicated state: every replica makes the same changes at the same entries, based
//! only on the log and on log time. The cache is bounded in three ways: the client acknowledges
//! responses, each session has an idle timeout, and [`Limits`] evict the session that would expire
//! first. A command of an expired session is rejected, and never applied again.

mod journal;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{LogTime, SessionId};

pub(crate) use crate::applier::sessions::snapshot::{SessionsSnapshot, read_u64};
use crate::applier::statistics::Removals;

/// Bounds on the session table. They must be equal on all replicas and in all releases, so that
/// replicas evict at the same entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limits {
    /// Maximum number of sessions.
    pub(crate) sessions_max: usize,
    /// Maximum bytes of all cached responses, including their overhead.
    pub(crate) responses_bytes_max: usize,
    /// Maximum bytes of a cached response. For a larger response, the replicas record only that the
    /// command was applied.
    pub(crate) response_bytes_max: usize,
    /// Maximum distance of a sequence number from the session's lowest unacknowledged sequence
    /// number.
    pub(crate) window: u64,
    /// Maximum idle timeout that a session may request, in milliseconds.
    pub(crate) idle_max_ms: u64,
}

impl Limits {
    /// The limits that all replicas use.
    pub(crate) const CURRENT: Self = Self {
        sessions_max: 65_536,
        responses_bytes_max: 64 << 20,
        response_bytes_max: 1 << 20,
        window: 1024,
        idle_max_ms: 7 * 24 * 60 * 60 * 1000,
    };
}

/// Bytes that each cached response counts in addition to its length.
const RESPONSE_OVERHEAD_BYTES: usize = 64;

/// The session table of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    limits: &'static Limits,
    /// The sessions by ID. They are shared with snapshots in progress, so a snapshot copies the
    /// table but not the responses.
    table: BTreeMap<SessionId, Arc<Session>>,
    /// The sessions by expiry time.
    by_expiry: BTreeSet<(LogTime, SessionId)>,
    /// The bytes of all cached responses, including their overhead.
    responses_bytes: usize,
    /// The changes that a state on disk has not stored yet. `None` for other states.
    journal: Option<Vec<u8>>,
    /// The removals that the metrics have not counted yet. They are not replicated.
    pub(super) removals: Removals,
}

/// One client's session.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    idle_max_ms: u64,
    /// The session expires when log time passes this value.
    expires_at: LogTime,
    /// The client has received all responses below this sequence number.
    acknowledged: u64,
    /// The responses that the client has not acknowledged, by sequence number.
    responses: BTreeMap<u64, CachedResponse>,
}

/// The cached result of an applied command.
#[derive(Clone, PartialEq, Eq, Debug)]
enum CachedResponse {
    Response(Bytes),
    /// The response was too large to cache, or could not be encoded.
    TooLarge,
}

impl CachedResponse {
    fn cost_bytes(&self) -> usize {
        match self {
            Self::Response(response) => RESPONSE_OVERHEAD_BYTES + response.len(),
            Self::TooLarge => RESPONSE_OVERHEAD_BYTES,
        }
    }
}

/// The result of looking up a command in its session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Lookup {
    /// The command is new. The caller applies it, and passes the response to
    /// [`Sessions::cache_response`].
    New,
    /// The command was applied before, with this response.
    Repeated(Bytes),
    /// The command was applied before, and its response is not cached.
    AppliedUncached,
    /// The client has acknowledged this sequence number, and no longer waits for a response. The
    /// command may have been applied.
    Acknowledged,
    /// The command must not be applied, for this reason.
    Refused(&'static str),
    /// The session does not exist.
    Unknown,
}

const BEYOND_WINDOW: &str =
    "the command's number is too far beyond the session's oldest unacknowledged command";

impl Sessions {
    pub(crate) const fn new(limits: &'static Limits) -> Self {
        Self {
            limits,
            table: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            responses_bytes: 0,
            journal: None,
            removals: Removals::NONE,
        }
    }

    /// Returns the number of sessions, and the bytes of their cached responses.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.table.len(), self.responses_bytes)
    }

    /// Opens a session. If the table is full, evicts the session that would expire first.
    pub(crate) fn open(&mut self, id: SessionId, idle_max_ms: u64, now: LogTime) {
        self.record(journal::OPEN, id, &[now.0, idle_max_ms]);
        self.expire(now);
        while self.table.len() >= self.limits.sessions_max {
            self.evict_first(None);
        }
        let idle_max_ms = idle_max_ms.min(self.limits.idle_max_ms);
        let expires_at = LogTime(now.0.saturating_add(idle_max_ms));
        let session = Session {
            idle_max_ms,
            expires_at,
            acknowledged: 0,
            responses: BTreeMap::new(),
        };
        self.by_expiry.insert((expires_at, id));
        self.table.insert(id, Arc::new(session));
    }

    /// Closes a session, if it exists.
    pub(crate) fn close(&mut self, id: SessionId, now: LogTime) {
        self.record(journal::CLOSE, id, &[now.0]);
        self.expire(now);
        self.remove(id);
    }

    /// Looks up a command, extends its session's timeout, and drops the responses below
    /// `acknowledged`.
    pub(crate) fn receive(
        &mut self,
        id: SessionId,
        sequence: u64,
        acknowledged: u64,
        now: LogTime,
    ) -> Lookup {
        self.record(journal::RECEIVE, id, &[now.0, sequence, acknowledged]);
        self.expire(now);
        let Some(session) = self.table.get_mut(&id) else {
            return Lookup::Unknown;
        };
        let session = Arc::make_mut(session);
        let expires_at = LogTime(now.0.saturating_add(session.idle_max_ms));
        // The commands of an entry have the same log time.
        if expires_at != session.expires_at {
            self.by_expiry.remove(&(session.expires_at, id));
            self.by_expiry.insert((expires_at, id));
            session.expires_at = expires_at;
        }
        if acknowledged > session.acknowledged {
            session.acknowledged = acknowledged;
            while let Some(first) = session.responses.first_entry()
                && *first.key() < acknowledged
            {
                self.responses_bytes -= first.remove().cost_bytes();
            }
        }
        if sequence < session.acknowledged {
            return Lookup::Acknowledged;
        }
        match session.responses.get(&sequence) {
            Some(CachedResponse::Response(response)) => Lookup::Repeated(response.clone()),
            Some(CachedResponse::TooLarge) => Lookup::AppliedUncached,
            None if sequence - session.acknowledged >= self.limits.window => {
                Lookup::Refused(BEYOND_WINDOW)
            }
            None => Lookup::New,
        }
    }

    /// Caches the response to an applied command. `response` is `None` if it could not be encoded.
    /// If the cache is full, other sessions are evicted. If that does not free enough space, the
    /// response is not cached.
    pub(crate) fn cache_response(&mut self, id: SessionId, sequence: u64, response: Option<Bytes>) {
        let Limits {
            responses_bytes_max: bytes_max,
            response_bytes_max,
            ..
        } = *self.limits;
        let response = response.filter(|response| response.len() <= response_bytes_max);
        self.record_response(id, sequence, response.as_ref());
        let mut cached = response.map_or(CachedResponse::TooLarge, CachedResponse::Response);
        while self.responses_bytes + cached.cost_bytes() > bytes_max {
            if !self.evict_first(Some(id)) {
                break;
            }
        }
        if self.responses_bytes + cached.cost_bytes() > bytes_max {
            cached = CachedResponse::TooLarge;
        }
        let Some(session) = self.table.get_mut(&id) else {
            return;
        };
        self.responses_bytes += cached.cost_bytes();
        let before = Arc::make_mut(session).responses.insert(sequence, cached);
        assert!(before.is_none(), "a command is applied once in its session");
    }

    /// Removes the sessions whose idle timeout has passed.
    fn expire(&mut self, now: LogTime) {
        while let Some((expires_at, id)) = self.by_expiry.first().copied()
            && expires_at < now
        {
            self.remove(id);
            self.removals.expired += 1;
        }
    }

    /// Evicts the session that would expire first, except `except`. Returns whether there was such
    /// a session.
    fn evict_first(&mut self, except: Option<SessionId>) -> bool {
        let first = self
            .by_expiry
            .iter()
            .map(|(_, id)| *id)
            .find(|id| Some(*id) != except);
        self.removals.evicted += u64::from(first.is_some());
        first.is_some_and(|id| self.remove(id))
    }

    fn remove(&mut self, id: SessionId) -> bool {
        let Some(session) = self.table.remove(&id) else {
            return false;
        };
        self.by_expiry.remove(&(session.expires_at, id));
        self.responses_bytes -= session
            .responses
            .values()
            .map(CachedResponse::cost_bytes)
            .sum::<usize>();
        true
    }
}
