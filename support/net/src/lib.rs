//! The network layer of quorate: it dials and accepts connections, authenticates them, reloads
//! certificates, and serves HTTP with limits.
//!
//! Only quorate's own crates use this crate, so it may change in any release. `quorate` re-exports
//! the types that a service needs.
//!
//! | directory | job | main items |
//! |---|---|---|
//! | `auth` | shared secrets and passwords, and their revocation | [`Secret`], [`secret_list`], [`saved`] |
//! | `noise` | encryption with a secret | [`noise::Initiator`], [`noise::respond`] |
//! | `tls` (feature `tls`) | certificates, their reload, and the handshake | `Reloadable`, `AcceptPolicy` |
//! | `dial` | outbound connections | [`Dialer`], [`Resolver`] |
//! | `port` | inbound connections | [`listen`], [`Incoming`], `AcceptLoop`, `PortRule`, [`RefusalLog`] |
//! | `budget` | the memory and the load of a port's clients | `RequestBudget`, `ResponseBudget`, `LoadShedder` |
//! | `http` (feature `http`) | HTTP with limits | `serve_port`, `serve_connection`, `SiteRule` |
//!
//! A connection of any type is a [`ByteStream`], and TCP is the default. After the optional TLS
//! handshake it is a [`Socket`].
//!
//! A [`Secret`] authenticates and encrypts a socket with [`noise`]. The secret is never sent,
//! logged or displayed. Release 0.1.3 only exchanges MACs ([`Key::proof`]), and encrypts nothing.

mod auth;
mod budget;
mod byte_stream;
mod dial;
#[cfg(feature = "http")]
pub mod http;
#[doc(hidden)]
pub mod internal;
mod log_throttle;
pub mod noise;
mod port;
mod socket;
#[cfg(feature = "tls")]
pub mod tls;

pub use auth::{Key, PROOF_BYTES, Secret, Side, saved, secret_list};
pub use byte_stream::ByteStream;
pub use dial::{Dialer, Resolver, SharedDialer, SystemResolver, TcpDialer};
pub use log_throttle::LogThrottle;
pub use port::{Incoming, IncomingSender, RefusalLog, ReservedPort, bind_udp, listen};
#[doc(inline)]
pub use quorate_text::printable;
pub use socket::{Reader, Socket, Writer};
