//! The methods of [`Node`] that read beside the state machine: the read barrier, queries on a view,
//! and the members with their labels.
//!
//! A *view* is a copy of the state, or of a part of it, that another thread can read.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures::future::{Either, select};
use quorate_consensus_api::{Error, Index, Member, Queryable, StateMachine, Time};
use quorate_lock::lock;
use quorate_mutation::mutated;
use quorate_replica::ReadLevel;
use quorate_replica::internal::AnyApplier;
use tokio::sync::oneshot;

use crate::handle::Node;
use crate::handle::completion::{Completion, Response};
use crate::handle::decoding::DecodedPermit;
use crate::handle::request::Request;
use crate::handle::shared::NodeShared;
use crate::handle::ticket::ReadFn;

impl NodeShared {
    /// Runs `work` on the applier after the entries that it has received. Needs no leader.
    async fn on_applier<A: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AnyApplier) -> A + Send + 'static,
    ) -> Result<A, Error> {
        let (read, result) = ReadFn::on_applier(work);
        self.send(Request::OnApplier(read))?;
        let Ok(result) = self.unless_stopped(result).await? else {
            return Err(self.wait_until_stopped().await);
        };
        result.receive()
    }

    /// Fails if a restore has discarded the entry `index` of an earlier cluster.
    pub(super) async fn check_not_discarded(&self, index: Index) -> Result<(), Error> {
        if !self.on_applier(move |it| it.is_discarded(index)).await? {
            return Ok(());
        }
        let reason = format!(
            "entry {index} belongs to the cluster before a restore, and is lost; read at another level"
        );
        Err(Error::Refused { reason })
    }
}

impl<S: StateMachine, D> Node<S, D> {
    /// Waits until this node's state is as recent as `level` requires, and returns an index that
    /// the state has reached. With [`ReadLevel::Linearizable`], the state then has every write that
    /// completed on any node before this call.
    ///
    /// The barrier does not wait for later commands, and delays no command. Use it before you read
    /// the state in another way than through [`read`](Self::read), or to find the position for
    /// [`changes`](Self::changes).
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at).
    #[doc(alias("read index", "ensure_linearizable"))]
    pub fn read_barrier(
        &self,
        level: ReadLevel,
    ) -> impl Future<Output = Result<Index, Error>> + Send + use<S, D> {
        let (sender, receiver) = oneshot::channel();
        self.submit_read(level, ReadFn::Barrier(sender), receiver)
    }

    /// Runs a read like [`read_at`](Self::read_at), without the type of the state machine.
    pub(crate) async fn read_erased<A: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&dyn Any) -> A + Send + 'static,
    ) -> Result<A, Error> {
        let (read, receiver) = on_state(read);
        self.submit_read(level, read, receiver).await
    }

    /// Returns the members with their labels, sorted by ID, as of a state at `level`. A member's
    /// labels appear soon after it has started.
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at).
    pub async fn members_with_labels(&self, level: ReadLevel) -> Result<Vec<Member>, Error> {
        let (read, receiver) = ReadFn::on_applier(|applier| applier.members());
        self.submit_read(level, read, receiver).await
    }

    /// Evaluates a query at `level`, as for a remote client. The query runs beside the state
    /// machine if the state is on disk, or if [`Queryable::view_for`] returns a view.
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at).
    pub async fn query(&self, level: ReadLevel, query: S::Query) -> Result<S::Answer, Error>
    where
        S: Queryable,
    {
        self.query_with(level, query, S::query).await
    }

    /// Runs `evaluate` where [`query`](Self::query) would run the query.
    pub(crate) async fn query_with<A: Send + 'static>(
        &self,
        level: ReadLevel,
        query: S::Query,
        evaluate: impl FnOnce(&S, S::Query) -> A + Send + 'static,
    ) -> Result<A, Error>
    where
        S: Queryable,
    {
        let deadline = self.shared().now() + self.shared().request_timeout;
        let read = move |state: &S| match state.view_for(&query) {
            Some(view) => Either::Left(move || evaluate(&view, query)),
            None => Either::Right(evaluate(state, query)),
        };
        match self.read_at(level, read).await? {
            Either::Left(evaluate) => self.evaluate_on_pool(deadline, evaluate).await,
            Either::Right(answer) => Ok(answer),
        }
    }

    /// Reserves the memory of a client's request that waits with a decoded size of `bytes`.
    ///
    /// # Errors
    /// [`Error::Busy`] if other requests hold the memory.
    pub(crate) fn reserve_decoded(&self, bytes: usize) -> Result<DecodedPermit, Error> {
        self.shared().decoded.reserve(bytes)
    }

    /// Runs blocking `work` on the pool for reads, which a simulator runs deterministically.
    /// Dropping the future withdraws work that has not started.
    ///
    /// # Errors
    /// [`Error::Refused`] if `work` panics.
    pub(crate) async fn run_blocking<A: Send + 'static>(
        &self,
        work: impl FnOnce() -> A + Send + 'static,
    ) -> Result<A, Error> {
        let panicked = |message| Error::Refused {
            reason: format!("blocking work panicked: {message}"),
        };
        self.shared().pool.call(work).await.map_err(panicked)
    }

    /// Runs `work` on the applier after the entries that it has received. Needs no leader.
    pub(crate) async fn on_applier<A: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AnyApplier) -> A + Send + 'static,
    ) -> Result<A, Error> {
        self.shared().on_applier(work).await
    }

    /// Runs `evaluate` on the pool, unless no thread is free before `deadline`.
    async fn evaluate_on_pool<A: Send + 'static>(
        &self,
        deadline: Time,
        evaluate: impl FnOnce() -> A + Send + 'static,
    ) -> Result<A, Error> {
        let shared = self.shared();
        let waiting = Arc::new(Mutex::new(Some(evaluate)));
        let job = waiting.clone();
        let take = move || lock(&job).take();
        let evaluated = pin!(shared.pool.call(move || take().map(|evaluate| evaluate())));
        let answer = match select(evaluated, pin!(shared.sleep(deadline.since(shared.now())))).await
        {
            Either::Left((answer, _)) => answer,
            Either::Right(((), _)) if lock(&waiting).take().is_some() => Ok(None),
            Either::Right(((), evaluated)) => evaluated.await,
        };
        answer.map_err(|_| read_panicked())?.ok_or(Error::Lagging {
            waited: shared.request_timeout,
        })
    }
}

/// Returns a read that runs `read` on the state machine, and the receiver of its result. `read`
/// does not run if the receiver is dropped by then.
pub(super) fn on_state<A: Send + 'static>(
    read: impl FnOnce(&dyn Any) -> A + Send + 'static,
) -> (ReadFn, oneshot::Receiver<Response<A>>) {
    let (sender, receiver) = oneshot::channel();
    let read = move |state: Result<&dyn Any, Error>, completion: Completion<'_>| {
        let mut is_abandoned = sender.is_closed();
        is_abandoned &= !mutated("node/abandoned-read-runs");
        if is_abandoned {
            // Dropping the closure may panic.
            let _ = catch_unwind(AssertUnwindSafe(|| drop(read)));
            // The caller may have given up because the read is slow.
            drop(completion.with(state));
            return;
        }
        let run =
            |state| catch_unwind(AssertUnwindSafe(|| read(state))).map_err(|_| read_panicked());
        let unsent = sender.send(completion.with(state.and_then(run)));
        // If the caller has stopped waiting, the result is dropped here, which may panic too.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(unsent)));
    };
    (ReadFn::State(Box::new(read)), receiver)
}

fn read_panicked() -> Error {
    Error::Refused {
        reason: "the read panicked".to_owned(),
    }
}
