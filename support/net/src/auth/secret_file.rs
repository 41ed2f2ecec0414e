//! [`SecretFile`]: the reader of all files with secrets or passwords.

use std::path::Path;
use std::{fs, io, iter};

use encoding_rs::UTF_8;
use quorate_text::printable_path;

use crate::auth::file_mode::require_private;
use crate::auth::{saved, secret_list};

/// The problem of a text file in which a line or a secret begins with `#`.
const COMMENTED_LINE: &str = "a line or a secret begins with `#`, and this file has no comments; delete that line. If it belongs to a secret in use, first rotate that secret";

/// The content of a file with the syntax of [`secret_list`].
pub(crate) struct SecretFile {
    /// The bytes of the file, without any decoding.
    pub(crate) bytes: Vec<u8>,
}

/// The secrets of a file, without the white space around each.
pub(crate) struct Secrets {
    pub(crate) current: Vec<u8>,
    pub(crate) further: Vec<Vec<u8>>,
}

impl SecretFile {
    /// Reads a file. `subject` names its content in an error, such as "the shared secret".
    pub(crate) fn read(path: &Path, subject: &str) -> io::Result<Self> {
        let unreadable = |kind, problem: &str| {
            let name = printable_path(path);
            io::Error::new(
                kind,
                format!("cannot read {subject} from {name}: {problem}"),
            )
        };
        let bytes = fs::read(path).map_err(|error| {
            unreadable(
                error.kind(),
                &format!("{error}; correct its path or its rights"),
            )
        })?;
        if is_public_pem(&bytes) {
            return Err(unreadable(
                io::ErrorKind::InvalidData,
                "it is a certificate or a public key, which others know; give a file such as member.secret",
            ));
        }
        require_private(path)
            .map_err(|problem| unreadable(io::ErrorKind::PermissionDenied, &problem))?;
        // 0.1.3 decodes such a file, so its bytes would be another secret on the other members.
        if bytes.is_ascii() && bytes.iter().take(2).any(|byte| *byte == 0) {
            return Err(unreadable(
                io::ErrorKind::InvalidData,
                "it looks like UTF-16 without a byte order mark; save it as UTF-8",
            ));
        }
        let file = Self { bytes };
        // A comment is no secret: others may know it, or it disables a secret that has leaked.
        if file.secrets().all().any(has_comment) {
            return Err(unreadable(io::ErrorKind::InvalidData, COMMENTED_LINE));
        }
        Ok(file)
    }

    /// Returns the secrets. The encoding of a text file does not matter, and a binary file is valid
    /// too.
    pub(crate) fn secrets(&self) -> Secrets {
        let (text, _, is_binary) = UTF_8.decode(&self.bytes);
        if is_binary {
            self.binary_secrets()
        } else {
            Secrets::split(text.as_bytes())
        }
    }

    /// Returns the secrets of a binary file, even if its bytes happen to be valid text.
    pub(crate) fn binary_secrets(&self) -> Secrets {
        Secrets::split(&self.bytes)
    }
}

impl Secrets {
    fn split(content: &[u8]) -> Self {
        let (current, parts) = secret_list::split(content);
        let mut further = Vec::new();
        for part in parts {
            // A secret that was copied from a file of its own may have that file's byte order mark.
            let secret = saved::without_bom(part.trim_ascii());
            further.push(secret.trim_ascii().to_vec());
        }
        Self {
            current: current.trim_ascii().to_vec(),
            further,
        }
    }

    /// Returns all secrets, beginning with the current secret.
    pub(crate) fn all(&self) -> impl Iterator<Item = &[u8]> {
        iter::once(&self.current)
            .chain(&self.further)
            .map(Vec::as_slice)
    }

    /// Returns a warning for the operator if the file looks like a mistyped list.
    pub(crate) fn mistake(&self) -> Option<&'static str> {
        self.all().find_map(secret_list::suspected_mistake)
    }

    /// Returns the reason to refuse a reload. A secret that `is_accepted` already is no mistake,
    /// because it has passed a start.
    pub(crate) fn new_mistake(&self, is_accepted: impl Fn(&[u8]) -> bool) -> Option<&'static str> {
        let mut added = self.all().filter(|secret| !is_accepted(secret));
        added.find_map(|secret| {
            let mut parts = secret.split(|byte| *byte == b'#');
            if parts.any(|part| is_accepted(part.trim_ascii())) {
                Some(secret_list::TRAILING_COMMENT)
            } else {
                secret_list::suspected_mistake(secret)
            }
        })
    }
}

/// Returns whether `secret` is text with a line that begins with `#`.
fn has_comment(secret: &[u8]) -> bool {
    let is_comment = |line: &str| line.trim_start().starts_with('#');
    str::from_utf8(secret).is_ok_and(|text| text.lines().any(is_comment))
}

/// Returns whether `bytes` are a PEM file without a private key.
fn is_public_pem(bytes: &[u8]) -> bool {
    saved::text(bytes)
        .is_some_and(|it| it.contains("-----BEGIN ") && !it.contains("PRIVATE KEY-----"))
}
