//! The journal of the session table. A state on disk stores the changes of each transaction,
//! because the whole table may be large.
//!
//! The journal records the calls of [`Sessions`]. The table is deterministic, so replaying the
//! calls reproduces it, including evictions.
//!
//! ```text
//!  1  session  u64 log time  u64 idle_max_ms                       open
//!  2  session  u64 log time                                        close
//!  3  session  u64 log time  u64 sequence  u64 acknowledged        receive
//!  4  session  u64 sequence  u8 1, u32 length, bytes; or u8 0      cache a response
//! ```

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::internal::{Encoding, Optional};
use quorate_consensus_api::{Index, LogTime, MessageError, SessionId};

use crate::applier::sessions::Sessions;

pub(super) const OPEN: u8 = 1;
pub(super) const CLOSE: u8 = 2;
pub(super) const RECEIVE: u8 = 3;
const CACHE: u8 = 4;

impl Sessions {
    /// Starts to record the changes of the table.
    pub(crate) fn start_journal(&mut self) {
        self.journal = Some(Vec::new());
    }

    /// Returns the changes since the last call.
    pub(crate) fn take_journal(&mut self) -> Vec<u8> {
        self.journal.as_mut().map_or_default(std::mem::take)
    }

    /// Appends a call to the journal, if there is a journal.
    pub(super) fn record(
        &mut self,
        kind: u8,
        id: SessionId,
        arguments: &[u64],
    ) -> Option<&mut Vec<u8>> {
        let journal = self.journal.as_mut()?;
        journal.put_u8(kind);
        journal.put_u64_le(id.index.0);
        journal.put_u32_le(id.offset);
        for argument in arguments {
            journal.put_u64_le(*argument);
        }
        Some(journal)
    }

    pub(super) fn record_response(
        &mut self,
        id: SessionId,
        sequence: u64,
        response: Option<&Bytes>,
    ) {
        if let Some(journal) = self.record(CACHE, id, &[sequence]) {
            journal.put_u8(response.is_some().into());
            if let Some(response) = response {
                journal.put_u32_le(response.len() as u32);
                journal.put_slice(response);
            }
        }
    }

    /// Repeats the calls in a journal. Returns `None` if the journal is malformed.
    pub(crate) fn replay(&mut self, mut journal: Bytes) -> Option<()> {
        while journal.has_remaining() {
            let is_valid = self.replay_call(&mut journal).ok()?;
            if !is_valid {
                return None;
            }
        }
        Some(())
    }

    /// Repeats the next call. Returns whether the call is valid.
    fn replay_call(&mut self, from: &mut Bytes) -> Result<bool, MessageError> {
        let kind = from.try_get_u8()?;
        let id = SessionId {
            index: Index(from.try_get_u64_le()?),
            offset: from.try_get_u32_le()?,
        };
        // The first argument is the log time, or the sequence number in a `CACHE` call.
        let first = from.try_get_u64_le()?;
        match kind {
            OPEN => self.open(id, from.try_get_u64_le()?, LogTime(first)),
            CLOSE => self.close(id, LogTime(first)),
            RECEIVE => {
                let sequence = from.try_get_u64_le()?;
                let acknowledged = from.try_get_u64_le()?;
                self.receive(id, sequence, acknowledged, LogTime(first));
            }
            CACHE
                if self
                    .table
                    .get(&id)
                    .is_some_and(|session| !session.responses.contains_key(&first)) =>
            {
                let response: Option<Bytes> = <Optional>::take(from)?;
                // Copy, so that a small response does not keep the whole journal alive.
                self.cache_response(
                    id,
                    first,
                    response.map(|response| Bytes::copy_from_slice(&response)),
                );
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
