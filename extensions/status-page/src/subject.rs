//! [`Subject`]: the node that a page is about, whatever its state machine and engine.

use std::future::Future;
use std::pin::Pin;

use consensus_api::{ClusterId, Error, StateMachine};
use node::{Node, Status};

pub(crate) type ReadFuture = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) trait Subject: Send + Sync + 'static {
    fn cluster(&self) -> String;

    fn cluster_id(&self) -> Option<ClusterId> {
        None
    }

    fn status(&self) -> Status;

    /// A linearizable read of nothing: it needs the leader, a majority, and this node's own state machine.
    fn read(&self) -> ReadFuture;

    /// The node ends if this task panics: probes would report it dead while it still votes.
    fn supervise(&self, task: Task) -> Task;
}

impl<S: StateMachine, D: 'static> Subject for Node<S, D> {
    fn cluster(&self) -> String {
        Self::cluster(self).to_string()
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        Self::cluster_id(self)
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
