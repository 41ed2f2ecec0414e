//! The idempotency keys in a snapshot. From the level of keys on, they precede the sessions:
//!
//! ```text
//!  u64  length of the keys and the sessions
//!  the queue of the keys, then the queue of the responses; each: u64 start, u64 end, the bytes
//!  the sessions, as at earlier levels
//! ```
//!
//! So at any level, the header is followed by the length of all that precedes the state machine's
//! data.

use std::io::{self, Read, Write};

use quorate_consensus_api::{Failure, LogTime};

use crate::applier::keys::paged_queue::PagedQueue;
use crate::applier::keys::use_queue::UseQueue;
use crate::applier::keys::{KeyQueues, Keys};
use crate::applier::sessions::{SessionsSnapshot, read_u64};
use crate::cluster_version::ClusterVersion;

impl Keys {
    /// Takes a snapshot of the keys. The pages are shared, not copied.
    pub fn snapshot(&self) -> KeyQueues {
        self.queues.clone()
    }

    /// Reads the keys of a snapshot with the agreed `version`, and leaves `from` at the sessions.
    /// The result has the limits of `self`.
    pub(crate) fn read_from(
        &self,
        version: ClusterVersion,
        from: &mut dyn Read,
    ) -> Result<Self, Failure> {
        if !version.has_keys() {
            return Ok(Self::new(self.limits));
        }
        let len = read_u64(from).map_err(damaged_or_unreadable)?;
        self.read_queues(&mut from.take(len))
    }

    /// Reads what [`KeyQueues::write_to`] wrote. The result has the limits of `self`.
    pub fn read_queues(&self, from: &mut dyn Read) -> Result<Self, Failure> {
        let queues = KeyQueues {
            uses: UseQueue::read_from(from).map_err(damaged_or_unreadable)?,
            responses: PagedQueue::read_from(from).map_err(damaged_or_unreadable)?,
        };
        Self::from_queues(self.limits, queues).ok_or_else(damaged)
    }
}

fn damaged() -> Failure {
    Failure("the idempotency keys in the snapshot are damaged".to_owned())
}

fn damaged_or_unreadable(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => damaged(),
        _ => error.into(),
    }
}

impl KeyQueues {
    /// Writes the queue of the keys, and then the queue of the responses.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        self.uses.write_to(out)?;
        self.responses.write_to(out)
    }

    /// Writes the keys if the agreed `version` has them, and then the `sessions` as of `time`.
    pub(crate) fn write_with_sessions(
        &self,
        sessions: &SessionsSnapshot,
        version: ClusterVersion,
        time: LogTime,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if version.has_keys() {
            let keys_len = self.uses.encoded_len() + self.responses.encoded_len();
            out.write_all(&(keys_len + sessions.encoded_len(time)).to_le_bytes())?;
            self.write_to(out)?;
        }
        sessions.write_to(time, out)
    }
}
