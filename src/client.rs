//! Exactly-once clients: how a [`Client`](crate::Client) reaches the members, and who may use a
//! [`ClientListener`](crate::ClientListener).

#[doc(inline)]
pub use client::{
    ByteStream, ClientAccess, ClientCredentials, Dialer, Endpoint, Extension, ExtensionClient,
    ExtensionRequest, InProcess, Incoming, IncomingSender, Permission, Remote,
    Reply as ClientReply, Request as ClientRequest, Secret, WaitingListener, enable_keepalive,
};
#[cfg(feature = "tls")]
#[doc(inline)]
pub use client::{ClientTls, ListenerTls};
