//! [`Verifier`]: checks the certificate of the other side of a connection, as etcd does.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate::transport::TransportError;
use quorate_net::tls::{
    Authorities, Certificate, CertificateAudit, CertificateUsage, PeerChain, callers, common_name,
    is_current,
};
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use super::TlsConfig;

/// The remedy for a certificate of X.509 version 1, which rustls does not parse.
pub(super) const VERSION_1: &str = "has X.509 version 1, which is not supported; sign the same request again with an extension, such as \
    basicConstraints=CA:FALSE, or create certificates with `quorate-etcd credentials`";

/// Accepts a certificate that an authority has signed or that is itself an authority, if it has an
/// allowed name.
#[derive(Debug)]
pub(super) struct Verifier {
    /// If `None`, every certificate is accepted.
    trust: Option<Trust>,
    common_names: Vec<String>,
    hosts: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The trusted authorities, in the forms that the checks need.
#[derive(Debug)]
struct Trust {
    authorities: Authorities,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Verifier {
    /// Creates a verifier for the allowed names of `config`, and the authorities in `file`, which
    /// it adds to `audit`. Without `file`, nothing is verified.
    pub(super) fn read(
        config: &TlsConfig,
        file: Option<&Path>,
        audit: &mut CertificateAudit,
    ) -> Result<Arc<Self>, TransportError> {
        let mut trust = None;
        if let Some(file) = file {
            let remedy = "give the authority that signs the other side's certificates";
            let authorities = audit.read_authorities(&file.into(), remedy)?;
            let clients = callers(Arc::clone(&authorities.roots), false)?;
            trust = Some(Trust {
                authorities,
                clients,
            });
        }
        let common_names = config.allowed_common_names.clone();
        let hosts = config.allowed_hosts.clone();
        if trust.is_none() && !(common_names.is_empty() && hosts.is_empty()) {
            return Err(TransportError(
                "names in certificates prove nothing without an authority; give the authority's certificate"
                    .to_owned(),
            ));
        }
        let algorithms = config.provider().signature_verification_algorithms;
        Ok(Arc::new(Self {
            trust,
            common_names,
            hosts,
            algorithms,
        }))
    }

    /// Returns true if `certificate` is one of the authorities, and is valid now. rustls rejects an
    /// authority as an end entity. Accepting it grants nothing new, because the holder of its key
    /// can sign any certificate.
    pub(super) fn is_authority(&self, certificate: &CertificateDer<'_>) -> bool {
        let trust = self.trust.as_ref();
        trust.is_some_and(|trust| trust.authorities.certificates.contains(certificate))
            && is_current(certificate)
    }

    /// Requires in `audit` that this member's `certificate` is an authority or is signed by an
    /// authority, if there are authorities.
    pub(super) fn require_issuer(
        &self,
        certificate: &Certificate,
        usage: CertificateUsage,
        audit: &mut CertificateAudit,
    ) {
        if let Some(trust) = &self.trust
            && !self.is_authority(&certificate.leaf())
        {
            audit.require_issuer(certificate, usage, &trust.authorities);
        }
    }

    /// Adds the authorities to the comparison of `audit` with the next reload.
    pub(super) fn track(&self, audit: &mut CertificateAudit) {
        if let Some(trust) = &self.trust {
            audit.track(&trust.authorities);
        }
    }

    /// Returns whether the authorities still accept the `chain` of a caller. A reload cannot change
    /// the allowed names.
    pub(super) fn trusts_caller(&self, chain: &PeerChain) -> bool {
        self.trusts(chain, |trust| chain.is_trusted_client(&*trust.clients))
    }

    /// Returns whether the authorities still accept the `chain` of a dialled member.
    pub(super) fn trusts_dialled(&self, chain: &PeerChain) -> bool {
        self.trusts(chain, |trust| {
            chain.is_trusted_server(&trust.authorities.roots)
        })
    }

    fn trusts(&self, chain: &PeerChain, has_signed: impl FnOnce(&Trust) -> bool) -> bool {
        self.trust.as_ref().is_none_or(|trust| {
            trust.authorities.certificates.contains(&chain.leaf) || has_signed(trust)
        })
    }

    fn check_names(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let is_for = |host: &String| {
            ServerName::try_from(&**host)
                .is_ok_and(|host| verify_server_name(&parsed, &host).is_ok())
        };
        let has_host = self.hosts.is_empty() || self.hosts.iter().any(is_for);
        let has_common_name = self.common_names.is_empty()
            || common_name(certificate).is_some_and(|name| self.common_names.contains(&name));
        if has_host && has_common_name {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

/// Implements the methods that check the signature of the handshake. Both traits have them.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.trust.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust
            .as_ref()
            .map_or(&[], |trust| trust.clients.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trust = self.trust.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        if !self.is_authority(certificate) {
            trust
                .clients
                .verify_client_cert(certificate, intermediates, now)?;
        }
        self.check_names(certificate)
            .map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            let parsed = ParsedCertificate::try_from(certificate)?;
            if !self.is_authority(certificate) {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &trust.authorities.roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )?;
            }
            verify_server_name(&parsed, host)?;
            self.check_names(certificate)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Returns true if `error` says that a certificate has X.509 version 1. rustls has no variant for
/// that, and passes on the error of webpki.
pub(super) fn is_version_1(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(cause)) = error else {
        return false;
    };
    matches!(
        cause.0.downcast_ref(),
        Some(webpki::Error::UnsupportedCertVersion)
    )
}

/// Returns the category and the description of a failed handshake, if the failure has a remedy that
/// is specific to this server.
pub(super) fn explain(error: &io::Error) -> Option<(&'static str, String)> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        error if is_version_1(error) => ("certificate version", format!("its certificate {VERSION_1}")),
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => (
            "certificate name",
            "its certificate has no allowed name; add the name to --peer-cert-allowed-cn, --peer-cert-allowed-hostname or \
             --client-cert-allowed-hostname"
                .to_owned(),
        ),
        Error::PeerIncompatible(cause) => (
            "TLS version",
            format!(
                "it offers no accepted TLS version or cipher suite ({cause:?}); use TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM, \
                 and check --tls-min-version, --tls-max-version and --cipher-suites"
            ),
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use ::quorate_tests::authority::Authority;
    use quorate_net::tls::pem;

    use super::*;

    /// The output of `openssl x509 -req` of OpenSSL 3.0, without extensions.
    const CERTIFICATE: &[u8] = b"-----BEGIN CERTIFICATE-----
MIIBFTCBvQIUH5mGVjDbtQFi5xvhICzVKqkfEFowCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCY2EwIBcNMjYxMjMxMTQzOTUyWhgPMjEyNjEyMDcxNDM5NTJaMA0xCzAJ
BgNVBAMMAnYxMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEeMxIQQ8dxlLSw77B
Jv8wZf9vAhskY2p1uBRUdWAf3SMtGMvZwOuKYNFCOIXQQ8diOdgcAf1BEjW8Pc4i
wfyRLDAKBggqhkjOPQQDAgNHADBEAiAhd5yrmRXPhWsUP4/5sQIQyAatVgTKlsOH
4yj/l8E3hwIgGMiz8+lVsC5GUL5TZyPsz0zlPJ2VqveJUb3Qf2xUU9U=
-----END CERTIFICATE-----";

    #[test]
    fn version_1_certificate_is_refused_with_remedy() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, Authority::default().pem()).unwrap();
        let audit = &mut CertificateAudit::default();
        let verifier = Verifier::read(&TlsConfig::new("", ""), Some(file.path()), audit).unwrap();
        let certificate = &pem::certificates(CERTIFICATE, "").unwrap()[0];
        let error = verifier
            .verify_client_cert(certificate, &[], UnixTime::now())
            .unwrap_err();
        assert!(
            explain(&io::Error::other(error))
                .unwrap()
                .1
                .contains("basicConstraints=CA:FALSE")
        );
    }
}
