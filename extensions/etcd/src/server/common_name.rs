//! [`common_name`]: extracts the user name from a client certificate.

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Returns the common name in a certificate's subject. If there are several, returns the last.
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    // rustls exposes the subject only for trust anchors.
    let mut parsed = RootCertStore::empty();
    parsed.add(certificate.clone()).ok()?;
    let mut parts = parsed.roots.first()?.subject.as_ref();
    let mut name = None;
    // A subject is a sequence of sets of (type, text) pairs.
    while let Some((SET, mut set)) = take_der_value(&mut parts) {
        while let Some((SEQUENCE, mut pair)) = take_der_value(&mut set) {
            if take_der_value(&mut pair) == Some((OBJECT_IDENTIFIER, COMMON_NAME)) {
                name = take_der_value(&mut pair).and_then(|(_, text)| str::from_utf8(text).ok());
            }
        }
    }
    name.filter(|name| !name.is_empty()).map(ToOwned::to_owned)
}

/// DER tags.
const OBJECT_IDENTIFIER: u8 = 6;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// Consumes the next DER value of `from`, and returns its tag and content.
fn take_der_value<'a>(from: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[tag, length], mut rest) = from.split_first_chunk()?;
    let mut length = usize::from(length);
    if length > 0x7f {
        let bytes = rest.split_off(..length - 0x80).filter(|bytes| bytes.len() <= 4)?;
        length = bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    }
    let content = rest.split_off(..length)?;
    *from = rest;
    Some((tag, content))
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
            params.distinguished_name.push(DnType::OrganizationName, "x".repeat(200));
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

    proptest! {
        #[test]
        fn der_parser_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            let mut left = &bytes[..];
            while take_der_value(&mut left).is_some() {}
            prop_assert!(left.len() <= bytes.len());
        }
    }
}
