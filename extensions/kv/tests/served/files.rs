//! [`Files`]: the secrets and certificates that a test gives to kv.

use tempfile::TempDir;

/// A temporary directory, which is deleted on drop.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().expect("a temporary directory"))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_string_lossy().into_owned()
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        quorate_tests::files::write_private(self.path(name), content);
        self.path(name)
    }

    /// Writes a new CA, and certificates with keys for members 1 to 3 and for 127.0.0.1. Each
    /// certificate also has an expired variant.
    #[cfg(feature = "tls")]
    pub(crate) fn with_new_certificates(self) -> Self {
        let authority = quorate_tests::authority::Authority::default();
        self.write("ca.pem", authority.pem());
        let members = (1..=3).map(|id| (format!("node-{id}"), format!("node-{id}.kv.quorate")));
        for (file, name) in members.chain([("host".to_owned(), "127.0.0.1".to_owned())]) {
            let expired = authority.issue_with(&[&name], |it| {
                it.not_after = rcgen::date_time_ymd(2020, 1, 1);
            });
            for (age, [certificate, key]) in
                [("", authority.issue(&[&name])), ("-of-2019", expired)]
            {
                self.write(&format!("{file}{age}.pem"), certificate);
                self.write(&format!("{file}{age}-key.pem"), key);
            }
        }
        self
    }
}
