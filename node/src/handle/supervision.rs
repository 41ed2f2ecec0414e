//! The methods of [`Node`] through which a companion task, such as a listener, reports warnings and
//! failures.

use std::future::Future;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use quorate_consensus_api::StateMachine;
use quorate_replica::internal::panic_message;

use crate::handle::Node;
use crate::handle::request::Request;

impl<S: StateMachine, D> Node<S, D> {
    /// Logs a warning for operators, and adds it to [`Status::warnings`](crate::Status::warnings).
    /// It is meant for tasks that run beside the node.
    pub fn warn(&self, warning: impl Into<String>) {
        // A stopped node needs no warning.
        let _ = self.shared().send(Request::Warn(warning.into()));
    }

    /// Stops the node at once, because a task that it depends on has failed. All pending requests
    /// fail. [`Status::stopped`](crate::Status::stopped) reports `cause`, unless the node has
    /// already stopped.
    pub fn fail(&self, cause: String) {
        let _ = self.shared().send(Request::Fail(cause));
    }

    /// Runs a task that the service depends on. If the task panics, the node [fails](Self::fail)
    /// with the name `part` and the panic message, so that the process can be restarted. The future
    /// keeps the node running, like a clone of the handle.
    ///
    /// ```no_run
    /// # fn start<S: quorate_consensus_api::StateMachine>(node: quorate_node::Node<S>, send_mails: impl Future<Output = ()> + Send + 'static) {
    /// tokio::spawn(node.supervise("the sender of mails", send_mails));
    /// # }
    /// ```
    pub fn supervise<F: Future<Output = ()>>(
        &self,
        part: &'static str,
        task: F,
    ) -> impl Future<Output = ()> + use<S, D, F> {
        let node = self.of_any_engine();
        async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                node.fail(format!("{part} panicked: {}", panic_message(&*panic)));
            }
        }
    }
}
