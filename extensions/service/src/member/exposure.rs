//! Applies the rule of all ports to a member, before the member touches its data directory: without
//! a credential, a port serves only its own machine.
//!
//! The listeners of the library apply the rule again when they open, and report their own ports.

use std::net::{IpAddr, SocketAddr};

use quorate::client::Permission;
use quorate::health::{Condition, ProblemKind};
use quorate::internal::program_name;
use quorate_net::internal::{Exposure, Port, is_loopback};
use quorate_program::{Explanation, address};
use tokio::net::lookup_host;

use crate::member::exposure_options::ExposureOptions;
use crate::member::setup::MemberSetup;

/// The step that protects the member port and gossip.
const MEMBERS_REMEDY: &str = "pass member.secret to --secret-file";
/// The step that protects the client port and the gateway.
pub(crate) const CLIENTS_REMEDY: &str = "pass client.secret to --client-secret-file";

/// A port that a flag opens, before its address is resolved.
#[derive(Clone, Debug)]
pub(crate) struct PlannedPort {
    /// The flag with the address.
    pub(crate) flag: &'static str,
    /// The address, which may be a port alone.
    pub(crate) address: String,
    /// What the port would give away to other machines.
    pub(crate) exposure: Exposure,
    /// The step that protects the port.
    pub(crate) remedy: &'static str,
    /// Whether the listener applies the rule too, and so logs and reports an exception.
    pub(crate) reports_itself: bool,
}

impl PlannedPort {
    /// Adds the port to `setup`, and returns the address to listen on.
    pub(crate) fn add_to(mut self, setup: &mut MemberSetup) -> String {
        self.address = setup.complete(self.flag, &self.address, self.exposure);
        let address = self.address.clone();
        setup.own_ports.push((self.flag, address.clone()));
        setup.planned_ports.push(self);
        address
    }

    async fn resolve(&self) -> Port {
        // A name that does not resolve now may resolve to any address later.
        let found = lookup_host(&self.address).await;
        Port {
            name: self.flag.to_owned(),
            address: self.address.clone(),
            is_local: found.is_ok_and(|mut found| found.all(is_loopback)),
            exposure: self.exposure,
            remedy: self.remedy.to_owned(),
            program: program_name(),
        }
    }
}

impl MemberSetup {
    /// Declares a port of the program that has no authentication, and returns the address to listen
    /// on. The member starts only if that is a loopback address, or with `--insecure`.
    ///
    /// `address` is the value of `flag`, and may be a port alone. `remedy` tells the operator how
    /// other machines get the same service with a credential.
    pub fn add_open_port(
        &mut self,
        flag: &'static str,
        address: &str,
        remedy: &'static str,
    ) -> String {
        let port = PlannedPort {
            flag,
            address: address.to_owned(),
            exposure: Exposure::open_if(true),
            remedy,
            reports_itself: false,
        };
        port.add_to(self)
    }

    /// Adds the host to a port alone. A port that must not serve other machines gets loopback only
    /// if the whole cluster is on this machine. Other machines would otherwise lose the port unnoticed, so the start must fail.
    fn complete(&self, flag: &str, given: &str, exposure: Exposure) -> String {
        let options = &self.options;
        let peers = options.peers.iter().map(|peer| &peer.address);
        let mut members = peers
            .chain(&options.discovery.seeds)
            .chain(&options.discovery.peer_advertise);
        let serves_others =
            options.exposure.rule().permits(exposure) || !members.all(|it| names_loopback(it));
        let completed = address::complete(given, serves_others);
        if !serves_others && completed != given {
            let fault = if exposure.is_open {
                "has no credential"
            } else {
                "takes passwords without TLS"
            };
            tracing::info!("{flag} {fault}, so it listens only on {completed}");
        }
        completed
    }

    /// Adds the host to `--peer-listen` and `--client-listen`, if they are a port alone.
    pub(super) fn complete_addresses(&mut self) {
        if let Some(given) = &self.options.peer_listen {
            let is_open = self.is_member_port_open() || self.is_gossip_open();
            self.options.peer_listen =
                Some(self.complete("--peer-listen", given, Exposure::open_if(is_open)));
        }
        if let Some(given) = &self.options.client_listen {
            let is_open = self.access.is_open_to(Permission::Read);
            self.options.client_listen =
                Some(self.complete("--client-listen", given, Exposure::open_if(is_open)));
        }
    }

    /// Passes the exceptions of the flags to the library's listeners.
    pub(super) fn apply_exceptions(&mut self) {
        let ExposureOptions {
            insecure,
            plaintext_passwords,
        } = self.options.exposure;
        let access = self.access.clone().insecure(insecure);
        self.access = access.plaintext_passwords(plaintext_passwords);
        self.configs.discovery.insecure = insecure;
        self.configs.status_page.insecure = insecure;
        self.configs.status_page.plaintext_passwords = plaintext_passwords;
    }

    /// Checks all ports of a member whose member port is bound to `peer_address`. Returns the health
    /// problems of the open ports that no listener reports.
    pub(super) async fn check_exposure(
        &self,
        peer_address: SocketAddr,
    ) -> Result<Vec<Condition>, Explanation> {
        // Each port, and whether its listener reports it.
        let mut ports = Vec::new();
        let (name, is_reported) = if self.credentials.are_required() {
            // The transport does not know the authorities of clients.
            ("the member port, whose --tls-ca also signs clients,", false)
        } else {
            ("the member port", true)
        };
        let exposure = Exposure::open_if(self.is_member_port_open());
        ports.push((
            Port::at(name, peer_address, exposure, MEMBERS_REMEDY),
            is_reported,
        ));
        let exposure = Exposure::open_if(self.is_gossip_open());
        ports.push((
            Port::at("gossip", peer_address, exposure, MEMBERS_REMEDY),
            true,
        ));
        for planned in self.library_ports().iter().chain(&self.planned_ports) {
            ports.push((planned.resolve().await, planned.reports_itself));
        }
        let rule = self.options.exposure.rule();
        rule.check(ports.iter().map(|(port, _)| port))?;
        let mut conditions = Vec::new();
        for (port, _) in ports.iter().filter(|(_, is_reported)| !is_reported) {
            conditions.extend(rule.admit(port).map_err(Explanation::new)?);
        }
        // Also on loopback, where a proxy may pass on the requests of other machines.
        if self.options.common.client_secrets.client_secret_optional {
            let cause = "clients need no secret to read and write";
            let remedy = "once all clients have their secrets, restart one member at a time without --client-secret-optional";
            conditions.push(
                Condition::warning(ProblemKind::SecretOptional, cause, remedy).subject("clients"),
            );
        }
        Ok(conditions)
    }

    /// Returns the client port and the status page without TLS.
    fn library_ports(&self) -> Vec<PlannedPort> {
        let clients = Exposure::open_if(self.access.is_open_to(Permission::Read));
        // Without a password, the page serves only probes and metrics to other machines.
        let page = Exposure {
            is_open: false,
            has_plaintext_passwords: self.configs.status_page.password.is_some(),
        };
        let ports = [
            ("--client-listen", &self.options.client_listen, clients),
            ("--http", &self.options.page.http, page),
        ];
        let plan = |(flag, address, exposure): (_, &Option<String>, _)| {
            Some(PlannedPort {
                flag,
                address: address.clone()?,
                exposure,
                remedy: CLIENTS_REMEDY,
                reports_itself: true,
            })
        };
        ports.into_iter().filter_map(plan).collect()
    }

    fn is_member_port_open(&self) -> bool {
        !self.credentials.are_required()
            || (!self.credentials.requires_secret() && self.clients_pass_as_members())
    }

    /// Certificates do not protect gossip.
    const fn is_gossip_open(&self) -> bool {
        self.options.uses_discovery() && !self.credentials.requires_secret()
    }

    /// Returns whether the members' TLS accepts the certificate of a client.
    #[cfg_attr(
        not(feature = "tls"),
        allow(clippy::unused_self, reason = "with TLS there is more to do")
    )]
    fn clients_pass_as_members(&self) -> bool {
        #[cfg(feature = "tls")]
        if let flags = &self.options.credentials
            && let Some(of_members) = &flags.tls_ca
            && flags.tls_verify_hosts
        {
            return flags.client_authorities.iter().any(|(_, of_clients)| {
                quorate_net::internal::members_authority_signs_clients(of_members, of_clients)
            });
        }
        false
    }
}

/// Returns whether the text of `address` stands for this machine.
fn names_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}
