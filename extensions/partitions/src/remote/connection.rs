//! [`Connection`]: the channel from a remote client to a host. The simulation replaces the client
//! port by its own connections.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_client::ExtensionClient;

use crate::remote::protocol::{Request, Response};

/// A channel to the client listener at one address.
pub(crate) trait Connection: Send + Sync {
    /// Sends a request at most once, and waits for the response. The errors are those of
    /// [`ExtensionClient::call`].
    fn call(
        &self,
        request: &Request,
    ) -> BoxFuture<'_, Result<Response, quorate_consensus_api::Error>>;
}

impl Connection for ExtensionClient<Request> {
    fn call(
        &self,
        request: &Request,
    ) -> BoxFuture<'_, Result<Response, quorate_consensus_api::Error>> {
        Box::pin(Self::call(self, request))
    }
}

/// A function that returns the connection to an address. The connection opens on its first request.
pub(crate) type Connector = Box<dyn Fn(&str) -> Arc<dyn Connection> + Send + Sync>;
