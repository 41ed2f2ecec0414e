//! [`Authority`]: signs the certificates of tests. The tests of the client and of the transport take this file as it is.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A certificate authority with a new key. It hands out everything as PEM.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Default for Authority {
    fn default() -> Self {
        // OpenSSL takes a certificate whose authority has the same name for its own authority.
        Self::named("the authority of a test")
    }
}

impl Authority {
    /// One with this common name.
    pub fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority"))
    }

    /// Its own certificate.
    pub fn pem(&self) -> Vec<u8> {
        self.0.pem().into()
    }

    /// A certificate for these names, and its key.
    pub fn issue(&self, names: &[&str]) -> [Vec<u8>; 2] {
        self.issue_with(names, |_| ())
    }

    /// The same, with what `adjust` changes before it is signed.
    pub fn issue_with(&self, names: &[&str], adjust: impl FnOnce(&mut CertificateParams)) -> [Vec<u8>; 2] {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        adjust(&mut params);
        let key = KeyPair::generate().expect("a key");
        [params.signed_by(&key, &self.0).expect("a certificate").pem().into(), key.serialize_pem().into()]
    }
}
