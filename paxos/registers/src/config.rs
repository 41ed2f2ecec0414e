//! [`RegistersConfig`]: the options of a register node, with their defaults and ranges.

use std::time::Duration;

use quorate_consensus_api::NodeId;
use quorate_options::options;

options! {
    /// Configuration of a register node: its cluster, the members and the timeouts. Start from
    /// [`new`](Self::new), because the defaults of `cluster`, `node` and `members` are not valid:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # mod quorate { pub use quorate_registers as registers; }
    /// use quorate::registers::RegistersConfig;
    /// let config = RegistersConfig::new("settings", 1, [1, 2, 3]).deadline(Duration::from_secs(10));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RegistersConfig {
        /// The cluster's name: 1 to 64 bytes. Nodes of different clusters reject each other.
        cluster: String = [String::new()] in [any],
        /// The id of this node.
        node: NodeId = [NodeId(0)] in [any],
        /// All members, including this node. The list must be the same on every node, and cannot
        /// change.
        members: Vec<NodeId> = [Vec::new()] in [any],
        // Shorter durations would make the node retry in a busy loop, and longer durations could
        // overflow when added to a time.
        /// Interval after which a message without a response is retransmitted.
        retry_after: Duration = [100 ms] in [1 ms ..= 1_000_000 days],
        /// The timeout of a request.
        #[doc(alias = "timeout")]
        deadline: Duration = [5 s] in [1 ms ..= 1_000_000 days],
    }
}

impl RegistersConfig {
    /// Creates a configuration with the default timeouts.
    pub fn new<N: Into<NodeId>>(
        cluster: &str,
        node: impl Into<NodeId>,
        members: impl IntoIterator<Item = N>,
    ) -> Self {
        let members = members.into_iter().map(Into::into).collect();
        Self {
            cluster: cluster.to_owned(),
            node: node.into(),
            members,
            ..Self::default()
        }
    }
}
