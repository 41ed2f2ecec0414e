//! [`Coordinator`]: a host's side of the transaction protocol. No other host needs its state, so
//! its crash blocks no transaction.
//!
//! This file has the coordinator's state, and the sending and retrying of requests. Each submodule
//! adds the methods for one part of the protocol.

mod commit;
mod hosted_turns;
mod jobs;
mod key_queue;
mod loading;
mod lock_recovery;
mod lock_resolution;
mod maintenance;
mod outbox;
mod reading;
mod remote_turns;
mod scanning;
mod sweeper;
mod timing;
mod turns;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Clock, GroupId, Prng, Time};
use quorate_lock::lock;
use quorate_partitions::{Error as RouteError, Span};
use quorate_retry::Backoff;
use smallvec::SmallVec;
use tokio::runtime::Handle;

use self::hosted_turns::HostedTurns;
use self::key_queue::KeyQueues;
use self::outbox::{Outbox, ResolutionBatch};
use self::remote_turns::RemoteQueues;
use self::timing::Timing;
pub(crate) use self::turns::{Inheritance, Turns};
use crate::config::TableConfig;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::TransactionName;
use crate::protocol::{Answer, Command, Limits, Query, Reply, Step, Verdict};
use crate::range::SlotKeys;
use crate::route::{Freshness, Route};
use crate::time::{sleep_until, within};

/// Upper bound of the first backoff. The bound doubles with each retry, up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(128);
/// Time after a deadline in which the route can still return why its attempts have failed.
const CAUSE_DELAY_MAX: Duration = Duration::from_millis(10);

/// One list for each partition, sorted by group.
type ByGroup<L> = SmallVec<[(GroupId, L); 2]>;

/// Returns the list of `group`, and inserts an empty list if there is none.
fn group_entry<L: Default>(groups: &mut ByGroup<L>, group: GroupId) -> &mut L {
    let at = groups
        .binary_search_by_key(&group, |(group, _)| *group)
        .unwrap_or_else(|at| {
            groups.insert(at, (group, L::default()));
            at
        });
    &mut groups[at].1
}

/// The driver of one host's transactions and reads, shared with its background tasks.
pub(crate) struct Coordinator {
    route: Box<dyn Route>,
    /// The monotonic clock and the wall clock.
    clock: Arc<dyn Clock>,
    config: TableConfig,
    /// The state from which timestamps are issued.
    timing: Mutex<Timing>,
    prng: Mutex<Prng>,
    /// The lock resolutions that wait to be sent.
    outbox: Outbox,
    /// The transactions that wait here for contended keys.
    queues: KeyQueues,
    /// On a host: the rights to write contended keys that it holds for remote transactions.
    hosted_turns: HostedTurns,
    /// In a remote table: what is known about the queues on the hosts.
    remote_queues: RemoteQueues,
    /// A key of each hash partition, by which a request to the whole partition is routed.
    slot_keys: SlotKeys,
    runtime: Handle,
}

impl Coordinator {
    pub(crate) fn new(
        route: Box<dyn Route>,
        clock: Arc<dyn Clock>,
        config: TableConfig,
        seed: u64,
        runtime: Handle,
    ) -> Self {
        let prng = Mutex::new(Prng(seed));
        let timing = Mutex::new(Timing::new(&*clock));
        Self {
            route,
            clock,
            config,
            timing,
            prng,
            outbox: Outbox::default(),
            queues: KeyQueues::default(),
            hosted_turns: HostedTurns::default(),
            remote_queues: RemoteQueues::default(),
            slot_keys: SlotKeys::default(),
            runtime,
        }
    }

    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn route(&self) -> &dyn Route {
        &*self.route
    }

    pub(crate) const fn config(&self) -> &TableConfig {
        &self.config
    }

    /// Returns the deadline of a transaction or a read that begins now.
    pub(crate) fn deadline(&self) -> Time {
        self.clock.now() + self.config.request_deadline
    }

    /// Returns the earliest timeout of a request that is sent now. It may be after the caller's
    /// deadline: a request that is cut off at the caller's deadline would make a healthy partition
    /// look unavailable, or leave the outcome of a commit unknown.
    fn short_deadline(&self) -> Time {
        self.clock.now() + self.config.lock_timeout
    }

    /// Returns the time on the monotonic clock.
    pub(crate) fn monotonic(&self) -> Time {
        self.clock.now()
    }

    /// Returns a random number.
    pub(crate) fn random(&self) -> u64 {
        lock(&self.prng).roll()
    }

    /// Returns a new transaction name, whose outcome the partition of `primary` decides.
    pub(crate) fn name(&self, primary: Bytes) -> TransactionName {
        TransactionName {
            created_at: self.now(),
            nonce: self.random(),
            primary,
        }
    }

    fn group_of(&self, key: &[u8]) -> Result<GroupId, Error> {
        self.route.group_of(key).ok_or_else(Error::no_map)
    }

    /// Returns a key that routes a request to the partition of `span`.
    pub(crate) fn key_in(&self, span: &Span) -> Bytes {
        self.slot_keys.key_in(span)
    }

    /// Returns the items in one list for each partition, sorted by group.
    fn by_group<T, L: Default + Extend<T>>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &[u8],
    ) -> Result<ByGroup<L>, Error> {
        let mut groups = ByGroup::<L>::new();
        for item in items {
            let group = self.group_of(key(&item))?;
            group_entry(&mut groups, group).extend([item]);
        }
        Ok(groups)
    }

    /// Proposes `step`, and piggybacks the pending lock resolutions of its partition.
    async fn send(&self, step: Step, deadline: Time) -> Result<Reply, RouteError> {
        let mut batch = ResolutionBatch::default();
        if !self.outbox.is_empty()
            && let Some(key) = step.keys().next()
            && let Some(group) = self.route.group_of(key)
        {
            batch = self.outbox.take(group);
        }
        self.send_with(batch, step, deadline).await
    }

    /// Proposes `step` together with the resolutions in `batch`, and advances the coordinator's
    /// clock to the timestamp in the response.
    async fn send_with(
        &self,
        batch: ResolutionBatch,
        step: Step,
        deadline: Time,
    ) -> Result<Reply, RouteError> {
        let command = Command {
            limits: self.limits_for(&step, &batch.resolutions),
            resolutions: batch.resolutions,
            step,
        };
        let reply = self.propose(command, deadline).await?;
        for settlement in &batch.settlements {
            self.count_finished(settlement);
        }
        match &reply {
            Reply::Prepared(time) => self.observe_time(*time),
            Reply::Decided(verdict) => self.observe_verdict(verdict),
            _ => {}
        }
        Ok(reply)
    }

    /// Proposes `command`, and waits until `deadline`, but at least for `lock_timeout`.
    async fn propose(&self, command: Command, deadline: Time) -> Result<Reply, RouteError> {
        let timeout_error = || RouteError::OutcomeUnknown {
            reason: "the partition did not respond in time".into(),
        };
        let deadline = deadline.max(self.short_deadline());
        within(
            &*self.clock,
            deadline + CAUSE_DELAY_MAX,
            self.route.propose(command, deadline),
        )
        .await
        .ok_or_else(timeout_error)?
    }

    /// Proposes an idempotent step whose response is [`Reply::Done`].
    async fn execute(&self, step: Step, deadline: Time) -> Result<(), Error> {
        let limits = self.limits_for(&step, &[]);
        self.execute_with(step, limits, deadline).await
    }

    /// Calls [`execute`](Self::execute) with other limits than those of the options.
    async fn execute_with(&self, step: Step, limits: Limits, deadline: Time) -> Result<(), Error> {
        match self.reply_to(step, limits, deadline).await? {
            Reply::Done => Ok(()),
            _ => Err(Error::unexpected()),
        }
    }

    /// Proposes an idempotent step, and converts a rejection into an error.
    async fn reply_to(&self, step: Step, limits: Limits, deadline: Time) -> Result<Reply, Error> {
        let timestamp = step.time();
        let command = Command {
            limits,
            resolutions: Vec::new(),
            step,
        };
        match self
            .propose(command, deadline)
            .await
            .map_err(Error::of_route)?
        {
            Reply::ClockAhead(refused) => Err(self.clock_error(refused)),
            Reply::Refused(refusal) => Err(Error::of_refusal(refusal, timestamp)),
            reply => Ok(reply),
        }
    }

    /// Advances the coordinator's clock to the timestamp in a primary's decision.
    fn observe_verdict(&self, verdict: &Verdict) {
        if mutated("coordinator/own-commit-time-ignored") {
            return;
        }
        match verdict {
            Verdict::Committed(commit) => self.observe_time(commit.time),
            Verdict::Forgotten { floor } => self.observe_time(*floor),
            Verdict::Aborted | Verdict::Withdrawn => {}
        }
    }

    /// Runs `query`, and advances the coordinator's clock to the timestamp in the answer. Waits
    /// until `deadline`, but at least for `lock_timeout`.
    async fn query(
        &self,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Answer, Error> {
        let deadline = deadline.max(self.short_deadline());
        let response = self.route.query(query, freshness, deadline);
        let response = within(&*self.clock, deadline + CAUSE_DELAY_MAX, response).await;
        let response = response
            .ok_or_else(|| Error::unavailable("the partition did not respond in time"))?
            .map_err(Error::of_route)?;
        match &response {
            Answer::Rows { closed, .. } => self.observe_time(*closed),
            Answer::Page(page) => self.observe_time(page.closed),
            Answer::Loading => return Err(Error::loading()),
            Answer::Verdict(Some(verdict)) => self.observe_verdict(verdict),
            _ => {}
        }
        Ok(response)
    }

    /// Sleeps for an exponential backoff. Jitter separates competing transactions.
    async fn backoff(&self, tries: u32) {
        let longest = Backoff::new(BACKOFF_MIN, BACKOFF_MAX).delay(tries);
        let backoff = lock(&self.prng).between(longest / 2, longest);
        sleep_until(&*self.clock, self.clock.now() + backoff).await;
    }

    /// Backs off and returns `Ok` if the request should be retried. Returns `error` if it is
    /// permanent or the deadline has passed.
    pub(crate) async fn before_retry(
        &self,
        error: Error,
        tries: &mut u32,
        deadline: Time,
    ) -> Result<(), Error> {
        if let Error::ClockAhead(refused) = error
            && self.should_retry_rejected_time(refused, deadline).await
        {
            return Ok(());
        }
        if !error.is_transient() {
            return Err(error);
        }
        // The first retry is immediate: the usual cause is a stale replica or map, which the failed
        // attempt has refreshed.
        if let Some(retries) = tries.checked_sub(1) {
            self.backoff(retries).await;
        }
        *tries = tries.saturating_add(1);
        if self.clock.now() < deadline {
            Ok(())
        } else {
            Err(error)
        }
    }

    /// Retries `work` after transient errors, until the deadline.
    pub(crate) async fn retry<T, F>(
        &self,
        deadline: Time,
        mut work: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut tries = 0;
        loop {
            match work().await {
                Ok(done) => return Ok(done),
                Err(error) => self.before_retry(error, &mut tries, deadline).await?,
            }
        }
    }
}
