//! [`ClockMessage`]: queries for the members' clocks, and their responses.
//!
//! Release 0.1.0 does not know these messages. So a query is encoded as a read with an ID that no real read has. An old member responds as
//! it would to a read, which shows that it reports no clock. It cannot decode a real reading, but readings are sent only in response to a
//! query.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{Incarnation, Index, LogTime, MessageError, ReadId, Time};

use crate::message::peer_message::PeerMessage;

/// A clock query or its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClockMessage {
    /// Requests the receiver's clock readings. `asked` is the sender's monotonic time in this incarnation.
    Query { incarnation: Incarnation, asked: Time },
    /// The sender's clock readings at the time when it received the query.
    Reading { incarnation: Incarnation, asked: Time, reading: ClockReading },
}

/// The clock readings of a member. Release 0.1.0 reports neither clock.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClockReading {
    /// The member's wall clock.
    pub(crate) wall: Option<LogTime>,
    /// The member's log time, if it is based on a majority of clocks.
    pub(crate) log: Option<LogTime>,
}

/// The value of a read's `lease` byte that marks a clock query. Release 0.1.0 reads any nonzero value as `true`.
const CLOCK_QUERY_MARK: u8 = 2;
/// Bit that is set in the read ID of a clock query. A member that treats the query as a read responds with that ID.
const CLOCK_QUERY_BIT: u64 = 1 << 63;

impl ClockMessage {
    pub(crate) const fn kind(&self) -> u8 {
        match self {
            Self::Query { .. } => 4,
            Self::Reading { .. } => 15,
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let (Self::Query { incarnation, asked } | Self::Reading { incarnation, asked, .. }) = self;
        out.put_u64_le(incarnation.0);
        match self {
            Self::Query { .. } => {
                out.put_u64_le(asked.0 | CLOCK_QUERY_BIT);
                out.put_u8(CLOCK_QUERY_MARK);
            }
            Self::Reading { reading, .. } => {
                out.put_u64_le(asked.0);
                out.put_u64_le(reading.wall.unwrap_or_default().0);
                out.put_u64_le(reading.log.unwrap_or_default().0);
            }
        }
    }
}

/// Decodes a read or a clock query.
pub(crate) fn get_read<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, id) = (Incarnation(from.try_get_u64_le()?), from.try_get_u64_le()?);
    Ok(match from.try_get_u8()? {
        CLOCK_QUERY_MARK => {
            PeerMessage::Clocks(ClockMessage::Query { incarnation, asked: Time(id & !CLOCK_QUERY_BIT) })
        }
        lease => PeerMessage::Read { incarnation, id: ReadId(id), lease: lease != 0 },
    })
}

/// Decodes a read response, or the response of release 0.1.0 to a clock query.
pub(crate) fn get_read_response<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, id) = (Incarnation(from.try_get_u64_le()?), from.try_get_u64_le()?);
    let (found, index) = (from.try_get_u8()? != 0, Index(from.try_get_u64_le()?));
    if id & CLOCK_QUERY_BIT != 0 {
        let (asked, reading) = (Time(id & !CLOCK_QUERY_BIT), ClockReading::default());
        return Ok(PeerMessage::Clocks(ClockMessage::Reading { incarnation, asked, reading }));
    }
    Ok(PeerMessage::ReadResponse { incarnation, id: ReadId(id), index: found.then_some(index) })
}

/// Decodes a clock reading. The value 0 means that a clock is not reported.
pub(crate) fn get_reading<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, asked) = (Incarnation(from.try_get_u64_le()?), Time(from.try_get_u64_le()?));
    let [wall, log] = [from.try_get_u64_le()?, from.try_get_u64_le()?]
        .map(|time| Some(LogTime(time)).filter(|time| *time > LogTime::ZERO));
    Ok(PeerMessage::Clocks(ClockMessage::Reading { incarnation, asked, reading: ClockReading { wall, log } }))
}
