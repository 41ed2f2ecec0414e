//! Detects an authority that lets clients pass as members.

use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Returns whether an authority in the file `of_members` is also in the file `of_clients`, or has
/// issued an authority there. A member port that accepts every certificate of its authority is then
/// open to clients. An unreadable file has no authorities; its owner reports the fault.
pub fn members_authority_signs_clients(of_members: &Path, of_clients: &Path) -> bool {
    let of_members = read(of_members);
    let of_clients = read(of_clients);
    parse(&of_members).any(|members| {
        parse(&of_clients).any(|clients| {
            let is_root = clients.issuer() == clients.subject();
            clients.public_key() == members.public_key()
                || (!is_root && clients.issuer() == members.subject())
        })
    })
}

fn read(file: &Path) -> Vec<CertificateDer<'static>> {
    let bytes = std::fs::read(file).unwrap_or_default();
    crate::tls::pem::certificates(&bytes, "the authority").unwrap_or_default()
}

fn parse<'a>(all: &'a [CertificateDer<'_>]) -> impl Iterator<Item = X509Certificate<'a>> {
    all.iter()
        .filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_test_base::authority::Authority;

    use super::*;

    #[test]
    fn authority_is_shared_by_key_or_as_issuer_but_not_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let [of_members, of_clients] = ["members", "clients"].map(|it| directory.path().join(it));
        let members = Authority::named("ca");
        let namesake = Authority::named("ca");
        let [issued, _] = members.issue(&["intermediate"]);
        fs::write(&of_members, members.pem()).unwrap();
        for (pem, is_shared) in [
            (members.pem(), true),
            ([namesake.pem(), members.pem()].concat(), true),
            (issued, true),
            (namesake.pem(), false),
        ] {
            fs::write(&of_clients, pem).unwrap();
            assert_eq!(
                members_authority_signs_clients(&of_members, &of_clients),
                is_shared
            );
        }
    }
}
