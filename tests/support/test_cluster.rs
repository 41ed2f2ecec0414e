//! [`TestCluster`]: the running nodes of a cluster in this process.

use quorate::local::LocalNetwork;
use quorate::{Node, StartError, StateMachine};

/// Starts the node with an ID. It hides the types of the engine, the log and the transport.
type Launch<S> = Box<dyn Fn(u64) -> Result<Node<S>, StartError>>;

/// Real nodes that a test stops, restarts and adds by their IDs.
///
/// [`ClusterSetup`](crate::ClusterSetup) chooses the engine, the options, the logs and the network.
pub struct TestCluster<S: StateMachine> {
    /// The network of the nodes, unless the setup has other transports.
    pub network: LocalNetwork,
    /// The running nodes, in the order of their IDs.
    nodes: Vec<Node<S>>,
    initial_members: Vec<u64>,
    launch: Launch<S>,
}

impl<S: StateMachine> TestCluster<S> {
    pub(crate) fn bootstrap(
        initial_members: Vec<u64>,
        network: LocalNetwork,
        launch: Launch<S>,
    ) -> Result<Self, StartError> {
        let nodes = initial_members
            .iter()
            .map(|id| launch(*id))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            network,
            nodes,
            initial_members,
            launch,
        })
    }

    /// Returns the running nodes, in the order of their IDs.
    pub fn nodes(&self) -> &[Node<S>] {
        &self.nodes
    }

    /// Returns the `N` running nodes. File logs then need the setup, which keeps their directories.
    pub fn into_nodes<const N: usize>(self) -> [Node<S>; N] {
        self.nodes.try_into().expect("this number of nodes runs")
    }

    /// Returns node `id`, which must be running.
    pub fn node(&self, id: u64) -> &Node<S> {
        &self.nodes[self.position(id).expect("the node runs")]
    }

    fn position(&self, id: u64) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id().0)
    }

    /// Waits for a leader, and returns its ID followed by the IDs of `N - 1` running followers.
    ///
    /// On an engine without a leader, the first running node counts as the leader.
    pub async fn roles<const N: usize>(&self) -> [u64; N] {
        assert!(N <= self.nodes.len(), "fewer than {N} nodes run");
        let leader = self.nodes[0]
            .wait_for_leader()
            .await
            .expect("the node runs");
        let first = self.position(leader.0).expect("the leader runs");
        std::array::from_fn(|offset| self.nodes[(first + offset) % self.nodes.len()].id().0)
    }

    /// Starts node `id`, for the first time or again. A log in memory is empty at each start.
    pub fn start(&mut self, id: u64) {
        let position = self.position(id).expect_err("the node does not run yet");
        self.nodes
            .insert(position, (self.launch)(id).expect("the node starts"));
    }

    /// Starts node `id` on the local network, and makes it a voter by requests to the member
    /// `through`.
    pub async fn add_voter(&mut self, id: u64, through: u64) {
        self.start(id);
        self.node(through)
            .add_learner(id, "")
            .await
            .expect("the node is added");
        self.node(through)
            .promote(id)
            .await
            .expect("the node is promoted");
    }

    /// Shuts down node `id`, which must be running.
    pub async fn stop(&mut self, id: u64) {
        let position = self.position(id).expect("the node runs");
        self.nodes.remove(position).shutdown().await;
    }

    /// Shuts down all running nodes.
    pub async fn stop_all(&mut self) {
        crate::stop(self.nodes.drain(..)).await;
    }

    /// Shuts down all running nodes, and starts the initial members again.
    pub async fn restart_all(&mut self) {
        self.stop_all().await;
        for id in self.initial_members.clone() {
            self.start(id);
        }
    }
}
