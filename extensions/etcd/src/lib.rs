//! A replicated store that clients of etcd v3 work with unchanged, on any engine of quorate.
//!
//! Most users want the program `quorate-etcd`, which accepts etcd's flags. The crate's README has
//! the commands, and `docs/etcd.md` is the manual. The program is built from this library. To embed
//! a member, start a node with [`State`] and open a client port with a
//! [`Server`]:
//!
//! ```no_run
//! use quorate::local::{LocalNetwork, MemoryLog};
//! use quorate::{Node, Raft};
//! use quorate_etcd::{Server, State};
//! use tokio::net::TcpListener;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let state = State::default();
//! let watches = state.watches();
//! let node = Node::builder("settings", 1, [1], state)
//!     .engine::<Raft>()
//!     .storage(MemoryLog::new())
//!     .transport(LocalNetwork::new().transport(1))
//!     .start()?;
//! let server = Server::new(node, watches);
//! server.accept(TcpListener::bind("127.0.0.1:2379").await?).await;
//! # Ok(()) }
//! ```
//!
//! # Structure
//!
//! ```text
//! socket ─► server ─► KV, Lease, Lock, Cluster, ... ──► Node ─► log ─► State ─► Store of quorate-coordination
//!                 └─► Watch ◄──────────────────────────── Watches ◄────────────────┘
//! ```
//!
//! The module `server` accepts connections and routes requests to `services`, through the memory
//! budgets of `intake`. The services share a `member`, which wraps the node, and the framing and
//! errors in `grpc`. `state` and `accounts` are the state machine, and `snapshot` converts it to
//! and from etcd's file format. `gateway` translates JSON requests into calls of the same
//! services.
//!
//! The store has etcd's semantics, so this crate only translates: messages into commands and
//! queries, and errors into etcd's codes and texts, which clients compare exactly.

mod accounts;
mod config;
mod gateway;
mod grpc;
mod intake;
mod member;
mod metrics;
mod server;
mod services;
mod snapshot;
mod state;
pub mod wire;

pub use accounts::{Access, AccountChange, AccountRefusal, Caller, Hidden};
pub use config::ServerConfig;
pub use member::{VERSION, member_id};
pub use metrics::Meters;
pub use server::{
    PeerTls, PeerTlsConfig, PortServices, Protocols, Retention, Server, StartingServer, Tls,
    TlsConfig,
};
pub use snapshot::{snapshot_lacks_majority, snapshot_to_backup, snapshot_to_backup_unverified};
pub use state::{
    Alarm, Announcement, Answer, Command, Feeds, Refusal, State, StateSnapshot, TokenExtension,
};
