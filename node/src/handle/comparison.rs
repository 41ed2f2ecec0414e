//! The node's part in a comparison of replicas: the digest of its state at a marked log position.
//!
//! The *marker* is a random value in a no-op write. Every member digests its state after that
//! write.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use consensus_api::{Error, Failure, Index, StateMachine};
use futures::future::{Either, select};
use replica::internal::{Marker, OnView};
use tokio::sync::mpsc;

use crate::handle::Node;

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
    #[doc(hidden)]
    pub async fn prepare_digest(
        &self,
        marker: Marker,
    ) -> Result<impl Future<Output = Result<(Index, u128), Error>>, Error> {
        let shared = self.shared();
        let (sender, mut views) = mpsc::unbounded_channel();
        let on_view: Arc<OnView> = Arc::new(move |view| drop(sender.send(view)));
        let weak = Arc::downgrade(&on_view);
        self.on_applier(move |applier| applier.expect_marker(marker, weak))
            .await?;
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
            drop(on_view);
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
}
