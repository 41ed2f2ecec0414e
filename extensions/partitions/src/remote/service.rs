//! [`Service`]: executes the requests of remote clients on a host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Extension, Permission};
use quorate_consensus_api::{ClusterId, Raw, Time};
use tokio::sync::Mutex;

use crate::erased::RequestKind;
use crate::error::Error;
use crate::handle::AnyPartitions;
use crate::map::Map;
use crate::map_replica::HealthCheck;
use crate::remote::policy::{AnyPolicy, NO_CALLS};
use crate::remote::protocol::{Addresses, Description, Operation, Request, Response};
use crate::shard::request::{command_bytes, encoded, keyed_bytes, query_bytes};

/// Lower bound of the size limit of a command or a query. The limit of the log does not apply to
/// queries.
const PAYLOAD_BYTES_MIN: usize = 64 << 10;
/// Upper bound of the bytes in a request besides the command or query, for a span with two keys.
const ENVELOPE_BYTES: usize = 2 * Map::CUT_BYTES_MAX + 256;
/// Time for which the addresses from a health check are reused, so that the number of clients does
/// not determine the rate of checks.
const ADDRESSES_MAX_AGE: Duration = Duration::from_secs(1);

/// The extension of a host's client listener that serves
/// [`RemotePartitions`](crate::RemotePartitions).
pub(crate) struct Service {
    partitions: AnyPartitions,
    policy: Option<Box<dyn AnyPolicy>>,
    /// Locked during a health check, so that concurrent requests share the check.
    addresses: Mutex<CachedAddresses>,
    /// The check that reports the listener. The map's replica runs the check for as long as this
    /// service exists.
    _health_check: Option<Arc<HealthCheck>>,
}

/// The client addresses from the last health check.
#[derive(Default)]
struct CachedAddresses {
    addresses: Addresses,
    expires_at: Time,
}

impl Service {
    pub(crate) fn new(partitions: AnyPartitions, policy: Option<Box<dyn AnyPolicy>>) -> Self {
        Self {
            partitions,
            policy,
            addresses: Mutex::default(),
            _health_check: None,
        }
    }

    /// Keeps `check` registered until this service is dropped.
    pub(crate) fn with_health_check(self, check: Arc<HealthCheck>) -> Self {
        Self {
            _health_check: Some(check),
            ..self
        }
    }

    fn payload_bytes_max(&self) -> usize {
        self.partitions
            .context()
            .map_replica()
            .command_bytes_max()
            .max(PAYLOAD_BYTES_MIN)
    }

    /// Fails if the client has connected to another cluster. Returns the ID of this host's cluster.
    ///
    /// A client from before a recovery of the map may only request a description, which gives that
    /// client the new ID. The hosts that have missed the recovery reject the client from then on,
    /// so the client never alternates between the two generations.
    fn check_cluster(&self, request: &Request) -> Result<Option<ClusterId>, Error> {
        let context = self.partitions.context();
        let host = context.id;
        let own = context.map_replica().cluster_id();
        let is_probe = matches!(request.operation, Operation::Describe { .. });
        match request
            .cluster
            .zip(own)
            .filter(|(expected, own)| expected != own)
        {
            None => Ok(own),
            Some((expected, _)) if context.had_cluster_id(expected) && is_probe => Ok(own),
            Some((expected, _)) if context.had_cluster_id(expected) => Err(Error::unavailable(
                "the map was recovered, and this client lacks the new cluster ID",
            )),
            Some((expected, own)) => Err(Error::unavailable(format!(
                "host {host} belongs to the cluster {own}, and this client has connected to {expected}; check the addresses, or create a \
                 new client if the cluster was restored or its map was recovered"
            ))),
        }
    }

    async fn execute(&self, request: Request, granted: Permission) -> Result<Bytes, Error> {
        let cluster = self.check_cluster(&request)?;
        let router = self.partitions.router();
        match request.operation {
            Operation::Describe { known_epoch } => {
                encoded(&self.describe(cluster, known_epoch, granted).await?, false)
            }
            Operation::Addresses => encoded(&self.addresses().await, false),
            Operation::Schema => {
                let partition_type = self.partitions.context().partition_type;
                Ok(partition_type.client_schema().encode())
            }
            Operation::Query {
                is_stale,
                span,
                query,
            } => {
                let bytes =
                    query_bytes(&Raw(query), span.as_ref(), is_stale).map_err(Error::unreadable)?;
                router.route_encoded(RequestKind::Query, bytes).await
            }
            Operation::Command(command) => {
                let bytes = command_bytes(&Raw(self.admit(command, granted).await?))
                    .map_err(Error::unreadable)?;
                router.route_encoded(RequestKind::Command, bytes).await
            }
            Operation::CommandOnce { id, command } => {
                router
                    .propose_once(id, &self.admit(command, granted).await?)
                    .await
            }
            Operation::CommandWithKey { key, command } => {
                let keys_max = self.partitions.context().idempotency_keys_max;
                let bytes = keyed_bytes(&key, keys_max, &self.admit(command, granted).await?);
                router.route_encoded(RequestKind::KeyedCommand, bytes).await
            }
            Operation::Call(request) => match &self.policy {
                Some(policy) => policy.call(request).await,
                None => Err(Error::refused(NO_CALLS)),
            },
        }
    }

    /// Returns the permission that an encoded command requires. A command that does not decode is
    /// refused later.
    fn permission_of(&self, command: &Bytes) -> Permission {
        let Some(policy) = &self.policy else {
            return Permission::Write;
        };
        policy.permission(command.clone())
    }

    /// Applies the policy to an encoded command.
    async fn admit(&self, command: Bytes, granted: Permission) -> Result<Bytes, Error> {
        let Some(policy) = &self.policy else {
            return Ok(command);
        };
        policy.admit(command, granted).await
    }

    /// Describes this host. Fails at once if the host cannot route requests.
    async fn describe(
        &self,
        cluster: Option<ClusterId>,
        known_epoch: u64,
        granted: Permission,
    ) -> Result<Description, Error> {
        let context = self.partitions.context();
        let map = context.known_map(context.clock.now()).await?;
        Ok(Description {
            host: context.id,
            cluster,
            wall: context.clock.wall(),
            role: granted.into(),
            payload_bytes_max: self.payload_bytes_max(),
            settings: self
                .policy
                .as_ref()
                .map_or_default(|policy| policy.settings()),
            map: (map.epoch() > known_epoch).then(|| Map::clone(&map)),
        })
    }

    /// Returns the client addresses from a health check of the map's group, which has all hosts as
    /// members and needs no leader.
    async fn addresses(&self) -> Addresses {
        let context = self.partitions.context();
        let mut cached = self.addresses.lock().await;
        if context.clock.now() >= cached.expires_at {
            let members = context.map_replica().health().await.members.into_iter();
            let addresses =
                members.filter_map(|member| Some((member.node, member.client_address?)));
            cached.addresses = addresses.collect();
            cached.expires_at = context.after(ADDRESSES_MAX_AGE);
        }
        cached.addresses.clone()
    }
}

impl Extension for Service {
    type Request = Request;

    fn request_bytes_max(&self) -> usize {
        self.payload_bytes_max() + ENVELOPE_BYTES
    }

    fn permission(&self, request: &Request) -> Permission {
        match &request.operation {
            Operation::Describe { .. }
            | Operation::Addresses
            | Operation::Schema
            | Operation::Query { .. } => Permission::Read,
            Operation::Command(command) => self.permission_of(command),
            // The partition stores a record of the command, whatever the command does.
            Operation::CommandOnce { command, .. } | Operation::CommandWithKey { command, .. } => {
                self.permission_of(command).max(Permission::Write)
            }
            Operation::Call(_) => Permission::Write,
        }
    }

    async fn handle(&self, request: Request, granted: Permission) -> Response {
        let group = request.group;
        let context = self.partitions.context();
        let outcome = self.execute(request, granted).await;
        let leader = group.and_then(|group| context.leader_of(group));
        Response {
            epoch: context.latest.get().epoch(),
            leader,
            outcome,
        }
    }
}
