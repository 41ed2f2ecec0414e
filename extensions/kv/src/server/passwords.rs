//! [`Passwords`]: what a client may do on the Redis port, by the password that it gives with AUTH or HELLO.
//!
//! There are two users. `default`, whom Redis' clients mean if they name none, reads and writes; `admin` may also send ADMIN. With one
//! password for both there is no difference between them.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use hmac::{Hmac, KeyInit, Mac};
use quorate::Permission;
use sha2::Sha256;

/// Where the passwords are.
#[derive(Clone, Default, Debug, Args)]
pub struct PasswordOptions {
    /// The password that Redis' clients must give. Other users of this machine may see it here, but not in a file.
    #[arg(long, value_name = "PASSWORD", value_parser = Password::typed, conflicts_with = "requirepass_file")]
    pub requirepass: Option<Password>,
    /// The file with this password, in one line.
    #[arg(long, value_name = "FILE")]
    pub requirepass_file: Option<PathBuf>,
    /// The password of the user `admin`, who alone may then send ADMIN. Without it, any client with the other password may.
    #[arg(long, value_name = "PASSWORD", value_parser = Password::typed, conflicts_with = "adminpass_file")]
    pub adminpass: Option<Password>,
    /// The file with this password, in one line.
    #[arg(long, value_name = "FILE")]
    pub adminpass_file: Option<PathBuf>,
}

impl PasswordOptions {
    /// Reads the files.
    ///
    /// # Errors
    /// A sentence that says which file is wrong, and how.
    pub fn load(&self) -> Result<Passwords, String> {
        let of = |typed: &Option<Password>, file: &Option<PathBuf>| match file {
            Some(file) => read(file).map(|password| Some(Password::new(&password))),
            None => Ok(typed.clone()),
        };
        Ok(Passwords {
            default: of(&self.requirepass, &self.requirepass_file)?,
            admin: of(&self.adminpass, &self.adminpass_file)?,
        })
    }
}

/// The password in a file: its only line.
///
/// # Errors
/// A sentence that says what is wrong with the file.
pub fn read(path: &Path) -> Result<String, String> {
    let wrong = |problem: &str| format!("cannot take the password from {}: {problem}", path.display());
    let bytes = fs::read(path).map_err(|error| wrong(&format!("{error}; correct its path or its rights")))?;
    let line = str::from_utf8(bare(&bytes)).map_err(|_| wrong("it is no text in UTF-8; save it as such"))?;
    match line {
        "" => Err(wrong("it is empty; write the password into it")),
        line if line.contains(['\r', '\n', '\0']) => {
            Err(wrong("it has more than one line of text; is it the right file?"))
        }
        line => Ok(line.to_owned()),
    }
}

/// A password without what editors may save around it: a byte order mark and the end of the line. Of these, `$(cat FILE)` gives a shell
/// all but the last `\n`.
fn bare(password: &[u8]) -> &[u8] {
    let password = password.strip_prefix("\u{feff}".as_bytes()).unwrap_or(password);
    let end = password.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    &password[..end]
}

/// A password, of which only a digest is kept.
#[derive(Clone, PartialEq, Eq)]
pub struct Password([u8; 32]);

impl Password {
    fn new(password: &str) -> Self {
        Self(digest(password.as_bytes()).finalize().into_bytes().into())
    }

    /// From a command line. A variable that was not set must not open the port.
    fn typed(word: &str) -> Result<Self, &'static str> {
        if bare(word.as_bytes()).is_empty() {
            Err("it is empty; leave the option out to ask for none")
        } else {
            Ok(Self::new(word))
        }
    }

    /// Compares in constant time.
    fn is(&self, given: &[u8]) -> bool {
        digest(given).verify_slice(&self.0).is_ok()
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(..)")
    }
}

fn digest(password: &[u8]) -> Hmac<Sha256> {
    Hmac::<Sha256>::new(&[0; 64].into()).chain_update(bare(password))
}

/// The passwords of a member's users.
#[derive(Clone, Default, Debug)]
pub struct Passwords {
    default: Option<Password>,
    admin: Option<Password>,
}

impl Passwords {
    /// Whether clients must give one.
    pub const fn are_asked_for(&self) -> bool {
        self.default.is_some() || self.admin.is_some()
    }

    /// What a client may do that has given none.
    pub fn without(&self) -> Option<Permission> {
        (!self.are_asked_for()).then_some(Permission::Administer)
    }

    /// Whether any user could give this password.
    pub fn is_known(&self, given: &[u8]) -> bool {
        [&self.default, &self.admin].into_iter().flatten().any(|password| password.is(given))
    }

    /// What a user may do who gives this password; `None` if it is wrong, or there is no such user.
    pub fn permission(&self, user: &[u8], given: &[u8]) -> Option<Permission> {
        let (own, others, permission) = match user {
            b"default" if self.default.is_some() && self.admin.is_some() => {
                (&self.default, &None, Permission::Write)
            }
            b"default" => (&self.default, &self.admin, Permission::Administer),
            b"admin" => (&self.admin, &self.default, Permission::Administer),
            _ => return None,
        };
        let password = own.as_ref().or(others.as_ref());
        // As in Redis, a user without a password may give any.
        password.is_none_or(|password| password.is(given)).then_some(permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passwords(default: Option<&str>, admin: Option<&str>) -> Passwords {
        Passwords { default: default.map(Password::new), admin: admin.map(Password::new) }
    }

    #[test]
    fn one_password_is_for_everything_and_two_part_the_users() {
        use Permission::{Administer, Write};
        for one in [passwords(Some("one"), None), passwords(None, Some("one"))] {
            assert_eq!(one.without(), None);
            for user in [&b"default"[..], b"admin"] {
                assert_eq!(one.permission(user, b"one"), Some(Administer));
                assert_eq!([&b""[..], b"On", b"onee"].map(|wrong| one.permission(user, wrong)), [None; 3]);
            }
            assert_eq!(one.permission(b"nobody", b"one"), None);
            let as_saved = ["one\r", "\u{feff}one", "\u{feff}one\r"];
            let taken = as_saved.map(|given| one.permission(b"default", given.as_bytes()));
            assert_eq!(taken, [Some(Administer); 3], "a shell gives them so");
        }
        let two = passwords(Some("one"), Some("two"));
        assert_eq!(
            [&b"one"[..], b"two", b"", b"three"].map(|any| two.is_known(any)),
            [true, true, false, false]
        );
        let given = |user: &[u8]| [&b"one"[..], b"two"].map(|password| two.permission(user, password));
        assert_eq!((given(b"default"), given(b"admin")), ([Some(Write), None], [None, Some(Administer)]));
        assert_eq!(two.without(), None);
        assert!(["", "\r", "\u{feff}"].into_iter().all(|empty| Password::typed(empty).is_err()));
        let none = passwords(None, None);
        assert_eq!(
            (none.without(), none.permission(b"default", b"any")),
            (Some(Administer), Some(Administer))
        );
    }

    #[test]
    fn a_password_is_read_as_editors_save_it() {
        let folder = std::env::temp_dir().join(format!("kv-passwords-{}", std::process::id()));
        let saved = |bytes: &[u8]| {
            fs::write(&folder, bytes).expect("a file can be written");
            read(&folder)
        };
        for text in ["se same", "se same\n", "se same\r\n", "\u{feff}se same\n"] {
            assert_eq!(saved(text.as_bytes()).as_deref(), Ok("se same"), "{text:?}");
        }
        for (bytes, words) in [
            (&b"\r\n"[..], "it is empty"),
            (b"one\ntwo", "more than one line"),
            (b"\xff\xfes\0e\0", "no text in UTF-8"),
            (b"s\0e\0", "more than one line"),
        ] {
            assert!(saved(bytes).is_err_and(|said| said.contains(words)), "{bytes:?}");
        }
        fs::remove_file(&folder).expect("it is there");
        assert!(read(&folder).is_err_and(|said| said.contains("correct its path or its rights")));
    }
}
