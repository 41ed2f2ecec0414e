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

mod accept_loop;
#[cfg(feature = "tls")]
mod audit;
mod budget;
mod byte_stream;
mod connection_tasks;
mod dialer;
mod incoming;
#[doc(hidden)]
pub mod internal;
mod log_throttle;
mod password_list;
#[cfg(feature = "tls")]
pub mod pem;
mod port_listener;
mod port_task;
mod refusal_log;
mod reload_failures;
mod resolver;
pub mod saved;
mod secret;
mod secret_file;
pub mod secret_list;
mod socket;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "tls")]
mod tls_failure;
#[cfg(feature = "tls")]
mod x509;

pub use byte_stream::ByteStream;
pub use dialer::{Dialer, SharedDialer, TcpDialer};
pub use incoming::{Incoming, IncomingSender};
pub use log_throttle::LogThrottle;
#[doc(inline)]
pub use quorate_text::printable;
pub use refusal_log::RefusalLog;
pub use resolver::{Resolver, SystemResolver};
pub use secret::{Key, PROOF_BYTES, Secret, Side};
pub use socket::{Reader, Socket, Writer};
