//! [`OutboxWatch`]: measures how long the oldest event of the outbox has waited, and detects an
//! outbox that is stuck.
//!
//! Events have no timestamps, so an event waits from the time at which the deliverer finds it to be
//! the oldest event.

use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{NodeId, Time};

use crate::config::NodeConfig;
use crate::health::text::{approximate, truncate};

/// The time for which the oldest event may wait, as a multiple of `request_timeout`. It exceeds
/// the timeout of an acknowledgement.
const WAIT_DEADLINES_MAX: u32 = 2;

/// A report of the deliverer.
#[derive(Debug)]
pub enum OutboxReport {
    /// The oldest event has this sequence number.
    Oldest(u64),
    /// The receiver has accepted this number of events.
    Delivered(u64),
    /// An attempt to read, deliver or acknowledge events has failed, with this cause.
    Failed(String),
    /// The outbox is empty, or this member no longer delivers.
    Idle,
}

/// The wait of the oldest event.
#[derive(Debug)]
pub(crate) struct OutboxWatch {
    /// The sequence number of the oldest event. `None` if the outbox cannot be read.
    oldest: Option<u64>,
    since: Time,
    last_error: Option<String>,
    /// Whether the node has warned of this wait.
    pub(crate) has_warned: bool,
}

impl OutboxWatch {
    const fn new(oldest: Option<u64>, now: Time) -> Self {
        Self {
            oldest,
            since: now,
            last_error: None,
            has_warned: false,
        }
    }

    /// Returns the wait that follows from the previous `watch` and a `report`.
    pub(crate) fn after(watch: Option<Self>, now: Time, report: OutboxReport) -> Option<Self> {
        match report {
            OutboxReport::Oldest(sequence) => watch
                .filter(|watch| watch.oldest == Some(sequence))
                .or_else(|| Some(Self::new(Some(sequence), now))),
            // Only a removal is progress, because an event may be delivered again and again.
            OutboxReport::Delivered(_) => watch,
            OutboxReport::Failed(mut cause) => {
                truncate(&mut cause);
                Some(Self {
                    last_error: Some(cause),
                    ..watch.unwrap_or_else(|| Self::new(None, now))
                })
            }
            OutboxReport::Idle => None,
        }
    }

    /// Returns the time for which the oldest event has waited.
    pub(crate) fn waited(&self, now: Time) -> Duration {
        now.since(self.since)
    }

    /// Returns the condition of an outbox that `node` does not get delivered.
    pub(crate) fn condition(
        &self,
        now: Time,
        node: NodeId,
        config: &NodeConfig,
    ) -> Option<Condition> {
        let waited = self.waited(now);
        if waited < config.request_timeout * WAIT_DEADLINES_MAX {
            return None;
        }
        let (detail, remedy) = match &self.last_error {
            Some(error) => (
                format!("the last error on node {node} was {error:?}"),
                "remove the cause of that error; the events are kept, and their delivery is retried",
            ),
            None => (
                format!("a delivery on node {node} has not returned"),
                "check the receiver, and give the delivery a timeout; the events are kept",
            ),
        };
        let cause = format!(
            "the outbox has made no progress for {}: {detail}",
            approximate(waited)
        );
        Some(Condition::warning(ProblemKind::OutboxStuck, cause, remedy))
    }
}
