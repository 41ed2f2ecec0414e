//! Reads certificates and private keys in PEM or DER format.

use encoding_rs::UTF_8;
use quorate_consensus_api::TransportError;
use tokio_rustls::rustls::pki_types::pem::{Error, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::ParsedCertificate;

use crate::tls::config::provider;

/// The remedy when a certificate is expected.
const GIVE_CERTIFICATE: &str = "give the whole file that begins with -----BEGIN CERTIFICATE-----, in UTF-8 and with its line breaks; export a bundle in PKCS#12 or PKCS#7 as PEM first";
/// The remedy when a private key is expected.
const GIVE_KEY: &str = "give the whole file that begins with -----BEGIN PRIVATE KEY-----, in UTF-8 and with its line breaks; export a key with a password without that password first";

/// Parses all certificates in a file. `what` names the file in errors.
///
/// # Errors
/// If the file holds no certificate or an invalid certificate.
pub fn certificates(
    bytes: &[u8],
    what: &str,
) -> Result<Vec<CertificateDer<'static>>, TransportError> {
    let der = CertificateDer::from(bytes);
    if ParsedCertificate::try_from(&der).is_ok() {
        return Ok(vec![der.into_owned()]);
    }
    let text = lines(bytes);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let error = match found {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) if PrivateKeyDer::from_pem_slice(text.as_bytes()).is_ok() => {
            return Err(exchanged(what, "a private key"));
        }
        Ok(_) => Error::NoItemsFound,
        Err(error) => error,
    };
    Err(unreadable(what, &error, "certificate", GIVE_CERTIFICATE))
}

/// Parses the private key in a file. `what` names the file in errors.
///
/// # Errors
/// If the file holds no key, or the key is encrypted.
pub fn private_key(bytes: &[u8], what: &str) -> Result<PrivateKeyDer<'static>, TransportError> {
    // `try_from` checks only the first bytes, which a bundle in PKCS#12 has too.
    if let Ok(der) = PrivateKeyDer::try_from(bytes)
        && provider()
            .key_provider
            .load_private_key(der.clone_key())
            .is_ok()
    {
        return Ok(der.clone_key());
    }
    let text = lines(bytes);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
        // A file with a certificate may also hold an encrypted key.
        if !text.contains("PRIVATE KEY-----")
            && CertificateDer::from_pem_slice(text.as_bytes()).is_ok()
        {
            exchanged(what, "a certificate")
        } else {
            unreadable(what, &error, "private key without a password", GIVE_KEY)
        }
    })
}

fn exchanged(what: &str, found: &str) -> TransportError {
    TransportError(format!(
        "{what} cannot be read as PEM: it holds only {found}; check that the files of the certificate and the key are not exchanged"
    ))
}

/// Returns the lines of a file without indentation and comments. rustls silently skips a section
/// whose `BEGIN` is not at the start of a line.
fn lines(bytes: &[u8]) -> String {
    // Malformed text is no error, because tools write names in any encoding around a section.
    let (text, _, _) = UTF_8.decode(bytes);
    let mut lines = String::new();
    for line in text.split(['\r', '\n']) {
        let (content, _comment) = line.split_once('#').unwrap_or((line, ""));
        lines.extend([content.trim(), "\n"]);
    }
    // `cat` joins files that begin with a byte order mark, or end without a line break.
    lines
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN")
}

/// Does not display `error`, which may quote a private key.
fn unreadable(what: &str, error: &Error, wanted: &str, remedy: &str) -> TransportError {
    let cause = match error {
        Error::NoItemsFound => format!("it holds no {wanted}"),
        Error::MissingSectionEnd { .. } => "a line -----END is missing".to_owned(),
        _ => "a section is damaged or encrypted".to_owned(),
    };
    TransportError(format!("{what} cannot be read as PEM: {cause}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::auth::saved::tests::encodings;

    /// Generates a certificate and its key, each in PEM and in DER format.
    fn generate() -> [(String, Vec<u8>); 2] {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["a".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap();
        [
            (certificate.pem(), certificate.der().to_vec()),
            (key.serialize_pem(), key.serialize_der()),
        ]
    }

    /// Returns variants of `pem` as they result from editors, from pasting into YAML, or from tools
    /// that add text.
    fn pasted(pem: &str) -> Vec<String> {
        vec![
            pem.to_owned(),
            pem.replace('\n', "\r\n"),
            pem.replace('\n', "\r"),
            pem.lines()
                .fold("tls:\n  file: |\n".to_owned(), |yaml, line| {
                    format!("{yaml}    {line}\n")
                }),
            pem.replace('\n', "\n\n"),
            pem.trim_end().to_owned(),
            format!("Bag Attributes\n    friendlyName: a\n{pem}"),
        ]
    }

    #[test]
    fn certificate_that_is_commented_out_is_ignored() {
        let [(excluded, _), _] = generate();
        let [(kept, kept_der), _] = generate();
        for commented in [
            format!("#{excluded}"),
            format!("#-----{excluded}"),
            format!("# \u{feff}{excluded}"),
            format!("# {0} {0}\n", excluded.replace('\n', " ")),
            excluded
                .replace("-----BEGIN", "# -----BEGIN")
                .replace("-----END", "# -----END"),
            excluded
                .lines()
                .fold(String::new(), |text, line| format!("{text}  ## {line}\r\n")),
        ] {
            for text in [
                format!("{commented}# the current one\n{kept}"),
                format!("{kept}{commented}"),
            ] {
                assert_eq!(
                    certificates(text.as_bytes(), "it").unwrap(),
                    [CertificateDer::from(kept_der.clone())]
                );
            }
            assert!(certificates(commented.as_bytes(), "it").is_err());
        }
    }

    #[test]
    fn reformatted_pem_and_der_are_parsed() {
        let [(certificate, certificate_der), (key, key_der)] = generate();
        for saved in pasted(&certificate)
            .iter()
            .flat_map(|text| encodings(text))
            .chain([certificate_der.clone()])
        {
            let read = certificates(&saved, "it").unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(read, [CertificateDer::from(certificate_der.clone())]);
        }
        for saved in pasted(&key)
            .iter()
            .flat_map(|text| encodings(text))
            .chain([key_der.clone()])
        {
            let read = private_key(&saved, "it").unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(read.secret_der(), key_der);
        }
        // `openssl pkcs12` and `openssl x509 -text` write names above the section, in any encoding.
        let above = |pem: &str| [b"friendlyName: M\xfcller\n", pem.as_bytes()].concat();
        assert_eq!(certificates(&above(&certificate), "it").unwrap().len(), 1);
        assert_eq!(
            private_key(&above(&key), "it").unwrap().secret_der(),
            key_der
        );
        let both = format!("{key}{certificate}{certificate}");
        assert_eq!(certificates(both.as_bytes(), "it").unwrap().len(), 2);
        assert_eq!(
            private_key(both.as_bytes(), "it").unwrap().secret_der(),
            key_der
        );
    }

    #[test]
    fn files_joined_by_cat_keep_all_certificates() {
        let [(certificate, _), _] = generate();
        for file in pasted(&certificate).iter().flat_map(|text| encodings(text)) {
            assert_eq!(certificates(&file.repeat(2), "it").unwrap().len(), 2);
        }
    }

    #[test]
    fn exchanged_certificate_and_key_are_named() {
        let [(certificate, _), (key, _)] = generate();
        assert_eq!(
            certificates(key.as_bytes(), "it").unwrap_err().0,
            exchanged("it", "a private key").0
        );
        assert_eq!(
            private_key(certificate.as_bytes(), "it").unwrap_err().0,
            exchanged("it", "a certificate").0
        );
    }

    #[test]
    fn wrong_content_is_refused_with_cause_and_remedy() {
        let [(certificate, certificate_der), (key, key_der)] = generate();
        let labelled =
            |label: &str| format!("-----BEGIN {label}-----\nMIIB\n-----END {label}-----\n");
        let pkcs_12 = [0x30, 0x82, 1, 0, 2, 1, 3, 0x30];
        for (saved, cause) in [
            (&key_der[..], "it holds no certificate"),
            (
                labelled("CERTIFICATE REQUEST").as_bytes(),
                "it holds no certificate",
            ),
            (&pkcs_12, "it holds no certificate"),
            (b" \n", "it holds no certificate"),
            (&certificate.as_bytes()[..100], "a line -----END is missing"),
            (b"-----BEGIN CERT", "a section is damaged or encrypted"),
        ] {
            assert_eq!(
                certificates(saved, "it").unwrap_err().0,
                format!("it cannot be read as PEM: {cause}; {GIVE_CERTIFICATE}")
            );
        }
        let no_key = "it holds no private key without a password";
        let old_password = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nMIIB\n-----END RSA PRIVATE KEY-----";
        for (saved, cause) in [
            (&certificate_der[..], no_key),
            (labelled("ENCRYPTED PRIVATE KEY").as_bytes(), no_key),
            (labelled("OPENSSH PRIVATE KEY").as_bytes(), no_key),
            (&pkcs_12, no_key),
            (old_password.as_bytes(), "a section is damaged or encrypted"),
            (
                key.replace('\n', " ").as_bytes(),
                "a line -----END is missing",
            ),
        ] {
            assert_eq!(
                private_key(saved, "it").unwrap_err().0,
                format!("it cannot be read as PEM: {cause}; {GIVE_KEY}")
            );
        }
    }
}
