//! Replicated state machines. You implement [`StateMachine`], and a cluster of nodes applies the
//! same commands in the same order on every node, despite crashes, restarts and network faults.
//!
//! ```
//! use quorate::{ApplyContext, StateMachine};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Response = u64;
//!
//!     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
//!         self.0 = self.0.saturating_add(add);
//!         self.0
//!     }
//!
//!     quorate::snapshot_with_serde!(nonblocking);
//! }
//!
//! # #[cfg(feature = "raft")]
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Three nodes in this process.
//!     let [a, b, c] = quorate::local::cluster_on::<quorate::Raft, _, 3>(Counter::default)?;
//!     a.propose(2).await?;
//!     b.propose(40).await?; // any node takes any request
//!     let total = c.read(|counter| counter.0).await?; // linearizable
//!     assert_eq!(total, 42);
//!     println!("the counter is {total}");
//!     Ok(())
//! }
//! # #[cfg(not(feature = "raft"))]
//! # fn main() {}
//! ```
//!
//! # Overview
//!
//! | item | purpose |
//! |---|---|
//! | [`StateMachine`] | the logic of your service, which you implement |
//! | [`Node`] | a member of the cluster: [`propose`](runtime::Node::propose) writes, and [`read`](runtime::Node::read) reads |
//! | [`FileLog`] | stores the log and the snapshots in files |
//! | [`Tcp`] | connects the members |
//! | [`NodeConfig`] | the options of a node, with their ranges |
//! | [`Error`] | why a request failed, and whether it may have taken effect |
//! | [`Client`] | sends commands from other machines, which take effect exactly once |
//! | [`ClientListener`] | accepts those clients on a member |
//! | [`Host`] | runs many groups in one process |
//!
//! The modules hold the other items by subject. The manual is in the repository's directory `docs`.
//!
//! # A service on several machines
//!
//! Each machine runs one member and a listener for clients. A remote client cannot send a closure,
//! so it reads by sending a query, which the state machine answers through [`Queryable`].
//!
//! ```no_run
//! # use std::error::Error;
//! # use quorate::*;
//! # #[cfg(feature = "client")]
//! use quorate::{client::{ClientAccess, Permission, Remote, Secret}, config::{ClientConfig, ClientListenerConfig}};
//! # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
//! #         self.0 = self.0.saturating_add(add);
//! #         self.0
//! #     }
//! #     snapshot_with_serde!(nonblocking);
//! # }
//! impl Queryable for Counter {
//!     type Query = ();
//!     type Answer = u64;
//!
//!     fn query(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! # #[cfg(all(feature = "raft", feature = "tcp", feature = "file", feature = "client"))]
//! async fn member(me: u64) -> Result<(), Box<dyn Error>> {
//!     let peers = [(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")]; // the same on each
//!     let node = Node::builder("counter", me, [1, 2, 3], Counter::default())
//!         .engine::<Raft>()
//!         .storage(FileLog::open("/var/lib/counter")?)
//!         .transport(Tcp::bind(me, &peers).await?.with_secret(Secret::from_file("member.secret")?))
//!         .start()?;
//!     let access = ClientAccess::default().secret(Permission::Write, Secret::from_file("client.secret")?);
//!     let socket = tokio::net::TcpListener::bind("0.0.0.0:6400").await?;
//!     let _listener = ClientListenerConfig::default().serve(socket, node.clone(), access)?;
//!     Ok(node.run_until(tokio::signal::ctrl_c()).await?)
//! }
//!
//! # #[cfg(all(feature = "__engine", feature = "client"))]
//! async fn client() -> Result<(), Box<dyn Error>> {
//!     let members = [(1_u64, "10.0.0.1:6400"), (2, "10.0.0.2:6400"), (3, "10.0.0.3:6400")];
//!     let members = Remote::members_with_credentials("counter", members, Secret::from_file("client.secret")?);
//!     let client = Client::<Counter>::with_config(members, ClientConfig::default());
//!     client.execute(&2).await?; // once, whichever node fails meanwhile
//!     println!("the counter is {}", client.query(&()).await?);
//!     Ok(())
//! }
//! ```
//!
//! Methods of [`Node`] add, replace and remove members, such as
//! `node.add_learner(4, "10.0.0.4:7000")`. `docs/membership.md` has the steps.
//!
//! # Observing a node
//!
//! * A node logs through `tracing`. Install a subscriber, such as
//!   `tracing_subscriber::fmt::init()`, or the events are lost.
//! * `node.status()` and `node.watch()` return the [`Status`]. Its field `warnings` holds warnings for
//!   operators, and `stopped` holds the reason why the node has stopped. A stopped node does not
//!   end the process.
//! * Error messages name the remedy, also when `main` returns the error.
//!
//! # Assembling a node
//!
//! | part | provided | trait for your own |
//! |---|---|---|
//! | state machine | | [`StateMachine`] |
//! | engine | `Raft`, `MultiPaxos`, `Paxos` | [`engine::Engine`] |
//! | log storage | [`FileLog`], [`local::MemoryLog`] | [`storage::SimpleLog`] |
//! | transport | [`Tcp`], [`local::LocalNetwork`] | [`transport::Transport`] |
//! | clock | [`transport::SystemClock`], the default | [`transport::Clock`] |
//!
//! A builder that lacks a part does not compile, and the compiler's message names the part.
//!
//! # Throughput and memory
//!
//! * A node is a task of the tokio runtime in which it is started. On a small machine, a
//!   current-thread runtime has the highest throughput:
//!   `#[tokio::main(flavor = "current_thread")]`.
//! * Set `lto = "fat"` and `codegen-units = 1` in your release profile, because a node consists of
//!   many small crates.
//! * If the state of your service shrinks, `tikv-jemallocator` with its feature
//!   `background_threads` returns the memory to the system.
//!
//! `docs/performance.md` has measurements, and `docs/configuration.md` lists every option.
//!
//! # Features
//!
//! Features are additive, with one exception. If a service names no engine, a new log gets the
//! first enabled of `paxos`, `multi-paxos` and `raft`. A dependency may enable another engine, so
//! **name the engine** with `.engine::<Raft>()`, or select it by a feature of your own crate with
//! [`engine_by_feature!`]. A log belongs to its engine: a node with another engine refuses to
//! start. [`admin::change_engine`] converts the data.
//!
//! * `raft` (default): the Raft engine.
//! * `multi-paxos`: the Multi-Paxos engine.
//! * `paxos`: single-decree Paxos for each log slot, without a leader.
//!   This feature also adds the module `registers`, which replicates
//!   write-once and compare-and-set values without a log.
//! * `tcp` (default): TCP between members.
//! * `tls`: TLS with certificates between members (`transport::Tls`). With `client`, also between
//!   clients and members (`client::ListenerTls`, `client::ClientTls`).
//! * `file` (default): logs and snapshots in files.
//! * `client` (default): exactly-once clients, in process and over TCP.
//! * `json`, `protobuf`: commands, responses and snapshots as JSON, or as `prost` messages.
//! * `metrics`: counters and gauges for the `metrics` crate. `docs/metrics.md` lists them.
//! * `__engine`: internal. Every engine's feature enables it.
//! * `__mutations`: internal. It adds seeded bugs that tests can enable.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod admin;
pub mod archive;
#[cfg(feature = "__engine")]
mod auto_engine;
pub mod backup;
mod by_feature;
pub mod changes;
#[cfg(feature = "client")]
pub mod client;
mod compiled;
pub mod config;
pub mod disk;
pub mod engine;
pub mod health;
pub mod host;
#[doc(hidden)]
pub mod internal;
pub mod local;
pub mod machine;
#[cfg(all(
    doctest,
    feature = "raft",
    feature = "tcp",
    feature = "file",
    feature = "client"
))]
mod manual;
#[cfg(all(feature = "__engine", feature = "file"))]
pub mod offline;
pub mod outbox;
pub mod runtime;
pub mod storage;
pub mod transport;

#[cfg(feature = "client")]
#[doc(inline)]
pub use quorate_client::{Client, ClientListener};
#[doc(inline)]
pub use quorate_consensus_api::{
    ApplyContext, Error, NodeId, Queryable, StartError, StateMachine, snapshot_with_serde,
};
#[doc(inline)]
pub use quorate_node::{Builder, NodeConfig, ReadLevel, Status};
#[cfg(feature = "multi-paxos")]
#[doc(inline)]
pub use quorate_paxos::MultiPaxos;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use quorate_paxos::Paxos;
#[cfg(feature = "raft")]
#[doc(inline)]
pub use quorate_raft::Raft;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use quorate_registers as registers;
#[cfg(feature = "file")]
#[doc(inline)]
pub use quorate_storage_file::FileLog;
#[cfg(feature = "tcp")]
#[doc(inline)]
pub use quorate_transport_tcp::Tcp;

/// A handle of a running node. [`Node::builder`](runtime::Node::builder) creates a node, and
/// [`runtime::Node`] lists all methods.
///
/// | purpose | methods |
/// |---|---|
/// | apply a command, or several atomically | [`propose`](runtime::Node::propose), [`propose_batch`](runtime::Node::propose_batch) |
/// | read the state, linearizably or at another [`ReadLevel`] | [`read`](runtime::Node::read), [`read_at`](runtime::Node::read_at), [`read_barrier`](runtime::Node::read_barrier) |
/// | follow the applied commands, or deliver events | [`changes`](runtime::Node::changes), [`deliver_outbox`](runtime::Node::deliver_outbox) |
/// | observe the node | [`status`](runtime::Node::status), [`watch`](runtime::Node::watch), [`upgrade`](runtime::Node::upgrade) |
/// | find or change the leader | [`wait_for_leader`](runtime::Node::wait_for_leader), [`transfer_leadership`](runtime::Node::transfer_leadership) |
/// | change the membership | [`add_learner`](runtime::Node::add_learner), [`promote`](runtime::Node::promote), [`remove`](runtime::Node::remove), [`set_address`](runtime::Node::set_address) |
/// | maintain the node | [`backup`](runtime::Node::backup), [`take_snapshot`](runtime::Node::take_snapshot), [`shutdown`](runtime::Node::shutdown) |
#[cfg(feature = "__engine")]
pub type Node<S> = runtime::Node<S, engine::AutoEngine>;

/// A handle of a running node. This build enables no engine, so the builder needs an engine of your
/// own. [`runtime::Node`] lists all methods.
#[cfg(not(feature = "__engine"))]
pub type Node<S> = runtime::Node<S, engine::NoEngine>;

/// A process that is a member of many groups, each with its own [`Node`]. [`host::Host`] lists all
/// methods.
#[cfg(feature = "__engine")]
pub type Host<E = engine::AutoEngine> = host::Host<engine::AutoEngine, E>;

/// A process that is a member of many groups. This build enables no engine, so the builder needs an
/// engine of your own. [`host::Host`] lists all methods.
#[cfg(not(feature = "__engine"))]
pub type Host<E = engine::NoEngine> = host::Host<engine::NoEngine, E>;
