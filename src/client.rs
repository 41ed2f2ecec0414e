//! Exactly-once clients: how a [`Client`](crate::Client) reaches the members, and who may use a [`ClientListener`](crate::ClientListener).

#[doc(inline)]
pub use client::{
    ClientAccess, ClientCredentials, Endpoint, InProcess, Permission, Remote, Reply as ClientReply,
    Request as ClientRequest, Secret, enable_keepalive,
};
#[cfg(feature = "tls")]
#[doc(inline)]
pub use client::{ClientTls, ListenerTls};
