//! `kv`, `kv node` and `kv join`: start members, and run them until a signal arrives or a member
//! fails.

use std::collections::BTreeSet;

use program::Explanation;
use quorate::runtime::Role;
use quorate::transport::Peers;
use quorate::{Status, Tcp};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::cli::options::{NodeOptions, Options};
use crate::console;
use crate::credentials::LoadedCredentials;
use crate::member::http::Http;
use crate::member::ports::check_distinct;
use crate::member::waiting::Waiting;
use crate::member::{ClientAuthentication, MemberConfig, RunningMember};

/// Runs a cluster of three members in this process. The members communicate over TCP.
pub(crate) async fn run_three(options: Options) -> Result<(), Explanation> {
    console::print(format_args!("data in {}", options.data.display()));
    let first_ports = [
        ("--port", Some(options.port)),
        ("--client-port", options.client_port),
        ("--http-port", options.http_port),
    ];
    let ports = first_ports
        .into_iter()
        .filter_map(|(option, first)| Some((option, first?)));
    check_distinct(ports.flat_map(|(option, first)| {
        (first..=first + 2).map(move |port| (option, format!("127.0.0.1:{port}")))
    }))
    .await?;
    let mut listeners = Vec::new();
    for id in 1..=3_u64 {
        let listener = Tcp::listen("127.0.0.1:0")
            .await
            .map_err(|error| error.to_string())?;
        listeners.push((id, listener));
    }
    let peers: Peers = listeners
        .iter()
        .map(|(id, listener)| (*id, listener.local_addr()))
        .collect();
    let stop = watch::Sender::new(false);
    let mut running = Vec::new();
    for ((id, peer_listener), port) in listeners.into_iter().zip(options.port..) {
        let member = MemberConfig {
            id: id.into(),
            common: options.common.clone(),
            data: options.data.join(format!("node-{id}")),
            listen: format!("127.0.0.1:{port}"),
            tls_listen: None,
            http: http_of(id, options.http_port),
            client_listen: options
                .client_port
                .map(|first| format!("127.0.0.1:{}", first + (port - options.port))),
            peer_listener,
            peers: peers.clone(),
            members: peers.iter().map(|(id, _)| id).collect(),
            credentials: LoadedCredentials::default(),
            clients: ClientAuthentication::load(&options.common, &LoadedCredentials::default())
                .map_err(|message| format!("node {id}: {message}"))?,
            joins: false,
            waiting: Waiting::default(),
        };
        running.push(member.start(stop.clone()).await?);
        console::print(format_args!("node {id} serves on 127.0.0.1:{port}"));
    }
    if let Some(port) = options.http_port {
        console::print(format_args!(
            "status pages: http://localhost:{port} and the two ports after it"
        ));
    }
    let leader = running[0].node.wait_for_leader().await?;
    let has_leader = running[0].node.status().role != Role::Peer;
    let leader_text = if has_leader {
        format!("node {leader} leads")
    } else {
        "the engine has no leader".to_owned()
    };
    console::print(format_args!(
        "{leader_text}; try: redis-cli -p {} set greeting hello",
        options.port
    ));
    let mut termination = Termination::new()?;
    console::print(format_args!("Ctrl-C stops them"));
    run_until_stopped(running, stop, termination.requested()).await
}

/// Returns the status page options of member `id` in the 3-member process. The page links to the
/// pages of the other members.
fn http_of(id: u64, first_port: Option<u16>) -> Http {
    let Some(first) = first_port else {
        return Http::default();
    };
    let port = |id: u64| u64::from(first) + id - 1;
    let others = (1..=3).filter(|other| *other != id);
    Http {
        address: Some(format!("127.0.0.1:{}", port(id))),
        pages: others
            .map(|other| (other.into(), format!("http://localhost:{}/", port(other))))
            .collect(),
        ..Http::default()
    }
}

/// Runs a single member: an initial member or, if `joins` is set, a member that waits to be added.
pub(crate) async fn run_one(options: NodeOptions, joins: bool) -> Result<(), Explanation> {
    let credentials = options
        .credentials
        .load()
        .map_err(|error| of_node(options.id, error))?;
    let clients = ClientAuthentication::load(&options.common, &credentials)
        .map_err(|error| of_node(options.id, error))?;
    credentials.reloader.reload_on_sighup()?;
    check_distinct(listen_addresses(&options))
        .await
        .map_err(|error| of_node(options.id, error))?;
    let peer_listener = Tcp::listen(&options.peer_listen)
        .await
        .map_err(|error| error.to_string())?;
    let mut termination = Termination::new()?;
    let waiting = open_waiting(&options, &credentials, &clients).await?;
    let listen = peer_listener.local_addr();
    let discovered = tokio::select! {
        found = options.discovery.find(&options.common, listen, &options.data, &credentials, &waiting) => found?,
        () = termination.requested() => return Ok(()),
    };
    let (id, peers, members, joins) = if let Some((_, assignment)) = &discovered {
        (
            assignment.node,
            assignment.peers.clone().into(),
            assignment.members.clone(),
            assignment.joins,
        )
    } else {
        let peers = options
            .members(joins)
            .map_err(|error| of_node(options.id, error))?;
        let members = peers.iter().map(|(id, _)| id).collect();
        (options.id.unwrap_or_default().into(), peers, members, joins)
    };
    let stop = watch::Sender::new(false);
    let member = MemberConfig {
        id,
        common: options.common.clone(),
        data: options.data.clone(),
        listen: options.listen.clone(),
        tls_listen: options.tls_listen.clone(),
        client_listen: options.client_listen.clone(),
        http: Http {
            discovery: discovered.as_ref().map(|(discovery, _)| discovery.clone()),
            ..options.http.clone()
        },
        peer_listener,
        peers: peers.clone(),
        members,
        credentials,
        clients,
        joins,
        waiting,
    };
    // Reading a long log must not delay the exit. The log survives an exit at any point.
    let running = tokio::select! {
        biased;
        running = member.start(stop.clone()) => running?,
        () = termination.requested() => return Ok(()),
    };
    let node = running.node.clone();
    let status = running.node.status();
    match &discovered {
        Some((discovery, _)) => discovery.follow(&node).await,
        None if !joins => warn_if_peers_differ(&status, &peers),
        None => {}
    }
    console::print(format_args!(
        "node {id} of cluster {} serves on {} (engine {}, data in {})",
        options.common.cluster,
        options.listen,
        status.engine,
        options.data.display()
    ));
    let prepared = async {
        termination.requested().await;
        if let Some((discovery, _)) = &discovered {
            termination
                .unless_requested(discovery.prepare_stop(&node))
                .await;
        }
    };
    run_until_stopped(vec![running], stop, prepared).await
}

/// Puts the member's ID in front of `error`. With discovery, the ID may not be known yet.
fn of_node(id: Option<u64>, error: impl Into<Explanation>) -> Explanation {
    let error: Explanation = error.into();
    match id {
        Some(id) => error.with_context(format!("node {id}")),
        None => error,
    }
}

/// Opens the listeners that explain a wait for discovery. A member with a member list does not
/// wait.
async fn open_waiting(
    options: &NodeOptions,
    credentials: &LoadedCredentials,
    clients: &ClientAuthentication,
) -> Result<Waiting, Explanation> {
    if options.discovery.seeds.is_empty() {
        return Ok(Waiting::default());
    }
    Waiting::open(
        &options.common.cluster,
        &options.http,
        options.client_listen.as_deref(),
        credentials,
        clients,
    )
    .await
}

/// Returns each option that opens a TCP port, with its address.
fn listen_addresses(options: &NodeOptions) -> impl Iterator<Item = (&'static str, String)> {
    let addresses = [
        ("--listen", Some(&options.listen)),
        ("--peer-listen", Some(&options.peer_listen)),
        ("--tls-listen", options.tls_listen.as_ref()),
        ("--client-listen", options.client_listen.as_ref()),
        ("--http", options.http.address.as_ref()),
        ("--https", options.http.https.as_ref()),
    ];
    addresses
        .into_iter()
        .filter_map(|(option, address)| Some((option, address?.clone())))
}

/// The handlers of SIGINT (Ctrl-C) and SIGTERM.
struct Termination([Signal; 2]);

impl Termination {
    fn new() -> Result<Self, String> {
        let handler = |kind| {
            signal(kind).map_err(|error| format!("cannot install a signal handler: {error}"))
        };
        Ok(Self([
            handler(SignalKind::interrupt())?,
            handler(SignalKind::terminate())?,
        ]))
    }

    /// Waits for the next signal.
    async fn requested(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs `work` until it ends, or until the next signal.
    async fn unless_requested(&mut self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = work => {}
            () = self.requested() => {}
        }
    }
}

/// Warns if `--peer` differs from the membership in the log. `--peer` defines the membership only
/// when the cluster bootstraps.
fn warn_if_peers_differ(status: &Status, peers: &Peers) {
    let listed: BTreeSet<u64> = peers.iter().map(|(id, _)| id.0).collect();
    let logged: BTreeSet<u64> = status.membership.members().map(|id| id.0).collect();
    if listed != logged {
        console::warn(format_args!(
            "--peer names the members {listed:?}, but the log has {logged:?}; the log takes precedence, correct --peer"
        ));
    }
}

/// Waits for `terminated` or the failure of a member, and then stops all members.
async fn run_until_stopped(
    running: Vec<RunningMember>,
    stop: watch::Sender<bool>,
    terminated: impl Future<Output = ()>,
) -> Result<(), Explanation> {
    let mut stopping = stop.subscribe();
    tokio::select! {
        () = terminated => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
    stop.send_replace(true);
    running
        .into_iter()
        .map(RunningMember::join)
        .fold(Ok(()), Result::and)
}
