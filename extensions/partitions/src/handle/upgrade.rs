//! The finalization of an upgrade for all partitions, from any host.

use futures::future::join_all;
use quorate_consensus_api::Error as NodeError;
use quorate_consensus_api::internal::Explain;

use crate::error::Error;
use crate::handle::{AnyPartitions, Partitions};
use crate::map::change::Change;
use crate::partition::Partition;
use crate::timer::sleep;
use crate::upgrade::{self, FindGroupBelow};

impl<S: Partition> Partitions<S> {
    /// Returns the agreed version of the state machine, as far as this host knows. No host can roll
    /// back to an earlier version.
    pub fn agreed_version(&self) -> u32 {
        upgrade::agreed(self.context())
    }

    /// Raises the agreed version of the state machine to `version` in all partitions, on hosts with
    /// [`manual_finalize`](quorate_node::NodeConfig#structfield.manual_finalize). **From then on, no
    /// host can roll back to an earlier version.**
    ///
    /// The call asks all hosts for their versions, records the version in the map, and waits until
    /// all replicas have reached it. They do so even if the caller fails. A retry is safe.
    ///
    /// # Errors
    /// [`Error::Refused`] with the hosts that run an earlier version or do not respond.
    /// [`Error::Unfinished`] if a partition has not reached the version within
    /// [`request_deadline`](crate::PartitionsConfig#structfield.request_deadline). Also the errors
    /// of [`current_map`](Self::current_map).
    pub async fn finalize_upgrade(&self, version: u32) -> Result<(), Error> {
        let context = self.context();
        self.current_map().await?;
        if context.latest.service_version() < version {
            let refused = |obstacles: String| {
                Error::refused(format!(
                    "version {version} cannot be finalized: {obstacles}"
                ))
            };
            let health = context.map_replica().health().await;
            health.can_finalize(version).map_err(refused)?;
            // Such a host reports the version of the map in place of the service's.
            if !context.latest.can_skip_indexes() {
                return Err(refused(
                    "a host runs quorate 0.1.3; upgrade and restart all hosts".to_owned(),
                ));
            }
            context.change(Change::Finalize(version)).await?;
        }
        let deadline = context.after(context.config.request_deadline);
        while let Some(reason) = self.replica_below(version).await {
            if context.clock.now() >= deadline {
                return Err(Error::Unfinished {
                    reason: format!("version {version} is finalized, but {reason}"),
                });
            }
            sleep(&*context.clock, context.config.probe_timeout / 4).await;
        }
        Ok(())
    }

    /// Describes a replica that is not known to have reached `version`, if there is one.
    async fn replica_below(&self, version: u32) -> Option<String> {
        let context = self.context();
        let deadline = context.after(context.config.probe_timeout);
        let map = self.map();
        let calls = map.hosts().map(|host| async move {
            let call = self.router().call(host, FindGroupBelow(version), deadline);
            match call.await {
                Ok(group) => Some(format!(
                    "group {} has not reached it on host {host}",
                    group?
                )),
                Err(_) => Some(format!("host {host} does not respond")),
            }
        });
        join_all(calls).await.into_iter().flatten().next()
    }
}

impl AnyPartitions {
    /// Executes `quorate upgrade finalize`, whose errors are those of a single group.
    pub(crate) async fn finalize_for_operator(self, version: u32) -> Result<(), NodeError> {
        self.finalize_upgrade(version)
            .await
            .map_err(|error| match error {
                Error::Unfinished { .. } => NodeError::outcome_unknown(
                    "the version is finalized, but some partitions have not reached it yet; each does so by itself once all its hosts run",
                ),
                Error::OutcomeUnknown { .. } => NodeError::outcome_unknown(
                    "the map has not confirmed the version in time; finalize again, which is always safe",
                ),
                other => NodeError::Refused {
                    reason: other.explain().cause,
                },
            })
    }
}
