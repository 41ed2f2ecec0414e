//! Clients of a quorate cluster: exactly-once commands, and reads, from any process.
//!
//! ```text
//!   Client ──► Endpoint ──► InProcess ────────────────────────────► Node
//!      │          └───────► Remote ──── TCP ────► ClientListener ─────► Node
//!      └ session, numbers, retries
//! ```
//!
//! * [`Client`]: numbers each command, tries one member after the other until one answers, follows the leader, and spreads reads. The
//!   replicas remember their answers (see the sessions of the `node` crate), so retries are idempotent.
//! * [`Endpoint`]: the access to one member. [`InProcess`] wraps a node; [`Remote`] uses TCP. You can write your own.
//! * [`AdminClient`]: changes the members and shows their status, through the same listeners.
//! * [`RestoreListener`]: where a node waits for the backup with which it begins.
//! * [`ClientListener`]: the server side of [`Remote`], beside a node, or beside a host for all its groups. Bounded in connections,
//!   requests, bytes and time. `docs/wire-format.md` specifies the protocol between the two.
//!
//! # Guarantees
//!
//! * **Exactly once by construction.** A command keeps its number through all attempts. It gets a new number only if no attempt with the
//!   old one can have been carried out. If that is unknown, the command ends as [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown),
//!   and never happens twice.
//! * **A restarted process is another client.** The replicas do not recognise commands of the earlier process. A command that is retried
//!   across restarts needs an idempotency key of its own.
//! * **Hostile bytes close a connection.** Nothing is allocated for an unchecked length, and nothing panics.
//! * **A panic of the service's code is logged and answered.** If a query panics, or its decoder, or the encoder of its answer, the listener
//!   refuses that request, and serves the others.
//! * **Clients prove who they are**, if [`ClientAccess`] asks for it, by a secret or a certificate, and may do what that allows. With the
//!   feature `tls` connections are encrypted.

mod accept;
mod access;
mod admin;
mod attempts;
mod budget;
mod client;
mod client_credentials;
#[cfg(feature = "tls")]
mod client_tls;
mod config;
mod connection;
mod dial;
mod endpoint;
mod greeting;
mod keepalive;
mod listener;
#[cfg(feature = "tls")]
mod listener_tls;
mod members;
mod options;
mod panics;
#[cfg(feature = "tls")]
mod reloadable;
mod remote;
mod restore_listener;
mod sequences;
mod server;
mod session;
mod wire;

pub use access::{ClientAccess, Permission};
pub use admin::AdminClient;
pub use admin::groups::GroupStatus;
pub use client::Client;
pub use client_credentials::ClientCredentials;
#[cfg(feature = "tls")]
pub use client_tls::ClientTls;
pub use config::{ClientConfig, ClientListenerConfig};
pub use credentials::Secret;
pub use endpoint::{Endpoint, InProcess, Reply, Request};
pub use keepalive::enable_keepalive;
pub use listener::ClientListener;
#[allow(deprecated, reason = "the former name")]
pub use listener::ClientPort;
#[cfg(feature = "tls")]
pub use listener_tls::ListenerTls;
pub use options::{ClientOptions, ClientPortOptions};
pub use remote::Remote;
pub use restore_listener::{BackupUpload, RestoreListener};
