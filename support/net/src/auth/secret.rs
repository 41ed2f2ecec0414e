//! [`Secret`]: the shared secret of a cluster's members.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fmt, iter};

use hmac::{Hmac, KeyInit, Mac};
use quorate_consensus_api::TransportError;
use quorate_lock::lock;
use quorate_text::printable_path;
use sha2::{Digest, Sha256};

use crate::auth::secret_file::{SecretFile, Secrets};
use crate::auth::{Changes, Fingerprints};

/// Minimum length of a secret. A shorter secret could be brute-forced from a recorded handshake.
const SECRET_BYTES_MIN: usize = 16;
/// Maximum length of a secret. A longer secret is probably the wrong file.
const SECRET_BYTES_MAX: usize = 4096;
/// Maximum number of further accepted secrets. Each adds to the cost of refusing a handshake or a
/// datagram.
const FURTHER_SECRETS_MAX: usize = 7;
/// Length of an HMAC key. Shorter secrets are padded with zeros, and longer secrets are hashed, as
/// in RFC 2104.
const KEY_BYTES: usize = 64;
/// Length of a derived key.
const DERIVED_BYTES: usize = 32;
/// Length in bytes of a proof, which is an HMAC-SHA256 tag.
pub const PROOF_BYTES: usize = 32;

/// A secret shared by several processes of a cluster, such as all members.
///
/// The secret authenticates both sides of each connection, and encrypts the connection with the
/// Noise protocol. The secret itself is never sent.
///
/// # Rotation
///
/// A process proves its current secret, and accepts proofs of further secrets too. In a file, each
/// further secret begins with `accept:`:
///
/// ```text
/// 6b0f3c...
/// accept: 9d41e7...
/// ```
///
/// Clones share the secrets: keep a clone to [`reload`](Self::reload) them. First let all processes
/// accept the new secret, then make it the current secret everywhere, and then remove the old
/// secret.
#[derive(Clone)]
pub struct Secret(Arc<Shared>);

/// The state that all clones of a `Secret` share.
struct Shared {
    file: Option<PathBuf>,
    keys: Mutex<Keys>,
    fingerprints: Fingerprints,
    changes: Changes,
}

/// The keys of a [`Secret`] between two reloads.
#[derive(Clone, PartialEq, Eq)]
struct Keys {
    current: Key,
    further: Vec<Key>,
}

/// The HMAC key of a proof.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(Arc<[u8; KEY_BYTES]>);

/// The side of a connection that sends a proof. The proofs of the two sides differ, which prevents
/// reflection attacks.
#[derive(Clone, Copy, Debug)]
pub enum Side {
    /// The side that dialled.
    Caller,
    /// The side that accepted.
    Called,
}

impl Secret {
    /// Creates a secret from 16 to 4096 bytes, which must not be guessable. The command
    /// `quorate credentials DIRECTORY` writes files with good secrets.
    ///
    /// # Errors
    /// If the secret is too short or too long.
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, TransportError> {
        let bytes = bytes.as_ref();
        Ok(Self::with_keys(
            None,
            Keys::new(bytes, &[])?,
            iter::once(bytes),
        ))
    }

    /// Reads the current secret and any [further secrets](Self#rotation) from a file. Leading and
    /// trailing white space does not matter. The file is binary, or text in UTF-8, or text in UTF-16
    /// with a byte order mark. The same text is the same secret in each of these encodings.
    ///
    /// # Errors
    /// If the file cannot be read or holds no secret, if a line of its text begins with `#`, or if
    /// all users of the machine can read it.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, TransportError> {
        let (keys, secrets) = Keys::read(path.as_ref())?;
        if let Some(mistake) = secrets.mistake() {
            tracing::warn!("{}: {mistake}", printable_path(path.as_ref()));
        }
        Ok(Self::with_keys(Some(path.as_ref()), keys, secrets.all()))
    }

    fn with_keys<'a>(
        file: Option<&Path>,
        keys: Keys,
        secrets: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        Self(Arc::new(Shared {
            file: file.map(Path::to_owned),
            keys: Mutex::new(keys),
            fingerprints: Fingerprints::new(file, secrets),
            changes: Changes::default(),
        }))
    }

    /// Reads the file again. The ports close the connections of each secret that is no longer
    /// accepted.
    ///
    /// # Errors
    /// If the file is invalid, if a new secret looks like a mistake, such as a comment or a second
    /// line, if a port grants another permission to a new secret, or if the secret came from memory.
    /// Nothing changes then.
    pub fn reload(&self) -> Result<(), TransportError> {
        let in_memory =
            || TransportError("the secret came from memory; replace it from there".to_owned());
        let path = self.0.file.as_ref().ok_or_else(in_memory)?;
        let (keys, secrets) = Keys::read(path)?;
        let accepted = self.accepted_keys();
        let is_accepted = |secret: &[u8]| Key::new(secret).is_ok_and(|key| accepted.contains(&key));
        let installed = match secrets.new_mistake(is_accepted) {
            Some(mistake) => Err(mistake.to_owned()),
            None => self.install(keys, secrets.all()),
        };
        installed.map_err(|problem| TransportError(format!("{}: {problem}", printable_path(path))))
    }

    /// Replaces the current secret and the further accepted secrets from memory, like
    /// [`reload`](Self::reload).
    ///
    /// # Errors
    /// If a secret is too short or too long, if there are more than seven further secrets, or if a
    /// port grants another permission to a new secret. Nothing changes then.
    pub fn replace(&self, current: &[u8], further: &[&[u8]]) -> Result<(), TransportError> {
        let secrets = iter::once(current).chain(further.iter().copied());
        self.install(Keys::new(current, further)?, secrets)
            .map_err(TransportError)
    }

    /// Returns the number of accepted secrets, including the current secret.
    pub fn accepted_count(&self) -> usize {
        1 + self.keys().further.len()
    }

    /// Returns the key of the current secret, for a proof.
    pub fn proving_key(&self) -> Key {
        self.keys().current.clone()
    }

    /// Returns the keys of all accepted secrets, beginning with the current secret.
    pub fn accepted_keys(&self) -> Vec<Key> {
        self.keys().accepted().cloned().collect()
    }

    /// Verifies the dialling side's proof against all accepted secrets. Returns the matching key,
    /// or `None` if the proof is invalid.
    pub fn verify(&self, proof: &[u8], caller_hello: &[u8], called_hello: &[u8]) -> Option<Key> {
        self.keys()
            .accepted()
            .find(|key| key.is_proof(proof, Side::Caller, caller_hello, called_hello))
            .cloned()
    }

    /// Derives a key for another purpose, such as encryption, from the current secret. The result
    /// reveals nothing about the secret or the keys for other purposes.
    pub fn derive(&self, purpose: &str) -> [u8; DERIVED_BYTES] {
        self.keys().current.derive(purpose)
    }

    /// Derives a key like [`derive`](Self::derive) from each accepted secret, beginning with the
    /// current secret.
    pub fn derive_accepted(&self, purpose: &str) -> Vec<[u8; DERIVED_BYTES]> {
        self.keys()
            .accepted()
            .map(|key| key.derive(purpose))
            .collect()
    }

    /// Returns a publicly known key for `purpose`, for use where no secret is configured.
    pub fn public(purpose: &str) -> [u8; DERIVED_BYTES] {
        Sha256::digest(purpose).into()
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.0.changes
    }

    pub(crate) fn fingerprints(&self) -> &Fingerprints {
        &self.0.fingerprints
    }

    fn install<'a>(
        &self,
        keys: Keys,
        secrets: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), String> {
        self.0.fingerprints.replace(secrets)?;
        let previous = std::mem::replace(&mut *self.keys(), keys.clone());
        if previous != keys {
            self.0.changes.announce();
        }
        Ok(())
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        lock(&self.0.keys)
    }
}

impl Keys {
    fn new(current: &[u8], further: &[&[u8]]) -> Result<Self, TransportError> {
        if further.len() > FURTHER_SECRETS_MAX {
            return Err(TransportError(format!(
                "there are {} further secrets, at most {FURTHER_SECRETS_MAX} are taken; remove the oldest",
                further.len()
            )));
        }
        let numbered = |(number, secret): (usize, &&[u8])| {
            Key::new(secret)
                .map_err(|error| TransportError(format!("further secret {number}: {error}")))
        };
        let current = Key::new(current)?;
        Ok(Self {
            current,
            further: (1..).zip(further).map(numbered).collect::<Result<_, _>>()?,
        })
    }

    /// Reads a file. Returns its keys and their secrets.
    fn read(path: &Path) -> Result<(Self, Secrets), TransportError> {
        let file = SecretFile::read(path, "the shared secret")
            .map_err(|error| TransportError(error.to_string()))?;
        Self::parse(&file)
            .map_err(|error| TransportError(format!("{}: {error}", printable_path(path))))
    }

    fn parse(file: &SecretFile) -> Result<(Self, Secrets), TransportError> {
        let mut secrets = file.secrets();
        // A binary secret may happen to decode as text that is too short.
        if secrets.further.is_empty() && Key::new(&secrets.current).is_err() {
            secrets = file.binary_secrets();
        }
        let further: Vec<&[u8]> = secrets.further.iter().map(Vec::as_slice).collect();
        Ok((Self::new(&secrets.current, &further)?, secrets))
    }

    fn accepted(&self) -> impl Iterator<Item = &Key> {
        [&self.current].into_iter().chain(&self.further)
    }
}

impl Key {
    fn new(bytes: &[u8]) -> Result<Self, TransportError> {
        match bytes.len() {
            ..SECRET_BYTES_MIN => Err(TransportError(format!(
                "the shared secret has {} bytes, at least {SECRET_BYTES_MIN} are needed; `{} credentials DIRECTORY` creates secrets",
                bytes.len(),
                quorate_text::program_name()
            ))),
            SECRET_BYTES_MIN..=SECRET_BYTES_MAX => {
                let digest = Sha256::digest(bytes);
                let short = if bytes.len() <= KEY_BYTES {
                    bytes
                } else {
                    &digest[..]
                };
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
        self.mac(side, caller_hello, called_hello)
            .finalize()
            .into_bytes()
            .into()
    }

    /// Verifies the proof of `side` in constant time.
    pub fn is_proof(
        &self,
        proof: &[u8],
        side: Side,
        caller_hello: &[u8],
        called_hello: &[u8],
    ) -> bool {
        self.mac(side, caller_hello, called_hello)
            .verify_slice(proof)
            .is_ok()
    }

    pub(crate) fn derive(&self, purpose: &str) -> [u8; DERIVED_BYTES] {
        let mut mac = Hmac::<Sha256>::new(&(*self.0).into());
        mac.update(b"quorate key for ");
        mac.update(purpose.as_bytes());
        mac.finalize().into_bytes().into()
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
    use crate::auth::saved::tests::encodings;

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
        let one = Secret::new([1; 32]).unwrap();
        let other = Secret::new([2; 32]).unwrap();
        let keys = [
            one.derive("a"),
            one.derive("b"),
            other.derive("a"),
            Secret::public("a"),
        ];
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
        assert!(
            Secret::new("sesame")
                .unwrap_err()
                .to_string()
                .contains("has 6 bytes, at least 16")
        );
        assert!(
            Secret::new([0; 5_000])
                .unwrap_err()
                .to_string()
                .contains("at most 4096")
        );
        let shown = format!("{:?} {:?}", Secret::new([65; 32]).unwrap(), secret(65));
        assert_eq!(shown, "Secret(..) Key(..)");
    }

    fn accepts(called: &Secret, caller: &[u8]) -> bool {
        called
            .verify(
                &Key::new(caller).unwrap().proof(Side::Caller, b"a", b"b"),
                b"a",
                b"b",
            )
            .is_some()
    }

    #[test]
    fn reload_changes_all_clones_unless_file_is_invalid() {
        let old = "0123456789abcdef";
        let new = "fedcba9876543210";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, old).unwrap();
        let secret = Secret::from_file(&file).unwrap();
        let reload = |content: &str| {
            std::fs::write(&file, content).unwrap();
            secret.clone().reload()
        };
        for (content, current, accepted) in [
            (format!("{old}\naccept: {new}\n"), old, [true, true]),
            (format!("{new}\naccept: {old}\n"), new, [true, true]),
            (format!("{new}\n"), new, [false, true]),
        ] {
            reload(&content).unwrap();
            assert_eq!(secret.proving_key(), Key::new(current.as_bytes()).unwrap());
            assert_eq!(
                [old, new].map(|caller| accepts(&secret, caller.as_bytes())),
                accepted
            );
        }
        let error = reload(&format!("{old}\naccept: short")).unwrap_err().0;
        assert!(
            error.contains("further secret 1: the shared secret has 5 bytes"),
            "{error}"
        );
        assert!(
            reload(&[old; 9].join("\naccept: "))
                .unwrap_err()
                .0
                .contains("at most 7")
        );
        assert!(accepts(&secret, new.as_bytes()) && !accepts(&secret, old.as_bytes()));
    }

    /// `openssl rand -base64 96` writes a secret of several lines.
    #[test]
    fn secret_of_several_lines_stays_single_and_can_be_rotated() {
        let lines = "0123456789abcdef\nfedcba9876543210";
        let parsed = |content: &[u8]| from_content(content).unwrap();
        let single = parsed(lines.as_bytes());
        assert!(accepts(&single, lines.as_bytes()) && !accepts(&single, b"0123456789abcdef"));
        for saved in encodings(&format!("the newest secret\r\naccept: {lines}\r\n")) {
            assert!(accepts(&parsed(&saved), lines.as_bytes()), "{saved:?}");
            assert!(
                !accepts(&parsed(&saved), saved.trim_ascii()),
                "the whole file is no secret"
            );
        }
    }

    fn from_content(content: &[u8]) -> Result<Secret, TransportError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        Secret::from_file(&file)
    }

    /// Returns the first bytes of a key that is derived from each secret of a file.
    fn fingerprints(content: &[u8]) -> Vec<u64> {
        let keys = from_content(content).unwrap().derive_accepted("test");
        let start = |key: &[u8; 32]| u64::from_be_bytes(*key.first_chunk().unwrap());
        keys.iter().map(start).collect()
    }

    /// The code of 0.1.3 has computed the expected values.
    #[test]
    fn text_file_in_any_encoding_gives_keys_of_0_1_3() {
        for (text, expected) in [
            ("0123456789abcdef\r\n", &[0x823f_87f3_607c_8c5a][..]),
            (" Müller & Söhne, Köln", &[0xfabc_90fd_0232_ccb7]),
            (
                "0123456789abcdef\r\nfedcba9876543210\r\n",
                &[0x356b_10d8_7573_f20e],
            ),
            (
                "0123456789abcdef\naccept: \u{feff}fedcba9876543210\n",
                &[0x823f_87f3_607c_8c5a, 0xbfca_6e14_52c2_085c],
            ),
        ] {
            for saved in encodings(text) {
                assert_eq!(fingerprints(&saved), expected, "{saved:?}");
            }
        }
    }

    /// The code of 0.1.3 has computed the expected values.
    #[test]
    fn binary_file_gives_keys_of_0_1_3() {
        for (content, expected) in [
            // Not UTF-8. Lossy decoding would make these two equal.
            (&b"\x80123456789abcdef"[..], &[0xf08f_6edb_f258_f63c][..]),
            (b"\x81123456789abcdef", &[0xc450_4d82_4b61_053a]),
            // Begins like a mark, and does not decode.
            (b"\xef\xbb\xbf\x80123456789abcdef", &[0xf6e7_95ca_4ad2_b87d]),
            (b"\xff\xfe0123456789abcde", &[0x9c74_55ec_a3b4_d970]),
            (
                b"\xfe\xff\xd8\x000123456789abcdef",
                &[0x9858_ced9_0f20_b915],
            ),
            // Begins like a mark, and decodes.
            (
                b"\xff\xfe\x80\x810123456789abcdef",
                &[0x6cda_634f_ab74_35c6],
            ),
            (
                b"\xfe\xff\0\0\x80\x810123456789abcdef",
                &[0xf28c_4f8c_5003_42ff],
            ),
            // Decodes to text that is too short.
            (
                b"\xff\xfe0\x001\x002\x003\x004\x005\x006\x00",
                &[0x9001_fe82_0545_2015],
            ),
            // Zeros, white space, and further secrets that begin like a mark.
            (b"\0\x80\0\x800123456789abcdef\n", &[0x9190_657c_d00f_3948]),
            (
                b"\x80123456789abcdef\naccept:\xff\xfe0123456789abcdef",
                &[0xf08f_6edb_f258_f63c, 0xc7fc_3309_3440_dee6],
            ),
            (
                b"\x80123456789abcdef\naccept:\xef\xbb\xbf\x80123456789abcdef",
                &[0xf08f_6edb_f258_f63c, 0xf08f_6edb_f258_f63c],
            ),
        ] {
            assert_eq!(fingerprints(content), expected, "{content:?}");
        }
    }

    #[test]
    fn file_that_is_missing_or_in_unmarked_utf_16_is_refused() {
        for marked in &encodings("0123456789abcdef\r\n")[2..] {
            let error = from_content(&marked[2..]).unwrap_err().to_string();
            assert!(error.ends_with("save it as UTF-8"), "{error}");
        }
        let directory = tempfile::tempdir().unwrap();
        let error = Secret::from_file(directory.path().join("missing")).unwrap_err();
        assert!(error.to_string().contains("cannot read the shared secret"));
    }

    #[test]
    fn comment_is_refused_at_start_in_any_encoding_but_not_in_binary_file() {
        for content in [
            "# put the secret here",
            "# of the members\n0123456789abcdef",
            "0123456789abcdef\r\n  #accept: fedcba9876543210",
            "0123456789abcdef\naccept: # none at the moment",
        ] {
            for saved in encodings(content) {
                let error = from_content(&saved).unwrap_err().0;
                assert!(error.contains("no comments"), "{content}: {error}");
            }
        }
        from_content(b"#\x80\n#0123456789abcdef").unwrap();
    }

    #[test]
    fn reload_that_looks_like_mistake_keeps_secrets() {
        let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(16));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{a}\naccept: {b}\naccept: {c}\n")).unwrap();
        let secret = Secret::from_file(&file).unwrap();
        let before = secret.accepted_keys();
        for (content, mistake) in [
            (format!("{a}\n#accept: {b}\n"), "no comment"),
            (format!("{a}\naccept: {b}\n# accept: {c}\n"), "no comment"),
            (format!("# {a}\naccept: {b}\n"), "no comment"),
            (format!("{a} # current\n"), "no comment"),
            ("a brand-new secret # next\n".to_owned(), "no comment"),
            ("# disabled until further notice\n".to_owned(), "no comment"),
            (format!("-----BEGIN CERTIFICATE-----\n{a}\n"), "others know"),
            (format!("{a}\n{b}\n"), "several lines"),
            (format!("{a} accept: {b}\n"), "on a new line"),
        ] {
            std::fs::write(&file, &content).unwrap();
            let error = secret.reload().unwrap_err().0;
            assert!(error.contains(mistake), "{content}: {error}");
            assert_eq!(secret.accepted_keys(), before);
        }
    }

    #[test]
    fn reload_keeps_accepting_unusual_secret_of_start() {
        let lines = "0123456789abcdef\nfedcba9876543210";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, lines).unwrap();
        let secret = Secret::from_file(&file).unwrap();
        std::fs::write(&file, format!("the #1 newest secret\naccept: {lines}")).unwrap();
        secret.reload().unwrap();
        assert!(accepts(&secret, lines.as_bytes()) && accepts(&secret, b"the #1 newest secret"));
    }
}
