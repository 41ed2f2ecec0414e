//! Translates the errors of TLS handshakes into causes and remedies.

use std::io;

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

/// The remedy for a certificate outside of its validity period.
const RENEW: &str = "renew that certificate and reload it, or correct the clocks";

/// The cause and the remedy for the certificate of an authority in place of a node's or a client's.
const AUTHORITY_AS_END_ENTITY: &str = "it is the certificate of an authority (CA:TRUE), as many self-signed certificates are; use a certificate with CA:FALSE, such as those of the command `credentials`";

/// Returns the cause and the remedy if a side has presented the certificate of an authority as its
/// own.
pub fn explain_authority_as_end_entity(error: &CertificateError) -> Option<&'static str> {
    is_authority_as_end_entity(error).then_some(AUTHORITY_AS_END_ENTITY)
}

/// rustls has no variant for this error, and passes on the error of webpki.
fn is_authority_as_end_entity(error: &CertificateError) -> bool {
    let CertificateError::Other(cause) = error else {
        return false;
    };
    matches!(
        cause.0.downcast_ref(),
        Some(webpki::Error::CaUsedAsEndEntity)
    )
}

/// Returns the remedy for a certificate that the other side of a connection has rejected with
/// `alert`.
pub fn remedy_for_alert(alert: AlertDescription) -> &'static str {
    match alert {
        // This alert also stands for a certificate that is not valid yet.
        AlertDescription::CertificateExpired => RENEW,
        AlertDescription::CertificateRequired => "give that side a certificate",
        _ => {
            "the certificate must have the expected name, and be signed by an authority that the other side trusts"
        }
    }
}

/// Returns the remedy for a certificate that this side of a connection has rejected with `error`.
pub fn remedy_for_certificate(error: &CertificateError) -> &'static str {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    match error {
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => RENEW,
        _ if is_authority_as_end_entity(error) => AUTHORITY_AS_END_ENTITY,
        _ => {
            "the caller must present a certificate for client authentication that a trusted authority has signed"
        }
    }
}

/// Returns whether a dialled member has closed the connection instead of continuing the handshake,
/// as a member without TLS does.
///
/// A rejected certificate is never such an error: the dialling side rejects with `InvalidData`, and
/// in TLS 1.3 the dialled side verifies only after the dialling side has finished its handshake.
pub fn peer_lacks_tls(handshake_error: &io::Error) -> bool {
    matches!(
        handshake_error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
    )
}

/// Returns the category and the description of a failed handshake on an accepted connection, or
/// `None` if TLS has not caused `error`.
pub(crate) fn explain(error: &io::Error) -> Option<(&'static str, String)> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(problem) => (
            "client certificate",
            format!("its certificate is not accepted: {problem}; {}", remedy_for_certificate(problem)),
        ),
        Error::NoCertificatesPresented => (
            "no certificate",
            "it presented no certificate; give it a certificate that a trusted authority has signed"
                .to_owned(),
        ),
        Error::AlertReceived(alert) => (
            "alert",
            format!("it does not accept this member's certificate ({alert:?}); {}", remedy_for_alert(*alert)),
        ),
        Error::InvalidMessage(_) => ("plaintext", "it does not use TLS; connect with TLS".to_owned()),
        Error::NoApplicationProtocol => {
            ("protocol", "it uses TLS for another protocol; give it the address of another port".to_owned())
        }
        _ => return None,
    })
}
