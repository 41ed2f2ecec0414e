//! `kv`, `kv node` and `kv join`: start members, and run them until a signal arrives or a member fails.

use std::collections::BTreeSet;

use quorate::runtime::Role;
use quorate::transport::Peers;
use quorate::{Status, Tcp};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::cli::options::{NodeOptions, Options};
use crate::console;
use crate::credentials::LoadedCredentials;
use crate::member::http::Http;
use crate::member::{Member, Running};

/// Runs a cluster of 3 members in this process. The members communicate over TCP.
pub(crate) async fn run_three(options: Options) -> Result<(), String> {
    console::print(format_args!("data in {}", options.data.display()));
    let mut listeners = Vec::new();
    for id in 1..=3_u64 {
        let listener = Tcp::listen("127.0.0.1:0").await.map_err(|error| error.to_string())?;
        listeners.push((id, listener));
    }
    let peers: Peers = listeners.iter().map(|(id, listener)| (*id, listener.local_addr())).collect();
    let stop = watch::Sender::new(false);
    let mut running = Vec::new();
    for ((id, peer_listener), port) in listeners.into_iter().zip(options.port..) {
        let member = Member {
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
            joins: false,
        };
        running.push(member.start(stop.clone()).await?);
        console::print(format_args!("node {id} serves on 127.0.0.1:{port}"));
    }
    if let Some(port) = options.http_port {
        console::print(format_args!("status pages: http://localhost:{port} and the two ports after it"));
    }
    let leader = running[0].node.wait_for_leader().await.map_err(|error| error.to_string())?;
    let has_leader = running[0].node.status().role != Role::Peer;
    let leader_text =
        if has_leader { format!("node {leader} leads") } else { "the engine has no leader".to_owned() };
    console::print(format_args!("{leader_text}; try: redis-cli -p {} set greeting hello", options.port));
    console::print(format_args!("Ctrl-C stops them"));
    run_until_stopped(running, stop).await
}

/// Returns the status page options of member `id` in the 3-member process. The page links to the pages of the other members.
fn http_of(id: u64, first_port: Option<u16>) -> Http {
    let Some(first) = first_port else { return Http::default() };
    let port = |id: u64| u64::from(first) + id - 1;
    let others = (1..=3).filter(|other| *other != id);
    Http {
        address: Some(format!("127.0.0.1:{}", port(id))),
        pages: others.map(|other| (other.into(), format!("http://localhost:{}/", port(other)))).collect(),
        ..Http::default()
    }
}

/// Runs a single member: an initial member or, if `joins` is set, a member that waits to be added.
pub(crate) async fn run_one(options: NodeOptions, joins: bool) -> Result<(), String> {
    let with_node_id =
        |message: String| options.id.map_or(message.clone(), |id| format!("node {id}: {message}"));
    let credentials = options.credentials.load().map_err(with_node_id)?;
    credentials.reloader.reload_on_sighup()?;
    let peer_listener = Tcp::listen(&options.peer_listen).await.map_err(|error| error.to_string())?;
    let (cluster, listen) = (&options.common.cluster, peer_listener.local_addr());
    let discovered = options.discovery.find(cluster, listen, &options.data, &credentials).await?;
    let (id, peers, members, joins) = if let Some((_, assignment)) = &discovered {
        (assignment.node, assignment.peers.clone().into(), assignment.members.clone(), assignment.joins)
    } else {
        let peers = options.members(joins).map_err(with_node_id)?;
        let members = peers.iter().map(|(id, _)| id).collect();
        (options.id.unwrap_or_default().into(), peers, members, joins)
    };
    let stop = watch::Sender::new(false);
    let member = Member {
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
        credentials: credentials.clone(),
        joins,
    };
    let running = member.start(stop.clone()).await?;
    let status = running.node.status();
    match &discovered {
        Some((discovery, _)) => discovery.follow(&running.node).await,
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
    run_until_stopped(vec![running], stop).await
}

/// Warns if `--peer` differs from the membership in the log. `--peer` defines the membership only when the cluster bootstraps.
fn warn_if_peers_differ(status: &Status, peers: &Peers) {
    let listed: BTreeSet<u64> = peers.iter().map(|(id, _)| id.0).collect();
    let logged: BTreeSet<u64> = status.membership.members().map(|id| id.0).collect();
    if listed != logged {
        console::warn(format_args!(
            "--peer names the members {listed:?}, but the log has {logged:?}; the log takes precedence, correct --peer"
        ));
    }
}

/// Waits for Ctrl-C, SIGTERM or the failure of a member, and then stops all members.
async fn run_until_stopped(running: Vec<Running>, stop: watch::Sender<bool>) -> Result<(), String> {
    let mut stopping = stop.subscribe();
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| format!("cannot install a signal handler: {error}"))?;
    tokio::select! {
        requested = ctrl_c() => requested.map_err(|error| format!("cannot install a signal handler: {error}"))?,
        _ = terminate.recv() => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
    stop.send_replace(true);
    running.into_iter().map(Running::join).fold(Ok(()), Result::and)
}
