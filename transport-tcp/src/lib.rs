//! TCP transport for the members of a quorate cluster, with checksummed frames and bounded memory.
//! [`Tcp`] implements [`Transport`](quorate_consensus_api::Transport).
//!
//! TLS (feature `tls`) adds encryption and mutual authentication by certificates. With a
//! [`Secret`], only nodes that know the secret can connect, and their connections are encrypted.
//! Without either, the handshake only prevents accidental connections between clusters, and does
//! not stop an attacker.
//!
//! # Overview
//!
//! ```
//! use quorate_transport_tcp::{Tcp, TcpConfig};
//!
//! # #[tokio::main] async fn main() -> Result<(), quorate_consensus_api::TransportError> {
//! // Every node gets the same list, and listens on its own address in it.
//! let peers = [(1, "127.0.0.1:0"), (2, "10.0.0.2:7000"), (3, "node-3.example:7000")];
//! let transport = Tcp::bind(1, &peers).await?;
//!
//! // If the listen address differs from the address that peers dial, or the defaults do not fit:
//! let listener = Tcp::listen("127.0.0.1:0").await?;
//! let config = TcpConfig::default().frame_bytes_max(4 << 20);
//! let transport = listener.with_peers(1, &peers).with_config(config);
//! # Ok(()) }
//! ```
//!
//! **Other streams.** [`Tcp::from_incoming`] and [`Tcp::with_dialer`] run the same protocol on any
//! byte stream, such as a Unix socket or an upgraded connection of the service's HTTP server.
//!
//! **Connections.** Each node dials every other node and sends on the connection that it dialled.
//! Only the handshake response and pongs come back on that connection. So there is one connection
//! per direction for the control and data lanes, with priority for control. A second connection,
//! dialled on demand, carries the bulk lane, so that snapshots do not delay the other lanes. A
//! third connection does the same for [large frames](quorate_consensus_api::Transport::send_large).
//!
//! ```text
//!             ┌───────────── node 1 ─────────────┐                 ┌──── node 2 ────┐
//!  send ──►   outbox 2: control, data ──► dialer ──── frames ────► reader ──► inbox ──► poll_arrival
//!             outbox 2: bulk ───────────► dialer ──── frames ────► reader ──►
//!  poll_arrival ◄── inbox ◄────────────── reader ◄─── frames ───── dialer ◄── outbox 1
//! ```
//!
//! **Frames** have a header of 32 bytes with its own checksum, and a checksum over the payload. A
//! length is checked before anything is allocated, and a large payload reaches the node in the
//! buffer it was read into. The first invalid frame closes the connection, and the reason is
//! logged. `FORMAT.md` specifies every byte.
//!
//! **Handshake.** Both sides send their cluster, node, engine, store, incarnation and protocol
//! versions. On a mismatch the accepting node refuses with a reason. Both nodes report
//! [`TransportEvent::Refused`](quorate_consensus_api::TransportEvent::Refused) at once, and then at growing
//! intervals while the mismatch lasts. The dialling node retries with backoff.
//! [`Transport::peers`](quorate_consensus_api::Transport::peers) shows the state of each connection.
//!
//! **Loss.** When a connection breaks, its queued and unacknowledged frames are lost, and the node
//! gets [`TransportEvent::Unreachable`](quorate_consensus_api::TransportEvent::Unreachable). Until
//! [`TransportEvent::Connected`](quorate_consensus_api::TransportEvent::Connected), frames to that peer are
//! refused, because they would be stale when delivered. The loss of a connection for bulk data or
//! large frames is not reported: the node requests the lost data again. A new connection delivers
//! nothing before its predecessor is revoked. A connection whose pings get no response is closed.
//! If the peer's machine then refuses a new connection, the node also gets
//! [`TransportEvent::Down`](quorate_consensus_api::TransportEvent::Down).
//!
//! **Bounds.** Each outbox is bounded in bytes per lane; a full outbox refuses frames. The inbox is
//! bounded in bytes per peer and purpose; a full inbox stops the reader, and the backpressure
//! eventually fills the sender's outbox. Connections without a finished handshake are bounded in
//! number, time and bytes.
//!
//! # Modules
//!
//! * Encodings: `frame`, `hello`; reading: `decoder`; writing: `batch`.
//! * Tasks: `dialer` (one per outbound connection), `acceptor` (one), `reader` (one per inbound
//!   connection).
//! * Between node and tasks: `outbox`, `inbox`. Shared state: `registry`. Peers and their
//!   addresses: `links`, `peer_addresses`.
//! * Admission: `handshake`, `peer_processes`, `refusal`, `security`, `tls`. Rate limiting of log
//!   lines: `registry`, `caller`.

mod acceptor;
mod backoff;
mod batch;
mod caller;
mod close_reason;
mod config;
mod decoder;
mod dialer;
mod dialled_process;
mod frame;
mod handshake;
mod hello;
mod idle_timer;
mod inbox;
mod links;
mod outbox;
mod peer_addresses;
mod peer_processes;
mod peers;
mod rate_limit;
mod reader;
mod refusal;
mod registry;
mod security;
mod tcp;
#[cfg(test)]
mod tests;
#[cfg(feature = "tls")]
mod tls;

pub use config::TcpConfig;
pub use peers::Peers;
pub use quorate_net::{ByteStream, Dialer, Incoming, IncomingSender, Resolver, Secret};
pub use tcp::{Listener, Tcp};
#[cfg(feature = "tls")]
pub use tls::Tls;
