//! The methods of [`Node`] for quorate's own work, which clients must not starve.
//!
//! An *internal request* does not count towards the limit of bytes in flight, so it never waits
//! behind clients. An internal command also has its own queue in the replica, which takes turns
//! with the queue of the clients. Each caller limits the number of its internal requests in flight.

use std::any::Any;

use bytes::Bytes;
use quorate_consensus_api::{Error, Index, Payload, SessionOp, StateMachine};
use quorate_replica::ReadLevel;
use tokio::sync::oneshot;

use crate::handle::completion::Response;
use crate::handle::request::Request;
use crate::handle::ticket::{ReadFn, Waiter, WriteResponse};
use crate::handle::{Encoded, Node, reads, write_result};

/// An internal command on its way to the driver.
pub(crate) struct InternalCommand {
    /// The session operation, if the command has one.
    pub(crate) op: Option<SessionOp>,
    pub(crate) command: Bytes,
    pub(crate) waiter: Waiter,
}

impl<S: StateMachine, D> Node<S, D> {
    /// Proposes a command like [`propose_indexed`](Self::propose_indexed), as an internal request.
    /// The command may overtake the commands of clients.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub(crate) async fn propose_internal(
        &self,
        command: S::Command,
    ) -> Result<(Index, S::Response), Error> {
        // The command comes from the state, so a refusal for its decoded size would repeat forever.
        let Encoded { bytes, version } = self.encode_with(command, Payload::into_bytes)?;
        if !self.shared.is_agreed(version) {
            self.shared.wait_until_agreed(version).await?;
        }
        let (sender, response) = oneshot::channel::<WriteResponse<S::Response>>();
        let command = InternalCommand {
            op: None,
            command: bytes,
            waiter: Waiter::Commands(Box::new(sender)),
        };
        self.submit_internal(command, response).await
    }

    /// Runs a read like [`read_at`](Self::read_at), as an internal request.
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at).
    pub(crate) async fn read_internal<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&S) -> A + Send + 'static,
    ) -> Result<A, Error> {
        self.read_erased_internal(level, move |state| {
            read(
                state
                    .downcast_ref()
                    .expect("a handle has the type of its node's state machine"),
            )
        })
        .await
    }

    /// Runs a read like [`read_erased`](Self::read_erased), as an internal request.
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at).
    pub(crate) async fn read_erased_internal<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&dyn Any) -> A + Send + 'static,
    ) -> Result<A, Error> {
        let (read, result) = reads::on_state(read);
        self.submit_internal_read(level, read, result).await
    }

    /// Waits like a linearizable [`read_barrier`](Self::read_barrier), as an internal request.
    pub(super) async fn internal_read_barrier(&self) -> Result<Index, Error> {
        let (sender, result) = oneshot::channel();
        self.submit_internal_read(ReadLevel::Linearizable, ReadFn::Barrier(sender), result)
            .await
    }

    /// Sends an internal command to the node, and waits for its `response`.
    pub(super) async fn submit_internal<A>(
        &self,
        command: InternalCommand,
        response: oneshot::Receiver<WriteResponse<A>>,
    ) -> Result<(Index, A), Error> {
        self.shared
            .send(Request::ProposeInternal(Box::new(command)))?;
        write_result(response.await)
    }

    /// Sends an internal read to the node, and waits for its `result`.
    async fn submit_internal_read<A>(
        &self,
        level: ReadLevel,
        read: ReadFn,
        result: oneshot::Receiver<Response<A>>,
    ) -> Result<A, Error> {
        self.shared.send(Request::Read {
            level,
            read,
            bytes: 0,
            started: None,
        })?;
        match result.await {
            Ok(response) => response.receive(),
            Err(_) => Err(self.shared.wait_until_stopped().await),
        }
    }
}
