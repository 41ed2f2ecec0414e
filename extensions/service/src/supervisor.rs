//! [`Supervisor`]: what the ports of a member need from its node or its host.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate::health::Findings;
use quorate::{Node, StateMachine};

/// A function that adds its findings to a health check.
pub(crate) type HealthCheck = dyn Fn(&mut Findings) + Send + Sync;

/// The limits and the health of a node or a host, without its types.
#[cfg_attr(
    not(feature = "program"),
    allow(dead_code, reason = "only the gateway and `Service` use all methods")
)]
pub(crate) trait Supervisor: Send + Sync {
    /// Returns the time within which an accepted request ends.
    fn request_timeout(&self) -> Duration;

    /// Returns the maximum size of a command.
    fn command_bytes_max(&self) -> usize;

    /// Adds `check` to the health checks, until the result is dropped.
    fn add_health_check(&self, check: Arc<HealthCheck>) -> CheckGuard;

    /// Wraps `task` so that its panic stops the member. `part` names the task in that error.
    fn supervise(&self, part: &'static str, task: BoxFuture<'static, ()>)
    -> BoxFuture<'static, ()>;
}

/// Keeps a health check registered.
pub(crate) struct CheckGuard {
    _registration: Box<dyn Send + Sync>,
}

impl CheckGuard {
    pub(crate) fn new(registration: impl Send + Sync + 'static) -> Self {
        Self {
            _registration: Box::new(registration),
        }
    }
}

impl fmt::Debug for CheckGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckGuard")
    }
}

impl<S: StateMachine> Supervisor for Node<S> {
    fn request_timeout(&self) -> Duration {
        Self::request_timeout(self)
    }

    fn command_bytes_max(&self) -> usize {
        Self::command_bytes_max(self)
    }

    fn add_health_check(&self, check: Arc<HealthCheck>) -> CheckGuard {
        CheckGuard::new(Self::add_health_check(self, move |findings| {
            check(findings);
        }))
    }

    fn supervise(
        &self,
        part: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(Self::supervise(self, part, task))
    }
}
