//! Authentication and encryption of a connection with a [`Secret`](crate::Secret), by the protocol
//! `Noise_NNpsk0_25519_AESGCM_SHA256`.
//!
//! The dialling side sends a [`Message`], and the accepting side responds with another. The
//! pre-shared key is derived from the secret. The keys of the connection also depend on ephemeral
//! keys, so a secret that leaks later does not reveal recorded traffic.
//!
//! Both sides pass the bytes that they have exchanged so far as the *prologue*. The handshake fails
//! if their prologues differ, so nobody can change those bytes. Unless the prologue holds a fresh
//! nonce of the accepting side, an attacker can replay the first message, though without learning
//! any key.
//!
//! ```
//! use quorate_net::Secret;
//! use quorate_net::noise::{Initiator, respond};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let secret = Secret::new([7; 32])?;
//! let (initiator, request) = Initiator::start(&secret.proving_key(), &[b"hello"])?;
//! let accepted = respond(&secret, &[b"hello"], &request)?.ok_or("wrong secret")?;
//! assert!(initiator.finish(&accepted.response).is_some());
//! # Ok(()) }
//! ```

mod handshake;
mod stream;
#[cfg(test)]
mod tests;

pub use handshake::{Accepted, Initiator, MESSAGE_BYTES, Message, Session, respond};
pub use stream::NoiseStream;
