//! [`PasswordList`]: the accepted passwords of a user or a port.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fmt, io, iter};

use hmac::digest::CtOutput;
use hmac::{Hmac, KeyInit, Mac};
use quorate_lock::lock;
use quorate_text::printable_path;
use sha2::Sha256;

use crate::auth::secret_file::{SecretFile, Secrets};
use crate::auth::{Changes, Fingerprints, Grant, saved, secret_list};

const EMPTY: &str = "it is empty; write the password into it";
const NOT_TEXT: &str = "it is not text; save it as UTF-8";
const SEVERAL_LINES: &str = "it has more than one line of text; is it the right file? A further password begins with `accept:`";

/// The accepted passwords of a user or a port, of which only digests are kept. Clones share them.
///
/// A file has the syntax of a [`Secret`](crate::Secret)'s file, so neither its text encoding nor
/// the white space around a password matters.
#[derive(Clone)]
pub struct PasswordList {
    file: Option<PasswordFile>,
    accepted: Arc<Mutex<Accepted>>,
    fingerprints: Fingerprints,
    changes: Changes,
}

/// A file with passwords, and the rules for its content.
#[derive(Clone, Debug)]
pub struct PasswordFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The name of the password in errors, such as "the page's password".
    pub subject: &'static str,
    /// The passwords that are valid in this file.
    pub format: PasswordFormat,
}

/// The passwords that are valid in a file.
#[derive(Clone, Copy, Debug)]
pub enum PasswordFormat {
    /// A single line of text, and anything else is an error. A client may also send the blanks that
    /// surround the password in its line.
    Line,
    /// Any bytes, and several lines of text cause a warning. A client may also send the password in
    /// the encoding of the file, as a program does that reads the same file.
    Bytes,
}

/// The passwords of a list between two reloads.
struct Accepted {
    /// The digest of each form in which a client may send a password.
    digests: Vec<Digest>,
    /// The number of passwords.
    count: usize,
}

/// The digest of a password. Digests are compared in constant time.
type Digest = CtOutput<Hmac<Sha256>>;

impl PasswordList {
    /// Creates a list with a single password. An empty password matches nothing.
    pub fn new(password: &[u8]) -> Self {
        let accepted = Accepted {
            digests: vec![digest(password)],
            count: 1,
        };
        Self {
            file: None,
            fingerprints: Fingerprints::new(None, iter::once(password.trim_ascii())),
            changes: Changes::default(),
            accepted: Arc::new(Mutex::new(accepted)),
        }
    }

    /// Reads the passwords from a file, and logs a warning if the file looks like a mistyped list.
    ///
    /// # Errors
    /// The system's error, or [`InvalidData`](io::ErrorKind::InvalidData). Both name the file.
    pub fn from_file(file: PasswordFile) -> io::Result<Self> {
        let (accepted, passwords) = file.read_accepted()?;
        if let Some(mistake) = passwords.mistake() {
            tracing::warn!("{}: {mistake}", printable_path(&file.path));
        }
        Ok(Self {
            fingerprints: Fingerprints::new(Some(&file.path), passwords.all()),
            file: Some(file),
            changes: Changes::default(),
            accepted: Arc::new(Mutex::new(accepted)),
        })
    }

    /// Returns whether the passwords came from a file.
    pub const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Reads the file again, if the passwords came from a file.
    ///
    /// # Errors
    /// The errors of [`from_file`](Self::from_file), or a new password that looks like a mistake, or
    /// that has another permission. Nothing changes then.
    pub fn reload(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let (reloaded, passwords) = file.read_accepted()?;
        if let Some(mistake) = passwords.new_mistake(|password| self.matches(password)) {
            return Err(file.invalid(mistake));
        }
        let recorded = self.fingerprints.replace(passwords.all());
        recorded.map_err(|problem| file.invalid(&problem))?;
        *lock(&self.accepted) = reloaded;
        self.changes.announce();
        Ok(())
    }

    /// Returns the fingerprints of the passwords, which follow their reloads.
    pub fn fingerprints(&self) -> Fingerprints {
        self.fingerprints.clone()
    }

    /// Returns a grant that lasts while `given` is one of the passwords.
    pub fn grant(&self, given: &[u8]) -> Grant {
        let accepted = Arc::clone(&self.accepted);
        let given = digest(given);
        Grant::new([self.changes.clone()], move || {
            lock(&accepted).digests.contains(&given)
        })
    }

    /// Returns the number of accepted passwords.
    pub fn count(&self) -> usize {
        lock(&self.accepted).count
    }

    /// Returns whether `given` is one of the passwords. An empty password never is.
    pub fn matches(&self, given: &[u8]) -> bool {
        if given.is_empty() {
            return false;
        }
        let given = digest(given);
        lock(&self.accepted).digests.contains(&given)
    }
}

impl fmt::Debug for PasswordList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordList(..)")
    }
}

impl PasswordFile {
    fn read_accepted(&self) -> io::Result<(Accepted, Secrets)> {
        let file = SecretFile::read(&self.path, self.subject)?;
        let secrets = file.secrets();
        let passwords: Vec<_> = secrets.all().collect();
        let mut digests: Vec<_> = passwords.iter().map(|password| digest(password)).collect();
        match self.format {
            PasswordFormat::Line => {
                let lines = password_lines(&file.bytes).map_err(|problem| self.invalid(problem))?;
                digests.extend(lines.iter().map(|line| digest(line.as_bytes())));
            }
            PasswordFormat::Bytes => {
                if passwords.iter().any(|password| password.is_empty()) {
                    return Err(self.invalid(EMPTY));
                }
                let (current, further) = secret_list::split(&file.bytes);
                digests.extend(
                    iter::once(current)
                        .chain(further)
                        .map(|part| digest(part.trim_ascii())),
                );
            }
        }
        let count = passwords.len();
        Ok((Accepted { digests, count }, secrets))
    }

    fn invalid(&self, problem: &str) -> io::Error {
        let message = format!(
            "cannot read {} from {}: {problem}",
            self.subject,
            printable_path(&self.path)
        );
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

/// Returns the line of each password in a file of the format [`PasswordFormat::Line`], or the
/// problem.
fn password_lines(bytes: &[u8]) -> Result<Vec<String>, &'static str> {
    let text = saved::text(bytes).ok_or(NOT_TEXT)?;
    let (current, further) = secret_list::split(text.as_bytes());
    let mut lines = vec![only_line(current)?];
    for part in further {
        lines.push(only_line(part.trim_ascii_start())?);
    }
    Ok(lines)
}

/// Returns the only line of `part` that is not blank, with its blanks. Without line breaks, blanks
/// alone are a password too.
fn only_line(part: &[u8]) -> Result<String, &'static str> {
    let text = str::from_utf8(without_editor_marks(part)).map_err(|_| NOT_TEXT)?;
    let mut lines: Vec<&str> = text.split(['\r', '\n']).collect();
    if lines.len() > 1 {
        lines.retain(|line| !line.trim().is_empty());
    }
    match lines[..] {
        [] | [""] => Err(EMPTY),
        [line] => Ok(line.to_owned()),
        _ => Err(SEVERAL_LINES),
    }
}

/// Strips a byte order mark and trailing line endings, which editors add.
fn without_editor_marks(password: &[u8]) -> &[u8] {
    let mut password = saved::without_bom(password);
    while let [rest @ .., b'\r' | b'\n'] = password {
        password = rest;
    }
    password
}

/// Returns the digest of a password without the marks of editors. Clients may send those marks,
/// because `$(cat FILE)` strips only the last `\n`.
fn digest(password: &[u8]) -> Digest {
    let stripped = without_editor_marks(password);
    // Marks alone must not match the empty password, which stands for no password.
    let significant = if stripped.is_empty() {
        password
    } else {
        stripped
    };
    Hmac::<Sha256>::new(&[0; 64].into())
        .chain_update(significant)
        .finalize()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_test_base::captured_log::CapturedLog;
    use tempfile::NamedTempFile;

    use super::PasswordFormat::{Bytes, Line};
    use super::*;
    use crate::auth::saved::tests::encodings;

    fn describe(file: &NamedTempFile, format: PasswordFormat) -> PasswordFile {
        PasswordFile {
            path: file.path().to_owned(),
            subject: "the password",
            format,
        }
    }

    fn load(content: &[u8], format: PasswordFormat) -> io::Result<PasswordList> {
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, content).unwrap();
        PasswordList::from_file(describe(&file, format))
    }

    #[test]
    fn encoding_and_surrounding_blanks_of_file_do_not_matter() {
        for format in [Line, Bytes] {
            for saved in encodings(" se same \t\r\naccept: next \r\n") {
                let list = load(&saved, format).unwrap();
                assert!(
                    list.matches(b"se same") && list.matches(b"next"),
                    "{format:?}: {saved:?}"
                );
                for wrong in ["", "\n", "se", "sesame", "accept: next"] {
                    assert!(!list.matches(wrong.as_bytes()), "{format:?}: {wrong:?}");
                }
                assert_eq!(list.count(), 2);
            }
        }
    }

    #[test]
    fn password_as_written_in_file_is_accepted() {
        assert!(load(b" blanks \n", Line).unwrap().matches(b" blanks "));
        assert!(load(b"a\naccept: b \n", Line).unwrap().matches(b"b "));
        let blank = load(b"  \n", Line).unwrap();
        assert!(blank.matches(b"  ") && !blank.matches(b"") && !blank.matches(b"\r"));

        let binary = vec![0xff, b'\n', 0, 0x80];
        for saved in encodings("two\nlines\n").into_iter().chain([binary]) {
            assert!(
                load(&saved, Bytes).unwrap().matches(saved.trim_ascii()),
                "{saved:?}"
            );
        }
    }

    #[test]
    fn invalid_file_is_refused_with_its_problem() {
        for (content, format, problem) in [
            (&b"\r\n"[..], Line, EMPTY),
            (b"one\naccept: \n", Line, EMPTY),
            (b"one\ntwo", Line, SEVERAL_LINES),
            (b"\xff\x80", Line, NOT_TEXT),
            (b"one\0", Line, NOT_TEXT),
            (b" \n", Bytes, EMPTY),
            (b"\xef\xbb\xbf\n", Bytes, EMPTY),
            (b"one\naccept: \n", Bytes, EMPTY),
        ] {
            let error = load(content, format).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().ends_with(problem), "{content:?}: {error}");
        }
    }

    #[test]
    fn second_line_or_trailing_comment_causes_one_warning() {
        for (content, warning) in [
            ("sesame # the page\n", "no comment"),
            (
                "sesame\nnext\n",
                "several lines are taken as a single secret",
            ),
        ] {
            let log = CapturedLog::start();
            let file = NamedTempFile::new().unwrap();
            fs::write(&file, content).unwrap();
            let list = PasswordList::from_file(describe(&file, Bytes)).unwrap();
            list.reload().unwrap();
            assert_eq!(log.count(warning), 1, "{content:?}");
        }
    }

    #[test]
    fn reload_changes_all_clones_unless_file_is_invalid() {
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, "old").unwrap();
        let list = PasswordList::from_file(describe(&file, Line)).unwrap();
        for (content, is_valid) in [("new", true), ("old\nmistake", false)] {
            fs::write(&file, content).unwrap();
            assert_eq!(list.clone().reload().is_ok(), is_valid);
            assert!(list.matches(b"new") && !list.matches(b"old"));
        }
    }

    #[test]
    fn reload_that_looks_like_mistake_keeps_passwords() {
        for format in [Line, Bytes] {
            let file = NamedTempFile::new().unwrap();
            fs::write(&file, "new\naccept: old").unwrap();
            let list = PasswordList::from_file(describe(&file, format)).unwrap();
            for content in ["new\n#accept: old", "#new\naccept: old", "new accept: old"] {
                fs::write(&file, content).unwrap();
                list.reload().unwrap_err();
                assert!(list.matches(b"new") && list.matches(b"old"), "{content}");
            }
        }
    }
}
