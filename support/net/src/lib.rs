//! Connections and authentication for a quorate cluster: between members, and between clients and
//! members.
//!
//! * [`Secret`]: a shared secret for mutual challenge-response authentication. Each side sends a
//!   MAC over both sides' first messages ([`Key::proof`]). Each message holds a fresh nonce, so a
//!   proof cannot be replayed. The secret is never sent, logged or displayed. A secret can be
//!   reloaded, and its file may hold further accepted secrets ([`secret_list`]).
//! * `pem` and `tls` (feature `tls`): parsing of certificates and private keys, checks of their
//!   validity, and TLS configurations.
//! * [`RefusalLog`] and [`LogThrottle`]: rate-limited log lines about refused handshakes.
//! * [`Incoming`] and [`Dialer`]: the sources of accepted and of dialled connections. Both yield a
//!   [`ByteStream`], which is a connection of any type. A TCP listener and [`TcpDialer`] are the
//!   defaults.
//! * [`Socket`]: a connection with or without TLS.
//! * [`saved`]: decoding of text files in UTF-8, or in UTF-16 with a byte order mark.
//!
//! ```
//! use quorate_net::{Secret, Side};
//!
//! # fn main() -> Result<(), quorate_consensus_api::TransportError> {
//! let (caller, called) = (Secret::new([7; 32])?, Secret::new([7; 32])?);
//! let proof = caller.proving_key().proof(Side::Caller, b"hello 1", b"hello 2");
//! assert!(called.verify(&proof, b"hello 1", b"hello 2").is_some());
//! # Ok(()) }
//! ```

mod auth;
#[cfg(all(test, feature = "tls"))]
#[allow(dead_code, unreachable_pub, reason = "shared with other crates")]
#[path = "../../../tests/support/authority.rs"]
mod authority;
mod budget;
mod byte_stream;
#[cfg(test)]
mod captured_log;
mod dial;
#[cfg(feature = "http")]
pub mod http;
#[doc(hidden)]
pub mod internal;
mod log_throttle;
mod port;
mod socket;
#[cfg(feature = "tls")]
pub mod tls;

pub use auth::{Key, PROOF_BYTES, Secret, Side, saved, secret_list};
pub use byte_stream::ByteStream;
pub use dial::{Dialer, Resolver, SharedDialer, SystemResolver, TcpDialer};
pub use log_throttle::LogThrottle;
pub use port::{Incoming, IncomingSender, RefusalLog};
#[doc(inline)]
pub use quorate_text::printable;
pub use socket::{Reader, Socket, Writer};
