//! [`ReadOrQuery`]: a query for a member's clocks, as a read with an ID that no real read has.
//!
//! A member of release 0.1.0 responds as it would to a read, which shows that it reports no clock.

use bytes::{Bytes, BytesMut};
use consensus_api::{MessageError, ReadId, Time, Wire};

/// The value of a read's `lease` byte that marks a clock query. Release 0.1.0 reads any nonzero
/// value as `true`.
const QUERY_LEASE: u8 = 2;
/// Bit that is set in the read ID of a clock query. The other bits are the time of the query.
const QUERY_BIT: u64 = 1 << 63;

/// The request in a peer message of kind 4.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadOrQuery {
    /// Requests a read index. With `lease`, the leader may use its lease.
    Read { id: ReadId, lease: bool },
    /// Requests the receiver's clock readings. `asked` is the sender's monotonic time.
    ClockQuery { asked: Time },
}

impl Wire for ReadOrQuery {
    fn put(&self, out: &mut BytesMut) {
        match *self {
            Self::Read { id, lease } => {
                id.put(out);
                lease.put(out);
            }
            Self::ClockQuery { asked } => {
                ReadId(asked.0 | QUERY_BIT).put(out);
                QUERY_LEASE.put(out);
            }
        }
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let id = ReadId::take(from)?;
        Ok(match u8::take(from)? {
            QUERY_LEASE => Self::ClockQuery {
                asked: Time(id.0 & !QUERY_BIT),
            },
            lease => Self::Read {
                id,
                lease: lease != 0,
            },
        })
    }
}

/// Returns the time of the clock query that a read response with `id` refers to, or `None` if the
/// response refers to a real read.
pub(crate) const fn time_of_query(id: ReadId) -> Option<Time> {
    if id.0 & QUERY_BIT == 0 {
        None
    } else {
        Some(Time(id.0 & !QUERY_BIT))
    }
}
