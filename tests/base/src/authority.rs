//! [`Authority`]: a certificate authority for TLS tests.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A certificate authority with a new key. Certificates and keys are returned as PEM.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Default for Authority {
    fn default() -> Self {
        // OpenSSL treats a certificate as self-signed if its issuer has the same name.
        Self::named("the authority of a test")
    }
}

impl Authority {
    /// Creates an authority with this common name.
    pub fn named(name: &str) -> Self {
        Self::with(name, |_| ())
    }

    /// Creates an authority with this common name. `adjust` changes the parameters before signing.
    pub fn with(name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::default();
        adjust(&mut params);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(
            CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"))
                .expect("an authority"),
        )
    }

    /// Creates an intermediate authority with this common name.
    #[must_use]
    pub fn intermediate(&self, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::signed_by(params, key, &self.0).expect("an authority"))
    }

    /// Returns the authority's own private key.
    pub fn key_pem(&self) -> Vec<u8> {
        self.0.key().serialize_pem().into()
    }

    /// Returns the authority's own certificate.
    pub fn pem(&self) -> Vec<u8> {
        self.0.pem().into()
    }

    /// Returns a certificate for `names`, and its private key.
    pub fn issue(&self, names: &[&str]) -> [Vec<u8>; 2] {
        self.issue_with(names, |_| ())
    }

    /// Returns a certificate for `names`, and its private key. `adjust` changes the parameters
    /// before signing.
    pub fn issue_with(
        &self,
        names: &[&str],
        adjust: impl FnOnce(&mut CertificateParams),
    ) -> [Vec<u8>; 2] {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        adjust(&mut params);
        let key = KeyPair::generate().expect("a key");
        [
            params
                .signed_by(&key, &self.0)
                .expect("a certificate")
                .pem()
                .into(),
            key.serialize_pem().into(),
        ]
    }
}
