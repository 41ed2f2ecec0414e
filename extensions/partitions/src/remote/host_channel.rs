//! [`HostChannel`]: requests that a layer on top of partitions sends to a particular host.

use std::fmt;
use std::sync::Arc;

use quorate_consensus_api::{GroupId, Payload, Time};

use crate::error::Error;
use crate::partition::Partition;
use crate::remote::client::RemotePartitions;
use crate::remote::directory::Target;
use crate::remote::dispatcher::{Dispatcher, decode};
use crate::remote::protocol::Operation;

/// A channel from a remote client to the [`ClientPolicy`](crate::ClientPolicy) of one host, for
/// requests that refer to state in the memory of that host. The channel never retries, and never
/// changes its host.
pub struct HostChannel {
    dispatcher: Arc<Dispatcher>,
    target: Target,
    group: Option<GroupId>,
}

impl HostChannel {
    /// Returns a channel to the host that currently gets the requests of `client` for `key`, or
    /// `None` if the client knows no host.
    pub fn open<S: Partition>(client: &RemotePartitions<S>, key: &[u8]) -> Option<Self> {
        let group = client.group_of([key]);
        let dispatcher = client.dispatcher().clone();
        let target = dispatcher.directory().choose(group, &[])?;
        Some(Self {
            dispatcher,
            target,
            group,
        })
    }

    /// Sends `request` at most once, and waits for the response until `deadline` on the client's
    /// clock.
    ///
    /// # Errors
    /// An [`Error`]; [`Error::may_have_happened`] tells whether the host may have executed the
    /// request.
    pub async fn call<T: Payload>(
        &self,
        request: impl Payload,
        deadline: Time,
    ) -> Result<T, Error> {
        let operation = Operation::Call(request.into_bytes().map_err(Error::unreadable)?);
        let request = self.dispatcher.request(self.group, operation)?;
        let result = self
            .dispatcher
            .send_to(&self.target, &request, deadline)
            .await;
        decode(result?, true)
    }
}

impl fmt::Debug for HostChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostChannel")
            .field("address", &self.target.address)
            .finish_non_exhaustive()
    }
}
