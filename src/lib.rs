//! Replicated state machines: write what your service does as a [`StateMachine`], and a cluster of nodes carries it out
//! in the same order on every one of them, through crashes, restarts and broken networks.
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
//!         self.0 += add;
//!         self.0
//!     }
//!
//!     quorate::snapshot_with_serde!(nonblocking);
//! }
//!
//! # #[cfg(feature = "__engine")]
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let [a, b, c] = quorate::local::cluster(Counter::default)?; // three nodes in this process
//!     a.propose(2).await?;
//!     b.propose(40).await?; // any node takes any request
//!     let total = c.read(|counter| counter.0).await?; // linearizable
//!     assert_eq!(total, 42);
//!     println!("the counter is {total}");
//!     Ok(())
//! }
//! # #[cfg(not(feature = "__engine"))]
//! # fn main() {}
//! ```
//!
//! # The eight that a service needs
//!
//! | | |
//! |---|---|
//! | [`StateMachine`] | what your service does: yours to write |
//! | [`Node`] | one member: [`propose`](node::Node::propose) writes, [`read`](node::Node::read) reads, [`builder`](node::Node::builder) starts it |
//! | `FileLog` | its log and snapshots, in files |
//! | `Tcp` | its way to the other members |
//! | [`NodeConfig`] | what can be set, with each value's range |
//! | [`Error`] | why a request ended without an answer, and whether it may have happened |
//! | `Client` | commands that are carried out exactly once, from other machines |
//! | `ClientListener` | where a member takes them |
//!
//! A process with many logs runs them on a `Host`: `docs/groups.md`.
//!
//! The author of an engine, a storage or a transport finds what belongs to it in [`engine`], [`storage`] and [`transport`].
//!
//! The same over TCP with files is two builder calls more: see [`Node::builder`] and `examples/counter_tcp.rs`.
//!
//! # A service on several machines
//!
//! Each machine runs one member, and opens a port for clients beside it. What clients elsewhere may ask is a value, not a
//! closure: [`Queryable`] answers it.
//!
//! ```no_run
//! # use std::error::Error;
//! # use quorate::*;
//! # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
//! #         self.0 += add;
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
//!         .transport(Tcp::bind(me, &peers).await?)
//!         .start()?;
//!     let _listener = ClientListenerConfig::default().open("0.0.0.0:6400", node.clone()).await?;
//!     Ok(node.run_until(tokio::signal::ctrl_c()).await?)
//! }
//!
//! # #[cfg(all(feature = "__engine", feature = "client"))]
//! async fn client() -> Result<(), Box<dyn Error>> {
//!     let members = [(1_u64, "10.0.0.1:6400"), (2, "10.0.0.2:6400"), (3, "10.0.0.3:6400")];
//!     let client = Client::<Counter>::with_config(Remote::members("counter", members), ClientConfig::default());
//!     client.execute(&2).await?; // once, whichever node fails meanwhile
//!     println!("the counter is {}", client.query(&()).await?);
//!     Ok(())
//! }
//! ```
//!
//! Members are added, replaced and removed by calls on a [`Node`], such as `node.add_learner(4, "10.0.0.4:7000")`; `docs/membership.md`
//! has the steps.
//!
//! # What a node reports
//!
//! * Events of the crate `tracing`: install a subscriber, such as `tracing_subscriber::fmt::init()`, or they are lost.
//! * [`Status`], by `node.status()` and `node.watch()`: its notes are what an operator should know, and `stopped` is why the
//!   node no longer runs. The process continues without it; whether it ends too is up to you.
//! * Errors, which say what to do, also where a `main` returns them.
//!
//! # Assembling a node
//!
//! | part | yours or from here |
//! |---|---|
//! | state machine | yours: [`StateMachine`] |
//! | engine | `Raft` (feature `raft`), `MultiPaxos` (feature `multi-paxos`), `Paxos` (feature `paxos`); or your own [`Engine`] |
//! | log storage | `FileLog` (feature `file`), [`MemoryLog`]; or your own [`SimpleLog`] |
//! | transport | `Tcp` (feature `tcp`), [`LocalNetwork`]; or your own [`Transport`] |
//! | clock | [`SystemClock`], unless you say otherwise |
//!
//! A forgotten part does not compile, and the compiler says in English what is missing.
//!
//! # Speed and memory
//!
//! * A node is a task of the tokio runtime that it is started in, and runs on any. On a small machine a current-thread runtime is
//!   faster: `#[tokio::main(flavor = "current_thread")]`.
//! * `lto = "fat"` and `codegen-units = 1` in your release profile: a node consists of many small crates.
//! * A service whose state shrinks returns the memory to the system with `tikv-jemallocator` and its feature `background_threads`.
//!
//! `docs/performance.md` has figures, `docs/configuration.md` every option.
//!
//! # Features
//!
//! Features only add, with one exception: if a service names no engine, a new log gets the first one enabled of `paxos`, `multi-paxos` and
//! `raft`. So **name it**, `.engine::<Raft>()`: a dependency may enable another one. A log stays with its engine: a node that is given another
//! does not start, and says which one the log belongs to. [`change_engine`] moves the data.
//!
//! * `raft` (default): the Raft engine.
//! * `multi-paxos`: the Multi-Paxos engine.
//! * `paxos`, or `paxos-leaderless`: single-decree Paxos, slot by slot. No leader: every member proposes for itself. Fixed members. And the module
//!   `registers`: a value per key, write-once or compare-and-set, without any log.
//! * `tcp` (default): sockets between members.
//! * `tls`: these encrypted, and members known by certificates; see `Tls`. With `client` also between clients and members: `ListenerTls`,
//!   `ClientTls`.
//! * `file` (default): logs and snapshots in files.
//! * `client` (default): exactly-once clients, in this process and from others: `Client`, `ClientListener`.
//! * `json`, `protobuf`: commands, responses and snapshots as JSON, or as `prost` messages.
//! * `metrics`: counts and levels, for the facade of that name; `docs/monitoring.md` lists them.
//! * `__engine`: set by every engine's feature; not for you.
//! * `__mutations`: bugs that tests can switch on, to show that they would be found; not for you.
//!
//! # Further
//!
//! The module `guide` is the manual. The traits and their promises are in [`consensus-api`](consensus_api), which is exported here whole.
//! The crate [`node`] explains how a node works inside.

#[cfg(feature = "__engine")]
mod auto_engine;
pub mod local;

pub mod engine;
#[cfg(all(feature = "raft", feature = "tcp", feature = "file", feature = "client"))]
pub mod guide;
pub mod storage;
pub mod transport;

// What the modules above show stays here under its first path, too.
#[cfg(feature = "__engine")]
pub use auto_engine::AutoEngine;
#[cfg(feature = "json")]
#[doc(inline)]
pub use consensus_api::Json;
#[cfg(feature = "protobuf")]
#[doc(inline)]
pub use consensus_api::Protobuf;
#[doc(hidden)]
pub use consensus_api::*;
#[doc(inline)]
pub use consensus_api::{
    ApplyContext, ClusterId, Error, Failure, GroupId, Index, LogTime, Membership, NodeId, Payload, Queryable,
    Raw, Role, SerdeSnapshot, SessionId, Snapshot, StartError, StateMachine, StoreId, Timing,
    snapshot_with_serde,
};

/// Bounds functions that start nodes on a named engine, or on none.
#[doc(inline)]
pub use node::Choice as EngineChoice;
pub use node::{
    AdminRequest, ApplyOn, BackupError, BackupInfo, Builder, ClusterVersion, GroupBuilder, HostBuilder,
    HostChannel, HostConfig, HostStatus, LocalNetwork, LocalTransport, MemoryLog, MemoryReader, NewCluster,
    NoStorage, NoTransport, NodeConfig, ReadLevel, Removal, SessionAnswer, SharedMemoryLog, SnapshotSource,
    Status, StoreRefusal, SystemClock, UnsafeRecovery, Upgrade, change_engine, restore_backup, write_backup,
};
#[allow(deprecated, reason = "released names")]
pub use node::{CompactionPolicy, MemoryLogs, Options};
#[cfg(feature = "file")]
#[allow(deprecated, reason = "released names")]
pub use storage_file::FileLogs;

#[allow(deprecated, reason = "former names")]
mod compat;

#[allow(deprecated, reason = "former names")]
pub use compat::*;

#[cfg(feature = "client")]
pub use client::{
    AdminClient, BackupUpload, Client, ClientAccess, ClientConfig, ClientCredentials, ClientListener,
    ClientListenerConfig, ClientOptions, ClientPortOptions, Endpoint, GroupStatus, InProcess, Permission,
    Remote, RestoreListener, Secret, enable_keepalive,
};
/// TLS between clients and members; [`Tls`] is for that between members.
#[cfg(all(feature = "client", feature = "tls"))]
pub use client::{ClientTls, ListenerTls};
/// What an [`Endpoint`] of yours is asked, and answers.
#[cfg(feature = "client")]
#[doc(inline)]
pub use client::{Reply as ClientReply, Request as ClientRequest};
#[cfg(feature = "multi-paxos")]
pub use paxos::{MultiPaxos, MultiPaxosConfig, Options as MultiPaxosOptions};
#[cfg(feature = "paxos")]
pub use paxos::{Paxos, PaxosConfig, single::Options as PaxosOptions};
#[cfg(feature = "raft")]
pub use raft::{Raft, RaftConfig, RaftConfig as RaftOptions};
#[cfg(feature = "paxos")]
pub use registers::{self, RegistersConfig};
#[cfg(feature = "file")]
pub use storage_file::{FileLog, FileLogConfig, FileLogOptions, FileSnapshots, RecoveryMode, SharedFileLog};
#[cfg(all(feature = "tcp", not(feature = "client")))]
pub use transport_tcp::Secret;
#[cfg(feature = "tls")]
pub use transport_tcp::Tls;
#[cfg(feature = "tcp")]
pub use transport_tcp::{Listener as TcpListener, Options as TcpOptions, Peers, Resolver, Tcp, TcpConfig};

/// The engine of a node for which none is named: the least ordinary one enabled, here Paxos without a leader.
#[cfg(feature = "paxos")]
pub type DefaultEngine = Paxos;

/// The engine of a node for which none is named: the least ordinary one enabled, here Multi-Paxos.
#[cfg(all(feature = "multi-paxos", not(feature = "paxos")))]
pub type DefaultEngine = MultiPaxos;

/// The engine of a node for which none is named: the least ordinary one enabled, here Raft.
#[cfg(all(feature = "raft", not(feature = "multi-paxos"), not(feature = "paxos")))]
pub type DefaultEngine = Raft;

/// The engine of a node for which none is named: there is none, because no engine's feature is enabled. Starting a node
/// without naming one does not compile.
#[cfg(not(feature = "__engine"))]
pub type DefaultEngine = NoEngine;

/// In place of an engine, when no feature brings one.
#[cfg(not(feature = "__engine"))]
#[derive(Clone, Copy, Debug)]
pub struct NoEngine;

/// A running node. [`Node::builder`] begins one.
///
/// | | |
/// |---|---|
/// | [`propose`](node::Node::propose), [`propose_batch`](node::Node::propose_batch) | carry out a command, or several together |
/// | [`read`](node::Node::read), [`read_at`](node::Node::read_at) | read the state, linearizable or at another [`ReadLevel`] |
/// | [`status`](node::Node::status), [`watch`](node::Node::watch), [`upgrade`](node::Node::upgrade) | its state, now and as it changes |
/// | [`wait_for_leader`](node::Node::wait_for_leader), [`transfer_leadership`](node::Node::transfer_leadership) | the leader |
/// | [`add_learner`](node::Node::add_learner), [`promote`](node::Node::promote), [`remove`](node::Node::remove), [`set_address`](node::Node::set_address) | the members |
/// | [`backup`](node::Node::backup), [`take_snapshot`](node::Node::take_snapshot), [`shutdown`](node::Node::shutdown) | |
///
/// [`node::Node`] has them all.
#[cfg(feature = "__engine")]
pub type Node<S> = node::Node<S, AutoEngine>;

/// A running node. [`Node::builder`] begins one, which needs an engine of your own. See [`node::Node`].
#[cfg(not(feature = "__engine"))]
pub type Node<S> = node::Node<S, NoEngine>;

/// A process that is a member of many groups, each a [`Node`]. [`Host::builder`](node::Host::builder) begins one; [`node::Host`] has all methods.
#[cfg(feature = "__engine")]
pub type Host<E = AutoEngine> = node::Host<AutoEngine, E>;

/// A process that is a member of many groups. It needs an engine of your own. See [`node::Host`].
#[cfg(not(feature = "__engine"))]
pub type Host<E = NoEngine> = node::Host<NoEngine, E>;
