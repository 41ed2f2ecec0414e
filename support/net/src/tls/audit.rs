//! [`CertificateAudit`]: the validity of the certificates in a TLS configuration.

use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::health::{CertificateValidity, Condition, Findings, ProblemKind};
use quorate_consensus_api::{LogTime, TransportError};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

use crate::auth::file_mode::require_private;
use crate::printable;
use crate::tls::config::{self, Authorities, Certificate, Source};
use crate::tls::{explain_authority_as_end_entity, x509};

/// The validity periods of the certificates in a TLS configuration, and the first fault for which a
/// peer would reject them.
///
/// A reload must [`check`](Self::check) the audit, because working certificates are in use. A start
/// only [warns](Self::warn), because a running node can reload its certificates.
#[derive(Clone, Default, Debug)]
pub struct CertificateAudit {
    /// The certificates that this process presents, with their intermediates.
    own: Vec<CertificateValidity>,
    authorities: Vec<CertificateValidity>,
    /// The first problem found, with its remedy.
    fault: Option<String>,
    /// The end-entity certificates of `own`.
    presented: Vec<Content>,
    /// The sources of `authorities`.
    trusted: Vec<Content>,
}

/// The certificates of a source, for the comparison with the next reload.
#[derive(Clone, PartialEq, Debug)]
struct Content {
    location: String,
    certificates: Vec<CertificateDer<'static>>,
}

impl Content {
    fn remote_names(&self) -> Vec<String> {
        self.certificates
            .iter()
            .flat_map(|it| x509::remote_names(it))
            .collect()
    }

    fn has_authority(&self) -> bool {
        !self.certificates.iter().all(|it| x509::is_end_entity(it))
    }
}

/// The sides of a connection on which a certificate is presented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateUsage {
    /// The side that accepts.
    Server,
    /// Both sides, as between members.
    ServerAndClient,
}

impl CertificateAudit {
    /// Reads a certificate and its key like [`Certificate::parse`], and adds the certificate.
    /// Refuses a key that all users of the machine can read.
    pub fn read_certificate(
        &mut self,
        certificate: &Source,
        key: &Source,
        whose: &'static str,
    ) -> Result<Certificate, TransportError> {
        let parsed = Certificate::parse(&certificate.read()?, &key.read()?, whose)?;
        if let Source::File(path) = key {
            require_private(path).map_err(|problem| {
                TransportError(format!(
                    "cannot use {whose} private key {}: {problem}",
                    location(key)
                ))
            })?;
        }
        self.add_certificate(&parsed, certificate);
        Ok(parsed)
    }

    /// Adds a certificate and its intermediates, which were read from `source`. Each must be valid
    /// now.
    pub fn add_certificate(&mut self, certificate: &Certificate, source: &Source) {
        self.presented.push(Content {
            location: location(source),
            certificates: vec![certificate.leaf()],
        });
        for (position, der) in certificate.chain().iter().enumerate() {
            let what = if position == 0 {
                "the certificate".to_owned()
            } else {
                named("the intermediate", der)
            };
            let Some(validity) = validity(der, &what, source) else {
                continue;
            };
            if self.fault.is_none() {
                self.fault = period_fault(&validity);
            }
            self.own.push(validity);
        }
    }

    /// Reads CA certificates like [`Authorities::read`], and adds them. At least one must be valid
    /// now.
    pub fn read_authorities(
        &mut self,
        source: &Source,
        remedy: &str,
    ) -> Result<Authorities, TransportError> {
        let authorities = Authorities::read(source, remedy)?;
        self.add_authorities(&authorities);
        Ok(authorities)
    }

    fn add_authorities(&mut self, authorities: &Authorities) {
        self.track(authorities);
        let source = &authorities.source;
        let added = authorities
            .certificates
            .iter()
            .filter_map(|der| validity(der, &named("the authority", der), source));
        let added: Vec<_> = added.collect();
        // `None` if any authority is valid now.
        let faults: Option<Vec<String>> = added.iter().map(period_fault).collect();
        if self.fault.is_none()
            && let Some(mut faults) = faults
        {
            self.fault = faults.pop();
        }
        self.authorities.extend(added);
    }

    /// Adds `authorities` only to the comparison with the next reload, and not to health checks.
    pub fn track(&mut self, authorities: &Authorities) {
        self.trusted.push(Content {
            location: location(&authorities.source),
            certificates: authorities.certificates.clone(),
        });
    }

    /// Returns whether both audits have the same certificates.
    pub(super) fn has_same_content(&self, other: &Self) -> bool {
        self.presented == other.presented && self.trusted == other.trusted
    }

    /// Fails if a source looks like the wrong file, in comparison with the `previous` content.
    pub(super) fn check_replaces(&self, previous: &Self) -> Result<(), TransportError> {
        for (new, old) in self.trusted.iter().zip(&previous.trusted) {
            if new != old && old.has_authority() && !new.has_authority() {
                return Err(TransportError(format!(
                    "there is no authority {}, only the certificate of a node or a client; give the certificate of the authority that has signed it",
                    new.location
                )));
            }
        }
        for (new, old) in self.presented.iter().zip(&previous.presented) {
            if new == old {
                continue;
            }
            let names = new.remote_names();
            let expected = old.remote_names();
            // A wildcard may stand for a previous name.
            let is_related = |name: &String| name.starts_with('*') || expected.contains(name);
            let had_only_hosts = expected.iter().all(|name| !name.starts_with('*'));
            if !expected.is_empty() && had_only_hosts && !names.iter().any(is_related) {
                return Err(TransportError(format!(
                    "the certificate {} has none of the names of the certificate in use ({}); give the certificate of this node, or restart to change all names",
                    new.location,
                    printable(&expected.join(", "))
                )));
            }
        }
        Ok(())
    }

    /// Requires that one of `authorities` has signed `certificate` for `usage`.
    pub fn require_issuer(
        &mut self,
        certificate: &Certificate,
        usage: CertificateUsage,
        authorities: &Authorities,
    ) {
        let Err(error) = verify(certificate, usage, &authorities.roots) else {
            return;
        };
        let location = location(&authorities.source);
        self.fault.get_or_insert(match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => format!(
                "no authority {location} has signed the certificate; add its authority there first, or use another certificate"
            ),
            Error::InvalidCertificate(problem) if let Some(cause) = explain_authority_as_end_entity(&problem) => {
                format!("the authorities {location} do not accept the certificate: {cause}")
            }
            error => format!("the authorities {location} do not accept the certificate: {error}; use another certificate"),
        });
    }

    /// Checks that the certificates were usable when they were added.
    ///
    /// # Errors
    /// If a certificate has expired, is not valid yet, or is not signed by a required authority.
    pub fn check(&self) -> Result<(), TransportError> {
        match &self.fault {
            Some(fault) => Err(TransportError(fault.clone())),
            None => Ok(()),
        }
    }

    /// Logs the error of [`check`](Self::check), if any.
    pub fn warn(&self) {
        if let Some(fault) = &self.fault {
            tracing::warn!("TLS handshakes may fail: {fault}");
        }
    }

    /// Adds the certificates to a health check.
    pub fn report(&self, findings: &mut Findings) {
        findings.certificates.extend_from_slice(&self.own);
        let now = now();
        for authority in &self.authorities {
            if authority.not_after >= now {
                findings.certificates.push(authority.clone());
                continue;
            }
            // rustls ignores the validity period of a trust anchor, so an expired authority does
            // not make this member unfit.
            let name = &authority.name;
            let remedy =
                "replace the authority, or remove it if it is unused, and reload the certificates";
            let condition = Condition::warning(
                ProblemKind::CertificateExpiry,
                format!("{name} has expired"),
                remedy,
            );
            let condition = condition.subject(name);
            // Several ports may use the same file.
            if !findings.conditions.contains(&condition) {
                findings.conditions.push(condition);
            }
        }
    }
}

/// Returns false if `certificate` has expired or is not valid yet.
pub fn is_current(certificate: &CertificateDer<'_>) -> bool {
    x509::validity(certificate).is_none_or(|(start, end)| (start..=end).contains(&now()))
}

/// Verifies that one of `roots` has signed `certificate` for `usage`.
fn verify(
    certificate: &Certificate,
    usage: CertificateUsage,
    roots: &Arc<RootCertStore>,
) -> Result<(), Error> {
    let (leaf, intermediates) = certificate
        .chain()
        .split_first()
        .ok_or(Error::NoCertificatesPresented)?;
    let parsed = ParsedCertificate::try_from(leaf)?;
    let now = UnixTime::now();
    let algorithms = config::provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
    if usage == CertificateUsage::ServerAndClient {
        config::callers(Arc::clone(roots), false)
            .map_err(|error| Error::General(error.0))?
            .verify_client_cert(leaf, intermediates, now)?;
    }
    Ok(())
}

/// Returns the fault and the remedy if a certificate has expired or is not valid yet.
fn period_fault(
    CertificateValidity {
        name,
        not_before,
        not_after,
    }: &CertificateValidity,
) -> Option<String> {
    let now = now();
    if now > *not_after {
        Some(format!(
            "{name} expired at {}; renew it, or correct the clock",
            x509::utc(*not_after)
        ))
    } else if now < *not_before {
        Some(format!(
            "{name} is not valid before {}; reload it then, or correct the clock",
            x509::utc(*not_before)
        ))
    } else {
        None
    }
}

fn validity(der: &CertificateDer<'_>, what: &str, source: &Source) -> Option<CertificateValidity> {
    let (not_before, not_after) = x509::validity(der)?;
    Some(CertificateValidity {
        name: format!("{what} {}", location(source)),
        not_before,
        not_after,
    })
}

/// Appends the certificate's common name to `role`, because a file may hold several certificates.
pub(super) fn named(role: &str, der: &CertificateDer<'_>) -> String {
    match x509::common_name(der) {
        Some(name) => format!("{role} \"{}\"", printable(&name)),
        None => role.to_owned(),
    }
}

pub(super) fn location(source: &Source) -> String {
    match source {
        Source::File(path) => format!("in {}", printable(&path.to_string_lossy())),
        Source::Memory(_) => "in memory".to_owned(),
    }
}

fn now() -> LogTime {
    LogTime(
        Duration::from_secs(UnixTime::now().as_secs())
            .as_millis()
            .try_into()
            .unwrap_or(u64::MAX),
    )
}

#[cfg(test)]
mod tests {
    use quorate_test_base::authority::Authority;
    use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};

    use super::*;

    fn audit(
        issuer: &Authority,
        trusted: &[u8],
        adjust: fn(&mut CertificateParams),
    ) -> CertificateAudit {
        let [certificate, key] = issuer.issue_with(&["a"], adjust);
        let certificate = Certificate::parse(&certificate, &key, "its").unwrap();
        let mut audit = CertificateAudit::default();
        let mut authorities = Authorities::read(&trusted.into(), "").unwrap();
        authorities.source = Source::File("a.pem".into());
        audit.add_certificate(&certificate, &authorities.source);
        audit.add_authorities(&authorities);
        audit.require_issuer(
            &certificate,
            CertificateUsage::ServerAndClient,
            &authorities,
        );
        audit
    }

    #[test]
    fn unusable_certificate_fails_check_with_cause() {
        let ours = Authority::default();
        let foreign = Authority::default();
        let fault = |issuer, adjust| audit(issuer, &ours.pem(), adjust).check().unwrap_err().0;
        audit(&ours, &ours.pem(), |_| ()).check().unwrap();
        let expired = fault(&ours, |it| it.not_after = date_time_ymd(2020, 2, 29));
        assert!(
            expired.starts_with("the certificate in a.pem expired at 2020-02-29 00:00:00 UTC"),
            "{expired}"
        );
        assert!(
            fault(&ours, |it| it.not_before = date_time_ymd(3000, 1, 1))
                .contains("not valid before 3000-01-01")
        );
        assert!(fault(&foreign, |_| ()).starts_with("no authority in a.pem has signed"));
        let server_only = fault(&ours, |it| {
            it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        assert!(
            server_only.contains("do not accept the certificate"),
            "{server_only}"
        );
    }

    #[test]
    fn certificate_outside_its_period_is_not_current() {
        let is_current_in = |start, end| {
            let mut params = CertificateParams::default();
            params.not_before = date_time_ymd(start, 1, 1);
            params.not_after = date_time_ymd(end, 1, 1);
            is_current(
                params
                    .self_signed(&KeyPair::generate().unwrap())
                    .unwrap()
                    .der(),
            )
        };
        assert!(is_current_in(2000, 3000));
        assert!(!is_current_in(2000, 2001));
        assert!(!is_current_in(3000, 3001));
    }

    #[test]
    fn expired_authority_beside_valid_authority_is_only_warning() {
        let valid = Authority::default();
        let expired = Authority::with("old", |it| it.not_after = date_time_ymd(2020, 1, 1));
        let both = audit(&valid, &[valid.pem(), expired.pem()].concat(), |_| ());
        both.check().unwrap();
        let mut findings = Findings::default();
        both.report(&mut findings);
        assert_eq!(findings.certificates.len(), 2);
        assert_eq!(
            findings.conditions[0].cause,
            "the authority \"old\" in a.pem has expired"
        );
        assert!(
            audit(&expired, &expired.pem(), |_| ())
                .check()
                .unwrap_err()
                .0
                .contains("\"old\" in a.pem expired")
        );
    }
}
