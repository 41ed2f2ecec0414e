//! Detects an authority that lets clients pass as members.

use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::tls::{is_or_has_signed, pem};

/// Returns whether an authority in the file `of_members` is also in the file `of_clients`, or has
/// issued an authority there. A member port that accepts every certificate of its authority is then
/// open to clients. An unreadable file has no authorities; its owner reports the fault.
pub fn members_authority_signs_clients(of_members: &Path, of_clients: &Path) -> bool {
    let of_clients = read(of_clients);
    let signs_clients =
        |own: &CertificateDer<'_>| of_clients.iter().any(|it| is_or_has_signed(own, it));
    read(of_members).iter().any(signs_clients)
}

fn read(file: &Path) -> Vec<CertificateDer<'static>> {
    let bytes = std::fs::read(file).unwrap_or_default();
    pem::certificates(&bytes, "the authority").unwrap_or_default()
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
