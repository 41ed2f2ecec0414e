//! [`Extension`]: serves requests of its own type over the client port.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{DecodeBudget, Error, Payload};

use crate::protocol::extension::ExtensionRequest;
use crate::protocol::message::{Reply, encode};
use crate::protocol::permission::Permission;
use crate::protocol::wire::{Call, OVERHEAD_BYTES, RESPONSE_BYTES_MAX};
use crate::server::access::ClientAccess;
use crate::server::connection::{Caller, Handled, Handler};
use crate::server::running::CancelSignal;

/// The refusal of a group's request, on a connection to an extension.
const NAMES_NO_GROUP: &str = "the connection names an extension; name the group in the handshake";
const UNSENDABLE: &str =
    "the request was executed, but its response is too large or cannot be encoded";

/// A service with its own requests on a [`ClientListener`](crate::ClientListener). The listener
/// authenticates the clients, checks the permission of each request, and applies its limits.
/// Clients use an [`ExtensionClient`](crate::ExtensionClient).
///
/// ```no_run
/// use quorate::ClientListener;
/// use quorate::client::{ClientCredentials, Extension, ExtensionClient, ExtensionRequest, Permission};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct GetVersion;
///
/// impl ExtensionRequest for GetVersion {
///     const EXTENSION: &'static str = "version";
///     type Response = String;
/// }
///
/// struct Version;
///
/// impl Extension for Version {
///     type Request = GetVersion;
///
///     fn request_bytes_max(&self) -> usize {
///         0
///     }
///
///     fn permission(&self, _: &GetVersion) -> Permission {
///         Permission::Read
///     }
///
///     async fn handle(&self, _: GetVersion, _: Permission) -> String {
///         env!("CARGO_PKG_VERSION").to_owned()
///     }
/// }
///
/// # async fn example(listener: ClientListener) -> Result<(), quorate_consensus_api::Error> {
/// listener.add_extension(Version);
/// let client = ExtensionClient::new("orders", ["10.0.0.1:6400"], ClientCredentials::default());
/// println!("{}", client.call(&GetVersion).await?);
/// # Ok(()) }
/// ```
pub trait Extension: Send + Sync + 'static {
    /// The request type, which also names the extension.
    type Request: ExtensionRequest;

    /// Returns the maximum size in bytes of an encoded request. A much larger request closes the
    /// connection.
    fn request_bytes_max(&self) -> usize;

    /// Returns the permission that `request` requires. A request that requires only
    /// [`Permission::Read`] must be safe to repeat.
    fn permission(&self, request: &Self::Request) -> Permission;

    /// Executes a request of a client that has the permission `granted`. The future is dropped if
    /// the connection ends, or if the request is a read and its caller has stopped waiting.
    fn handle(
        &self,
        request: Self::Request,
        granted: Permission,
    ) -> impl Future<Output = <Self::Request as ExtensionRequest>::Response> + Send;
}

/// Serves the client connections of an [`Extension`].
pub(crate) struct ExtensionService<E> {
    extension: E,
    access: Arc<ClientAccess>,
}

impl<E: Extension> ExtensionService<E> {
    pub(crate) const fn new(extension: E, access: Arc<ClientAccess>) -> Self {
        Self { extension, access }
    }

    /// Decodes and authorizes a call. Returns the request and the permission that it requires, or
    /// the reason for refusing the call.
    fn admit(&self, call: Call, granted: Permission) -> Result<(E::Request, Permission), String> {
        let Call::Extension(request) = call else {
            return Err(NAMES_NO_GROUP.to_owned());
        };
        let budget = DecodeBudget::new(request.len());
        let request = E::Request::decode_limited(request, &budget).map_err(|error| {
            let name = E::Request::EXTENSION;
            if budget.exceeded().is_some() {
                return format!("the request to {name:?} exceeds a limit: {error}");
            }
            format!(
                "the member does not know this request to {name:?} ({error}); upgrade the member"
            )
        })?;
        let required = self.extension.permission(&request);
        if required > granted {
            Err(self.access.denial(granted, required))
        } else {
            Ok((request, required))
        }
    }
}

impl<E: Extension> Handler for ExtensionService<E> {
    fn frame_bytes_max(&self) -> usize {
        self.extension
            .request_bytes_max()
            .saturating_add(OVERHEAD_BYTES)
    }

    async fn handle(&self, call: Call, caller: Caller<'_>) -> Handled {
        let (reply, is_read_only) = match self.admit(call, caller.permission) {
            Ok((request, required)) => {
                let is_read_only = required == Permission::Read;
                let cancel = if is_read_only {
                    caller.cancel
                } else {
                    CancelSignal::default()
                };
                let handling = self.extension.handle(request, caller.permission);
                let response = cancel.guard(handling).await;
                let encoded = response.and_then(|it| encode_response(&it, is_read_only));
                (encoded.map(Reply::Query), is_read_only)
            }
            Err(reason) => (Err(Error::Refused { reason }), true),
        };
        Handled {
            result: (None, reply),
            is_read_only,
            reserved: None,
            no_leader_reason: None,
        }
    }
}

/// Encodes a response. If that fails after a request that may have had an effect, the error is
/// `OutcomeUnknown`.
fn encode_response(response: &impl Payload, is_read_only: bool) -> Result<Bytes, Error> {
    let encoded = encode(response).and_then(|bytes| match bytes.len() {
        ..=RESPONSE_BYTES_MAX => Ok(bytes),
        bytes => Err(Error::TooLarge {
            bytes,
            bytes_max: RESPONSE_BYTES_MAX,
        }),
    });
    encoded.map_err(|error| {
        if is_read_only {
            error
        } else {
            Error::outcome_unknown(UNSENDABLE)
        }
    })
}
