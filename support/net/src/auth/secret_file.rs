//! [`SecretFile`]: the reader of all files with secrets or passwords.

use std::path::Path;
use std::{fs, io};

use encoding_rs::UTF_8;

use crate::auth::{saved, secret_list};
use crate::printable;

/// The content of a file with the syntax of [`secret_list`].
pub(crate) struct SecretFile {
    /// The bytes of the file, without any decoding.
    pub(crate) bytes: Vec<u8>,
}

/// The secrets of a file, without the white space around each.
pub(crate) struct Secrets {
    pub(crate) current: Vec<u8>,
    pub(crate) further: Vec<Vec<u8>>,
    /// A warning for the operator if the file looks like a mistyped list.
    pub(crate) mistake: Option<&'static str>,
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
        // 0.1.3 decodes such a file, so its bytes would be another secret on the other members.
        if bytes.is_ascii() && bytes.iter().take(2).any(|byte| *byte == 0) {
            return Err(unreadable(
                io::ErrorKind::InvalidData,
                "it looks like UTF-16 without a byte order mark; save it as UTF-8",
            ));
        }
        Ok(Self { bytes })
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
        let mistake = secret_list::suspected_mistake(current);
        Self {
            current: current.trim_ascii().to_vec(),
            further,
            mistake,
        }
    }
}

/// Returns `path` for a message, without control characters.
pub(crate) fn printable_path(path: &Path) -> String {
    printable(&path.to_string_lossy())
}
