//! The client side of the handshake. [`wire`](crate::protocol::wire) specifies the bytes.

use std::io;

use futures::FutureExt;
use quorate_net::noise::{Initiator, MESSAGE_BYTES};
use quorate_net::{ByteStream, Key, Side, Socket, printable};
use tokio::io::AsyncReadExt;

use crate::client::credentials::ClientCredentials;
#[cfg(feature = "tls")]
use crate::client::tls::refusal_in;
use crate::protocol::no_group;
use crate::protocol::stream::write_flushed;
use crate::protocol::wire::{
    CHALLENGE, Destination, EXTENSION_MAGIC, GROUP_MAGIC, MAGIC, NO_PROOF, NOISE_MARK,
    NOISE_REQUEST, NOISE_RESPONSE, NONCE_BYTES, PROOF, PROVING_MAGIC, REFUSED, REJECTED, WELCOME,
    nonce,
};

/// The error if the other side responds in another protocol.
const NO_LISTENER: &str = "the address is not the client port of a cluster";
pub(crate) const CLOSED: &str = "it closed the connection, as the members' port does; give the address of the member's client port";
/// The error if the member's own proof of the secret is wrong. "It" is the member.
pub(crate) const UNPROVEN: &str =
    "it does not know the client's secret; give it the same secret, or check the address";

/// The reason why a client was not admitted.
#[derive(Debug)]
pub(crate) struct HandshakeFailure {
    pub(crate) reason: String,
    /// Whether the member has rejected the client's credentials or its cluster name.
    pub(crate) is_rejection: bool,
}

impl From<String> for HandshakeFailure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            is_rejection: false,
        }
    }
}

impl From<&str> for HandshakeFailure {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

/// Runs the client side of the handshake. Returns the socket for all further frames.
pub(crate) async fn client_handshake(
    mut socket: Socket<ByteStream>,
    cluster: &str,
    destination: &Destination,
    credentials: &ClientCredentials,
) -> Result<Socket<ByteStream>, HandshakeFailure> {
    let stream = &mut socket;
    let secret = credentials.secret.as_ref();
    // The handshake without a challenge saves a round trip.
    let magic = match destination {
        Destination::Extension(_) => EXTENSION_MAGIC,
        _ if *destination != Destination::DEFAULT => GROUP_MAGIC,
        _ if secret.is_some() || credentials.is_admin => PROVING_MAGIC,
        _ => MAGIC,
    };
    let mut hello = magic.to_vec();
    hello.push(u8::try_from(cluster.len()).map_err(|_| "the cluster's name is too long")?);
    hello.extend_from_slice(cluster.as_bytes());
    let closed = |error| refusal_in(&error).unwrap_or_else(|| CLOSED.to_owned());
    if magic == MAGIC {
        send(stream, &hello).await;
        return read_admission(stream, closed).await.map(|()| socket);
    }
    match destination {
        Destination::Group(group) if magic == GROUP_MAGIC => {
            hello.extend(no_group::encode(Some(*group)).to_le_bytes());
        }
        Destination::Listener => hello.extend(no_group::encode(None).to_le_bytes()),
        Destination::Group(_) => {}
        Destination::Extension(name) => {
            hello.push(u8::try_from(name.len()).map_err(|_| "the extension's name is too long")?);
            hello.extend_from_slice(name.as_bytes());
        }
    }
    hello.extend_from_slice(&nonce().map_err(describe)?);
    send(stream, &hello).await;
    let mut challenge = vec![stream.read_u8().await.map_err(closed)?];
    match challenge[0] {
        CHALLENGE => {}
        REFUSED => return Err(refusal(stream).await.map_err(describe)?),
        _ => return Err(NO_LISTENER.into()),
    }
    challenge.resize(1 + NONCE_BYTES, 0);
    stream
        .read_exact(&mut challenge[1..])
        .await
        .map_err(describe)?;
    match secret.map(quorate_net::Secret::proving_key) {
        None => {
            send(stream, &[NO_PROOF]).await;
            read_admission(stream, describe).await?;
        }
        Some(key) if challenge.ends_with(NOISE_MARK) => {
            socket = encrypt(socket, &key, &[&hello, &challenge]).await?;
            read_admission(&mut socket, describe).await?;
        }
        Some(key) => exchange_macs(stream, &key, &hello, &challenge).await?,
    }
    Ok(socket)
}

/// Runs the Noise handshake, and returns the encrypted socket.
async fn encrypt(
    mut socket: Socket<ByteStream>,
    key: &Key,
    prologue: &[&[u8]],
) -> Result<Socket<ByteStream>, HandshakeFailure> {
    let (initiator, request) = Initiator::start(key, prologue).map_err(describe)?;
    send(&mut socket, &[&[NOISE_REQUEST], &request[..]].concat()).await;
    match socket.read_u8().await.map_err(describe)? {
        NOISE_RESPONSE => {}
        REFUSED => return Err(refusal(&mut socket).await.map_err(describe)?),
        _ => return Err(UNPROVEN.into()),
    }
    let mut response = [0; MESSAGE_BYTES];
    socket.read_exact(&mut response).await.map_err(describe)?;
    let session = initiator.finish(&response).ok_or(UNPROVEN)?;
    Ok(socket.encrypted(session))
}

/// Completes the handshake with a member of release 0.1.3, which encrypts nothing.
async fn exchange_macs(
    stream: &mut Socket<ByteStream>,
    key: &Key,
    hello: &[u8],
    challenge: &[u8],
) -> Result<(), HandshakeFailure> {
    let mut proof = key.proof(Side::Caller, hello, challenge);
    send(stream, &[&[PROOF], &proof[..]].concat()).await;
    read_admission(stream, describe).await?;
    stream.read_exact(&mut proof).await.map_err(describe)?;
    if key.is_proof(&proof, Side::Called, hello, challenge) {
        Ok(())
    } else {
        Err(UNPROVEN.into())
    }
}

/// Reads whether the member admits this client. `closed` describes a connection that ends instead.
async fn read_admission(
    stream: &mut Socket<ByteStream>,
    closed: impl FnOnce(io::Error) -> String,
) -> Result<(), HandshakeFailure> {
    match stream.read_u8().await.map_err(closed)? {
        WELCOME => Ok(()),
        REFUSED => Err(refusal(stream).await.map_err(describe)?),
        _ => Err(NO_LISTENER.into()),
    }
}

/// Sends a handshake message. Ignores write errors: the next read detects a closed connection, and
/// returns the member's reason if any.
async fn send(stream: &mut Socket<ByteStream>, bytes: &[u8]) {
    let _ = write_flushed(stream, bytes).await;
}

#[cfg(not(feature = "tls"))]
const fn refusal_in(_: &io::Error) -> Option<String> {
    None
}

/// Formats an I/O error for the user.
fn describe(error: io::Error) -> String {
    refusal_in(&error).unwrap_or_else(|| error.to_string())
}

/// Reads the reason that follows the tag `REFUSED`.
async fn refusal(stream: &mut Socket<ByteStream>) -> io::Result<HandshakeFailure> {
    let len = stream.read_u16_le().await?;
    let mut reason = vec![0; usize::from(len)];
    stream.read_exact(&mut reason).await?;
    // The byte arrives with the reason, or never. If the client misses the byte, it only retries.
    let next = stream.read_u8().now_or_never();
    Ok(HandshakeFailure {
        reason: printable(&String::from_utf8_lossy(&reason)),
        is_rejection: matches!(next, Some(Ok(REJECTED))),
    })
}
