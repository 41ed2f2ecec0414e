//! [`Message`]: the messages between register members, and their encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Generation, Lane, MessageError, NodeId, StoreId, Wire as _, wire};

use super::acceptor::{Accepted, Cell};
use super::state::State;

/// A message from one register member to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The key of the register. During a rejoin, the first key of the requested range.
    pub key: Bytes,
    /// The ballot of the message. In [`Look`](Body::Look) and [`Seen`](Body::Seen), the round is
    /// the id of the quorum read. In the admission messages, from [`Introduce`](Body::Introduce)
    /// on, the round is the sequence number of the newest rejoin.
    pub ballot: Generation,
    /// The kind of message and its fields.
    pub body: Body,
}

/// The kinds of register message.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Phase 1 request: asks for a promise of the ballot.
    Prepare,
    /// Phase 1 response: the ballot is durably promised. Contains the last accepted state.
    Promise(Option<Accepted>),
    /// Phase 2 request: asks the receiver to accept the state.
    Accept(State),
    /// Phase 2 response: the state is durably accepted.
    Accepted,
    /// Rejects a request, because the sender has promised the given higher ballot.
    Nack(Generation),
    /// Quorum read request: asks for the last accepted state, without a promise.
    Look,
    /// Quorum read response to [`Look`](Self::Look), with the last accepted state.
    Seen(Option<Accepted>),
    /// Bootstrap request: a disk that cannot vote yet asks for the store id that is recorded for
    /// its node.
    Introduce,
    /// Response to [`Introduce`](Self::Introduce): the sender has not recorded the other members'
    /// disks yet.
    New {
        /// The disk that sent the request.
        asked: StoreId,
    },
    /// Reports the store id that the sender has recorded for the receiver's node.
    KnownBy {
        /// The disk that this message responds to.
        asked: StoreId,
        /// The recorded store id, or zero if there is none.
        known: StoreId,
    },
    /// Rejoin request: a new disk asks to replace a lost disk, and requests the receiver's
    /// registers from [`Message::key`] on.
    Return,
    /// State transfer, in response to [`Return`](Self::Return). The sender has durably recorded the
    /// new disk.
    Supply {
        /// The disk that sent the request.
        asked: StoreId,
        /// The store ids that the sender has recorded for the members, including its own.
        keepers: Vec<(NodeId, StoreId)>,
        /// The next registers, sorted by key. Empty at the end of the transfer.
        cells: Vec<(Bytes, Cell)>,
    },
}

impl quorate_consensus_api::Message for Message {
    fn lane(&self) -> Lane {
        Lane::Data
    }

    fn encode(&self, out: &mut BytesMut) {
        self.put(out);
    }

    fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        Self::take_all(bytes)
    }
}

wire!(Accepted { ballot, state });
wire!(Cell { promised, accepted });
wire!(Message { key, ballot } Body {
    1 => Prepare {},
    2 => Promise { 0: accepted },
    3 => Accept { 0: state },
    4 => Accepted {},
    5 => Nack { 0: promised },
    6 => Look {},
    7 => Seen { 0: accepted },
    8 => Introduce {},
    9 => New { asked },
    10 => KnownBy { asked, known },
    11 => Return {},
    12 => Supply { asked, keepers, cells },
});

/// Encodes a register's key and acceptor state.
pub(super) fn put_cell(out: &mut BytesMut, key: &Bytes, cell: &Cell) {
    key.put(out);
    cell.put(out);
}

/// Returns the encoded size of a register's key and acceptor state, in bytes.
pub(super) fn cell_bytes(key: &Bytes, cell: &Cell) -> usize {
    let mut out = BytesMut::new();
    put_cell(&mut out, key, cell);
    out.len()
}
