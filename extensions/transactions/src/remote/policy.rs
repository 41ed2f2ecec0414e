//! [`TablePolicy`]: the permission that each command of a remote table requires, and the options
//! that a host imposes on its clients.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::Permission;
use quorate_consensus_api::{DecodeBudget, Payload};
use quorate_partitions::{ClientPolicy, Error as RouteError};
use serde::{Deserialize, Serialize};

use crate::config::TableConfig;
use crate::protocol::{Command, LoadAction, Resolution, Step};
use crate::table::Table;
use crate::tablet::Tablet;
use crate::time::millis;
use crate::turn_protocol::TurnRequest;

const OLD_LOAD: &str = "a client before 0.1.3 cannot restore or load a table, because it lets transactions commit again; upgrade the client";
const FORCED_LOCK: &str = "the transaction that holds the lock may have committed, and only a client that may administer can discard its writes by force";

/// The options that every coordinator of a table must share. Hosts send them to clients of any
/// version: add variants at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Settings {
    V1 {
        lock_timeout: Duration,
        clock_bound_wait: bool,
        clock_ahead_max: Duration,
        outcome_retention: Duration,
    },
}

impl Settings {
    const fn of(config: &TableConfig) -> Self {
        let TableConfig {
            lock_timeout,
            clock_bound_wait,
            clock_ahead_max,
            outcome_retention,
            ..
        } = *config;
        Self::V1 {
            lock_timeout,
            clock_bound_wait,
            clock_ahead_max,
            outcome_retention,
        }
    }

    /// Returns the options of a remote table whose requests time out after `timeout`, or the reason
    /// why that timeout does not fit.
    pub(super) fn config_with_timeout(self, timeout: Duration) -> Result<TableConfig, String> {
        let Self::V1 {
            lock_timeout,
            clock_bound_wait,
            clock_ahead_max,
            outcome_retention,
        } = self;
        if timeout <= lock_timeout || timeout >= outcome_retention {
            return Err(format!(
                "request_timeout is {timeout:?}; choose a value above the table's lock_timeout ({lock_timeout:?}) and below its outcome_retention ({outcome_retention:?})"
            ));
        }
        let config = TableConfig::default()
            .request_deadline(timeout)
            .lock_timeout(lock_timeout);
        Ok(config
            .clock_bound_wait(clock_bound_wait)
            .clock_ahead_max(clock_ahead_max)
            .outcome_retention(outcome_retention))
    }
}

/// Returns the permission that a step requires.
const fn permission_of(step: &Step) -> Permission {
    match step {
        // A read at a timestamp closes that timestamp first. That changes no value, and aborts no
        // transaction.
        Step::Close { .. } | Step::Hold { .. } => Permission::Read,
        Step::ScopedHold { scope, .. } if !scope.is_backup => Permission::Read,
        Step::Prepare { .. }
        | Step::Commit { .. }
        | Step::Abort(_)
        | Step::Withdraw(_)
        | Step::Collect(_)
        | Step::PrepareIf { .. }
        | Step::CommitIf { .. }
        | Step::Queue { .. } => Permission::Write,
        Step::ExpireTickets { .. }
        | Step::Alarm { .. }
        | Step::Load { .. }
        | Step::ScopedHold { .. }
        | Step::EvictHolds(_) => Permission::Administer,
    }
}

/// The policy of a host for the commands of remote tables.
pub(crate) struct TablePolicy(pub(crate) Table);

impl ClientPolicy<Tablet> for TablePolicy {
    fn permission(&self, command: &Command) -> Permission {
        let of_resolutions = if command.resolutions.is_empty() {
            Permission::Read
        } else {
            Permission::Write
        };
        permission_of(&command.step).max(of_resolutions)
    }

    /// Refuses the unsafe commands of clients before 0.1.3, which nothing else distinguishes from
    /// later clients.
    fn check(
        &self,
        command: &Command,
        granted: Permission,
    ) -> BoxFuture<'_, Result<(), RouteError>> {
        let refused = |reason: &str| {
            Err(RouteError::Refused {
                reason: reason.to_owned(),
            })
        };
        match (&command.step, &command.resolutions[..]) {
            (
                Step::Load {
                    action: LoadAction::Begin(_),
                    ..
                },
                _,
            ) => Box::pin(ready(refused(OLD_LOAD))),
            // Such a client forces a lock with the command that also ends an aborted attempt.
            (
                Step::Collect(_),
                [
                    Resolution::Finish {
                        attempt,
                        committed: None,
                        ..
                    },
                ],
            ) if granted < Permission::Administer => {
                let attempt = attempt.clone();
                Box::pin(async move {
                    if self.0.coordinator().may_discard(&attempt).await {
                        Ok(())
                    } else {
                        refused(FORCED_LOCK)
                    }
                })
            }
            _ => Box::pin(ready(Ok(()))),
        }
    }

    /// Replaces the client's limits by those of this host, so that no client changes how long the
    /// table keeps history and outcomes.
    fn rewrite(&self, mut command: Command, granted: Permission) -> Command {
        let coordinator = self.0.coordinator();
        let mut limits = coordinator.limits_for(&command.step, &command.resolutions);
        // Only the client knows that another partition has accepted its timestamp. A reader is not
        // trusted with that claim, because the claim can move the table's clock arbitrarily far.
        let is_accepted = command.limits.clock_ahead_max_ms == u64::MAX;
        if is_accepted && granted >= Permission::Write && !coordinator.config().clock_bound_wait {
            limits.clock_ahead_max_ms = u64::MAX;
        }
        // A client's timeout is below `outcome_retention`, which limits the lease that it needs.
        if let Step::Hold { lease_ms, .. } | Step::ScopedHold { lease_ms, .. } = &mut command.step {
            let config = coordinator.config();
            let slowest_client = config.clone().request_deadline(config.outcome_retention);
            *lease_ms = millis(slowest_client.lease()).min(*lease_ms);
        }
        Command { limits, ..command }
    }

    fn settings(&self) -> Bytes {
        Settings::of(self.0.coordinator().config())
            .into_bytes()
            .unwrap_or_default()
    }

    /// Serves a remote transaction that waits for a contended key in this host's queues.
    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, RouteError>> {
        Box::pin(async move {
            let budget = DecodeBudget::new(request.len());
            let request = TurnRequest::decode_limited(request, &budget).map_err(|error| {
                RouteError::Refused {
                    reason: format!(
                        "the host does not know this request ({error}); upgrade the host"
                    ),
                }
            })?;
            let response = self.0.coordinator().serve_turn_request(request).await;
            response
                .into_bytes()
                .map_err(|error| RouteError::OutcomeUnknown {
                    reason: error.to_string(),
                })
        })
    }
}
