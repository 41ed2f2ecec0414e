//! Applies the rule of all ports to the peer ports: without a credential, they serve only this
//! machine.

use quorate::health::Condition;
use quorate::transport::Incoming;
use quorate_net::internal::{Exposure, Port, PortRule, members_authority_signs_clients};
use quorate_program::Explanation;

use crate::flags::{self, Settings};

/// Checks `listeners`, which belong to `Settings::peer_ports`. Returns the health problems of the
/// ports that `--insecure` opens.
pub(super) fn admit(
    settings: &Settings,
    listeners: &[Incoming],
) -> Result<Vec<Condition>, Explanation> {
    let describe = |(port, incoming)| {
        let remedy = missing_protection(settings, port);
        let exposure = Exposure::open_if(remedy.is_some());
        Port::of(
            "the peer port",
            incoming,
            exposure,
            remedy.unwrap_or_default(),
        )
        .in_program("quorate-etcd")
    };
    let ports: Vec<_> = settings
        .peer_ports
        .iter()
        .zip(listeners)
        .map(describe)
        .collect();
    let rule = PortRule::insecure_if(settings.server.insecure);
    rule.check(&ports)?;
    let mut conditions = Vec::new();
    for port in &ports {
        conditions.extend(rule.admit(port).map_err(Explanation::new)?);
    }
    Ok(conditions)
}

/// Returns the step that protects `port`, or `None` if only members can use the port.
fn missing_protection(settings: &Settings, port: &flags::Port) -> Option<&'static str> {
    const NO_CREDENTIAL: &str = "pass member.secret to --peer-secret-file, or use only https:// with --peer-trusted-ca-file";
    const SHARED_AUTHORITY: &str = "pass member.secret to --peer-secret-file, or set --peer-cert-allowed-cn or \
        --peer-cert-allowed-hostname, because the authority of --peer-trusted-ca-file also signs clients";
    if settings.peer_secret.is_some() && !settings.is_peer_secret_optional {
        return None;
    }
    let tls = settings.peer_tls.as_ref().map(|tls| &tls.config.port);
    // `--peer-auto-tls` has no authority.
    let Some(tls) = tls.filter(|tls| !port.accepts_plaintext && tls.authority.is_some()) else {
        return Some(NO_CREDENTIAL);
    };
    if !tls.allowed_common_names.is_empty() || !tls.allowed_hosts.is_empty() {
        return None;
    }
    let of_members = tls.authority.as_ref()?;
    let of_clients = settings.tls.as_ref()?.config.authority.as_ref()?;
    members_authority_signs_clients(of_members, of_clients).then_some(SHARED_AUTHORITY)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_tests::authority::Authority;

    use super::*;
    use crate::flags::Action;

    #[test]
    fn peer_port_is_protected_only_if_it_tells_members_from_others() {
        let directory = tempfile::tempdir().unwrap();
        let [members, clients] = ["members", "clients"].map(|name| {
            let path = directory.path().join(name);
            fs::write(&path, Authority::named(name).pem()).unwrap();
            path.display().to_string()
        });
        let files =
            format!("--peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file={members}");
        let tls = format!("--listen-peer-urls=https://a:2 {files}");
        let both = format!(
            "{tls} --listen-client-urls=https://a:1 --cert-file=c --key-file=k --trusted-ca-file"
        );
        for (flags, is_protected) in [
            ("--name=a".to_owned(), false),
            ("--peer-secret-file=s".to_owned(), true),
            (
                "--peer-secret-file=s --peer-secret-optional".to_owned(),
                false,
            ),
            (
                "--listen-peer-urls=https://a:2 --peer-auto-tls".to_owned(),
                false,
            ),
            (
                format!("--listen-peer-urls=https://a:2,http://a:2 {files}"),
                false,
            ),
            (tls.clone(), true),
            (format!("{both}={clients}"), true),
            (format!("{both}={members}"), false),
            (
                format!("{both}={members} --peer-cert-allowed-cn=member"),
                true,
            ),
        ] {
            let words = flags.split(' ').map(str::to_owned);
            let Ok(Action::Member(read)) = Action::read(words, std::iter::empty()) else {
                panic!("{flags}")
            };
            let settings = Settings::from_flags(&read).unwrap();
            let remedy = missing_protection(&settings, &settings.peer_ports[0]);
            assert_eq!(remedy.is_none(), is_protected, "{flags}");
        }
    }
}
