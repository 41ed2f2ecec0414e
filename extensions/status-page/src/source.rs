//! [`StatusSource`]: the node behind a page, with its state machine and engine types erased.

use std::future::Future;
use std::pin::Pin;

use consensus_api::{ClusterId, Error, StateMachine};
use node::{Node, PlacementStatus, Status};

pub(crate) type ReadFuture = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The parts of a node that a status page uses. Tests implement it with a fake node.
pub(crate) trait StatusSource: Send + Sync + 'static {
    fn cluster(&self) -> String;

    fn cluster_id(&self) -> Option<ClusterId> {
        None
    }

    fn leader_placement(&self) -> Option<PlacementStatus> {
        None
    }

    fn status(&self) -> Status;

    /// Performs an empty linearizable read, which needs the leader, a majority, and this node's state machine.
    fn read(&self) -> ReadFuture;

    /// Wraps `task` so that its panic stops the node. Otherwise probes would report the node as dead while it still votes.
    fn supervise(&self, task: Task) -> Task;
}

impl<S: StateMachine, D: 'static> StatusSource for Node<S, D> {
    fn cluster(&self) -> String {
        Self::cluster(self).to_string()
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        Self::cluster_id(self)
    }

    fn leader_placement(&self) -> Option<PlacementStatus> {
        Self::leader_placement(self)
    }

    fn status(&self) -> Status {
        Self::status(self)
    }

    fn read(&self) -> ReadFuture {
        Box::pin(Self::read(self, |_| ()))
    }

    fn supervise(&self, task: Task) -> Task {
        Box::pin(Self::supervise(self, "its status page", task))
    }
}
