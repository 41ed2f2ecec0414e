//! [`RemoteBuilder`]: configures a remote client, and connects it.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_client::{ClientCredentials, ClientSchema, ExtensionClient};
use quorate_consensus_api::Clock;
use quorate_node::SystemClock;

use crate::error::Error;
use crate::partition::Partition;
use crate::remote::client::RemotePartitions;
use crate::remote::config::RemoteConfig;
use crate::remote::connection::Connector;
use crate::remote::protocol::Request;

impl<S: Partition> RemotePartitions<S> {
    /// Returns a builder for a client of `cluster`. `addresses` are the client ports (`host:port`)
    /// of some hosts. The client finds the other hosts by itself.
    pub fn builder(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> RemoteBuilder<S> {
        RemoteBuilder {
            cluster: cluster.into(),
            addresses: addresses.into_iter().map(Into::into).collect(),
            credentials: ClientCredentials::default(),
            config: RemoteConfig::default(),
            clock: Arc::new(SystemClock::new()),
            machine: PhantomData,
        }
    }
}

/// A builder for [`RemotePartitions`].
pub struct RemoteBuilder<S> {
    cluster: String,
    addresses: Vec<String>,
    credentials: ClientCredentials,
    config: RemoteConfig,
    clock: Arc<dyn Clock>,
    machine: PhantomData<fn(S)>,
}

impl<S: Partition> RemoteBuilder<S> {
    /// Sets the secret, the TLS settings or the dialer. The default has no secret and uses plain
    /// TCP.
    #[must_use]
    pub fn credentials(mut self, credentials: impl Into<ClientCredentials>) -> Self {
        self.credentials = credentials.into();
        self
    }

    /// Sets the options.
    #[must_use]
    pub fn config(mut self, config: RemoteConfig) -> Self {
        self.config = config;
        self
    }

    /// Sets the local clock. Its wall-clock time is used only if it has a
    /// [bound](Clock::wall_bound); see [`RemotePartitions::clock`].
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    /// Fetches the map from the first host that responds. Needs a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Refused`] if an option is invalid, if the types of `S` conflict with those of the
    /// hosts, or if every address rejects this client, for example because of a wrong secret.
    /// [`Error::Unavailable`] if no host responds within
    /// [`request_timeout`](RemoteConfig#structfield.request_timeout).
    pub async fn connect(self) -> Result<RemotePartitions<S>, Error> {
        let Self {
            cluster,
            addresses,
            credentials,
            config,
            clock,
            ..
        } = self;
        let admin = Arc::new((cluster.clone(), credentials.clone()));
        let connector: Connector = Box::new(move |address| {
            Arc::new(ExtensionClient::<Request>::new(
                &cluster,
                [address],
                credentials.clone(),
            ))
        });
        let random_half = || getrandom::u64().map(u128::from);
        let client_id = random_half()
            .and_then(|high| Ok(high << 64 | random_half()?))
            .map_err(|error| {
                Error::refused(format!(
                    "the system gives no random numbers ({error}); allow the call getrandom"
                ))
            })?;
        let mut client =
            RemotePartitions::connect(connector, &addresses, clock, config, client_id).await?;
        let schema = ClientSchema::of::<S>();
        client.dispatcher().check_schema(&schema).await?;
        client.admin = Some(admin);
        Ok(client)
    }
}

impl<S> fmt::Debug for RemoteBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster, addresses, ..
        } = self;
        f.debug_struct("RemoteBuilder")
            .field("cluster", cluster)
            .field("addresses", addresses)
            .finish_non_exhaustive()
    }
}
