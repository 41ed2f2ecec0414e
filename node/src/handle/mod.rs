//! [`Node`]: the handle of a running node.

mod administration;
pub(crate) mod archive;
mod batch;
pub(crate) mod budget;
pub(crate) mod changes;
mod comparison;
pub(crate) mod completion;
pub(crate) mod decoding;
pub(crate) mod erased;
pub(crate) mod health;
pub(crate) mod host_budget;
pub(crate) mod idempotency;
pub(crate) mod internal_requests;
pub(crate) mod log_position;
mod metrics;
mod observation;
pub(crate) mod permit;
mod reads;
pub(crate) mod request;
pub(crate) mod responder;
pub(crate) mod shared;
pub(crate) mod shared_status;
mod supervision;
pub(crate) mod ticket;
mod upgrade;

use std::convert::identity;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, ready, select};
use quorate_consensus_api::{
    ClusterName, Error, Index, NodeId, Payload, PayloadError, SessionOp, StateMachine,
};
use quorate_replica::internal::{InternalRequest, NODE_STOPPED, SessionIdKind, UpgradeInternals};
use quorate_replica::{ReadLevel, SessionAnswer};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use crate::handle::completion::Response;
use crate::handle::request::{Request, WithReceiver};
use crate::handle::shared::NodeShared;
use crate::handle::ticket::{ReadFn, WriteResponse};

/// A handle to a running node. Clones are cheap. The node stops at [`shutdown`](Self::shutdown), or
/// when the last clone is dropped.
///
/// `S` is the state machine. `D` is the default engine of [`builder`](Self::builder). The node
/// itself may run another engine.
///
/// # Writing
///
/// | need | function |
/// |---|---|
/// | apply a command | [`propose`](Self::propose) |
/// | apply several commands atomically | [`propose_batch`](Self::propose_batch) |
/// | read the write later on another node | [`propose_indexed`](Self::propose_indexed) |
/// | retry safely, with a key that the client chooses | [`propose_with_key`](Self::propose_with_key) |
/// | shed load instead of waiting | [`try_propose`](Self::try_propose) |
/// | build your own exactly-once client or server | [`propose_in_session`](Self::propose_in_session) |
pub struct Node<S: StateMachine, D = ()> {
    shared: Arc<NodeShared>,
    types: PhantomData<fn() -> (S, D)>,
}

/// Bytes of the request budget that a read takes, in addition to the overhead of every request.
const READ_BYTES: usize = 128;

impl<S: StateMachine, D> Node<S, D> {
    pub(crate) fn new(shared: NodeShared) -> Self {
        Self {
            shared: Arc::new(shared),
            types: PhantomData,
        }
    }

    pub(crate) fn shared(&self) -> &NodeShared {
        &self.shared
    }

    /// Returns the node's ID.
    pub fn id(&self) -> NodeId {
        self.shared.node
    }

    /// Returns a handle to the same node without the default engine in its type. Use it to store
    /// nodes with different default engines.
    #[must_use]
    pub fn of_any_engine(&self) -> Node<S> {
        Node {
            shared: self.shared.clone(),
            types: PhantomData,
        }
    }

    /// Returns the name of the node's cluster.
    pub fn cluster(&self) -> &ClusterName {
        &self.shared.cluster
    }

    /// Returns the maximum size of a command in bytes.
    pub fn command_bytes_max(&self) -> usize {
        self.shared.command_bytes_max
    }

    /// Returns the time within which an accepted request ends.
    pub fn request_timeout(&self) -> Duration {
        self.shared.request_timeout
    }

    /// Proposes a command, for an ordinary write. Returns the response of this node's state machine
    /// once the command is committed and applied. A follower forwards the command to the leader.
    ///
    /// This call queues the command, so commands are proposed in call order. If the node's request
    /// budget is exhausted, the command waits for capacity, and dropping the future cancels it.
    /// After that, dropping the future does not cancel the write.
    ///
    /// # Errors
    /// The [`Error`] says whether the command may have been applied.
    pub fn propose(
        &self,
        command: S::Command,
    ) -> impl Future<Output = Result<S::Response, Error>> + Send + use<S, D> {
        self.submit(
            self.encode(command),
            Request::propose::<S::Response>,
            |(_, response)| response,
        )
    }

    /// Proposes a command, for a caller that also needs its log index. A read at
    /// [`ReadLevel::AtLeast`] with that index sees the write on any node. Otherwise this method
    /// behaves like [`propose`](Self::propose).
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub fn propose_indexed(
        &self,
        command: S::Command,
    ) -> impl Future<Output = Result<(Index, S::Response), Error>> + Send + use<S, D> {
        self.submit(
            self.encode(command),
            Request::propose::<S::Response>,
            identity,
        )
    }

    /// Proposes a request of a session, for authors of an exactly-once client or server. The
    /// encoded `command` is applied exactly once, however often and on whichever nodes it is
    /// proposed. Every retry gets the same response. `command` is empty when a session is opened or
    /// closed.
    ///
    /// A service uses `quorate::Client`, which is built on this method; see [`SessionOp`]. Two
    /// attempts of the same command may be in flight at once.
    ///
    /// Open sessions with [`open_session`](Self::open_session). The ID that [`SessionOp::Open`]
    /// gets here is its log position, which a restored or rebuilt cluster may give to another
    /// client.
    ///
    /// # Errors
    /// As [`propose`](Self::propose), and [`Error::SessionExpired`]. After
    /// [`Error::OutcomeUnknown`] the same request may be retried. An [internal
    /// command](StateMachine::is_internal_command) gets [`Error::Refused`], and the session stays
    /// usable.
    pub fn propose_in_session(
        &self,
        op: SessionOp,
        command: Bytes,
    ) -> impl Future<Output = Result<(Index, SessionAnswer), Error>> + Send + use<S, D> {
        self.propose_in_session_with(op, command, identity)
    }

    /// Opens a session that expires after `idle_max_ms` milliseconds of log time without use. Its
    /// ID has a random part, so a client of an earlier cluster cannot use it by accident.
    ///
    /// # Errors
    /// As [`propose`](Self::propose). A retry opens another session, and an unused session expires.
    pub fn open_session(
        &self,
        idle_max_ms: u64,
    ) -> impl Future<Output = Result<(Index, SessionAnswer), Error>> + Send + use<S, D> {
        let op = SessionOp::Open { idle_max_ms };
        let bytes = Bytes::from_static(SessionIdKind::Unique.encode());
        let request =
            move |command, bytes| Request::propose_in_session(op, command, bytes, identity);
        self.submit(
            Ok(Encoded {
                bytes,
                ..Encoded::default()
            }),
            request,
            identity,
        )
    }

    /// Proposes a command like [`propose_in_session`](Self::propose_in_session), for the client
    /// listener.
    ///
    /// It passes the response to `keep` before the next command is applied. A server uses `keep` to
    /// count the response against a budget, or to drop it. `keep` should be fast. If it panics, the
    /// outcome is unknown.
    ///
    /// # Errors
    /// As [`propose_in_session`](Self::propose_in_session).
    pub(crate) fn propose_in_session_with<T, K>(
        &self,
        op: SessionOp,
        command: Bytes,
        keep: K,
    ) -> impl Future<Output = Result<(Index, T), Error>> + Send + use<S, D, T, K>
    where
        T: Send + 'static,
        K: FnOnce(SessionAnswer) -> T + Send + 'static,
    {
        let checked = match op {
            // A client must not fire a timer.
            SessionOp::Command { session, .. } if InternalRequest::decode(op).is_some() => {
                Err(Error::SessionExpired { session })
            }
            SessionOp::Command { .. } => self.check(command),
            SessionOp::Open { .. } | SessionOp::Close { .. } => Ok(Encoded::default()),
        };
        let request = move |command, bytes| Request::propose_in_session(op, command, bytes, keep);
        self.submit(checked, request, identity)
    }

    /// Proposes a write that changes nothing, to measure or to probe the cluster. The write is
    /// batched, replicated and synced like a command of a client session, with `padding` in place
    /// of the command. Neither the state machine nor a [change stream](Self::changes) sees it.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub(crate) fn propose_noop(
        &self,
        padding: Bytes,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<S, D> {
        let op = InternalRequest::NoopWrite.encode();
        let request = move |padding, bytes| Request::propose_in_session(op, padding, bytes, drop);
        self.submit(
            self.check_size(padding)
                .map(|bytes| Encoded { bytes, version: 0 }),
            request,
            drop,
        )
    }

    /// Sends a proposal to the node, at once if the budget allows it. `request` builds the request
    /// from the command and its cost. `map_result` maps the index and the response to the caller's
    /// result.
    pub(crate) fn submit<A, R, B, T>(
        &self,
        command: Result<Encoded, Error>,
        request: R,
        map_result: T,
    ) -> impl Future<Output = Result<B, Error>> + Send + use<S, D, A, R, B, T>
    where
        A: Send + 'static,
        R: FnOnce(Bytes, usize) -> WithReceiver<A> + Send + 'static,
        B: Send + 'static,
        T: FnOnce((Index, A)) -> B + Send + 'static,
    {
        let to_result = |response| write_result(response).map(map_result);
        let started = self.shared.latencies.now();
        if let Ok(Encoded { bytes, version }) = &command
            && !self.shared.is_agreed(*version)
        {
            let shared = self.shared.clone();
            let bytes = bytes.clone();
            let version = *version;
            let slow_path = async move {
                shared.wait_until_agreed(version).await?;
                let cost = shared.cost_of(bytes.len());
                let (request, response) = request(bytes, cost);
                let _token = shared.submit_or_wait(cost, request.started_at(started))?;
                to_result(response.await)
            };
            return slow_path.boxed().right_future();
        }
        // Every client moves this future, so keep it small by boxing the rare cases.
        let submitted = command.and_then(|command| {
            let bytes = self.shared.cost_of(command.bytes.len());
            let (request, response) = request(command.bytes, bytes);
            let request = request.started_at(started);
            Ok((self.shared.submit_or_wait(bytes, request)?, response))
        });
        let slow_path = match submitted {
            Ok((None, response)) => return response.map(to_result).left_future(),
            Ok((Some(token), response)) => {
                // A client that waits for the budget holds a handle, so that the node does not stop
                // meanwhile.
                let waiting = (token, self.shared.clone());
                response
                    .inspect(move |_| drop(waiting))
                    .map(to_result)
                    .boxed()
            }
            Err(refused) => ready(Err(refused)).boxed(),
        };
        slow_path.right_future()
    }

    /// Proposes a command, for a caller that sheds load. Fails with [`Error::Busy`] where
    /// [`propose`](Self::propose) would wait for the request budget.
    ///
    /// # Errors
    /// As [`propose`](Self::propose), and [`Error::Busy`].
    pub fn try_propose(
        &self,
        command: S::Command,
    ) -> impl Future<Output = Result<S::Response, Error>> + Send + use<S, D> {
        let submitted = self.encode(command).and_then(
            |Encoded {
                 bytes: command,
                 version,
             }| {
                if !self.shared.is_agreed(version) {
                    self.shared
                        .status
                        .upgrade(|upgrade| upgrade.allows(version))
                        .unwrap_or_else(|| Err(about_to_agree(version)))?;
                }
                let bytes = self.shared.cost_of(command.len());
                let (request, response) = Request::propose::<S::Response>(command, bytes);
                let request = request.started_at(self.shared.latencies.now());
                self.shared.try_submit(bytes, request)?;
                Ok(response)
            },
        );
        async move { write_result(submitted?.await).map(|(_, response)| response) }
    }

    /// Runs a linearizable read. `read` sees every write that completed on any node before this
    /// call.
    ///
    /// A state machine in memory applies nothing while `read` runs, so `read` should be fast. For a
    /// slow read, return a cheap clone of the state. The reads of an [`OnDisk`](crate::OnDisk) run
    /// on up to 32 other threads, beside `apply` and beside each other.
    ///
    /// Dropping the future cancels the read, unless `read` has started.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no leader confirmed the read in time, and [`Error::Lagging`] if the
    /// state machine did not reach the read in time. [`Error::Stopped`] if the node has stopped. A
    /// read is safe to retry.
    pub fn read<A, F>(
        &self,
        read: F,
    ) -> impl Future<Output = Result<A, Error>> + Send + use<S, D, A, F>
    where
        A: Send + 'static,
        F: FnOnce(&S) -> A + Send + 'static,
    {
        self.read_at(ReadLevel::Linearizable, read)
    }

    /// Runs a read like [`read`](Self::read), at the consistency level `level`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use quorate_consensus_api::{Error, StateMachine};
    /// # use quorate_node::{Node, ReadLevel};
    /// # async fn levels<S: StateMachine<Command = u64>>(node: Node<S>, total: fn(&S) -> u64) -> Result<(), Error> {
    /// let (written_at, _) = node.propose_indexed(5).await?;
    /// let mine = node.read_at(ReadLevel::AtLeast(written_at), total).await?;
    /// let recent = node.read_at(ReadLevel::Stale { max_lag: Duration::from_secs(2) }, total).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read`](Self::read). A read at [`ReadLevel::AtLeast`] also fails with
    /// [`Error::IndexNotReached`] if its entry is not committed in time. A read at
    /// [`ReadLevel::Stale`] fails with [`Error::NoLeader`] if the state may be too old and there is
    /// no leader within `election_timeout_max`.
    pub fn read_at<A, F>(
        &self,
        level: ReadLevel,
        read: F,
    ) -> impl Future<Output = Result<A, Error>> + Send + use<S, D, A, F>
    where
        A: Send + 'static,
        F: FnOnce(&S) -> A + Send + 'static,
    {
        let (read, receiver) = reads::on_state(move |state| {
            read(
                state
                    .downcast_ref()
                    .expect("a handle has the type of its node's state machine"),
            )
        });
        self.submit_read(level, read, receiver)
    }

    /// Sends a read to the node, and returns the future of its result. `receiver` gets that result.
    fn submit_read<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: ReadFn,
        receiver: oneshot::Receiver<Response<A>>,
    ) -> impl Future<Output = Result<A, Error>> + Send + use<S, D, A> {
        let shared = self.shared.clone();
        let bytes = shared.cost_of(READ_BYTES);
        let started = shared.latencies.now();
        let request = Request::Read {
            level,
            read,
            bytes,
            started,
        };
        let submitted = shared.submit_or_wait(bytes, request);
        async move {
            let _token = submitted?;
            let Ok(response) = receiver.await else {
                return Err(shared.wait_until_stopped().await);
            };
            let result = response.receive()?;
            if let ReadLevel::AtLeast(index) = level
                && shared.origin.get().is_some_and(|it| it.follows(index))
            {
                Box::pin(shared.check_not_discarded(index)).await?;
            }
            Ok(result)
        }
    }

    /// Shuts the node down gracefully. The node rejects new requests, waits a limited time for the
    /// requests in flight, and closes its log. Returns once the data directory can be opened again.
    /// No acknowledged write is lost, which also holds if the process is killed.
    ///
    /// After that limited time, the remaining requests fail, and snapshots and restores are
    /// cancelled. The node waits for the command that is running, or for the running entry if the
    /// state is not only in memory. The next start applies the remaining entries from the log.
    ///
    /// The node also waits for a read closure that has started, for the next write or read of a
    /// snapshot or a restore, and until an export or a digest next checks for cancellation. A
    /// backup that is already copying its snapshot continues, and does not delay the shutdown.
    pub async fn shutdown(&self) {
        let (done, stopped) = oneshot::channel();
        if self.shared.send(Request::Stop(done)).is_ok() {
            let _ = stopped.await;
        }
        // A failed node accepts no request, but may still be closing its log. Its status channel
        // closes last.
        let mut status = self.watch();
        while status.changed().await.is_ok() {}
    }

    /// Waits until `stop` completes, and then [shuts the node down](Self::shutdown). `stop` is
    /// typically a termination signal, and this call is the last statement of `main`:
    ///
    /// ```no_run
    /// # use quorate_consensus_api::{Error, StateMachine};
    /// # async fn run<S: StateMachine>(node: quorate_node::Node<S>, ctrl_c: impl Future) -> Result<(), Error> {
    /// node.run_until(ctrl_c).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Stopped`] with the cause if the node stops first, for example because its disk
    /// fails. The process should then exit, so that its supervisor restarts it.
    pub async fn run_until(&self, stop: impl Future) -> Result<(), Error> {
        match select(pin!(stop), pin!(self.shared.wait_until_stopped())).await {
            Either::Left(_) => {
                self.shutdown().await;
                Ok(())
            }
            Either::Right((stopped, _)) => Err(stopped),
        }
    }

    fn encode(&self, command: S::Command) -> Result<Encoded, Error> {
        self.encode_with(command, Payload::into_limited_bytes)
    }

    fn encode_with(
        &self,
        command: S::Command,
        into_bytes: impl FnOnce(S::Command) -> Result<Bytes, PayloadError>,
    ) -> Result<Encoded, Error> {
        let version = S::version_needed(&command);
        // A committed command that does not decode would stop every node, at every start. So reject
        // it here.
        let bytes = into_bytes(command).map_err(|error| Error::Refused {
            reason: error.to_string(),
        });
        Ok(Encoded {
            bytes: self.check_size(bytes?)?,
            version,
        })
    }

    /// Checks the size of a client's encoded command, that it decodes, and that it is not internal.
    fn check(&self, command: Bytes) -> Result<Encoded, Error> {
        let bytes = self.check_size(command)?;
        let version = (self.shared.service.check_command)(bytes.clone())?;
        Ok(Encoded { bytes, version })
    }

    fn check_size(&self, command: Bytes) -> Result<Bytes, Error> {
        let bytes = command.len();
        let bytes_max = self.shared.command_bytes_max;
        if bytes > bytes_max {
            return Err(Error::TooLarge { bytes, bytes_max });
        }
        Ok(command)
    }
}

/// One or more encoded commands.
#[derive(Default)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// The state machine version that the commands need.
    pub(crate) version: u32,
}

/// Returns the result of a write, given what its response channel has yielded.
fn write_result<A>(response: Result<WriteResponse<A>, RecvError>) -> Result<(Index, A), Error> {
    match response {
        Ok(response) => response.receive(),
        Err(_) => Err(Error::outcome_unknown(NODE_STOPPED)),
    }
}

/// Returns the error of [`Node::try_propose`] for a command whose version agreement is pending.
fn about_to_agree(version: u32) -> Error {
    let reason = format!(
        "the members are about to agree on version {version} of the state machine; try again in a moment"
    );
    Error::Refused { reason }
}

impl<S: StateMachine, D> Clone for Node<S, D> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            types: PhantomData,
        }
    }
}

impl<S: StateMachine, D> fmt::Debug for Node<S, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node({})", self.shared.node)
    }
}
