//! [`Passwords`]: authentication on the Redis port, with AUTH or HELLO.
//!
//! There are 2 users. `default`, which Redis clients use if they name no user, may read and write. `admin` may also send ADMIN. If only 1
//! password is set, both users have that password and all permissions. The password of the status page belongs to no user.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use clap::Args;
use credentials::secret_list;
use hmac::{Hmac, KeyInit, Mac};
use quorate::client::Permission;
use sha2::Sha256;

use crate::reload::Reloader;

/// The command-line options for passwords.
#[derive(Clone, Default, Debug, Args)]
pub(crate) struct PasswordOptions {
    /// The password for Redis clients. Other users of this machine can see a command line; prefer --requirepass-file.
    #[arg(long, value_name = "PASSWORD", value_parser = Password::parse, conflicts_with = "requirepass_file")]
    pub requirepass: Option<Password>,
    /// A file whose first line is the password for Redis clients. A further line `accept: PASSWORD` adds a password, for rotation. SIGHUP reloads
    /// all password files.
    #[arg(long, value_name = "FILE")]
    pub requirepass_file: Option<PathBuf>,
    /// The password of the user `admin`. If it is set, only that user may send ADMIN. Otherwise every authenticated client may.
    #[arg(long, value_name = "PASSWORD", value_parser = Password::parse, conflicts_with = "adminpass_file")]
    pub adminpass: Option<Password>,
    /// A file whose first line is the password of the user `admin`.
    #[arg(long, value_name = "FILE")]
    pub adminpass_file: Option<PathBuf>,
    /// A file whose first line is a password for the status page and /metrics. The password permits no Redis command.
    #[arg(long, value_name = "FILE")]
    pub http_password_file: Option<PathBuf>,
}

impl PasswordOptions {
    /// Returns the passwords from the command line or from their files. An error names the file and the fault.
    pub(crate) fn load(&self) -> Result<Passwords, String> {
        Ok(Passwords {
            default: Accepted::load(self.requirepass.as_ref(), self.requirepass_file.as_deref())?,
            admin: Accepted::load(self.adminpass.as_ref(), self.adminpass_file.as_deref())?,
            page: Accepted::load(None, self.http_password_file.as_deref())?,
        })
    }
}

/// Returns the current password of a password file. An error names the file and the fault.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    Ok(read_all(path)?.swap_remove(0))
}

/// Returns the current password of a password file, followed by the further accepted passwords.
fn read_all(path: &Path) -> Result<Vec<String>, String> {
    let invalid = |problem: &str| format!("cannot take the password from {}: {problem}", path.display());
    let bytes =
        fs::read(path).map_err(|error| invalid(&format!("{error}; correct its path or its rights")))?;
    let (current, further) = secret_list::split(&bytes);
    let parts = [current].into_iter().chain(further.into_iter().map(<[u8]>::trim_ascii_start));
    parts.map(|part| only_line(part).map(str::to_owned).map_err(invalid)).collect()
}

/// Returns the only line of `part` that is not blank. Blanks within that line belong to the password.
fn only_line(part: &[u8]) -> Result<&str, &'static str> {
    let text = str::from_utf8(trim(part)).map_err(|_| "it is not UTF-8 text; save it as UTF-8")?;
    let has_line_breaks = text.contains(['\r', '\n']);
    let mut lines = text.split(['\r', '\n']).filter(|line| !(has_line_breaks && line.trim().is_empty()));
    match (lines.next(), lines.next()) {
        (None | Some(""), _) => Err("it is empty; write the password into it"),
        (Some(line), None) if !line.contains('\0') => Ok(line),
        _ => Err(
            "it has more than one line of text; is it the right file? A further password begins with `accept:`",
        ),
    }
}

/// Strips a byte order mark and trailing line endings, which editors add. Clients may send them too, because `$(cat FILE)` strips only the
/// last `\n`.
fn trim(password: &[u8]) -> &[u8] {
    let password = password.strip_prefix("\u{feff}".as_bytes()).unwrap_or(password);
    let end = password.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    &password[..end]
}

/// The digest of a password.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Password([u8; 32]);

impl Password {
    fn new(password: &str) -> Self {
        Self(digest(password.as_bytes()).finalize().into_bytes().into())
    }

    /// Parses a command-line argument. Rejects an empty password, so that an unset shell variable cannot leave the port open.
    fn parse(word: &str) -> Result<Self, &'static str> {
        if trim(word.as_bytes()).is_empty() {
            Err("it is empty; leave the option out to require no password")
        } else {
            Ok(Self::new(word))
        }
    }

    /// Returns whether `given` is this password. Compares in constant time.
    fn matches(&self, given: &[u8]) -> bool {
        digest(given).verify_slice(&self.0).is_ok()
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(..)")
    }
}

fn digest(password: &[u8]) -> Hmac<Sha256> {
    Hmac::<Sha256>::new(&[0; 64].into()).chain_update(trim(password))
}

/// The accepted passwords of a user, or of the status page. Clones share them.
#[derive(Clone, Debug)]
struct Accepted {
    file: Option<PathBuf>,
    passwords: Arc<Mutex<Vec<Password>>>,
}

impl Accepted {
    /// Returns the passwords in `file`, or else the `inline` password. Returns `None` if neither is given.
    fn load(inline: Option<&Password>, file: Option<&Path>) -> Result<Option<Self>, String> {
        let passwords = match (file, inline) {
            (Some(file), _) => read_digests(file)?,
            (None, Some(inline)) => vec![inline.clone()],
            (None, None) => return Ok(None),
        };
        Ok(Some(Self { file: file.map(Path::to_owned), passwords: Arc::new(Mutex::new(passwords)) }))
    }

    fn matches(&self, given: &[u8]) -> bool {
        self.passwords
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .any(|password| password.matches(given))
    }

    /// Adds the file of the command-line `option`, if any, to `reloader`.
    fn add_to(&self, reloader: &Reloader, option: &'static str) {
        let Self { file: Some(file), passwords } = self.clone() else { return };
        reloader.add(option, move || {
            let digests = read_digests(&file)?;
            let message = format!("{option} was read again; accepted passwords: {}", digests.len());
            *passwords.lock().unwrap_or_else(PoisonError::into_inner) = digests;
            Ok(message)
        });
    }
}

fn read_digests(file: &Path) -> Result<Vec<Password>, String> {
    Ok(read_all(file)?.iter().map(|password| Password::new(password)).collect())
}

/// The passwords of a member's users and of its status page. Clones share them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Passwords {
    default: Option<Accepted>,
    admin: Option<Accepted>,
    page: Option<Accepted>,
}

impl Passwords {
    /// Adds the password files to `reloader`.
    pub(crate) fn add_to(&self, reloader: &Reloader) {
        let options = ["--requirepass-file", "--adminpass-file", "--http-password-file"];
        for (accepted, option) in [&self.default, &self.admin, &self.page].into_iter().zip(options) {
            if let Some(accepted) = accepted {
                accepted.add_to(reloader, option);
            }
        }
    }

    /// Returns whether readers of the status page must authenticate.
    pub(crate) const fn protect_page(&self) -> bool {
        self.are_required() || self.page.is_some()
    }

    /// Returns whether clients must authenticate.
    pub(crate) const fn are_required(&self) -> bool {
        self.default.is_some() || self.admin.is_some()
    }

    /// Returns the permission of a client that has sent no password.
    pub(crate) fn anonymous_permission(&self) -> Option<Permission> {
        (!self.are_required()).then_some(Permission::Administer)
    }

    /// Returns whether `given` is a password of any user or of the status page.
    pub(crate) fn is_known(&self, given: &[u8]) -> bool {
        [&self.default, &self.admin, &self.page].into_iter().flatten().any(|password| password.matches(given))
    }

    /// Returns the permission of `user`, or `None` if the user is unknown or the password is wrong.
    pub(crate) fn permission(&self, user: &[u8], given: &[u8]) -> Option<Permission> {
        let (user_password, fallback, permission) = match user {
            b"default" if self.default.is_some() && self.admin.is_some() => {
                (&self.default, &None, Permission::Write)
            }
            b"default" => (&self.default, &self.admin, Permission::Administer),
            b"admin" => (&self.admin, &self.default, Permission::Administer),
            _ => return None,
        };
        let password = user_password.as_ref().or(fallback.as_ref());
        // As in Redis, a user without a password accepts any password.
        password.is_none_or(|password| password.matches(given)).then_some(permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passwords(default: Option<&str>, admin: Option<&str>) -> Passwords {
        let inline = |password: Option<&str>| {
            Accepted::load(password.map(Password::new).as_ref(), None).expect("no file is read")
        };
        Passwords { default: inline(default), admin: inline(admin), page: None }
    }

    #[test]
    fn permissions_differ_only_with_two_passwords() {
        use Permission::{Administer, Write};
        for one in [passwords(Some("one"), None), passwords(None, Some("one"))] {
            assert_eq!(one.anonymous_permission(), None);
            for user in [&b"default"[..], b"admin"] {
                assert_eq!(one.permission(user, b"one"), Some(Administer));
                assert_eq!(
                    [&b""[..], b"On", b"onee"].map(|invalid| one.permission(user, invalid)),
                    [None; 3]
                );
            }
            assert_eq!(one.permission(b"nobody", b"one"), None);
            let as_saved = ["one\r", "\u{feff}one", "\u{feff}one\r"];
            let taken = as_saved.map(|given| one.permission(b"default", given.as_bytes()));
            assert_eq!(taken, [Some(Administer); 3], "a byte order mark and a line ending are ignored");
        }
        let two = passwords(Some("one"), Some("two"));
        assert_eq!(
            [&b"one"[..], b"two", b"", b"three"].map(|any| two.is_known(any)),
            [true, true, false, false]
        );
        let given = |user: &[u8]| [&b"one"[..], b"two"].map(|password| two.permission(user, password));
        assert_eq!((given(b"default"), given(b"admin")), ([Some(Write), None], [None, Some(Administer)]));
        assert_eq!(two.anonymous_permission(), None);
        assert!(["", "\r", "\u{feff}"].into_iter().all(|empty| Password::parse(empty).is_err()));
        let none = passwords(None, None);
        assert_eq!(
            (none.anonymous_permission(), none.permission(b"default", b"any")),
            (Some(Administer), Some(Administer))
        );
    }

    #[test]
    fn read_password_file_ignores_bom_and_line_ending() {
        let directory = std::env::temp_dir().join(format!("kv-passwords-{}", std::process::id()));
        let saved = |bytes: &[u8]| {
            fs::write(&directory, bytes).expect("a file can be written");
            read(&directory)
        };
        for text in [
            "se same",
            "se same\n",
            "se same\r\n",
            "\u{feff}se same\n",
            "se same\n \t\n",
            "se same\naccept: b\n",
        ] {
            assert_eq!(saved(text.as_bytes()).as_deref(), Ok("se same"), "{text:?}");
        }
        assert_eq!(saved(b" blanks \n").as_deref(), Ok(" blanks "));
        for (bytes, words) in [
            (&b"\r\n"[..], "it is empty"),
            (b"one\naccept: \n", "it is empty"),
            (b"one\ntwo", "more than one line"),
            (b"\xff\xfes\0e\0", "not UTF-8 text"),
            (b"s\0e\0", "more than one line"),
        ] {
            assert!(saved(bytes).is_err_and(|message| message.contains(words)), "{bytes:?}");
        }
        fs::remove_file(&directory).expect("the path exists");
        assert!(read(&directory).is_err_and(|message| message.contains("correct its path or its rights")));
    }
}
