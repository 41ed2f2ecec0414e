//! The node's part in a comparison of replicas: the digest of its state at a marked log position.
//!
//! Every member digests its state after a no-op write that holds a random marker.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use quorate_consensus_api::{Error, Failure, Index, StateMachine};
use quorate_lock::lock;
use quorate_replica::internal::{InternalRequest, Marker, OnView};
use tokio::sync::mpsc;

use crate::handle::Node;
use crate::handle::internal_requests::InternalCommand;
use crate::handle::ticket::{SessionWaiter, Waiter};

/// Time in which the marked entry must be applied. It includes the time in which the operator's
/// client prepares the other members.
const MARKER_TIMEOUT: Duration = Duration::from_secs(60);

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
            Ok((index, digest.map_err(refused)?))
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
        let (waiter, response) = SessionWaiter::new(drop);
        let command = InternalCommand {
            op: Some(InternalRequest::NoopWrite.encode()),
            command: padding,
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
