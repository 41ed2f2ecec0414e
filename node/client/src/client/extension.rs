//! [`ExtensionClient`]: sends the requests of an extension to the client listeners of members.

use std::fmt;
use std::marker::PhantomData;

use quorate_consensus_api::{Error, Payload};
use quorate_retry::{FailureKind, Failures, RetrySafety};

use crate::client::credentials::ClientCredentials;
use crate::client::remote::Remote;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::extension::ExtensionRequest;
use crate::protocol::message::{Reply, encode};
use crate::protocol::wire::Call;

const INVALID_RESPONSE: &str =
    "the member's response does not decode; build the client and the members with the same types";

/// The client of an [`Extension`](crate::Extension) whose requests have the type `R`. Connects on
/// the first request, and reconnects after a connection has ended. Concurrent requests share a
/// connection.
pub struct ExtensionClient<R> {
    members: Vec<Remote>,
    request: PhantomData<fn(R)>,
}

impl<R: ExtensionRequest> ExtensionClient<R> {
    /// Creates a client for the client listeners at `addresses` (`host:port`). An empty `cluster`
    /// matches any cluster name.
    pub fn new(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        credentials: impl Into<ClientCredentials>,
    ) -> Self {
        let cluster = cluster.into();
        let credentials = credentials.into();
        let member = |address| {
            Remote::of_extension(R::EXTENSION, cluster.clone(), address, credentials.clone())
        };
        Self {
            members: addresses.into_iter().map(Into::into).map(member).collect(),
            request: PhantomData,
        }
    }

    /// Sends `request` to the first member that admits this client, and waits for the response. The
    /// request is sent at most once. Only connecting has a timeout.
    ///
    /// # Errors
    /// * An [unreachable](Error::is_unreachable) error if no member admits this client or serves
    ///   the extension. The request was not sent.
    /// * [`Error::Refused`] if this client lacks the permission, or the member cannot decode the
    ///   request.
    /// * [`Error::Busy`] or [`Error::TooLarge`] if the member has dropped the response to a read.
    /// * [`Error::OutcomeUnknown`] if the request was sent, and no valid response arrived.
    pub fn call(
        &self,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, Error>> + Send + use<'_, R> {
        let call = encode(request).map(Call::Extension);
        async move { send(&self.members, &call?).await }
    }

    /// Returns whether the first member that admits this client serves the extension. Every
    /// permission allows this call.
    ///
    /// # Errors
    /// An [unreachable](Error::is_unreachable) error if no member admits this client.
    pub async fn is_served(&self) -> Result<bool, Error> {
        let listeners: Vec<Remote> = self.members.iter().map(Remote::to_listener).collect();
        let names: Vec<String> = send(&listeners, &Call::Admin(AdminCall::Extensions)).await?;
        Ok(names.iter().any(|name| name == R::EXTENSION))
    }
}

/// Sends `call` to the first of `members` that admits the client, and decodes the response.
async fn send<T: Payload>(members: &[Remote], call: &Call) -> Result<T, Error> {
    let invalid = || Error::outcome_unknown(INVALID_RESPONSE);
    let mut failures = Failures::new(RetrySafety::AtMostOnce);
    for member in members {
        match member.call(call).await {
            Ok(Reply::Query(response)) => return T::decode(response).map_err(|_| invalid()),
            Ok(_) => return Err(invalid()),
            Err(error) if error.is_unreachable() => {
                failures.record(FailureKind::of(&error), error)?;
            }
            Err(error) => return Err(error),
        }
    }
    Err(failures.error().unwrap_or_else(|| Error::Refused {
        reason: "the client knows no member; configure at least one address".to_owned(),
    }))
}

impl<R> fmt::Debug for ExtensionClient<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExtensionClient")
            .field("members", &self.members)
            .finish()
    }
}
