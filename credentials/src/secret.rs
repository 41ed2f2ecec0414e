//! [`Secret`]: the shared secret of a cluster's members.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use consensus_api::TransportError;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::saved;

/// Minimum length of a secret. A shorter secret could be brute-forced from a recorded handshake.
const SECRET_BYTES_MIN: usize = 16;
/// Maximum length of a secret. A longer secret is probably the wrong file.
const SECRET_BYTES_MAX: usize = 4096;
/// Length of an HMAC key. Shorter secrets are padded with zeros, and longer secrets are hashed, as in RFC 2104.
const KEY_BYTES: usize = 64;
/// Length of a derived key.
const DERIVED_BYTES: usize = 32;
/// Length in bytes of a proof, which is an HMAC-SHA256 tag.
pub const PROOF_BYTES: usize = 32;

/// A secret shared by several processes of a cluster, such as all members.
///
/// On every connection both sides prove that they know the secret without sending it: by HMAC-SHA256 over both hello messages, each of which
/// carries a fresh nonce.
///
/// A secret does not protect against an attacker who can modify connections: nothing is encrypted, and nothing after the handshake is
/// authenticated. Where that matters, use TLS (feature `tls`).
#[derive(Clone)]
pub struct Secret {
    key: Key,
    /// The key that earlier versions derive from the raw bytes of a file in UTF-16 or with a byte order mark. Proofs with this key are valid too.
    legacy_key: Option<Key>,
}

/// The HMAC key of a proof.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(Arc<[u8; KEY_BYTES]>);

/// The side of a connection that sends a proof. The proofs of the two sides differ, which prevents reflection attacks.
#[derive(Clone, Copy, Debug)]
pub enum Side {
    /// The side that dialled.
    Caller,
    /// The side that accepted.
    Called,
}

impl Secret {
    /// Creates a secret from 16 to 4096 bytes, which must not be guessable. `openssl rand -hex 32` generates a good secret.
    ///
    /// # Errors
    /// If the secret is too short or too long.
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, TransportError> {
        Ok(Self { key: Key::new(bytes.as_ref())?, legacy_key: None })
    }

    /// Reads a secret from a file. Leading and trailing white space and the file's text encoding do not matter.
    ///
    /// # Errors
    /// If the file cannot be read or holds no secret.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, TransportError> {
        let bytes = std::fs::read(path.as_ref());
        let path = path.as_ref().display();
        let bytes = bytes.map_err(|error| {
            TransportError(format!(
                "cannot read the shared secret from {path}: {error}; correct its path or its rights"
            ))
        })?;
        Self::from_file_content(&bytes).map_err(|error| TransportError(format!("{path}: {error}")))
    }

    fn from_file_content(bytes: &[u8]) -> Result<Self, TransportError> {
        let legacy_key = Key::new(bytes.trim_ascii());
        // A binary file is a valid secret too.
        let text = saved::text(bytes).map(|text| Key::new(text.trim_ascii().as_bytes()));
        match (text, legacy_key) {
            (Some(Ok(key)), legacy_key) => {
                Ok(Self { legacy_key: legacy_key.ok().filter(|legacy_key| *legacy_key != key), key })
            }
            (_, legacy_key) => Ok(Self { key: legacy_key?, legacy_key: None }),
        }
    }

    /// Returns the key for a proof. `refused` states that the peer has rejected a proof. In that case, returns the key that earlier versions
    /// derive from the same file, if that key differs.
    pub fn key(&self, refused: bool) -> &Key {
        self.legacy_key.as_ref().filter(|_| refused).unwrap_or(&self.key)
    }

    /// Derives a key for another purpose, such as encryption. The result reveals nothing about the secret or the keys for other purposes.
    pub fn derive(&self, purpose: &str) -> [u8; DERIVED_BYTES] {
        let mut mac = Hmac::<Sha256>::new(&(*self.key.0).into());
        mac.update(b"quorate key for ");
        mac.update(purpose.as_bytes());
        mac.finalize().into_bytes().into()
    }

    /// Returns a publicly known key for `purpose`, for use where no secret is configured.
    pub fn public(purpose: &str) -> [u8; DERIVED_BYTES] {
        Sha256::digest(purpose).into()
    }

    /// Verifies the dialling side's proof. Returns the matching key, or `None` if the proof is invalid.
    pub fn proven(&self, proof: &[u8], caller_hello: &[u8], called_hello: &[u8]) -> Option<&Key> {
        let mut keys = [&self.key].into_iter().chain(&self.legacy_key);
        keys.find(|key| key.is_proof(proof, Side::Caller, caller_hello, called_hello))
    }
}

impl Key {
    fn new(bytes: &[u8]) -> Result<Self, TransportError> {
        match bytes.len() {
            ..SECRET_BYTES_MIN => Err(TransportError(format!(
                "the shared secret has {} bytes, at least {SECRET_BYTES_MIN} are needed; `openssl rand -hex 32` makes one",
                bytes.len()
            ))),
            SECRET_BYTES_MIN..=SECRET_BYTES_MAX => {
                let digest = Sha256::digest(bytes);
                let short = if bytes.len() <= KEY_BYTES { bytes } else { &digest[..] };
                let mut key = [0; KEY_BYTES];
                key[..short.len()].copy_from_slice(short);
                Ok(Self(Arc::new(key)))
            }
            _ => Err(TransportError(format!(
                "the shared secret has {} bytes, at most {SECRET_BYTES_MAX} are taken; is it the right file?",
                bytes.len()
            ))),
        }
    }

    /// Computes the proof that `side` sends, from the wire bytes of both hello messages.
    pub fn proof(&self, side: Side, caller_hello: &[u8], called_hello: &[u8]) -> [u8; PROOF_BYTES] {
        self.mac(side, caller_hello, called_hello).finalize().into_bytes().into()
    }

    /// Verifies the proof of `side` in constant time.
    pub fn is_proof(&self, proof: &[u8], side: Side, caller_hello: &[u8], called_hello: &[u8]) -> bool {
        self.mac(side, caller_hello, called_hello).verify_slice(proof).is_ok()
    }

    fn mac(&self, side: Side, caller_hello: &[u8], called_hello: &[u8]) -> Hmac<Sha256> {
        let label: &[u8] = match side {
            Side::Caller => b"quorate proof of the caller",
            Side::Called => b"quorate proof of the called",
        };
        let mut mac = Hmac::<Sha256>::new(&(*self.0).into());
        mac.update(label);
        for hello in [caller_hello, called_hello] {
            mac.update(&(hello.len() as u64).to_le_bytes());
            mac.update(hello);
        }
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved::tests::encodings;

    fn secret(byte: u8) -> Key {
        Key::new(&[byte; 32]).unwrap()
    }

    #[test]
    fn proof_is_bound_to_secret_side_and_hellos() {
        let proof = secret(1).proof(Side::Caller, b"hello", b"you too");
        assert!(secret(1).is_proof(&proof, Side::Caller, b"hello", b"you too"));
        assert!(!secret(2).is_proof(&proof, Side::Caller, b"hello", b"you too"));
        assert!(!secret(1).is_proof(&proof, Side::Called, b"hello", b"you too"));
        assert!(!secret(1).is_proof(&proof, Side::Caller, b"hello", b"you to0"));
        assert!(
            !secret(1).is_proof(&proof, Side::Caller, b"helloy", b"ou too"),
            "the boundary between the hellos is authenticated"
        );
        for len in 0..PROOF_BYTES {
            assert!(!secret(1).is_proof(&proof[..len], Side::Caller, b"hello", b"you too"));
        }
    }

    #[test]
    fn derived_keys_differ_by_purpose_and_secret() {
        let (one, other) = (Secret::new([1; 32]).unwrap(), Secret::new([2; 32]).unwrap());
        let keys = [one.derive("a"), one.derive("b"), other.derive("a"), Secret::public("a")];
        assert!((1..keys.len()).all(|at| !keys[..at].contains(&keys[at])));
        assert_eq!(one.derive("a"), one.clone().derive("a"));
    }

    /// Uses test cases 6 and 7 of RFC 4231, whose key is longer than a block.
    #[test]
    fn long_key_matches_rfc_4231_vectors() {
        for (len, text, expected) in [
            (
                131,
                &b"Test Using Larger Than Block-Size Key - Hash Key First"[..],
                [0x60, 0xe4, 0x31, 0x59],
            ),
            (
                131,
                b"This is a test using a larger than block-size key and a larger than block-size data. The key needs to be hashed before being used by the HMAC algorithm.",
                [0x9b, 0x09, 0xff, 0xa7],
            ),
        ] {
            let Key(key) = Key::new(&vec![0xaa; len]).unwrap();
            let mut mac = Hmac::<Sha256>::new(&(*key).into());
            mac.update(text);
            assert_eq!(mac.finalize().into_bytes()[..4], expected);
        }
    }

    #[test]
    fn secret_length_is_checked_and_debug_is_redacted() {
        assert!(Secret::new("sesame").unwrap_err().to_string().contains("has 6 bytes, at least 16"));
        assert!(Secret::new([0; 5_000]).unwrap_err().to_string().contains("at most 4096"));
        let shown = format!("{:?} {:?}", Secret::new([65; 32]).unwrap(), secret(65));
        assert_eq!(shown, "Secret(..) Key(..)");
    }

    #[test]
    fn secret_file_in_any_encoding_gives_same_key() {
        let expected = Key::new(b"0123456789abcdef").unwrap();
        for saved in encodings("0123456789abcdef\r\n") {
            assert_eq!(Secret::from_file_content(&saved).unwrap().key, expected, "{saved:?}");
        }
        let random = [0xff; 32];
        assert_eq!(
            Secret::from_file_content(&random).unwrap().key,
            Key::new(&random).unwrap(),
            "a binary secret is valid"
        );
        let file = std::env::temp_dir().join(format!("quorate-secret-{}", std::process::id()));
        std::fs::write(&file, "0123456789abcdef\n").unwrap();
        let from_file = Secret::from_file(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        assert_eq!(from_file.key, expected);
        assert!(Secret::from_file(&file).unwrap_err().to_string().contains("cannot read the shared secret"));
    }
}
