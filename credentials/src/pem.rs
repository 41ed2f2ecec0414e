//! A tolerant parser for certificates and private keys in PEM or DER format. Accepts PEM that an
//! editor, a shell or a YAML file has reformatted. Errors state what the input holds instead.

use std::borrow::Cow;

use consensus_api::TransportError;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::ParsedCertificate;

use crate::saved;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";
/// The remedy when a certificate is expected.
const GIVE_CERTIFICATE: &str = "give what begins with -----BEGIN CERTIFICATE-----";
/// The remedy when a private key is expected.
const GIVE_KEY: &str = "give what begins with -----BEGIN PRIVATE KEY-----, and has no password";

/// A PEM section: the text between a `BEGIN` line and its `END` line.
struct Section<'a> {
    label: &'a str,
    body: &'a str,
}

/// Decodes a file as text, lossily if needed: tools write names around a section in whatever
/// encoding the names were entered.
fn text(bytes: &[u8]) -> Cow<'_, str> {
    saved::text(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes))
}

/// Parses all certificates in a file. `what` names the file in errors.
///
/// # Errors
/// If the file holds no certificate or an invalid certificate. The error states what the file holds
/// instead.
pub fn certificates(
    bytes: &[u8],
    what: &str,
) -> Result<Vec<CertificateDer<'static>>, TransportError> {
    let parse_error =
        |problem: String| TransportError(format!("{what} cannot be read as PEM: {problem}"));
    let text = text(bytes);
    let sections = sections(&text).map_err(parse_error)?;
    let found: Result<Vec<_>, _> = sections
        .iter()
        .filter(|section| section.label == CERTIFICATE)
        .map(|section| CertificateDer::from_pem_slice(section.canonical().as_bytes()))
        .collect();
    let found = found.map_err(|error| parse_error(format!("{error}; {GIVE_CERTIFICATE}")))?;
    if !found.is_empty() {
        return Ok(found);
    }
    let der = CertificateDer::from(bytes);
    if sections.is_empty() && ParsedCertificate::try_from(&der).is_ok() {
        return Ok(vec![der.into_owned()]);
    }
    let is_key = match sections[..] {
        [] => !is_pkcs_12(bytes) && PrivateKeyDer::try_from(bytes).is_ok(),
        _ => sections
            .iter()
            .any(|section| section.label.ends_with("PRIVATE KEY")),
    };
    Err(parse_error(if is_key {
        format!("it holds a private key; {GIVE_CERTIFICATE}: were the two files exchanged?")
    } else {
        format!(
            "it holds {}",
            describe_content(bytes, &sections, "certificate", GIVE_CERTIFICATE)
        )
    }))
}

/// Parses the private key in a file. `what` names the file in errors.
///
/// # Errors
/// If the file holds no key, or the key is encrypted. The error states what the file holds instead.
pub fn private_key(bytes: &[u8], what: &str) -> Result<PrivateKeyDer<'static>, TransportError> {
    let parse_error =
        |problem: String| TransportError(format!("{what} cannot be read as PEM: {problem}"));
    let text = text(bytes);
    let sections = sections(&text).map_err(parse_error)?;
    if let Some(key) = sections
        .iter()
        .find(|section| section.label.ends_with("PRIVATE KEY"))
    {
        if key.label.starts_with("ENCRYPTED") || key.body.contains("ENCRYPTED") {
            let remedy =
                "`openssl pkey -in FILE -out NEW_FILE` asks for it, and writes the key without";
            return Err(parse_error(format!("it has a password; {remedy}")));
        }
        if key.label.starts_with("OPENSSH") {
            return Err(parse_error(format!("it is a key for ssh; {GIVE_KEY}")));
        }
        let key = PrivateKeyDer::from_pem_slice(key.canonical().as_bytes());
        return key.map_err(|error| parse_error(format!("{error}; {GIVE_KEY}")));
    }
    let der = CertificateDer::from(bytes);
    if sections.iter().any(|section| section.label == CERTIFICATE)
        || ParsedCertificate::try_from(&der).is_ok()
    {
        return Err(parse_error(format!(
            "it holds a certificate; {GIVE_KEY}: were the two files exchanged?"
        )));
    }
    match PrivateKeyDer::try_from(bytes) {
        Ok(key) if sections.is_empty() && !is_pkcs_12(bytes) => Ok(key.clone_key()),
        _ => Err(parse_error(format!(
            "it holds {}",
            describe_content(bytes, &sections, "private key", GIVE_KEY)
        ))),
    }
}

/// Describes what a file with the wrong content holds, and the remedy.
fn describe_content(bytes: &[u8], sections: &[Section<'_>], wanted: &str, remedy: &str) -> String {
    if let Some(section) = sections.first() {
        return match section.label {
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
                format!("the request for a certificate; {remedy}, which the authority makes of it")
            }
            "PKCS7" => "a bundle of certificates (PKCS#7); `openssl pkcs7 -print_certs -in FILE -out NEW_FILE` writes them as PEM".to_owned(),
            label => format!("a {label}; {remedy}"),
        };
    }
    if is_pkcs_12(bytes) {
        return "a bundle of key and certificates (PKCS#12); `openssl pkcs12 -in FILE -nodes -out NEW_FILE` writes both as PEM, and the new file may be given for each".to_owned();
    }
    match bytes.trim_ascii().first() {
        None => format!("nothing; {remedy}"),
        // Base64 without the `BEGIN` line: DER content longer than 127 bytes starts with "MI".
        Some(b'M') if bytes.starts_with(b"MI") => {
            format!(
                "no recognisable {wanted}: the lines -----BEGIN and -----END are missing; {remedy}"
            )
        }
        Some(_) => format!("no {wanted}; {remedy}"),
    }
}

/// Returns whether `bytes` look like PKCS#12: a DER sequence that begins with version 3 (RFC 7292).
fn is_pkcs_12(bytes: &[u8]) -> bool {
    let [0x30, length, rest @ ..] = bytes else {
        return false;
    };
    let length_bytes = usize::from(if *length < 0x80 { 0 } else { length & 0x7f });
    rest.get(length_bytes..)
        .is_some_and(|content| content.starts_with(&[2, 1, 3]))
}

/// Returns all PEM sections, ignoring the text around them. A section is commented out if `#`
/// precedes its `BEGIN` in the same line.
fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some((before, after_begin)) = rest.split_once(BEGIN) {
        if last_line(before).contains('#') {
            rest = after_begin
                .find(['\n', '\r'])
                .map_or("", |end| &after_begin[end..]);
            continue;
        }
        let Some((label, inner)) = after_begin.split_once(DASHES) else {
            return Err(
                "the line that begins with -----BEGIN is not whole; copy the file again".to_owned(),
            );
        };
        let end = format!("-----END {label}-----");
        let Some((body, tail)) = inner.split_once(end.as_str()) else {
            return Err(format!(
                "the line {end} is missing; copy the file again, to its end"
            ));
        };
        sections.push(Section { label, body });
        rest = tail;
    }
    Ok(sections)
}

/// Returns the text after the last line break, which may be escaped as in JSON.
fn last_line(text: &str) -> &str {
    let line = text.rsplit(['\n', '\r']).next().unwrap_or_default();
    line.rsplit("\\n").next().unwrap_or_default()
}

impl Section<'_> {
    /// Returns the section in standard format (RFC 7468): without indentation, and without the
    /// escaped `\n` of JSON and environment variables.
    fn canonical(&self) -> String {
        let Self { label, body } = self;
        let body: String = body
            .replace("\\r", "")
            .replace("\\n", "")
            .split_whitespace()
            .collect();
        format!("{BEGIN}{label}{DASHES}\n{body}\n-----END {label}{DASHES}\n")
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::saved::tests::encodings;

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

    /// Returns variants of `pem` as they result from pasting into YAML, JSON and environment
    /// variables, or from tools that add text.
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
            pem.replace('\n', " "),
            pem.replace('\n', ""),
            format!("{{\"file\": \"{}\"}}", pem.replace('\n', "\\n")),
            format!("Bag Attributes\n    friendlyName: a\n{pem}"),
        ]
    }

    #[test]
    fn certificate_that_is_commented_out_is_ignored() {
        let [(excluded, _), _] = generate();
        let [(kept, kept_der), _] = generate();
        for commented in [
            format!("#{excluded}"),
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
    fn wrong_content_is_named_in_error() {
        let [(certificate, certificate_der), (key, key_der)] = generate();
        let labelled =
            |label: &str| format!("-----BEGIN {label}-----\nMIIB\n-----END {label}-----\n");
        let bare = certificate
            .lines()
            .filter(|line| !line.starts_with('-'))
            .collect::<String>();
        let cut = &certificate[..certificate.len() / 2];
        let pkcs_12 = [0x30, 0x82, 1, 0, 2, 1, 3, 0x30];
        for (saved, fragment) in [
            (
                key.as_bytes(),
                "it holds a private key; give what begins with -----BEGIN CERTIFICATE-----: were",
            ),
            (&key_der, "it holds a private key"),
            (
                labelled("CERTIFICATE REQUEST").as_bytes(),
                "it holds the request for a certificate",
            ),
            (labelled("PKCS7").as_bytes(), "openssl pkcs7 -print_certs"),
            (labelled("X509 CRL").as_bytes(), "it holds a X509 CRL"),
            (&pkcs_12, "openssl pkcs12 -in FILE -nodes"),
            (
                bare.as_bytes(),
                "the lines -----BEGIN and -----END are missing",
            ),
            (
                cut.as_bytes(),
                "the line -----END CERTIFICATE----- is missing; copy the file again",
            ),
            (b"-----BEGIN CERT", "is not whole"),
            (b" \n", "it holds nothing"),
            (b"\x89PNG", "it holds no certificate"),
        ] {
            let refused = certificates(saved, "the certificate")
                .unwrap_err()
                .to_string();
            assert!(refused.contains(fragment), "{refused:?} lacks {fragment:?}");
            assert!(
                refused.starts_with("the certificate cannot be read as PEM: "),
                "{refused}"
            );
            assert!(refused.len() < 300, "{refused}");
        }
        let old_password = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nMIIB\n-----END RSA PRIVATE KEY-----";
        for (saved, fragment) in [
            (
                certificate.as_bytes(),
                "it holds a certificate; give what begins with -----BEGIN PRIVATE KEY-----",
            ),
            (&certificate_der, "it holds a certificate"),
            (
                labelled("ENCRYPTED PRIVATE KEY").as_bytes(),
                "it has a password; `openssl pkey",
            ),
            (old_password.as_bytes(), "it has a password"),
            (labelled("OPENSSH PRIVATE KEY").as_bytes(), "a key for ssh"),
            (labelled("PUBLIC KEY").as_bytes(), "it holds a PUBLIC KEY"),
            (&pkcs_12, "openssl pkcs12 -in FILE -nodes"),
            (b"", "it holds nothing"),
        ] {
            let refused = private_key(saved, "it").unwrap_err().to_string();
            assert!(refused.contains(fragment), "{refused:?} lacks {fragment:?}");
        }
    }
}
