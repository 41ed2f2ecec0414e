//! Connections between members: the parts of the TCP transport, and the traits for authors of a
//! transport or a clock.

#[doc(inline)]
pub use quorate_consensus_api::{
    Address, AddressError, Clock, ConnectionState, Frame, Identity, Incarnation, Lane,
    PROTOCOL_VERSION, PeerConnection, PeerRefusal, PeerRefusalKind, SendError, Time, Timer,
    Transport, TransportError, TransportEvent, UnhashedTime, WallInterval,
};
#[doc(inline)]
pub use quorate_node::SystemClock;
#[cfg(feature = "tls")]
#[doc(inline)]
pub use quorate_transport_tcp::Tls;
#[cfg(feature = "tcp")]
#[doc(inline)]
pub use quorate_transport_tcp::{
    ByteStream, Dialer, Incoming, IncomingSender, Listener as TcpListener, Peers, Resolver, Secret,
};
