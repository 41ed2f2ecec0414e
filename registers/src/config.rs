//! [`RegistersConfig`]: the options of a node that keeps registers, each with its default and its range.

use std::time::Duration;

use consensus_api::{NodeId, options};

options! {
    /// Options of a node that keeps registers: its cluster, the members, and the timeouts. Start from [`new`](Self::new), because no node
    /// starts with the default of the first three:
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_registers::RegistersConfig;
    /// let config = RegistersConfig::new("settings", 1, [1, 2, 3]).deadline(Duration::from_secs(10));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RegistersConfig {
        /// The cluster's name: 1 to 64 bytes. Nodes of different clusters refuse each other.
        cluster: String = [String::new()] in [any],
        /// This node.
        node: NodeId = [NodeId(0)] in [any],
        /// All members, this node included. The same on every node, and fixed.
        members: Vec<NodeId> = [Vec::new()] in [any],
        // With shorter waits a node would retry without pause; sums with longer ones might overflow.
        /// The node repeats a message after this long without an answer.
        retry_after: Duration = [100 ms] in [1 ms ..= 1_000_000 days],
        /// The timeout of a request.
        #[doc(alias = "timeout")]
        deadline: Duration = [5 s] in [1 ms ..= 1_000_000 days],
    }
}

impl RegistersConfig {
    /// This node and these members, with the default timeouts.
    pub fn new<N: Into<NodeId>>(
        cluster: &str,
        node: impl Into<NodeId>,
        members: impl IntoIterator<Item = N>,
    ) -> Self {
        let members = members.into_iter().map(Into::into).collect();
        Self { cluster: cluster.to_owned(), node: node.into(), members, ..Self::default() }
    }
}
