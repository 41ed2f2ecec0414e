//! [`Sessions`]: client sessions, which deduplicate commands and cache their responses.
//!
//! A client that gets no response cannot know whether its command was applied. If it numbers its commands (session, sequence), it can retry
//! safely, because the replicas cache the responses. See Ongaro's thesis, section 6.3, and *Patterns of Distributed Systems*, "Idempotent
//! Receiver".
//!
//! Sessions are replicated state: every replica makes the same changes at the same entries, based only on the log and on log time. The
//! cache is bounded in 3 ways: the client acknowledges responses, each session has an idle timeout, and [`Limits`] evict the session that
//! would expire first. A command of an expired session is rejected, and never applied again.

mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consensus_api::{LogTime, SessionId};

pub(crate) use crate::applier::sessions::snapshot::SessionsStored;

/// Bounds on the session table. They must be equal on all replicas and in all releases, so that replicas evict at the same entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limits {
    /// Maximum number of sessions.
    pub(crate) sessions_max: usize,
    /// Maximum bytes of all cached responses, including their overhead.
    pub(crate) answers_bytes_max: usize,
    /// Maximum bytes of a cached response. For a larger response, the replicas record only that the command was applied.
    pub(crate) answer_bytes_max: usize,
    /// Maximum distance of a sequence number from the session's lowest unacknowledged sequence number.
    pub(crate) window: u64,
    /// Maximum idle timeout that a session may request, in milliseconds.
    pub(crate) idle_max_ms: u64,
}

impl Limits {
    /// The limits that all replicas use.
    pub(crate) const IN_FORCE: Self = Self {
        sessions_max: 65_536,
        answers_bytes_max: 64 << 20,
        answer_bytes_max: 1 << 20,
        window: 1024,
        idle_max_ms: 7 * 24 * 60 * 60 * 1000,
    };
}

/// Bytes that each cached response counts in addition to its length.
const ANSWER_OVERHEAD_BYTES: usize = 64;

/// The session table of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    limits: &'static Limits,
    /// The sessions by ID. They are shared with snapshots in progress, so a snapshot copies the table but not the responses.
    table: BTreeMap<SessionId, Arc<Session>>,
    /// The sessions by expiry time.
    by_end: BTreeSet<(LogTime, SessionId)>,
    answers_bytes: usize,
}

/// One client's session.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    idle_max_ms: u64,
    /// The session expires when log time passes this value.
    ends: LogTime,
    /// The client has received all responses below this sequence number.
    acknowledged: u64,
    answers: BTreeMap<u64, Remembered>,
}

/// The cached result of an applied command.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Remembered {
    Answer(Bytes),
    /// The response was too large to cache, or could not be encoded.
    TooLarge,
}

impl Remembered {
    fn cost_bytes(&self) -> usize {
        ANSWER_OVERHEAD_BYTES + if let Self::Answer(answer) = self { answer.len() } else { 0 }
    }
}

/// The result of looking up a command in its session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Receipt {
    /// The command is new. The caller applies it, and passes the response to [`Sessions::cache_response`].
    New,
    /// The command was applied before, with this response.
    Repeated(Bytes),
    /// The command was applied before, and its response is not cached.
    CarriedOut,
    /// The client has acknowledged this sequence number, and no longer waits for a response. The command may have been applied.
    Acknowledged,
    /// The command must not be applied, for this reason.
    Refused(&'static str),
    /// The session does not exist.
    Unknown,
}

const BEYOND_WINDOW: &str = "the command's number is too far beyond the session's oldest unanswered one";

impl Sessions {
    pub(crate) const fn new(limits: &'static Limits) -> Self {
        Self { limits, table: BTreeMap::new(), by_end: BTreeSet::new(), answers_bytes: 0 }
    }

    /// Opens a session. If the table is full, evicts the session that would expire first.
    pub(crate) fn open(&mut self, id: SessionId, idle_max_ms: u64, now: LogTime) {
        self.expire(now);
        while self.table.len() >= self.limits.sessions_max {
            self.end_first(None);
        }
        let idle_max_ms = idle_max_ms.min(self.limits.idle_max_ms);
        let ends = LogTime(now.0.saturating_add(idle_max_ms));
        let session = Session { idle_max_ms, ends, acknowledged: 0, answers: BTreeMap::new() };
        self.by_end.insert((ends, id));
        self.table.insert(id, Arc::new(session));
    }

    /// Closes a session, if it exists.
    pub(crate) fn close(&mut self, id: SessionId, now: LogTime) {
        self.expire(now);
        self.end(id);
    }

    /// Looks up a command, extends its session's timeout, and drops the responses below `acknowledged`.
    pub(crate) fn receive(
        &mut self,
        id: SessionId,
        sequence: u64,
        acknowledged: u64,
        now: LogTime,
    ) -> Receipt {
        self.expire(now);
        let Some(session) = self.table.get_mut(&id) else { return Receipt::Unknown };
        let session = Arc::make_mut(session);
        self.by_end.remove(&(session.ends, id));
        session.ends = LogTime(now.0.saturating_add(session.idle_max_ms));
        self.by_end.insert((session.ends, id));
        if acknowledged > session.acknowledged {
            session.acknowledged = acknowledged;
            let kept = session.answers.split_off(&acknowledged);
            let forgotten = std::mem::replace(&mut session.answers, kept);
            self.answers_bytes -= forgotten.values().map(Remembered::cost_bytes).sum::<usize>();
        }
        if sequence < session.acknowledged {
            return Receipt::Acknowledged;
        }
        match session.answers.get(&sequence) {
            Some(Remembered::Answer(answer)) => Receipt::Repeated(answer.clone()),
            Some(Remembered::TooLarge) => Receipt::CarriedOut,
            None if sequence - session.acknowledged >= self.limits.window => Receipt::Refused(BEYOND_WINDOW),
            None => Receipt::New,
        }
    }

    /// Caches the response to an applied command. `response` is `None` if it could not be encoded. If the cache is full, other sessions are
    /// evicted. If that does not free enough space, the response is not cached.
    pub(crate) fn remember(&mut self, id: SessionId, sequence: u64, answer: Option<Bytes>) {
        let Limits { answers_bytes_max: bytes_max, answer_bytes_max, .. } = *self.limits;
        let answer = answer.filter(|answer| answer.len() <= answer_bytes_max);
        let mut remembered = answer.map_or(Remembered::TooLarge, Remembered::Answer);
        while self.answers_bytes + remembered.cost_bytes() > bytes_max && self.end_first(Some(id)) {}
        if self.answers_bytes + remembered.cost_bytes() > bytes_max {
            remembered = Remembered::TooLarge;
        }
        let Some(session) = self.table.get_mut(&id) else { return };
        self.answers_bytes += remembered.cost_bytes();
        let before = Arc::make_mut(session).answers.insert(sequence, remembered);
        assert!(before.is_none(), "a command is carried out once in its session");
    }

    /// Removes the sessions whose idle timeout has passed.
    fn expire(&mut self, now: LogTime) {
        while let Some((ends, id)) = self.by_end.first().copied()
            && ends < now
        {
            self.end(id);
        }
    }

    /// Evicts the session that would expire first, except `spared`. Returns whether there was such a session.
    fn end_first(&mut self, spared: Option<SessionId>) -> bool {
        let first = self.by_end.iter().map(|(_, id)| *id).find(|id| Some(*id) != spared);
        first.is_some_and(|id| self.end(id))
    }

    fn end(&mut self, id: SessionId) -> bool {
        let Some(session) = self.table.remove(&id) else { return false };
        self.by_end.remove(&(session.ends, id));
        self.answers_bytes -= session.answers.values().map(Remembered::cost_bytes).sum::<usize>();
        true
    }
}
