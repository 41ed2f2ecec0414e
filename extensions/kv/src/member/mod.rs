//! [`RedisServer`]: adds the server for Redis clients to a member.

pub(crate) mod options;

use std::collections::BTreeSet;
use std::future::pending;

use quorate::Status;
use quorate::client::Permission;
use quorate_program::shell_word;
use quorate_service::internal::ListenerTls;
use quorate_service::{Context, MemberSetup, ServerPorts, ServiceError};
use quorate_status_page::PagePassword;
use tokio::net::TcpListener;

use crate::format::resolve_cluster_name;
use crate::member::options::{FIRST_PORT, Listen, StoreOptions};
use crate::protocol::limits::Limits;
use crate::server::passwords::Passwords;
use crate::server::serve;
use crate::state::store::Store;

/// The IDs and the default client ports of the three local nodes. The first port is the default
/// endpoint of the operator's commands, and the Redis ports follow it.
const LOCAL_CLIENT_PORTS: [(u64, u16); 3] = [(1, 6400), (2, 6404), (3, 6405)];

/// The settings of a member's server for Redis clients.
pub(crate) struct RedisServer {
    limits: Limits,
    /// The warnings about limits that were lowered.
    warnings: Vec<String>,
    passwords: Passwords,
    tls: Option<ListenerTls>,
    has_archive: bool,
    /// The members in `--peer`, if this member is one of the initial members.
    listed: Option<BTreeSet<u64>>,
}

/// Reads the passwords, and completes `setup`. An error names the file and the fault.
pub(crate) fn prepare(
    options: StoreOptions,
    setup: &mut MemberSetup,
) -> Result<(ServerPorts, RedisServer), ServiceError> {
    #[cfg(feature = "paxos")]
    if options.lease_drift_ppm.is_some()
        && setup.options.common.engine == Some(quorate_service::Engine::Paxos)
    {
        return Err(Box::new(quorate::StartError::Options {
            field: "lease_drift_ppm",
            problem: "is for engines with a leader, which may hold a lease; leave it out".into(),
        }));
    }
    resolve_cluster_name(&mut setup.options.common.cluster, &setup.options.data);
    let passwords = options.passwords.load();
    let passwords = passwords.map_err(quorate_service::Explanation::from)?;
    passwords.add_to(setup.credentials.reloader());
    if passwords.are_required() {
        // The page also takes the passwords of Redis clients.
        let page = &mut setup.configs.status_page.password;
        let (own, of_clients) = (page.take(), passwords.clone());
        *page = Some(PagePassword::verified_by(move |given| {
            of_clients.is_known(given) || own.as_ref().is_some_and(|own| own.matches(given))
        }));
    }
    let (flag, address) = match options.listen {
        Listen::Address(address) => ("--listen", address),
        Listen::Local(port) => {
            prepare_local_client_port(setup, port, &passwords);
            ("--port", format!("127.0.0.1:{port}"))
        }
    };
    let mut ports = ServerPorts::new(flag, address, "pass client.secret to --requirepass-file");
    ports.tls = options.tls_listen.map(|address| ("--tls-listen", address));
    ports.has_password = passwords.are_required();
    ports.example = Some(|address| format!("{} set greeting hello", redis_cli(address)));
    if !has_port_for_operators(setup) {
        ports.admin_command = Some(|address| format!("{} --user admin ADMIN", redis_cli(address)));
    }
    let (limits, warnings) = options.limits.effective();
    let member = &setup.options;
    let is_initial = member.is_listed() && !member.join;
    let server = RedisServer {
        limits,
        warnings,
        passwords,
        tls: setup.credentials.client_tls().cloned(),
        has_archive: member.archive.is_some(),
        listed: is_initial.then(|| member.peers.iter().map(|peer| peer.id).collect()),
    };
    Ok((ports, server))
}

/// Opens the default client port of a local node. It needs no credential, so it stays closed if
/// Redis clients need a password. With another `first_port`, a second cluster may be using it.
fn prepare_local_client_port(setup: &mut MemberSetup, first_port: u16, passwords: &Passwords) {
    let member = &mut setup.options;
    if !passwords.are_required() && first_port == FIRST_PORT && member.client_listen.is_none() {
        let own = LOCAL_CLIENT_PORTS.iter().find(|it| Some(it.0) == member.id);
        member.client_listen = own.map(|(_, port)| format!("127.0.0.1:{port}"));
    }
}

/// Returns whether the member has a client port on which somebody may change the cluster.
fn has_port_for_operators(setup: &MemberSetup) -> bool {
    let member = &setup.options;
    let mut authorities = member.credentials.client_authorities.iter();
    let has_operators = setup.access.is_open_to(Permission::Administer)
        || member
            .common
            .client_secrets
            .client_admin_secret_file
            .is_some()
        || authorities.any(|(permission, _)| *permission == Permission::Administer);
    member.client_listen.is_some() && has_operators
}

/// Returns the command that connects `redis-cli` to `address`.
fn redis_cli(address: &str) -> String {
    match address.rsplit_once(':').unwrap_or_default() {
        ("127.0.0.1", port) => format!("redis-cli -p {port}"),
        (host, port) => {
            let host = shell_word(host.trim_matches(['[', ']']));
            format!("redis-cli -h {host} -p {port}")
        }
    }
}

impl RedisServer {
    /// Serves clients until the member stops.
    pub(crate) async fn run(
        self,
        Context { node, stopping, .. }: Context<Store, StoreOptions>,
        plain: TcpListener,
        encrypted: Option<TcpListener>,
    ) -> Result<(), ServiceError> {
        for message in &self.warnings {
            tracing::warn!("node {}: {message}", node.id());
        }
        if let Some(listed) = &self.listed {
            warn_if_peers_differ(&node.status(), listed);
        }
        let encrypted = encrypted.zip(self.tls);
        let stop = stopping.wait();
        let connections = serve(plain, encrypted, node, self.limits, self.passwords, stop).await?;
        // Clients get the replies to their requests in flight while the node stops. But a write that
        // is acknowledged from now on might not reach an archive.
        if !self.has_archive {
            tokio::spawn(async move {
                let _connections = connections;
                pending::<()>().await;
            });
        }
        Ok(())
    }
}

/// Warns if `--peer` differs from the membership in the log. `--peer` defines the membership only
/// when the cluster bootstraps.
fn warn_if_peers_differ(status: &Status, listed: &BTreeSet<u64>) {
    let logged: BTreeSet<u64> = status.membership.members().map(|id| id.0).collect();
    // A node that rejoins has no members yet.
    if !logged.is_empty() && *listed != logged {
        tracing::warn!(
            "--peer names the members {listed:?}, but the log has {logged:?}; the log takes precedence, correct --peer"
        );
    }
}
