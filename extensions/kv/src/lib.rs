//! A replicated, durable key-value store for clients of the Redis protocol. [`run`] is the whole
//! program. `README.md` is its manual.
//!
//! ```text
//! cargo kv                                     3 nodes on this machine
//! redis-cli -p 6401 set greeting hello         any node accepts any command
//! redis-cli -p 6403 get greeting               a GET sees every acknowledged SET
//! ```
//!
//! The program is a [`Service`](quorate_service::Service), so it has the commands of every service:
//! `serve` runs a member of a cluster of several machines, and `quorate-kv --help` lists the others.
//!
//! # Guarantees
//!
//! * Acknowledged writes survive the loss of any minority of the nodes, and a crash of all nodes
//!   that leaves their disks intact.
//! * A query on any node sees every write that was acknowledged before the query was sent. A
//!   connection can select a weaker read level with READONLY or CLIENT READLEVEL.
//! * The commands of a connection take effect in the order in which they were sent.
//! * `-CLUSTERDOWN` means that the command was not applied, and `-TIMEOUT` that it may have been
//!   applied. All other errors are Redis' errors.
//!
//! # Exactly once
//!
//! A Redis client that gets no reply cannot know whether its INCR was applied. `quorate-kv client` numbers
//! its commands within a replicated session, and retries on one member after another until a member
//! responds.
//!
//! ```text
//! quorate-kv --client-port 7401
//! quorate-kv client --servers 1=127.0.0.1:7401,2=127.0.0.1:7402,3=127.0.0.1:7403 INCR visits
//! quorate-kv client --servers ... < commands           a command per line, all in the same session
//! ```
//!
//! # Modules
//!
//! ```text
//! socket ─► parser ─► request ─► pipeline ─► Node ─► log ─► Store
//!        ◄─ reply ◄───────────── in order ◄────── response ◄──┘
//! ```
//!
//! Each module imports only from the modules above it in this table.
//!
//! | module | contents |
//! |---|---|
//! | `state` | the state machine and its commands, without network or disk |
//! | `protocol` | RESP, and the translation of Redis commands to commands of the state machine |
//! | `server` | the Redis listener and its connections |
//! | `member` | kv's flags, and the Redis server's part in the start of a member |
//! | `format` | the reader of cluster names in stored data |
//! | `cli` | the definition of the service, and the subcommand `client` |

// Each feature must compile alone.
#![cfg(all(
    feature = "__engine",
    feature = "tcp",
    feature = "file",
    feature = "client"
))]

mod cli;
mod clock;
mod format;
#[doc(hidden)]
pub mod internal;
mod member;
mod protocol;
mod server;
mod state;
mod units;

pub use cli::run;
