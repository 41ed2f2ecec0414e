//! [`Files`]: the secrets and certificates that a test gives to kv.

use std::fs;

use tempfile::TempDir;

/// A folder that goes with the test.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().expect("a folder for the test"))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_string_lossy().into_owned()
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), content).expect("a file can be written");
        self.path(name)
    }

    /// Writes a new authority, and its certificates for the members 1 to 3 and for this machine: each with its key, and once more
    /// as expired.
    #[cfg(feature = "tls")]
    pub(crate) fn with_new_certificates(self) -> Self {
        use rcgen::{
            BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
        };

        let mut params = CertificateParams::new([]).expect("no names are good names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate whose authority has the same name for its own authority.
        params.distinguished_name.push(DnType::CommonName, "the authority of a test");
        let key = KeyPair::generate().expect("a key");
        let authority = CertifiedIssuer::self_signed(params, key).expect("an authority");
        self.write("ca.pem", authority.pem());
        let members = (1..=3).map(|id| (format!("node-{id}"), format!("node-{id}.kv.quorate")));
        for (file, name) in members.chain([("host".to_owned(), "127.0.0.1".to_owned())]) {
            let key = KeyPair::generate().expect("a key");
            let signed =
                |params: &CertificateParams| params.signed_by(&key, &authority).expect("a certificate");
            let mut params = CertificateParams::new([name]).expect("a good name");
            self.write(&format!("{file}.pem"), signed(&params).pem());
            self.write(&format!("{file}-key.pem"), key.serialize_pem());
            params.not_after = date_time_ymd(2020, 1, 1);
            self.write(&format!("{file}-of-2019.pem"), signed(&params).pem());
        }
        self
    }
}
