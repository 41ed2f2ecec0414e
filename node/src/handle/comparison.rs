//! The methods of [`Node`] that compare replicas on request, and that end a difference.
//!
//! For the operator's comparison, every member digests its state after a no-op write that holds a random marker.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use quorate_consensus_api::{Error, Failure, Index, StateMachine};
use quorate_lock::lock;
use quorate_replica::internal::{InternalRequest, Marker, OnView, Step};
use tokio::sync::mpsc;

use crate::handle::Node;
use crate::handle::internal_requests::InternalCommand;
use crate::handle::ticket::{SessionWaiter, Waiter};

/// Time in which the marked entry must be applied. It includes the time in which the operator's
/// client prepares the other members.
const MARKER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a confirmation waits for the other voters, beyond four times its own digest.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest interval at which a confirmation reads the answers.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

impl<S: StateMachine, D> Node<S, D> {
    /// Makes this node expect a [no-op write](Self::propose_noop) whose padding is `marker`. The
    /// returned future yields the index of that write, and the digest of the state after it. The
    /// node keeps serving while it computes the digest.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped. The future also fails with [`Error::Lagging`] if
    /// the write is not applied in time, and with [`Error::Refused`] if the state cannot be read.
    pub(crate) async fn prepare_digest(
        &self,
        marker: Marker,
    ) -> Result<impl Future<Output = Result<(Index, u128), Error>>, Error> {
        let shared = self.shared();
        let (sender, mut views) = mpsc::unbounded_channel();
        let on_view: Arc<OnView> = Arc::new(move |view| drop(sender.send(view)));
        let weak = Arc::downgrade(&on_view);
        self.on_applier(move |applier| applier.expect_marker(marker, weak))
            .await?;
        let expected = self.register_marker(marker);
        Ok(async move {
            let stopped = pin!(shared.wait_until_stopped());
            let timeout = pin!(shared.sleep(MARKER_TIMEOUT));
            let view = match select(pin!(views.recv()), select(stopped, timeout)).await {
                Either::Left((Some(view), _)) => view,
                Either::Right((Either::Left((stopped, _)), _)) => return Err(stopped),
                _ => {
                    return Err(Error::Lagging {
                        waited: MARKER_TIMEOUT,
                    });
                }
            };
            drop((on_view, expected));
            let refused = |Failure(reason)| Error::Refused { reason };
            let (index, digest) = view.map_err(refused)?;
            let database_work = shared.database_work.clone();
            let digest = self.run_blocking(move || {
                let _running = database_work.and_then(|work| work.upgrade());
                digest()
            });
            let digest = shared.unless_stopped(digest).await??;
            Ok((index, digest.map_err(refused)?.exact))
        })
    }

    /// Proposes a [no-op write](Self::propose_noop). The write is an internal request if `padding`
    /// is a marker that this node expects, so that clients do not starve a comparison.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub(crate) async fn propose_noop_or_marker(&self, padding: Bytes) -> Result<(), Error> {
        if !self.expects_marker(&padding) {
            return self.propose_noop(padding).await;
        }
        self.propose_own(InternalRequest::NoopWrite, padding).await
    }

    /// Begins a round of the continuous comparison at once, and returns without its result.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub(crate) async fn begin_comparison(&self) -> Result<(), Error> {
        self.propose_own(InternalRequest::Comparison, Step::BEGIN_NOW.payload())
            .await
    }

    /// Returns whether this node serves no requests, because its state has differed.
    pub(crate) fn is_diverged(&self) -> bool {
        self.shared().status.is_diverged()
    }

    /// Compares the replicas, and returns whether this node's state may be copied. That is also
    /// the case if this node computes no digest, or if too few voters answer in time.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub(crate) async fn confirm_state(&self) -> Result<bool, Error> {
        if self.status().membership.members().count() < 2 {
            return Ok(true);
        }
        let progress = || self.on_applier(|it| (it.comparison_record().clone(), it.digested_round));
        let (_, before) = progress().await?;
        self.begin_comparison().await?;
        let mut pause = POLL_INTERVAL_MIN;
        let mut waited = Duration::ZERO;
        // The time that this node's own answer has taken.
        let mut own_duration = None;
        loop {
            let (record, digested) = progress().await?;
            if digested == before {
                return Ok(record.is_sound());
            }
            // This node may have skipped a later round, which has replaced the answers.
            if digested != record.round() {
                return Ok(false);
            }
            if let Some(is_confirmed) = record.confirms(self.id(), &self.status().membership) {
                return Ok(is_confirmed);
            }
            if record.has_answer_of(self.id())
                && waited > *own_duration.get_or_insert(waited) * 4 + ANSWERS_TIMEOUT
            {
                return Ok(true);
            }
            self.shared().sleep(pause).await;
            waited += pause;
            pause = (pause * 2).min(POLL_INTERVAL_MAX);
        }
    }

    /// Declares this node's state to be right, after the replicas have been found to differ.
    /// **Each replica with another state discards that state,** and copies the right state from a
    /// peer. A cluster that has refused requests for lack of a majority serves again.
    ///
    /// Returns `false`, and changes nothing, if the cluster knows of no difference.
    ///
    /// # Errors
    /// [`Error::Refused`] if this node differs from a majority. Also the errors of
    /// [`propose`](Self::propose). A repetition is safe.
    pub async fn trust_state(&self) -> Result<bool, Error> {
        let members = self.members().await?;
        let record = self.on_applier(|applier| applier.comparison_record().clone());
        let record = record.await?;
        let node = self.id();
        if record.is_outvoted(node, &members) {
            let reason = format!(
                "the state of node {node} is not that of the majority; name a node of that majority"
            );
            return Err(Error::Refused { reason });
        }
        if record.has_difference() {
            self.propose_own(InternalRequest::Comparison, Step::Trust.payload())
                .await?;
        }
        Ok(record.has_difference())
    }

    async fn propose_own(&self, request: InternalRequest, payload: Bytes) -> Result<(), Error> {
        let (waiter, response) = SessionWaiter::new(drop);
        let command = InternalCommand {
            op: Some(request.encode()),
            command: payload,
            waiter: Waiter::Session(waiter),
        };
        self.submit_internal(command, response).await.map(drop)
    }

    /// Makes the handles expect `marker` until the result is dropped.
    fn register_marker(&self, marker: Marker) -> Arc<Marker> {
        let marker = Arc::new(marker);
        let mut markers = lock(&self.shared().markers);
        markers.retain(|marker| marker.strong_count() > 0);
        markers.push(Arc::downgrade(&marker));
        marker
    }

    fn expects_marker(&self, padding: &[u8]) -> bool {
        lock(&self.shared().markers)
            .iter()
            .any(|marker| marker.upgrade().is_some_and(|marker| *marker == padding))
    }
}
