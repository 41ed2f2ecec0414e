//! Liveness: while a majority is healthy, a request to a healthy member succeeds in time.
//!
//! The client repeats a failed request, and the time counts from its first attempt. Both simulators
//! check this bound while the other members are still slow or short of resources.

use std::time::Duration;

use quorate_node::NodeConfig;

/// The name of the property.
pub(crate) const PROPERTY: &str = "with a healthy majority, requests succeed in time";

/// The time that a request may take, which follows from the options.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    /// Time for a request in a cluster that has adapted to its degraded members.
    usual: Duration,
    /// Time in which a cluster adapts. A leader waits for two minimum election timeouts before it
    /// hands over. An election follows, and another after a split vote.
    pub(crate) adaptation: Duration,
}

impl Bound {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self {
            usual: config.election_timeout_min,
            adaptation: 2 * (config.election_timeout_min + config.election_timeout_max),
        }
    }

    /// Returns the deadline of a request that was first sent at `sent_at`. `degraded_at` is the
    /// start of the degradation. `transfer` is the time that the largest command of the group takes
    /// on a link, which it crosses to the leader and from the leader.
    pub(crate) fn deadline(
        self,
        sent_at: Duration,
        degraded_at: Duration,
        transfer: Duration,
    ) -> Duration {
        (sent_at + self.usual + 2 * transfer).max(degraded_at + self.adaptation)
    }
}
