//! [`ClockMessage`]: questions and answers about the members' clocks.
//!
//! Members of the first release do not know them. So the question has the form of a read, with an id that no read has. They answer it as a
//! read, which shows that they report no clock. The answer, which they could not read, goes only to members that have asked.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{Incarnation, Index, LogTime, MessageError, ReadId, Time};

use crate::message::peer_message::PeerMessage;

/// A question or an answer about clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClockMessage {
    /// Asks what the receiver's clocks show. `asked` is the sender's monotonic time, in this incarnation.
    Query { incarnation: Incarnation, asked: Time },
    /// What the sender's clocks showed when that question came.
    Reading { incarnation: Incarnation, asked: Time, reading: ClockReading },
}

/// What the clocks of a member show. One of the first release reports nothing.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClockReading {
    /// Its wall clock.
    pub(crate) wall: Option<LogTime>,
    /// Its log time, if that rests on a majority of clocks.
    pub(crate) log: Option<LogTime>,
}

/// Marks a question in the byte in which a read says whether a lease may answer it. Members of the first release take all but 0 for yes.
const WANTED: u8 = 2;
/// Set in the id of a question. A member that takes it for a read answers under that id.
const FOR_A_CLOCK: u64 = 1 << 63;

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
                out.put_u64_le(asked.0 | FOR_A_CLOCK);
                out.put_u8(WANTED);
            }
            Self::Reading { reading, .. } => {
                out.put_u64_le(asked.0);
                out.put_u64_le(reading.wall.unwrap_or_default().0);
                out.put_u64_le(reading.log.unwrap_or_default().0);
            }
        }
    }
}

/// Decodes a read, or a question about clocks.
pub(crate) fn get_read<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, id) = (Incarnation(from.try_get_u64_le()?), from.try_get_u64_le()?);
    Ok(match from.try_get_u8()? {
        WANTED => PeerMessage::Clocks(ClockMessage::Query { incarnation, asked: Time(id & !FOR_A_CLOCK) }),
        lease => PeerMessage::Read { incarnation, id: ReadId(id), lease: lease != 0 },
    })
}

/// Decodes the answer to a read, or the one that a member of the first release gives to a question about clocks.
pub(crate) fn get_read_answer<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, id) = (Incarnation(from.try_get_u64_le()?), from.try_get_u64_le()?);
    let (found, index) = (from.try_get_u8()? != 0, Index(from.try_get_u64_le()?));
    if id & FOR_A_CLOCK != 0 {
        let (asked, reading) = (Time(id & !FOR_A_CLOCK), ClockReading::default());
        return Ok(PeerMessage::Clocks(ClockMessage::Reading { incarnation, asked, reading }));
    }
    Ok(PeerMessage::ReadAnswer { incarnation, id: ReadId(id), index: found.then_some(index) })
}

/// Decodes what clocks show; 0 means none.
pub(crate) fn get_reading<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let (incarnation, asked) = (Incarnation(from.try_get_u64_le()?), Time(from.try_get_u64_le()?));
    let [wall, log] = [from.try_get_u64_le()?, from.try_get_u64_le()?]
        .map(|time| Some(LogTime(time)).filter(|time| *time > LogTime::ZERO));
    Ok(PeerMessage::Clocks(ClockMessage::Reading { incarnation, asked, reading: ClockReading { wall, log } }))
}
