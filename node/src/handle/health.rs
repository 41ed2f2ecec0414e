//! The methods of [`Node`] that check the health of the node and its cluster.

use std::fmt;
use std::sync::Arc;

use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{Error, StateMachine};
use quorate_replica::{Health, MemberReport};

use crate::handle::Node;
use crate::handle::request::{HealthCheckFn, HealthRequest, Request};

/// Keeps a check of [`Node::add_health_check`] registered until it is dropped.
#[must_use = "the check is removed when the guard is dropped"]
pub struct HealthCheckGuard {
    _check: Arc<HealthCheckFn>,
}

impl fmt::Debug for HealthCheckGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HealthCheckGuard")
    }
}

impl<S: StateMachine, D> Node<S, D> {
    /// Checks the health of the cluster: asks all members for their state, and returns the problems
    /// with their remedies.
    ///
    /// The check needs no leader. It takes about a round trip in a healthy cluster, and at most
    /// twice [`health_timeout`](crate::NodeConfig#structfield.health_timeout) otherwise. A node
    /// that has stopped reports only its stop.
    pub async fn health(&self) -> Health {
        let checked = self
            .shared
            .call(|response| Request::Health(HealthRequest::Cluster(response)))
            .await;
        checked.unwrap_or_else(|_| {
            let status = self.status();
            let mut health = Health::from_status(&status, status.applied, self.shared.wall());
            health.cluster = self.shared.cluster.to_string();
            health.cluster_id = self.cluster_id();
            health
        })
    }

    /// Returns this node's own part of a health check, without asking other members.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub async fn health_report(&self) -> Result<MemberReport, Error> {
        self.shared
            .call(|response| Request::Health(HealthRequest::Own(response)))
            .await
    }

    /// Returns whether this node knows a reason why it would be a poor leader, such as a slow state
    /// machine or a full disk.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub(crate) async fn is_impaired(&self) -> Result<bool, Error> {
        self.shared
            .call(|response| Request::Health(HealthRequest::IsImpaired(response)))
            .await
    }

    /// Adds the service's own conditions to every health check, until the result is dropped. All
    /// members then report the conditions.
    ///
    /// `check` runs on the node's task several times per second, so it must not block.
    ///
    /// ```
    /// # use std::sync::{Arc, atomic::{AtomicBool, Ordering}};
    /// use quorate::health::{Condition, ProblemKind};
    ///
    /// # fn add<S: quorate_consensus_api::StateMachine>(node: quorate_node::Node<S>, is_mail_down: Arc<AtomicBool>) {
    /// let _guard = node.add_health_check(move |findings| {
    ///     if is_mail_down.load(Ordering::Relaxed) {
    ///         let (cause, remedy) = ("the mail server does not respond", "start the mail server");
    ///         findings.conditions.push(Condition::warning(ProblemKind::Other, cause, remedy));
    ///     }
    /// });
    /// # }
    /// ```
    pub fn add_health_check(
        &self,
        check: impl Fn(&mut Findings) + Send + Sync + 'static,
    ) -> HealthCheckGuard {
        let check: Arc<HealthCheckFn> = Arc::new(check);
        // A node that has stopped runs no checks.
        let _ = self
            .shared
            .send(Request::Health(HealthRequest::AddCheck(Arc::downgrade(
                &check,
            ))));
        HealthCheckGuard { _check: check }
    }
}
