//! [`SessionsSnapshot`]: the encoding of the session table in a snapshot.
//!
//! ```text
//!  u64  length of all that follows
//!  per session, by id:
//!    u64  index   u32  offset   u64  idle_max_ms   u64  expires_at   u64  acknowledged
//!    u32  number of responses; per response, by sequence:
//!      u64  sequence   u32  length, or ffff_ffff if the response is not cached   bytes
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use quorate_consensus_api::{Failure, Index, LogTime, SessionId};

use crate::applier::sessions::{CachedResponse, Limits, Session, Sessions};

/// A snapshot of the session table.
#[derive(Debug)]
pub(crate) struct SessionsSnapshot(BTreeMap<SessionId, Arc<Session>>);

/// The length that marks a response which is not cached.
const TOO_LARGE: u32 = u32::MAX;

impl Sessions {
    /// Takes a snapshot of the table. The responses are shared, not copied.
    pub(crate) fn snapshot(&self) -> SessionsSnapshot {
        SessionsSnapshot(self.table.clone())
    }

    /// Reads a table that [`SessionsSnapshot::write_to`] wrote, without buffering its encoding.
    ///
    /// # Errors
    /// [`Failure`] if the bytes are truncated or malformed.
    pub(crate) fn restore(limits: &'static Limits, from: &mut dyn Read) -> Result<Self, Failure> {
        let len = read_u64(from)?;
        let mut from = from.take(len);
        let failure = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                Failure("the sessions in the snapshot are damaged".to_owned())
            }
            _ => error.into(),
        };
        let mut sessions = Self::new(limits);
        while from.limit() > 0 {
            let (id, session) = decode(&mut from).map_err(failure)?;
            sessions.responses_bytes += session
                .responses
                .values()
                .map(CachedResponse::cost_bytes)
                .sum::<usize>();
            sessions.by_expiry.insert((session.expires_at, id));
            sessions.table.insert(id, Arc::new(session));
        }
        Ok(sessions)
    }
}

impl SessionsSnapshot {
    /// Writes the sessions in the format that the module describes. Omits sessions that have
    /// expired by `time`, because a restored replica would remove them at once.
    ///
    /// # Errors
    /// The error of `out`.
    pub(crate) fn write_to(&self, time: LogTime, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&(self.encoded_len(time) - LENGTH_BYTES).to_le_bytes())?;
        let mut scratch = Vec::new();
        for (id, session) in self.unexpired(time) {
            scratch.clear();
            encode(*id, session, &mut scratch);
            out.write_all(&scratch)?;
        }
        Ok(())
    }

    /// Returns the number of bytes that [`write_to`](Self::write_to) writes.
    pub(crate) fn encoded_len(&self, time: LogTime) -> u64 {
        let lens = self.unexpired(time).map(|(_, session)| stored_len(session));
        LENGTH_BYTES + lens.sum::<usize>() as u64
    }

    fn unexpired(&self, time: LogTime) -> impl Iterator<Item = (&SessionId, &Arc<Session>)> {
        self.0
            .iter()
            .filter(move |(_, session)| session.expires_at >= time)
    }
}

/// Encoded size of the length that precedes the sessions.
const LENGTH_BYTES: u64 = 8;
/// Encoded size of a session without its responses.
const SESSION_BYTES: usize = 8 + 4 + 8 + 8 + 8 + 4;
/// Encoded size of a response's sequence number and length.
const RESPONSE_BYTES: usize = 8 + 4;

/// Returns the encoded length of `session` in bytes.
fn stored_len(session: &Session) -> usize {
    let response_len = |response: &CachedResponse| match response {
        CachedResponse::Response(response) => RESPONSE_BYTES + response.len(),
        CachedResponse::TooLarge => RESPONSE_BYTES,
    };
    SESSION_BYTES + session.responses.values().map(response_len).sum::<usize>()
}

fn encode(id: SessionId, session: &Session, out: &mut Vec<u8>) {
    out.put_u64_le(id.index.0);
    out.put_u32_le(id.offset);
    out.put_u64_le(session.idle_max_ms);
    out.put_u64_le(session.expires_at.0);
    out.put_u64_le(session.acknowledged);
    out.put_u32_le(session.responses.len() as u32);
    for (sequence, response) in &session.responses {
        out.put_u64_le(*sequence);
        match response {
            CachedResponse::Response(response) => {
                out.put_u32_le(response.len() as u32);
                out.put_slice(response);
            }
            CachedResponse::TooLarge => out.put_u32_le(TOO_LARGE),
        }
    }
}

fn decode(from: &mut dyn Read) -> io::Result<(SessionId, Session)> {
    let id = SessionId {
        index: Index(read_u64(from)?),
        offset: read_u32(from)?,
    };
    let idle_max_ms = read_u64(from)?;
    let expires_at = LogTime(read_u64(from)?);
    let acknowledged = read_u64(from)?;
    let mut responses = BTreeMap::new();
    for _ in 0..read_u32(from)? {
        let sequence = read_u64(from)?;
        let cached = match read_u32(from)? {
            TOO_LARGE => CachedResponse::TooLarge,
            len => CachedResponse::Response(read_bytes(from, len)?),
        };
        responses.insert(sequence, cached);
    }
    Ok((
        id,
        Session {
            idle_max_ms,
            expires_at,
            acknowledged,
            responses,
        },
    ))
}

fn read_u32(from: &mut dyn Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    from.read_exact(&mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}

pub(crate) fn read_u64(from: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Reads `len` bytes. Allocates only for the bytes that exist, whatever length the input states.
fn read_bytes(from: &mut dyn Read, len: u32) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    if from.take(len.into()).read_to_end(&mut bytes)? < len as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes.into_boxed_slice().into())
}
