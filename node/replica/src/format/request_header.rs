//! [`RequestHeader`]: the first part of each request in a `Sessions` entry.
//!
//! ```text
//!  1 to 3   a `SessionOp`
//!  5        16 bytes of the key's SHA-256, 12 bytes of the fingerprint's SHA-256
//!  6        the same, and then a u32: the number of keys at which a new key is refused
//! ```
//!
//! A key and a fingerprint belong to a command with an idempotency key.

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::{Commands, PayloadError, RecordError, SessionOp};
use sha2::{Digest, Sha256};

/// The first byte of a [`KeyHeader`].
const KEYED: u8 = 5;
/// Size in bytes of an encoded [`KeyHeader`].
const KEYED_BYTES: usize = 1 + KeyHeader::BYTES;

/// The first byte of a [`KeyHeader`] that a limit follows. Release 0.1.3 cannot apply it.
const KEYED_WITH_LIMIT: u8 = 6;

/// The limit of keys for a command that carries none. It is the only limit of release 0.1.3.
pub(crate) const IMPLIED_KEYS_MAX: u32 = 1_200_000;

const _: () = assert!(SessionOp::BYTES_MAX <= RequestHeader::BYTES_MAX);

/// The number of keys, relative to the limit of release 0.1.3.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyFill {
    /// The limit is far away.
    Low,
    /// The commands that this replica has not applied yet may reach the limit.
    Near,
    /// The table has more keys, so the log has had a command with a limit of its own.
    Above,
}

/// The hash that stands for an idempotency key.
pub(crate) type KeyHash = [u8; 16];
/// The hash of a *fingerprint*, which tells a retry from another command with the same key.
pub(crate) type FingerprintHash = [u8; 12];

/// The header of a command with an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyHeader {
    pub(crate) key: KeyHash,
    pub(crate) fingerprint: FingerprintHash,
}

impl KeyHeader {
    /// Size in bytes of both hashes.
    pub const BYTES: usize = size_of::<KeyHash>() + size_of::<FingerprintHash>();

    /// Returns the hash of the key, followed by the hash of the fingerprint.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let (key, fingerprint) = bytes.split_at_mut(size_of::<KeyHash>());
        key.copy_from_slice(&self.key);
        fingerprint.copy_from_slice(&self.fingerprint);
        bytes
    }

    /// Reverses [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self {
            key: std::array::from_fn(|at| bytes[at]),
            fingerprint: std::array::from_fn(|at| bytes[size_of::<KeyHash>() + at]),
        }
    }

    /// Hashes a key and a fingerprint.
    pub fn new(key: &[u8], fingerprint: &[u8]) -> Self {
        Self {
            key: hash(key),
            fingerprint: hash(fingerprint),
        }
    }
}

/// Returns the first `N` bytes of the SHA-256 of `bytes`.
fn hash<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let digest = Sha256::digest(bytes);
    std::array::from_fn(|at| digest[at])
}

/// The header of a request in a `Sessions` entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestHeader {
    /// The request belongs to a session.
    Session(SessionOp),
    /// A command with an idempotency key follows. The number is the limit of keys for this command.
    Keyed(KeyHeader, Option<u32>),
}

impl RequestHeader {
    /// Maximum size of an encoded header in bytes.
    pub(crate) const BYTES_MAX: usize = KEYED_BYTES + size_of::<u32>();

    /// Decodes a header from the front of `from`. The remaining bytes are the command.
    #[inline]
    pub fn decode(from: &mut Bytes) -> Result<Self, PayloadError> {
        let &[kind @ (KEYED | KEYED_WITH_LIMIT), ref hashes @ ..] = &from[..] else {
            return SessionOp::decode(from).map(Self::Session);
        };
        let cut_short = || PayloadError("the key of a command is cut short".to_owned());
        let (&key, rest) = hashes.split_first_chunk().ok_or_else(cut_short)?;
        let (&fingerprint, mut rest) = rest.split_first_chunk().ok_or_else(cut_short)?;
        let keys_max = (kind == KEYED_WITH_LIMIT).then(|| rest.try_get_u32_le());
        let keys_max = keys_max.transpose().map_err(|_| cut_short())?;
        from.advance(from.len() - rest.len());
        Ok(Self::Keyed(KeyHeader { key, fingerprint }, keys_max))
    }

    /// Returns whether a command of the state machine follows this header.
    pub const fn has_command(&self) -> bool {
        matches!(
            self,
            Self::Session(SessionOp::Command { .. }) | Self::Keyed(..)
        )
    }

    /// Appends this header and `command` to the body of an entry, like [`Commands::push`].
    pub(crate) fn push(&self, body: &mut BytesMut, command: &[u8]) -> Result<(), RecordError> {
        match self {
            Self::Session(op) => Commands::push_in_session(body, op, command),
            Self::Keyed(KeyHeader { key, fingerprint }, None) => {
                Commands::push(body, &[&[KEYED][..], key, fingerprint, command].concat())
            }
            Self::Keyed(KeyHeader { key, fingerprint }, Some(keys_max)) => {
                let limit = keys_max.to_le_bytes();
                let parts = [&[KEYED_WITH_LIMIT][..], key, fingerprint, &limit, command];
                Commands::push(body, &parts.concat())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn keyed_request_matches_golden_bytes_and_rejects_truncation() {
        let hashes = "ba7816bf8f01cfea414140de5dae2223 e3b0c44298fc1c149afbf4c8";
        for (keys_max, len, request) in [
            (None, "1e", format!("05 {hashes} 78")),
            (Some(0x0102), "22", format!("06 {hashes} 02010000 78")),
        ] {
            let header = RequestHeader::Keyed(KeyHeader::new(b"abc", b""), keys_max);
            let mut body = BytesMut::new();
            header.push(&mut body, b"x").unwrap();
            assert_eq!(body, hex(&format!("{len}000000 {request}")));
            let mut request = hex(&request);
            for len in 0..request.len() - 1 {
                assert!(RequestHeader::decode(&mut request.slice(..len)).is_err());
            }
            assert_eq!(RequestHeader::decode(&mut request), Ok(header));
            assert_eq!(request, "x");
        }
    }
}
