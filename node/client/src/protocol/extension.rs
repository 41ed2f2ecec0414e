//! [`ExtensionRequest`]: the request type of an extension, which both sides of a connection share.

use quorate_consensus_api::Payload;

/// A request that an [`ExtensionClient`](crate::ExtensionClient) sends to an
/// [`Extension`](crate::Extension).
///
/// Clients and members may run different versions. With a serde enum, add variants at the end, and
/// change no existing variant. A member refuses a request that it cannot decode.
pub trait ExtensionRequest: Payload {
    /// The name of the extension, of at most 255 bytes. The handshake of a connection contains this
    /// name.
    const EXTENSION: &'static str;

    /// The response, including the extension's own errors. Its encoding has at most 64 MiB.
    type Response: Payload;
}
