//! A served, durable, replicated key-value store. It speaks the Redis protocol, so redis-cli, redis-benchmark and every
//! Redis client library are its clients.
//!
//! ```text
//! cargo run --release --example kv             three nodes on this machine
//! redis-cli -p 6401 set greeting hello         any node takes any command
//! redis-cli -p 6403 get greeting               and a GET sees every SET that was answered
//! ```
//!
//! `kv node` runs one member of a cluster, for several machines; `kv join` one that is added to it, and `kv admin` (or
//! `redis-cli ADMIN`) changes the members; `kv --help` has the options, and docs/membership.md the steps. If a majority
//! of the disks is lost for good, docs/recovery.md describes `kv unsafely-recover`; `kv restore` begins a new cluster with a backup.
//!
//! # Exactly once
//!
//! A Redis client that gets no answer does not know whether its INCR happened. `kv client` does: it numbers its commands
//! within a session that the members replicate, and asks one member after the other until one answers.
//!
//! ```text
//! kv --client-port 7401
//! kv client --servers 1=127.0.0.1:7401,2=127.0.0.1:7402,3=127.0.0.1:7403 INCR visits
//! kv client --servers ... < commands           one command a line, all in one session
//! ```
//!
//! # How it is made
//!
//! The replicated part is [`store`]: a state machine without network or disk. [`command`] has its commands. Everything
//! else connects clients to it:
//!
//! ```text
//! socket ─► parser ─► request (grammar) ─► pipeline ─► Node ─► log ─► Store
//!        ◄─ reply ◄─────────────────────── in order  ◄─────── answer ◄─┘
//! ```
//!
//! [`connection`] serves one client, [`server`] accepts them, [`member`] runs a node and its server on a thread of
//! their own. [`session`] answers commands about the connection, [`admin`] those about the cluster. [`sessions`] is the
//! member's side of [`client`], the client that counts its commands.
//!
//! # What a client may rely on
//!
//! * Answered writes survive the loss of any minority of the nodes, and a crash of all of them that leaves their disks.
//! * A query sees every change that was answered before it was sent, through whichever node; unless its connection asked
//!   for less, with READONLY or CLIENT READLEVEL.
//! * Commands of one connection take effect in the order in which it sent them.
//! * `-CLUSTERDOWN` means that the command did not happen, `-TIMEOUT` that it may have happened. Every other error is
//!   one that Redis gives, too.

#![allow(unreachable_pub, reason = "an example is a program: nothing in it is reached from outside")]

mod absent;
mod admin;
mod backlog;
mod client;
mod clock;
mod command;
mod connection;
mod console;
mod credentials;
mod decimal;
mod discovery;
mod events;
mod expiry;
mod glob;
mod grammar;
mod handshake;
mod help;
mod http;
mod info;
mod inline;
mod integer;
mod keyspace;
mod level;
mod lifetime;
mod limits;
mod lost_quorum;
mod member;
mod operator;
mod options;
mod parser;
mod passwords;
mod pipeline;
mod reply;
mod request;
mod restore;
mod revision;
mod server;
mod session;
mod sessions;
mod snapshot;
mod store;
#[cfg(test)]
#[path = "store/tests.rs"] // not in `store`, for the benchmark of snapshots takes that as it is
mod store_tests;
mod strangers;
mod sweeper;
mod transaction;
mod units;
mod wording;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Parser;
use quorate::{Peers, Role, Status, Tcp};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use credentials::Shown;
use http::Http;
use member::{Member, Running};
use options::{NodeOptions, Options, Subcommand};

/// Once a large state is deleted, its memory goes back to the system, where the system's own allocator would keep it. The example is
/// built without it, which halves the time until it runs.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::parse();
    let outcome = match options.subcommand {
        None => run_three(options).await,
        Some(Subcommand::Node(node)) => run_one(node, false).await,
        Some(Subcommand::Join(node)) => run_one(node, true).await,
        Some(Subcommand::Admin(asked)) => operator::run(&asked).await,
        Some(Subcommand::Client(asked)) => client::run(asked).await,
        Some(Subcommand::UnsafelyRecover(asked)) => lost_quorum::run(&asked).await,
        Some(Subcommand::Restore(asked)) => restore::run(&asked).await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(sentence) => {
            console::warn(sentence);
            ExitCode::FAILURE
        }
    }
}

/// A whole cluster in one process: three members, which talk to each other over TCP all the same.
async fn run_three(options: Options) -> Result<(), String> {
    events::show();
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
            client: format!("127.0.0.1:{port}"),
            tls_listen: None,
            http: http_of(id, options.http_port),
            sessions: options.client_port.map(|first| format!("127.0.0.1:{}", first + (port - options.port))),
            peer_listener,
            peers: peers.clone(),
            members: peers.iter().map(|(id, _)| id).collect(),
            shown: Shown::default(),
            joins: false,
        };
        running.push(member.start(stop.clone()).await?);
        console::print(format_args!("node {id} serves on 127.0.0.1:{port}"));
    }
    if let Some(port) = options.http_port {
        console::print(format_args!("status pages: http://localhost:{port} and the two ports after it"));
    }
    let leader = running[0].node.wait_for_leader().await.map_err(|error| error.to_string())?;
    let is_led = running[0].node.status().role != Role::Peer;
    let leads = if is_led { format!("node {leader} leads") } else { "all decide, nobody leads".to_owned() };
    console::print(format_args!("{leads}; try: redis-cli -p {} set greeting hello", options.port));
    console::print(format_args!("Ctrl-C stops them"));
    run_until_stopped(running, stop).await
}

/// The status page of one of three members, which links the others.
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

/// One member of a cluster of several machines: an initial member, or one that waits to be added.
async fn run_one(options: NodeOptions, joins: bool) -> Result<(), String> {
    events::show();
    let of_node =
        |sentence: String| options.id.map_or(sentence.clone(), |id| format!("node {id}: {sentence}"));
    let shown = options.credentials.load().map_err(of_node)?;
    let peer_listener = Tcp::listen(&options.peer_listen).await.map_err(|error| error.to_string())?;
    let (cluster, listen) = (&options.common.cluster, peer_listener.local_addr());
    let found = options.discovery.find(cluster, listen, &options.data, &shown).await?;
    let (id, peers, members, joins) = if let Some((_, assignment)) = &found {
        (assignment.node, assignment.peers.clone().into(), assignment.members.clone(), assignment.joins)
    } else {
        let peers = options.members(joins).map_err(of_node)?;
        let members = peers.iter().map(|(id, _)| id).collect();
        (options.id.unwrap_or_default().into(), peers, members, joins)
    };
    let stop = watch::Sender::new(false);
    let member = Member {
        id,
        common: options.common.clone(),
        data: options.data.clone(),
        client: options.listen.clone(),
        tls_listen: options.tls_listen.clone(),
        sessions: options.client_listen.clone(),
        http: Http {
            discovery: found.as_ref().map(|(discovery, _)| discovery.clone()),
            ..options.http.clone()
        },
        peer_listener,
        peers: peers.clone(),
        members,
        shown: shown.clone(),
        joins,
    };
    let running = member.start(stop.clone()).await?;
    let status = running.node.status();
    match &found {
        Some((discovery, _)) => discovery.follow(&running.node).await,
        None if !joins => report_contradiction(&status, &peers),
        None => {}
    }
    shown.reload_when_asked(id.0)?;
    console::print(format_args!(
        "node {id} of cluster {} serves on {} (engine {}, data in {})",
        options.common.cluster,
        options.listen,
        status.engine,
        options.data.display()
    ));
    run_until_stopped(vec![running], stop).await
}

/// The list of peers bootstraps a cluster. From then on the log contains the members.
fn report_contradiction(status: &Status, peers: &Peers) {
    let listed: BTreeSet<u64> = peers.iter().map(|(id, _)| id.0).collect();
    let logged: BTreeSet<u64> = status.membership.members().map(|id| id.0).collect();
    if listed != logged {
        console::warn(format_args!(
            "--peer names the members {listed:?}, but the log says {logged:?}; the log counts, correct --peer"
        ));
    }
}

/// Waits for Ctrl-C, a request to terminate, or the end of a node; then stops all.
async fn run_until_stopped(running: Vec<Running>, stop: watch::Sender<bool>) -> Result<(), String> {
    let mut stopping = stop.subscribe();
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| format!("no signals: {error}"))?;
    tokio::select! {
        asked = ctrl_c() => asked.map_err(|error| format!("no signals: {error}"))?,
        _ = terminate.recv() => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
    stop.send_replace(true);
    running.into_iter().map(Running::join).fold(Ok(()), Result::and)
}
