//! For authors of a transport or a clock.

#[doc(inline)]
pub use consensus_api::{
    Address, AddressError, Clock, ConnectionState, Frame, Identity, Lane, PROTOCOL_VERSION, PeerConnection,
    PeerRefusal, PeerRefusalKind, SendError, Time, Timer, Transport, TransportError, TransportEvent,
    UnhashedTime, WallInterval,
};
