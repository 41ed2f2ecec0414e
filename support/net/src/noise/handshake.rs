//! The two messages of the handshake, without I/O.

use std::io;

use snow::{Builder, HandshakeState, TransportState};

use crate::auth::{Key, Secret, Side};

const PROTOCOL: &str = "Noise_NNpsk0_25519_AESGCM_SHA256";
/// The purpose for which the pre-shared key is derived from a secret.
const KEY_PURPOSE: &str = "connections with Noise";
/// Length of each handshake message: an ephemeral public key and an authentication tag.
pub const MESSAGE_BYTES: usize = 48;

/// A handshake message.
pub type Message = [u8; MESSAGE_BYTES];

/// The keys of a connection. Pass them to [`Socket::encrypted`](crate::Socket::encrypted).
#[derive(Debug)]
pub struct Session(pub(super) Box<TransportState>);

/// The dialling side of a handshake, while it awaits the response.
#[derive(Debug)]
pub struct Initiator(Box<HandshakeState>);

impl Initiator {
    /// Begins a handshake, and returns the message to send.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn start(key: &Key, prologue: &[&[u8]]) -> io::Result<(Self, Message)> {
        let mut state = new_state(key, prologue, Side::Caller)?;
        let request = write_message(&mut state)?;
        Ok((Self(Box::new(state)), request))
    }

    /// Completes the handshake. Returns `None` if the other side lacks the secret, or has another
    /// prologue.
    pub fn finish(mut self, response: &[u8]) -> Option<Session> {
        self.0.read_message(response, &mut []).ok()?;
        Some(Session(Box::new(self.0.into_transport_mode().ok()?)))
    }
}

/// A handshake that the accepting side has completed.
#[derive(Debug)]
pub struct Accepted {
    /// The secret that the dialling side has used.
    pub key: Key,
    /// The message to send.
    pub response: Message,
    /// The keys for all bytes after the response.
    pub session: Session,
}

/// Runs the accepting side of a handshake. Returns `None` if the dialling side has none of the
/// accepted secrets, or has another prologue.
///
/// # Errors
/// If the system gives no random numbers.
pub fn respond(
    secret: &Secret,
    prologue: &[&[u8]],
    request: &[u8],
) -> io::Result<Option<Accepted>> {
    for key in secret.accepted_keys() {
        let mut state = new_state(&key, prologue, Side::Called)?;
        // This needs no operation on the curve, so a wrong secret costs little.
        if state.read_message(request, &mut []).is_ok() {
            let response = write_message(&mut state)?;
            let transport = state.into_transport_mode().map_err(io::Error::other)?;
            return Ok(Some(Accepted {
                key,
                response,
                session: Session(Box::new(transport)),
            }));
        }
    }
    Ok(None)
}

fn new_state(key: &Key, parts: &[&[u8]], side: Side) -> io::Result<HandshakeState> {
    let key = key.derive(KEY_PURPOSE);
    // The lengths keep an attacker from moving bytes between the parts.
    let mut prologue = Vec::new();
    for part in parts {
        prologue.extend_from_slice(&(part.len() as u64).to_le_bytes());
        prologue.extend_from_slice(part);
    }
    let state = || {
        let builder = Builder::new(PROTOCOL.parse()?);
        let builder = builder.psk(0, &key)?.prologue(&prologue)?;
        match side {
            Side::Caller => builder.build_initiator(),
            Side::Called => builder.build_responder(),
        }
    };
    state().map_err(io::Error::other)
}

fn write_message(state: &mut HandshakeState) -> io::Result<Message> {
    let mut message = [0; MESSAGE_BYTES];
    state
        .write_message(&[], &mut message)
        .map_err(io::Error::other)?;
    Ok(message)
}
