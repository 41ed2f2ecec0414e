//! Clients of a quorate cluster: exactly-once commands, and reads, from any process.
//!
//! ```text
//!   Client ──► Endpoint ──► InProcess ────────────────────────────► Node
//!      │          └───────► Remote ──── TCP ────► ClientListener ─────► Node
//!      └ session, sequence numbers, retries
//! ```
//!
//! * [`Client`]: numbers each command, retries on other members, follows the leader, and
//!   distributes reads. The replicas cache responses per session (see the `node` crate), so retries
//!   are idempotent.
//! * [`Endpoint`]: the channel to a member. [`InProcess`] wraps a node; [`Remote`] uses TCP. You
//!   can implement your own.
//! * [`AdminClient`]: changes the membership, reads the members' status and takes backups, through
//!   the same listeners.
//! * [`Archiver`]: keeps a continuous archive of a cluster, through an [`AdminClient`].
//! * [`ClientListener`]: the server side of [`Remote`], for a node or for all groups of a host.
//!   Limits connections, requests, memory and time. `transport-tcp/FORMAT.md` specifies the
//!   protocol.
//! * [`Extension`] and [`ExtensionClient`]: requests of your own type over the same port, with its
//!   authentication and limits.
//! * [`Incoming`] and [`Dialer`]: replace TCP by any byte stream, with
//!   [`ClientListenerConfig::serve`] and [`ClientCredentials::dialer`].
//! * [`RestoreListener`]: receives the backup from which a node bootstraps a new cluster.
//!
//! # Guarantees
//!
//! * **Exactly once.** A command keeps its sequence number through all attempts. The command gets a
//!   new number only if no earlier attempt can have been applied. If that is unknown, the command
//!   fails with [`OutcomeUnknown`](quorate_consensus_api::Error::OutcomeUnknown), and is never applied
//!   twice.
//! * **A restarted process is a new client.** The replicas do not recognise commands of the earlier
//!   process. A command that is retried across restarts needs its own idempotency key.
//! * **Invalid input closes the connection.** Nothing is allocated for an unchecked length, and
//!   nothing panics.
//! * **Panics in the service's code are contained.** If a query, its decoder or the encoder of its
//!   result panics, the listener logs the panic, refuses that request, and continues to serve other
//!   requests.
//! * **Clients are authenticated** by a secret or a certificate if [`ClientAccess`] requires it,
//!   and get the corresponding [`Permission`]. The feature `tls` adds encryption.
//!
//! # Modules
//!
//! `protocol` has the messages and their encoding. `client` and `server` implement the two sides
//! and do not import each other. `admin` builds on `client`, and `archive` on `admin`.

mod admin;
mod archive;
mod client;
#[doc(hidden)]
pub mod internal;
mod keyed;
mod panics;
mod protocol;
mod query;
mod recent_size;
mod server;

pub use admin::AdminClient;
pub use archive::{Archiver, ArchiverConfig, ArchiverError, ArchiverEvent};
pub use client::Client;
pub use client::config::ClientConfig;
pub use client::credentials::ClientCredentials;
pub use client::endpoint::{Endpoint, InProcess};
pub use client::extension::ExtensionClient;
pub use client::remote::Remote;
#[cfg(feature = "tls")]
pub use client::tls::ClientTls;
pub use protocol::digest::ReplicaDigest;
pub use protocol::extension::ExtensionRequest;
pub use protocol::groups::GroupStatus;
pub use protocol::keepalive::enable_keepalive;
pub use protocol::keyed::KeyedAnswer;
pub use protocol::message::{Reply, Request};
pub use protocol::permission::Permission;
pub use protocol::schema::ClientSchema;
pub use quorate_net::{ByteStream, Dialer, Incoming, IncomingSender, Secret};
pub use server::access::ClientAccess;
pub use server::config::ClientListenerConfig;
pub use server::extension::Extension;
pub use server::listener::ClientListener;
pub use server::restore_listener::{BackupUpload, RestoreListener};
#[cfg(feature = "tls")]
pub use server::tls::ListenerTls;
pub use server::waiting_listener::WaitingListener;
