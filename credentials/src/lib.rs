//! Connections and authentication for a quorate cluster: between members, and between clients and members.
//!
//! * [`Secret`]: a shared secret for mutual challenge-response authentication. Each side sends a MAC over both sides' first messages
//!   ([`Key::proof`]). Each message holds a fresh nonce, so a proof cannot be replayed. The secret is never sent, logged or displayed.
//! * `pem` and `tls` (feature `tls`): parsing of certificates and private keys, and TLS configurations.
//! * [`Incoming`] and [`Dialer`]: the sources of accepted and of dialled connections. Both yield a [`ByteStream`], which is a connection
//!   of any type. A TCP listener and [`TcpDialer`] are the defaults.
//! * [`Socket`]: a connection with or without TLS.
//! * [`saved`]: decoding of text files with a byte order mark or in UTF-16. The text encoding of a secret or certificate does not matter.
//!
//! ```
//! use quorate_credentials::{Secret, Side};
//!
//! # fn main() -> Result<(), consensus_api::TransportError> {
//! let (caller, called) = (Secret::new([7; 32])?, Secret::new([7; 32])?);
//! let proof = caller.key(false).proof(Side::Caller, b"hello 1", b"hello 2");
//! assert!(called.proven(&proof, b"hello 1", b"hello 2").is_some());
//! # Ok(()) }
//! ```

mod byte_stream;
mod dialer;
mod incoming;
#[cfg(feature = "tls")]
pub mod pem;
mod resolver;
pub mod saved;
mod secret;
mod socket;
#[cfg(feature = "tls")]
pub mod tls;

pub use byte_stream::ByteStream;
pub use dialer::{Dialer, SharedDialer, TcpDialer};
pub use incoming::{Incoming, IncomingSender};
pub use resolver::{Resolver, SystemResolver};
pub use secret::{Key, PROOF_BYTES, Secret, Side};
pub use socket::{Reader, Socket, Writer};
