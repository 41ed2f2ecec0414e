//! `kv`, `kv serve`, `kv node` and `kv join`: start members, and run them until a signal arrives or
//! a member fails.

use std::collections::BTreeSet;

use quorate::Status;
use quorate::runtime::Role;
use quorate_program::{Explanation, systemd};
use quorate_service::internal::Members;
use quorate_service::{Configs, MemberOptions, MemberSetup, Peer, State};

use crate::cli::options::{NodeOptions, Options};
use crate::console;
use crate::member::RedisPorts;
use crate::state::store::Store;

const IDS: [u16; 3] = [1, 2, 3];

/// Returns the port of member `id` in the three-member process.
const fn port(first: u16, id: u16) -> u16 {
    first + (id - 1)
}

fn members() -> Members<Store> {
    Members::new(State::in_memory(Store::default)).on_own_threads()
}

/// Runs a cluster of three members in this process. The members communicate over TCP.
pub(crate) async fn run_three(options: Options) -> Result<(), Explanation> {
    members()
        .run(async |members| start_three(&options, members).await)
        .await
}

async fn start_three(options: &Options, members: &mut Members<Store>) -> Result<(), Explanation> {
    console::print(format_args!("data in {}", options.data.display()));
    let loaded =
        IDS.map(|id| load_local(options, id).map_err(|error| of_node(Some(id.into()), error)));
    let (ports, setups): (Vec<_>, _) = loaded.into_iter().collect::<Result<_, _>>()?;
    let bound = MemberSetup::bind_together(setups).await?;
    let mut nodes = Vec::new();
    for (id, (ports, member)) in IDS.into_iter().zip(ports.into_iter().zip(bound)) {
        nodes.push(ports.start(member, members).await?);
        let port = port(options.port, id);
        console::print(format_args!("node {id} serves on 127.0.0.1:{port}"));
    }
    if let Some(port) = options.http_port {
        console::print(format_args!(
            "status pages: http://localhost:{port} and the two ports after it"
        ));
    }
    let leader = nodes[0].wait_for_leader().await?;
    let has_leader = nodes[0].status().role != Role::Peer;
    let leader_text = if has_leader {
        format!("node {leader} leads")
    } else {
        "the engine has no leader".to_owned()
    };
    console::print(format_args!(
        "{leader_text}; try: redis-cli -p {} set greeting hello",
        options.port
    ));
    console::print(format_args!("Ctrl-C stops them"));
    Ok(())
}

/// Prepares member `id` of the three-member process. Its status page links to the other pages.
fn load_local(options: &Options, id: u16) -> Result<(RedisPorts, MemberSetup), Explanation> {
    let address = |first: u16| format!("127.0.0.1:{}", port(first, id));
    let data = options.data.join(format!("node-{id}"));
    let mut member = MemberOptions::new(id.into(), data, options.common.clone());
    member.client_listen = options.client_port.map(address);
    member.page.http = options.http_port.map(address);
    let link_pages = |configs: &mut Configs| {
        let link = |other: u16| {
            let url = format!("http://localhost:{}/", port(options.http_port?, other));
            (other != id).then(|| (u64::from(other).into(), url))
        };
        configs.status_page.pages = IDS.into_iter().filter_map(link).collect();
    };
    RedisPorts::load(
        address(options.port),
        None,
        member,
        &options.store,
        link_pages,
    )
}

/// Runs a single member.
pub(crate) async fn run_one(options: NodeOptions) -> Result<(), Explanation> {
    members()
        .run(async |members| Box::pin(start_one(options, members)).await)
        .await
}

async fn start_one(options: NodeOptions, members: &mut Members<Store>) -> Result<(), Explanation> {
    let NodeOptions {
        listen,
        tls_listen,
        member,
        store,
        settings,
    } = options;
    let of_node = |error| of_node(member.id, error);
    let configure = |configs: &mut Configs| settings.iter().for_each(|it| configs.read(it));
    let (ports, setup) =
        RedisPorts::load(listen, tls_listen, member.clone(), &store, configure).map_err(of_node)?;
    let listen = ports.address().to_owned();
    setup.credentials.reloader().reload_on_sighup()?;
    let cluster = &member.common.cluster;
    let bound = setup.bind().await.map_err(of_node)?;
    if member.uses_discovery() {
        let seeds = member.discovery.seeds.join(", ");
        console::print(format_args!("looks for cluster {cluster} at {seeds}"));
        // A standby machine may wait for ever.
        systemd::notify_ready();
    }
    let status = ports.start(bound, members).await?.status();
    if member.is_listed() && !member.join {
        warn_if_peers_differ(&status, &member.peers);
    }
    console::print(format_args!(
        "node {} of cluster {cluster} serves on {listen} (engine {}, data in {})",
        status.node,
        status.engine,
        member.data.display()
    ));
    Ok(())
}

/// Puts the member's ID in front of `error`. With discovery, the ID may not be known yet.
fn of_node(id: Option<u64>, error: Explanation) -> Explanation {
    match id {
        Some(id) => error.with_context(format!("node {id}")),
        None => error,
    }
}

/// Warns if `--peer` differs from the membership in the log. `--peer` defines the membership only
/// when the cluster bootstraps.
fn warn_if_peers_differ(status: &Status, peers: &[Peer]) {
    let listed: BTreeSet<u64> = peers.iter().map(|peer| peer.id).collect();
    let logged: BTreeSet<u64> = status.membership.members().map(|id| id.0).collect();
    if listed != logged {
        console::warn(format_args!(
            "--peer names the members {listed:?}, but the log has {logged:?}; the log takes precedence, correct --peer"
        ));
    }
}
