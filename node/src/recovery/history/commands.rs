//! [`CommandFinder`]: finds the commands in entries, without a state machine.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_consensus_api::{
    ChangePosition, Entry, EntryKind, Index, LogTime, SessionId, SessionOp,
};
use quorate_replica::internal::{InternalRequest, RequestHeader};

/// Maximum number of sessions whose retries are recognized. The oldest session is forgotten first.
const SESSIONS_MAX: usize = 1 << 17;

/// An encoded command in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoggedCommand {
    /// The position of the command.
    pub position: ChangePosition,
    /// The highest timestamp of the entries that were read so far.
    pub time: LogTime,
    /// The command, without the header of its session.
    pub bytes: Bytes,
}

/// Finds the commands in consecutive entries. It omits a command only if these entries prove that
/// the applier skips the command. So it keeps a retry whose first attempt precedes the entries, a
/// command whose session has expired, and every attempt with an idempotency key.
#[derive(Debug)]
pub struct CommandFinder {
    time: LogTime,
    sessions: BTreeMap<SessionId, Sequences>,
    /// The last entry that has certainly fired a timer, and the last entry that may have.
    certainly_fired: Index,
    possibly_fired: Index,
}

/// The sequence numbers that a session cannot use again.
#[derive(Default, Debug)]
struct Sequences {
    /// All lower numbers are used.
    acknowledged: u64,
    used: BTreeSet<u64>,
}

impl CommandFinder {
    /// Returns a finder for the entries after the entry `after`, whose log time is at least `time`.
    pub const fn new(after: Index, time: LogTime) -> Self {
        Self {
            time,
            sessions: BTreeMap::new(),
            certainly_fired: Index::ZERO,
            possibly_fired: after,
        }
    }

    /// Returns the highest timestamp so far.
    pub const fn time(&self) -> LogTime {
        self.time
    }

    /// Returns the commands of the next entry.
    pub fn commands_of(&mut self, entry: &Entry) -> Vec<LoggedCommand> {
        self.time = self.time.max(entry.time);
        let index = entry.index;
        let mut commands = Vec::new();
        for (offset, mut bytes) in (0..).zip(entry.commands().map_while(Result::ok)) {
            if entry.kind == EntryKind::Commands
                || RequestHeader::decode(&mut bytes)
                    .is_ok_and(|header| self.may_apply(header, index))
            {
                commands.push(LoggedCommand {
                    position: ChangePosition { index, offset },
                    time: self.time,
                    bytes,
                });
            }
        }
        commands
    }

    /// Records a request of the entry `index`. Returns whether it has a command that may be applied.
    fn may_apply(&mut self, header: RequestHeader, index: Index) -> bool {
        // A full table may have refused the earlier attempts with the same idempotency key.
        let RequestHeader::Session(op) = header else {
            return header.has_command();
        };
        match (InternalRequest::decode(op), op) {
            (Some(InternalRequest::Timer { seen, due }), _) => self.may_fire(seen, due, index),
            (
                None,
                SessionOp::Command {
                    session,
                    sequence,
                    acknowledged,
                },
            ) => {
                let sequences = self.session(session);
                sequences.acknowledge(acknowledged);
                sequence >= sequences.acknowledged && sequences.used.insert(sequence)
            }
            (None, SessionOp::Close { session }) => {
                self.session(session).acknowledge(u64::MAX);
                false
            }
            _ => false,
        }
    }

    /// A timer fires if it is due, and if no timer has fired after the entry `seen`.
    fn may_fire(&mut self, seen: Index, due: LogTime, index: Index) -> bool {
        if seen < self.certainly_fired {
            return false;
        }
        if seen >= self.possibly_fired && due <= self.time {
            self.certainly_fired = index;
        }
        self.possibly_fired = index;
        true
    }

    fn session(&mut self, id: SessionId) -> &mut Sequences {
        if self.sessions.len() > SESSIONS_MAX {
            self.sessions.pop_first();
        }
        self.sessions.entry(id).or_default()
    }
}

impl Sequences {
    fn acknowledge(&mut self, acknowledged: u64) {
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
            self.used = self.used.split_off(&acknowledged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the indexes of the entries whose timers are kept. Each pair is an index and `seen`.
    fn fired(after: u64, timers: &[(u64, u64)]) -> Vec<u64> {
        let mut finder = CommandFinder::new(Index(after), LogTime::ZERO);
        let mut timers = timers.to_vec();
        timers.retain(|&(index, seen)| finder.may_fire(Index(seen), LogTime::ZERO, Index(index)));
        timers.into_iter().map(|(index, _)| index).collect()
    }

    #[test]
    fn timer_is_omitted_only_after_timer_that_certainly_fired() {
        assert_eq!(fired(10, &[(12, 10), (13, 11), (14, 12)]), [12, 14]);
        // If entry 10 has fired a timer, the applier skips entry 12, and applies entry 13.
        assert_eq!(fired(10, &[(12, 9), (13, 11)]), [12, 13]);
    }
}
