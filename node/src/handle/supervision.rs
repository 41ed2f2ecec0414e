//! What a part that runs beside a node, such as a listener or a periodic task, reports to it.

use std::future::Future;
use std::panic::AssertUnwindSafe;

use consensus_api::StateMachine;
use futures::FutureExt;

use crate::handle::Node;
use crate::handle::request::Request;
use replica::panic_message;

impl<S: StateMachine, D> Node<S, D> {
    /// Adds a warning for operators, from a part that runs beside the node: to the log, and to [`Status::notes`](crate::Status::notes).
    pub fn note(&self, note: String) {
        // A node that has stopped needs no warning.
        let _ = self.shared().send(Request::Note(note));
    }

    /// Ends the node at once, because a part that it needs has failed. It answers every request, and
    /// [`Status::stopped`](crate::Status::stopped) has the cause, unless there was an earlier one.
    pub fn fail(&self, cause: String) {
        let _ = self.shared().send(Request::Fail(cause));
    }

    /// Runs a task that the service cannot do without. If it panics, the node [fails](Self::fail) with the name of the `part` and the
    /// panic's message, so that the process can be restarted. The future holds the node, as a clone does.
    ///
    /// ```no_run
    /// # fn start<S: consensus_api::StateMachine>(node: quorate_node::Node<S>, send_mails: impl Future<Output = ()> + Send + 'static) {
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
