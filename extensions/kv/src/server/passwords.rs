//! [`Passwords`]: authentication on the Redis port, with AUTH or HELLO.
//!
//! There are two users. `default`, which Redis clients use if they name no user, may read and
//! write. `admin` may also send ADMIN. If only one password is set, both users have that password
//! and all permissions.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate::client::Permission;
use quorate_net::internal::{Grant, PasswordFile, PasswordFormat, PasswordList};
use quorate_service::Reloader;

/// The command-line options for passwords.
#[derive(Clone, Default, Debug, Args)]
#[command(next_help_heading = "Redis clients")]
pub(crate) struct PasswordOptions {
    /// The password for Redis clients, as a variable or in the configuration file.
    #[arg(long, hide = true, value_name = "PASSWORD", value_parser = parse_password, conflicts_with = "requirepass_file")]
    pub requirepass: Option<PasswordList>,
    /// A file whose first line is the password for Redis clients. A further line `accept: PASSWORD`
    /// adds a password, for rotation. SIGHUP reloads all password files. `serve` also takes the
    /// password itself from KV_REQUIREPASS.
    #[arg(long, value_name = "FILE")]
    pub requirepass_file: Option<PathBuf>,
    /// The password of the user `admin`, as a variable or in the configuration file.
    #[arg(long, hide = true, value_name = "PASSWORD", value_parser = parse_password, conflicts_with = "adminpass_file")]
    pub adminpass: Option<PasswordList>,
    /// A file whose first line is the password of the user `admin`. If it is set, only that user may
    /// send ADMIN. Otherwise every authenticated client may. `serve` also takes the password itself
    /// from KV_ADMINPASS.
    #[arg(long, value_name = "FILE")]
    pub adminpass_file: Option<PathBuf>,
}

impl PasswordOptions {
    /// Returns the passwords from the command line or from their files. An error names the file and
    /// the fault.
    pub(crate) fn load(&self) -> Result<Passwords, String> {
        Ok(Passwords {
            default: load(self.requirepass.as_ref(), self.requirepass_file.as_deref())?,
            admin: load(self.adminpass.as_ref(), self.adminpass_file.as_deref())?,
        })
    }
}

/// Refuses a password among the arguments `words` of a member, because all users of the machine can
/// see those. The flags exist because they define the variables and the keys of the same names.
pub(crate) fn refuse_in_arguments(words: &[OsString]) -> Result<(), String> {
    for word in words.iter().map(|word| word.to_string_lossy()) {
        let name = word.split('=').next().unwrap_or_default().trim();
        if let "--requirepass" | "--adminpass" = name {
            return Err(format!(
                "{name} shows the password to all users of this machine; use {name}-file"
            ));
        }
    }
    Ok(())
}

/// Returns the passwords in `file`, or else the `inline` password. Returns `None` if neither is
/// given.
fn load(
    inline: Option<&PasswordList>,
    file: Option<&Path>,
) -> Result<Option<PasswordList>, String> {
    let Some(path) = file else {
        return Ok(inline.cloned());
    };
    let file = PasswordFile {
        path: path.to_owned(),
        subject: "the password",
        format: PasswordFormat::Line,
    };
    let passwords = PasswordList::from_file(file).map_err(|error| error.to_string())?;
    Ok(Some(passwords))
}

/// Parses a command-line argument. Rejects an empty password, so that an unset shell variable
/// cannot leave the port open.
fn parse_password(word: &str) -> Result<PasswordList, &'static str> {
    let bytes = quorate_net::saved::without_bom(word.as_bytes());
    if bytes.iter().all(|byte| b"\r\n".contains(byte)) {
        return Err("it is empty; leave the option out to require no password");
    }
    Ok(PasswordList::new(word.as_bytes()))
}

/// The passwords of a member's users. Clones share them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Passwords {
    default: Option<PasswordList>,
    admin: Option<PasswordList>,
}

impl Passwords {
    /// Adds the passwords to `reloader`.
    pub(crate) fn add_to(&self, reloader: &Reloader) {
        let of_default = if self.admin.is_some() {
            Permission::Write
        } else {
            Permission::Administer
        };
        for (accepted, option, permission) in [
            (&self.default, "--requirepass-file", of_default),
            (&self.admin, "--adminpass-file", Permission::Administer),
        ] {
            let Some(passwords) = accepted.clone() else {
                continue;
            };
            quorate_service::internal::rank_passwords(reloader, permission, &passwords);
            if !passwords.has_file() {
                continue;
            }
            reloader.add(option, move || {
                passwords.reload().map_err(|error| error.to_string())?;
                Ok(format!(
                    "{option} was read again; accepted passwords: {}",
                    passwords.count()
                ))
            });
        }
    }

    /// Returns whether clients must authenticate.
    pub(crate) const fn are_required(&self) -> bool {
        self.default.is_some() || self.admin.is_some()
    }

    /// Returns the permission of a client that has sent no password.
    pub(crate) fn anonymous_permission(&self) -> Option<Permission> {
        if self.are_required() {
            None
        } else {
            Some(Permission::Administer)
        }
    }

    /// Returns whether `given` is a password of any user.
    pub(crate) fn is_known(&self, given: &[u8]) -> bool {
        [&self.default, &self.admin]
            .into_iter()
            .flatten()
            .any(|password| password.matches(given))
    }

    /// Returns the permission of `user`, or `None` if the user is unknown or the password is wrong.
    pub(crate) fn permission(&self, user: &[u8], given: &[u8]) -> Option<Permission> {
        let (passwords, permission) = self.user(user)?;
        // As in Redis, a user without a password accepts any password.
        passwords
            .is_none_or(|it| it.matches(given))
            .then_some(permission)
    }

    /// Returns a grant that lasts while `given` is a password of `user`.
    pub(crate) fn grant(&self, user: &[u8], given: &[u8]) -> Grant {
        let passwords = self.user(user).and_then(|(passwords, _)| passwords);
        passwords.map_or_default(|it| it.grant(given))
    }

    /// Returns the passwords and the permission of `user`, or `None` if the user is unknown.
    fn user(&self, user: &[u8]) -> Option<(Option<&PasswordList>, Permission)> {
        let (user_password, fallback, permission) = match user {
            b"default" if self.default.is_some() && self.admin.is_some() => {
                (&self.default, &None, Permission::Write)
            }
            b"default" => (&self.default, &self.admin, Permission::Administer),
            b"admin" => (&self.admin, &self.default, Permission::Administer),
            _ => return None,
        };
        Some((user_password.as_ref().or(fallback.as_ref()), permission))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn passwords(default: Option<&str>, admin: Option<&str>) -> Passwords {
        let inline = |password: Option<&str>| password.map(|word| parse_password(word).unwrap());
        Passwords {
            default: inline(default),
            admin: inline(admin),
        }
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
            assert_eq!(
                taken,
                [Some(Administer); 3],
                "a byte order mark and a line ending are ignored"
            );
        }
        let two = passwords(Some("one"), Some("two"));
        assert_eq!(
            [&b"one"[..], b"two", b"", b"three"].map(|any| two.is_known(any)),
            [true, true, false, false]
        );
        let given =
            |user: &[u8]| [&b"one"[..], b"two"].map(|password| two.permission(user, password));
        assert_eq!(
            (given(b"default"), given(b"admin")),
            ([Some(Write), None], [None, Some(Administer)])
        );
        assert_eq!(two.anonymous_permission(), None);
        assert!(
            ["", "\r", "\u{feff}"]
                .into_iter()
                .all(|empty| parse_password(empty).is_err())
        );
        let none = passwords(None, None);
        assert_eq!(
            (
                none.anonymous_permission(),
                none.permission(b"default", b"any")
            ),
            (Some(Administer), Some(Administer))
        );
    }

    #[test]
    fn password_file_with_trailing_blanks_admits_visible_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "sesame  \n").unwrap();
        let options = PasswordOptions {
            requirepass_file: Some(file.path().to_owned()),
            ..Default::default()
        };
        let passwords = options.load().unwrap();
        for given in ["sesame", "sesame  "] {
            assert_eq!(
                passwords.permission(b"default", given.as_bytes()),
                Some(Permission::Administer)
            );
        }
        assert_eq!(passwords.permission(b"default", b"sesam"), None);
    }

    #[test]
    fn password_file_ignores_bom_and_line_ending() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        let admits = |bytes: &[u8], given: &[u8]| {
            quorate_tests::files::write_private(&path, bytes);
            load(None, Some(&path)).map(|passwords| passwords.unwrap().matches(given))
        };
        for text in [
            "se same",
            "se same\n",
            "se same\r\n",
            "\u{feff}se same\n",
            "se same\n \t\n",
            "se same\naccept: b\n",
        ] {
            assert_eq!(admits(text.as_bytes(), b"se same"), Ok(true), "{text:?}");
        }
        assert_eq!(admits(b"\xff\xfes\0e\0", b"se"), Ok(true));
        for (bytes, words) in [
            (&b"\r\n"[..], "it is empty"),
            (b"one\naccept: \n", "it is empty"),
            (b"one\ntwo", "more than one line"),
            (b"\xff\x80", "not text"),
        ] {
            let refused = admits(bytes, b"");
            assert!(refused.is_err_and(|it| it.contains(words)), "{bytes:?}");
        }
        fs::remove_file(&path).unwrap();
        let missing = load(None, Some(&path));
        assert!(missing.is_err_and(|it| it.contains("correct its path or its rights")));
    }
}
