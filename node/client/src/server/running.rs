//! [`Running`]: the tasks of a connection's requests, and the cancellation of its reads.

use std::collections::BTreeMap;

use futures::future::{AbortHandle, AbortRegistration, Abortable};
use quorate_consensus_api::Error;
use tokio::task::{JoinError, JoinSet};

use crate::server::pipelining::{GUARANTEED_REQUESTS, PipelineBudget, PipelinePermit};

/// The requests of a connection that are being served. Dropping this value aborts them.
#[derive(Default)]
pub(super) struct Running {
    /// Each task returns the number of its request.
    tasks: JoinSet<u64>,
    /// The requests that the client may cancel, by number.
    cancellable: BTreeMap<u64, AbortHandle>,
}

/// The signal that a client has cancelled a request.
#[derive(Default)]
pub(crate) struct CancelSignal(Option<AbortRegistration>);

impl CancelSignal {
    /// Runs `read`, which must change nothing, and drops it if the client cancels the request.
    pub(crate) async fn guard<T>(self, read: impl Future<Output = T>) -> Result<T, Error> {
        let Some(registration) = self.0 else {
            return Ok(read.await);
        };
        let outcome = Abortable::new(read, registration).await;
        outcome.map_err(|_| Error::Refused {
            reason: "the client has cancelled the read".to_owned(),
        })
    }
}

impl Running {
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Returns the signal for the request `number`, whose task must be spawned next.
    pub(super) fn signal_for(&mut self, number: u64) -> CancelSignal {
        let (handle, registration) = AbortHandle::new_pair();
        self.cancellable.insert(number, handle);
        CancelSignal(Some(registration))
    }

    /// Spawns a task that returns the number of its request.
    pub(super) fn spawn(&mut self, task: impl Future<Output = u64> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Cancels the request `number`, unless it has ended.
    pub(super) fn cancel(&self, number: u64) {
        if let Some(handle) = self.cancellable.get(&number) {
            handle.abort();
        }
    }

    /// Waits until a further request may run: fewer than `count_max` requests are running, and
    /// `budget` has room for `bytes` if the request needs that. A single request is always allowed.
    pub(super) async fn wait_for_capacity(
        &mut self,
        count_max: usize,
        budget: &PipelineBudget,
        bytes: usize,
    ) -> Option<PipelinePermit> {
        while self.tasks.len() >= count_max.clamp(1, GUARANTEED_REQUESTS) {
            tokio::select! {
                biased;
                Some(permit) = budget.reserve(bytes), if self.tasks.len() < count_max => {
                    return Some(permit);
                }
                ended = self.tasks.join_next() => self.forget(&ended?),
            }
        }
        None
    }

    /// Removes the requests that have ended.
    pub(super) fn remove_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            self.forget(&ended);
        }
    }

    fn forget(&mut self, ended: &Result<u64, JoinError>) {
        if let Ok(number) = ended {
            self.cancellable.remove(number);
        }
    }
}
