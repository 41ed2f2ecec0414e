//! Exactly-once clients: how a [`Client`](crate::Client) reaches the members, and who may use a
//! [`ClientListener`](crate::ClientListener).
//!
//! # Sessions
//!
//! The nodes cache responses for retries, as part of the replicated state. A state machine that
//! implements `StateMachine::applied` has no sessions.
//!
//! | limit | value | beyond the limit |
//! |---|---|---|
//! | commands in flight for each client | 511 | further commands wait |
//! | size of a cached response | 1 MiB | a retry ends with `OutcomeUnknown` |
//! | all cached responses | 64 MiB | the sessions that would expire first are closed |
//! | sessions | 65,536 | the sessions that would expire first are closed |
//! | idle time of a session | `ClientConfig::session_timeout`, at most 7 days | the session is closed |
//!
//! If the nodes have closed its session, a client opens a new session, with an idle timeout at
//! least as long as the command has waited.
//!
//! # Errors
//!
//! If a request fails on several nodes, the client returns the most informative error. In
//! descending order, that is the error of a node that is behind, has no leader, rejected the
//! handshake, was removed, has stopped, or is unreachable. If any attempt of a command may have
//! been applied, the error is always `OutcomeUnknown`.
//!
//! `Error::is_handshake_failure` identifies a rejected handshake. A client that was admitted before
//! retries such a failure until its deadline. It also tries the other hosts until its deadline if a
//! host does not serve its group.
//!
//! A node refuses a command with `Busy` if the commands before it need more than half of
//! `request_timeout`, which the node estimates from the latency of recent commands.
//!
//! # Connections
//!
//! A client has one connection for each group and node, and each connection counts towards the
//! listener's limits. An advertised address gets requests only once it has responded. If none
//! responds, the client keeps using the addresses that it was given.
//!
//! An `AdminClient` follows the membership for `members` and for changes of the cluster. Its calls
//! about single nodes, such as `statuses` and `backup`, use only the given addresses.
//!
//! # Custom streams
//!
//! With a custom [`Dialer`], an address is text that only the dialer interprets. A member's address
//! has at most 255 bytes, and differs from the addresses of all other members. A node advertises
//! its own entry in the list of peers, and membership changes take the same text. Implement
//! [`Dialer::check_address`] to refuse a wrong address before it enters the log.
//! `AdminClient::with_credentials` also takes a dialer. Discovery does not use the dialer, because
//! it gossips over its own UDP port.
//!
//! quorate's TLS runs inside the stream. The certificates between nodes name node IDs, so they work
//! with any address. A client, and a node with `Tls::naming_hosts`, expects the host of `host:port`
//! or of a URL in the certificate. For another kind of address, implement [`Dialer::server_name`]
//! or call `ClientTls::server_name`. If the stream is encrypted already, a secret is enough to
//! authenticate both sides.
//!
//! A dialer that fails, panics or exceeds the connect timeout is retried with a backoff. Nodes
//! detect a dead peer by pings, on any stream. A client listener uses TCP keepalive, and closes
//! other streams after its idle timeout. To detect a dead machine during a backup, call
//! [`enable_keepalive`] on the TCP socket under the stream.
//!
//! To use the port of your HTTP server, call `Incoming::channel`, and pass each upgraded connection
//! to the sender. Nodes and clients each need their own channel. A channel needs a credential,
//! unless you mark it with `Incoming::trusted`.
//!
//! * Limit your own connections and handshakes, because quorate's limits apply only after the
//!   upgrade.
//! * Serve these routes even while the node has no leader, because an election needs the
//!   connections.
//! * Set `TCP_NODELAY` on both sides. quorate sets socket options only on a plain `TcpStream`.
//! * Keep passwords out of addresses, which appear in the log and in `Status`.
//! * Open a second listener on a private port for the program `quorate`, which connects only over
//!   TCP.
//!
//! # Custom protocols
//!
//! To keep exactly-once commands over your own protocol, implement `Endpoint` for its client side,
//! and pass the endpoints to `Client::with_config`. The server side calls `Node::open_session` for
//! `SessionOp::Open`, `Node::propose_in_session` for the other session operations, and
//! `Node::read_at` for queries.
//!
//! To serve requests of your own type on the client port, implement `Extension`. Add it with
//! `ClientListener::add_extension`, and call it with an `ExtensionClient`.
//!
//! # The first secret of a listener
//!
//! Restart the nodes one at a time with the secrets and with `.anonymous(Permission::Write)`. On an
//! address that other machines reach, that also needs `ClientAccess::insecure`. Give the secrets to
//! all clients, and then restart the nodes without both calls.

#[doc(inline)]
pub use quorate_client::{
    ByteStream, ClientAccess, ClientCredentials, ClientSchema, Dialer, Endpoint, Extension,
    ExtensionClient, ExtensionRequest, InProcess, Incoming, IncomingSender, KeyedAnswer,
    Permission, Remote, Reply as ClientReply, Request as ClientRequest, Secret, WaitingListener,
    enable_keepalive,
};
#[cfg(feature = "tls")]
#[doc(inline)]
pub use quorate_client::{ClientTls, ListenerTls};
