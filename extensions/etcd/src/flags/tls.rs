//! The TLS settings of the ports for clients and for members.

use std::path::{Path, PathBuf};

use quorate_etcd::{PeerTlsConfig, TlsConfig};
use quorate_program::Explanation;

use super::Flags;
use super::ports::Port;
use super::url::{host, is_encrypted};

/// The files in which systems keep the public authorities.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];
/// Maximum lifetime of a generated certificate. X.509 has no year after 9999.
const YEARS_MAX: u16 = 1000;

/// The TLS settings of the client ports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientTlsSettings {
    pub config: TlsConfig,
    /// Whether the common name of a client certificate identifies a user.
    pub names_users: bool,
    pub self_signed: Option<SelfSigned>,
}

/// The TLS settings of the connections between members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerTlsSettings {
    pub config: PeerTlsConfig,
    pub encryption: PeerEncryption,
    pub self_signed: Option<SelfSigned>,
}

/// When a member that has certificates dials with TLS. The schemes of its peer URLs decide.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerEncryption {
    /// If the dialled member requires TLS. This member listens only on `http://`, but accepts TLS
    /// there too, because a member that requires TLS never dials without.
    OnDemand,
    /// If the dialled member has TLS. This member listens on both schemes, and advertises
    /// `http://`.
    Preferred,
    /// Always.
    Required,
}

impl PeerEncryption {
    /// Returns the encryption of a member with these settings.
    pub fn of(settings: Option<&PeerTlsSettings>) -> Self {
        settings.map_or(Self::OnDemand, |tls| tls.encryption)
    }
}

/// The content of a certificate that the member generates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SelfSigned {
    pub hosts: Vec<String>,
    pub years: u16,
}

/// The flags of either the client ports or the peer ports.
pub(super) struct TlsFlags<'a> {
    pub(super) flags: &'a Flags,
    /// The data directory, which holds generated certificates.
    pub(super) data: &'a Path,
    pub(super) ports: &'a [Port],
    pub(super) advertised_urls: &'a [String],
    pub(super) warnings: &'a mut Vec<String>,
}

impl TlsFlags<'_> {
    /// Returns the settings of the client ports, or `None` if none has TLS.
    pub(super) fn client_tls(mut self) -> Result<Option<ClientTlsSettings>, Explanation> {
        if !self.has_tls_port("", "client") {
            return Ok(None);
        }
        let (mut config, self_signed) = self.certificates("", "client")?;
        config.allowed_common_names = self.names("client-cert-allowed-cn", &config)?;
        config.allowed_hosts = self.names("client-cert-allowed-hostname", &config)?;
        self.restrict_versions(&mut config)?;
        let names_users = config.authority.is_some() && self.flags.is_on("client-cert-auth");
        Ok(Some(ClientTlsSettings {
            config,
            names_users,
            self_signed,
        }))
    }

    /// Returns the settings of the peer ports, or `None` if the member has no certificates.
    pub(super) fn peer_tls(mut self) -> Result<Option<PeerTlsSettings>, String> {
        if !self.has_tls_port("peer-", "peer") {
            // Without an https:// URL the member needs no certificates, so it starts without them.
            return Ok(self.peer_settings(PeerEncryption::OnDemand).ok());
        }
        let dials_plaintext = self.ports.iter().any(|port| port.accepts_plaintext)
            && self.advertised_urls.iter().any(|url| !is_encrypted(url));
        let encryption = if dials_plaintext {
            PeerEncryption::Preferred
        } else {
            PeerEncryption::Required
        };
        self.peer_settings(encryption).map(Some)
    }

    fn peer_settings(&mut self, encryption: PeerEncryption) -> Result<PeerTlsSettings, String> {
        let (mut port, self_signed) = self.certificates("peer-", "peer")?;
        port.allowed_common_names = self.names("peer-cert-allowed-cn", &port)?;
        port.allowed_hosts = self.names("peer-cert-allowed-hostname", &port)?;
        let mut config = PeerTlsConfig::new(port);
        config.client_identity = match (
            self.file("peer-client-cert-file"),
            self.file("peer-client-key-file"),
        ) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => {
                return Err(
                    "give both --peer-client-cert-file and --peer-client-key-file, or neither"
                        .to_owned(),
                );
            }
        };
        if config.dialled_authority.is_none() && self_signed.is_none() {
            // As in etcd, the system's authorities apply. Without any, only the member's own
            // certificate is trusted.
            let files = std::env::var_os("SSL_CERT_FILE")
                .map(PathBuf::from)
                .into_iter();
            let system = files
                .chain(SYSTEM_AUTHORITIES.map(PathBuf::from))
                .find(|file| file.exists());
            config.dialled_authority = system.or_else(|| Some(config.port.certificate.clone()));
        }
        Ok(PeerTlsSettings {
            config,
            encryption,
            self_signed,
        })
    }

    /// Returns whether a port has an `https://` URL. Otherwise warns if the flags with `prefix` ask
    /// for TLS.
    fn has_tls_port(&mut self, prefix: &str, side: &str) -> bool {
        if self.ports.iter().any(|port| port.accepts_tls) {
            return true;
        }
        let has_file = ["cert-file", "key-file"]
            .iter()
            .any(|flag| self.file(&format!("{prefix}{flag}")).is_some());
        let has_switch = ["auto-tls", "client-cert-auth"]
            .iter()
            .any(|flag| self.flags.is_on(&format!("{prefix}{flag}")));
        if has_file || has_switch {
            self.warnings.push(format!(
                "{side} connections are neither encrypted nor authenticated by certificates; write https:// in --listen-{side}-urls"
            ));
        }
        false
    }

    /// Returns the files that the flags with `prefix` name. `side` is `client` or `peer`.
    fn certificates(
        &mut self,
        prefix: &str,
        side: &str,
    ) -> Result<(TlsConfig, Option<SelfSigned>), String> {
        let [certificate, key, authority] = ["cert-file", "key-file", "trusted-ca-file"]
            .map(|flag| self.file(&format!("{prefix}{flag}")));
        let is_on = |flag| self.flags.is_on(&format!("{prefix}{flag}"));
        let is_automatic = is_on("auto-tls");
        let needs_certificate = is_on("client-cert-auth");
        match (certificate, key) {
            (Some(certificate), Some(key)) => {
                if authority.is_none() && needs_certificate {
                    return Err(format!(
                        "--{prefix}client-cert-auth needs --{prefix}trusted-ca-file, which signs the {side}s' certificates"
                    ));
                }
                let mut config = TlsConfig::new(certificate, key);
                config.authority = authority;
                Ok((config, None))
            }
            (None, None) if is_automatic => {
                if authority.is_some() || needs_certificate {
                    self.warnings.push(format!(
                        "with --{prefix}auto-tls, {side}s need no certificate, as in etcd; to require one, give --{prefix}cert-file and --{prefix}key-file"
                    ));
                }
                let directory = self.data.join("fixtures").join(side);
                Ok((
                    TlsConfig::new(directory.join("cert.pem"), directory.join("key.pem")),
                    Some(self.self_signed()?),
                ))
            }
            _ => Err(format!(
                "an https:// URL needs --{prefix}cert-file and --{prefix}key-file, or --{prefix}auto-tls"
            )),
        }
    }

    fn self_signed(&self) -> Result<SelfSigned, String> {
        let years = self.flags.value("self-signed-cert-validity");
        let parsed = years
            .parse::<u16>()
            .ok()
            .filter(|years| *years <= YEARS_MAX);
        let years = parsed.ok_or_else(|| {
            format!(
                "--self-signed-cert-validity={years}: write a number of years, up to {YEARS_MAX}"
            )
        })?;
        let addresses = self
            .ports
            .iter()
            .map(|port| &port.address)
            .chain(self.advertised_urls);
        let mut hosts: Vec<_> = addresses
            .map(|address| host(address))
            .chain(["localhost", "127.0.0.1", "::1"])
            .map(str::to_owned)
            .collect();
        // A port has the host `::` even if its URL has `0.0.0.0`, which local clients may dial.
        if hosts.iter().any(|host| host == "::") {
            hosts.push("0.0.0.0".to_owned());
        }
        hosts.sort_unstable();
        hosts.dedup();
        Ok(SelfSigned {
            hosts,
            years: years.max(1),
        })
    }

    fn file(&self, flag: &str) -> Option<PathBuf> {
        self.flags.given(flag).map(PathBuf::from)
    }

    /// Returns the allowed names in `flag`. A common name may contain spaces.
    fn names(&self, flag: &str, config: &TlsConfig) -> Result<Vec<String>, String> {
        let names = self
            .flags
            .value(flag)
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty());
        let names: Vec<_> = names.map(str::to_owned).collect();
        if config.authority.is_none() && !names.is_empty() {
            let prefix = if flag.starts_with("peer-") {
                "peer-"
            } else {
                ""
            };
            return Err(format!(
                "--{flag} needs --{prefix}cert-file, --{prefix}key-file and --{prefix}trusted-ca-file"
            ));
        }
        Ok(names)
    }

    fn restrict_versions(&mut self, config: &mut TlsConfig) -> Result<(), Explanation> {
        config.allows_tls12 = self.is_tls12("tls-min-version");
        config.allows_tls13 = !self.is_tls12("tls-max-version");
        config.cipher_suites = quorate_program::list::split(self.flags.value("cipher-suites"));
        if !config.allows_tls12 && !config.allows_tls13 {
            return Err(
                Explanation::new("--tls-min-version is above --tls-max-version")
                    .with_remedy("leave out either"),
            );
        }
        if config.allows_tls12 && !config.offers_tls12() {
            let problem = Explanation::new("--cipher-suites leaves TLS 1.2 no suite").with_remedy(
                "add TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            );
            if !config.allows_tls13 {
                return Err(problem);
            }
            self.warnings.push(problem.to_string());
        }
        Ok(())
    }

    /// Returns true if `flag` names TLS 1.2. An invalid value selects the stricter TLS 1.3, with a
    /// warning.
    fn is_tls12(&mut self, flag: &str) -> bool {
        let value = self.flags.value(flag);
        let version = value.to_ascii_uppercase();
        if !matches!(&*version, "TLS1.2" | "TLS1.3") {
            self.warnings.push(format!(
                "--{flag}={value} is taken as TLS1.3; write TLS1.2 or TLS1.3"
            ));
        }
        version == "TLS1.2"
    }
}
