//! Extracts the fields of a certificate that rustls does not expose: its names, its validity
//! period and its issuer (RFC 5280).

use std::net::IpAddr;

use jiff::Timestamp;
use quorate_consensus_api::LogTime;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::nom::Parser;
use x509_parser::prelude::{ASN1Time, GeneralName, X509Certificate, X509CertificateParser};

use crate::tls::config::provider;

/// Returns the common name in a certificate's subject. If there are several, returns the last.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = parse(certificate)?;
    let attribute = certificate.subject().iter_common_name().last()?;
    // `as_str` refuses a `TeletexString`, in which older tools write a name such as `app_1`.
    let name = str::from_utf8(attribute.as_slice()).ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// Returns the start and the end of a certificate's validity period. Times before 1970 are returned
/// as 0.
pub(crate) fn validity(certificate: &[u8]) -> Option<(LogTime, LogTime)> {
    let certificate = parse(certificate)?;
    let log_time = |time: ASN1Time| LogTime(u64::try_from(time.timestamp()).unwrap_or(0) * 1000);
    let period = certificate.validity();
    Some((log_time(period.not_before), log_time(period.not_after)))
}

/// Returns the host names and IP addresses of a certificate, except those of loopback.
pub(crate) fn remote_names(certificate: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else {
        return Vec::new();
    };
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    let remote = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match *name {
            GeneralName::DNSName(name) => {
                Some(name.to_ascii_lowercase()).filter(|it| it != "localhost")
            }
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?;
                (!address.is_loopback()).then(|| address.to_string())
            }
            _ => None,
        });
    remote.collect()
}

/// Returns whether a certificate is only that of a node or a client: it is no authority, and
/// another certificate has signed it.
pub(crate) fn is_end_entity(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate)
        .is_ok_and(|(_, it)| !it.is_ca() && it.subject().as_raw() != it.issuer().as_raw())
}

/// Returns whether `authority` has the name and the key of `certificate`, or has signed it.
pub(crate) fn is_or_has_signed(authority: &[u8], certificate: &[u8]) -> bool {
    let (Some(authority), Some(certificate)) = (parse(authority), parse(certificate)) else {
        return false;
    };
    let name = authority.subject().as_raw();
    let key = authority.public_key();
    if name == certificate.subject().as_raw() && key.raw == certificate.public_key().raw {
        return true;
    }
    let signed = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value.data;
    let algorithms = provider().signature_verification_algorithms.all;
    name == certificate.issuer().as_raw()
        && algorithms.iter().any(|algorithm| {
            algorithm
                .verify_signature(&key.subject_public_key.data, signed, signature)
                .is_ok()
        })
}

/// Formats a time such as `2030-01-31 23:59:59 UTC`.
pub(crate) fn utc(time: LogTime) -> String {
    match Timestamp::from_millisecond(i64::try_from(time.0).unwrap_or(i64::MAX)) {
        Ok(time) => time.strftime("%F %T UTC").to_string(),
        Err(_) => "the end of 9999".to_owned(),
    }
}

fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, certificate) = parser.parse(certificate).ok()?;
    Some(certificate)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn common_name_among_other_attributes_is_found() {
        let name_of = |names: &[&str]| {
            let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.distinguished_name = rcgen::DistinguishedName::new();
            params
                .distinguished_name
                .push(DnType::OrganizationName, "x".repeat(200));
            for name in names {
                params.distinguished_name.push(DnType::CommonName, *name);
            }
            params.distinguished_name.push(DnType::CountryName, "SE");
            let key = KeyPair::generate().unwrap();
            common_name(params.self_signed(&key).unwrap().der())
        };
        assert_eq!(name_of(&["åsa"]).as_deref(), Some("åsa"));
        assert_eq!(name_of(&[]), None);
        assert_eq!(name_of(&[""]), None);
    }

    #[test]
    fn common_name_in_teletex_string_is_found() {
        let mut params = CertificateParams::default();
        let name = rcgen::DnValue::TeletexString("app_1".try_into().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(common_name(certificate.der()).as_deref(), Some("app_1"));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn validity_of_any_date_matches_encoder(year in 1970..=9999, month in 1..=12_u8, day in 1..=28_u8, second in 0..86_400_u64) {
            let mut params = CertificateParams::default();
            let end = rcgen::date_time_ymd(year, month, day) + std::time::Duration::from_secs(second);
            (params.not_before, params.not_after) = (rcgen::date_time_ymd(1960, 1, 1), end);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let expected = LogTime(end.unix_timestamp().unsigned_abs() * 1000);
            prop_assert_eq!(validity(certificate.der()), Some((LogTime(0), expected)));
            let (hour, minute, second) = end.to_hms();
            prop_assert_eq!(utc(expected), format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC"));
        }
    }
}
