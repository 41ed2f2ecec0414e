//! [`PagePassword`], and HTTP authentication for the status page.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Request;
use hyper::header::AUTHORIZATION;
use quorate_lock::lock;
use quorate_net::LogThrottle;
use quorate_net::internal::{Fingerprints, PasswordFile, PasswordFormat, PasswordList};

/// The password of a status page.
///
/// ```
/// use quorate_status_page::{PagePassword, StatusPageConfig};
///
/// let config = StatusPageConfig::default().password(Some(PagePassword::new("open sesame")));
/// ```
#[derive(Clone)]
pub struct PagePassword {
    is_right: Arc<IsRight>,
    /// The passwords behind `is_right`, if they came from a file.
    from_file: Option<PasswordList>,
}

/// A function that returns whether a client's password is accepted.
type IsRight = dyn Fn(&[u8]) -> bool + Send + Sync;

impl PagePassword {
    /// Creates a password, of which only a digest is kept. An empty password rejects every client.
    pub fn new(password: impl AsRef<[u8]>) -> Self {
        let passwords = PasswordList::new(password.as_ref());
        Self::verified_by(move |given| passwords.matches(given))
    }

    /// Reads the password from a file. Surrounding white space and the file's text encoding do not
    /// matter. Each further line that begins with `accept:` adds a password, so that the password
    /// can be rotated. Any other line is part of the password, and causes a warning.
    ///
    /// Clones share the passwords: keep a clone to [`reload`](Self::reload) them.
    ///
    /// # Errors
    /// The system's error, with the path; or [`InvalidData`](io::ErrorKind::InvalidData) if the
    /// file holds no password, or a line of its text begins with `#`.
    pub fn from_file(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_owned();
        let file = PasswordFile {
            path,
            subject: "the page's password",
            format: PasswordFormat::Bytes,
        };
        let passwords = PasswordList::from_file(file)?;
        let from_file = Some(passwords.clone());
        Ok(Self {
            is_right: Arc::new(move |given: &[u8]| passwords.matches(given)),
            from_file,
        })
    }

    /// Reads the file again. The next request needs one of the new passwords.
    ///
    /// # Errors
    /// The errors of [`from_file`](Self::from_file); or [`Unsupported`](io::ErrorKind::Unsupported)
    /// if the password did not come from a file. Nothing changes then.
    pub fn reload(&self) -> io::Result<()> {
        let Some(passwords) = &self.from_file else {
            let problem = "the page's password did not come from a file, so it cannot be reloaded";
            return Err(io::Error::new(io::ErrorKind::Unsupported, problem));
        };
        passwords.reload()
    }

    /// Accepts every password for which `is_right` returns true, for a service with its own
    /// passwords. `is_right` should take constant time.
    pub fn verified_by(is_right: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        Self {
            is_right: Arc::new(is_right),
            from_file: None,
        }
    }

    /// Returns whether `given` is accepted, for a service that adds its own passwords.
    pub fn matches(&self, given: &[u8]) -> bool {
        !given.is_empty() && (self.is_right)(given)
    }
}

/// Returns the fingerprints of a password from a file.
pub fn fingerprints(password: &PagePassword) -> Option<Fingerprints> {
    password.from_file.as_ref().map(PasswordList::fingerprints)
}

impl fmt::Debug for PagePassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PagePassword(..)")
    }
}

/// Checks the password of each request, and counts failed attempts.
#[derive(Default)]
pub(crate) struct Authenticator {
    denied: Mutex<FailedAttempts>,
}

/// The wrong passwords since the start.
struct FailedAttempts {
    count: u64,
    throttle: LogThrottle<()>,
}

impl Default for FailedAttempts {
    fn default() -> Self {
        Self {
            count: 0,
            throttle: LogThrottle::new(1),
        }
    }
}

impl Authenticator {
    /// Returns true if the request may read the page.
    pub(crate) fn admits<B>(
        &self,
        request: &Request<B>,
        from: Option<SocketAddr>,
        password: Option<&PagePassword>,
    ) -> bool {
        let Some(password) = password else {
            return true;
        };
        // Not a failed attempt: browsers send their first request without credentials.
        let Some(header) = request.headers().get(AUTHORIZATION) else {
            return false;
        };
        let is_right =
            parse_authorization(header.as_bytes()).is_some_and(|given| password.matches(&given));
        if !is_right {
            self.record_failure(from);
        }
        is_right
    }

    fn record_failure(&self, from: Option<SocketAddr>) {
        let mut denied = lock(&self.denied);
        denied.count += 1;
        if denied.throttle.may_log(()).is_some() {
            let from = from.map_or_else(
                || "an unknown address".to_owned(),
                |address| address.to_string(),
            );
            let count = denied.count;
            tracing::warn!(
                "a reader of the status page at {from} gave a wrong password; such attempts since the start: {count}"
            );
        }
    }
}

/// Returns the password in an `Authorization` header: the part after the user name for Basic (RFC
/// 7617), or the Bearer token (RFC 6750).
pub fn parse_authorization(header: &[u8]) -> Option<Vec<u8>> {
    let (scheme, credentials) = header.split_at(header.iter().position(|byte| *byte == b' ')?);
    let credentials = credentials.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"Bearer") {
        return Some(credentials.to_vec());
    }
    if !scheme.eq_ignore_ascii_case(b"Basic") {
        return None;
    }
    let mut decoded = from_base64(credentials)?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some(decoded.split_off(colon + 1))
}

/// Decodes base64 (RFC 4648) leniently: ignores any amount of padding, and trailing bits that
/// complete no byte.
fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    let digits = text
        .iter()
        .rposition(|digit| *digit != b'=')
        .map_or(0, |last| last + 1);
    // The decoder rejects some incomplete groups, so fill the last group with zero bits and drop
    // the extra bytes.
    let mut groups = text[..digits].to_vec();
    groups.resize(digits.next_multiple_of(4), b'A');
    let mut bytes = STANDARD.decode(groups).ok()?;
    bytes.truncate(digits * 6 / 8);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn base64_with_odd_padding_or_trailing_bits_is_accepted() {
        for (text, decoded) in [
            ("", Some("")),
            ("===", Some("")),
            ("YQ", Some("a")),
            ("YQ=", Some("a")),
            ("YQ=====", Some("a")),
            ("YR==", Some("a")),
            ("YWJ", Some("ab")),
            ("YWJj/", Some("abc")),
            ("YWJj!", None),
            ("YQ==YQ==", None),
            ("YQ=Q", None),
            ("YW Jj", None),
            ("YW-_", None),
        ] {
            assert_eq!(
                from_base64(text.as_bytes()).as_deref(),
                decoded.map(str::as_bytes),
                "{text}"
            );
        }
    }

    #[test]
    fn authorization_header_rfc_examples_are_parsed() {
        for (header, password) in [
            ("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", Some("open sesame")),
            ("Basic dGVzdDoxMjPCow==", Some("123£")),
            ("Bearer mF_9.B5f-4.1JqM", Some("mF_9.B5f-4.1JqM")),
            ("Basic", None),
            ("Basic b3Blbg==", None), // without a colon
            ("Basic !", None),
            ("Digest QWxhZGRpbjpvcGVuIHNlc2FtZQ==", None),
        ] {
            assert_eq!(
                parse_authorization(header.as_bytes()),
                password.map(|password| password.as_bytes().to_vec())
            );
        }
    }

    proptest! {
        #[test]
        fn basic_auth_with_any_user_yields_password(user in "[^:]*", password in vec(any::<u8>(), 0..40)) {
            let pair = [user.as_bytes(), b":", &password].concat();
            for scheme in ["Basic ", "basic ", "BASIC  "] {
                prop_assert_eq!(parse_authorization(format!("{scheme}{}", STANDARD.encode(&pair)).as_bytes()), Some(password.clone()));
            }
        }

        #[test]
        fn parsed_password_is_shorter_than_header(scheme in "(Basic|Bearer|) ?", rest in vec(any::<u8>(), 0..60)) {
            let header = [scheme.as_bytes(), &rest].concat();
            prop_assert!(parse_authorization(&header).is_none_or(|given| given.len() < header.len()));
        }
    }

    #[test]
    fn reload_changes_all_clones_unless_file_is_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "old\n").unwrap();
        let password = PagePassword::from_file(&file).unwrap();
        for (content, is_valid, accepted) in [
            ("old\naccept: new\n", true, [true, true]),
            ("new\n", true, [false, true]),
            ("old\naccept:\n", false, [false, true]),
        ] {
            fs::write(&file, content).unwrap();
            assert_eq!(password.clone().reload().is_ok(), is_valid);
            assert_eq!(
                [b"old", b"new"].map(|given| password.matches(given)),
                accepted,
                "{content}"
            );
        }
    }

    #[test]
    fn file_with_byte_order_mark_or_in_utf_16_admits_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf_16: Vec<u8> = "\u{feff}sesame\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for content in ["\u{feff}sesame\n".as_bytes(), &utf_16] {
            fs::write(&file, content).unwrap();
            assert!(
                PagePassword::from_file(&file).unwrap().matches(b"sesame"),
                "{content:?}"
            );
        }
    }

    /// `openssl rand -base64 96` writes several lines, and Basic authentication can carry them.
    #[test]
    fn file_with_several_lines_is_single_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "open\nsesame\n").unwrap();
        let password = PagePassword::from_file(&file).unwrap();
        assert!(password.matches(b"open\nsesame") && !password.matches(b"open"));
    }

    #[test]
    fn password_matches_exactly_and_is_redacted_in_debug() {
        let password = PagePassword::new("sesame");
        assert!(password.matches(b"sesame"));
        assert!(
            ["", "Sesame", "sesam", "sesamee"]
                .iter()
                .all(|wrong| !password.matches(wrong.as_bytes()))
        );
        assert!(
            !PagePassword::new("").matches(b""),
            "an empty password admits nobody"
        );
        assert_eq!(format!("{password:?}"), "PagePassword(..)");
    }
}
