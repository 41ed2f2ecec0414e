//! [`SecretFile`]: the reader of all files with secrets or passwords.

use std::path::Path;
use std::{fs, io};

use crate::printable::printable;
use crate::{saved, secret_list};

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
        match fs::read(path) {
            Ok(bytes) => Ok(Self { bytes }),
            Err(error) => {
                let name = printable_path(path);
                let message = format!(
                    "cannot read {subject} from {name}: {error}; correct its path or its rights"
                );
                Err(io::Error::new(error.kind(), message))
            }
        }
    }

    /// Returns the secrets. The encoding of a text file does not matter, and a binary file is valid
    /// too.
    pub(crate) fn secrets(&self) -> Secrets {
        match saved::text(&self.bytes) {
            Some(text) => Secrets::split(text.as_bytes()),
            None => self.binary_secrets(),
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
