//! [`WatchStream`]: handles the requests of a watch stream, and yields its responses.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use quorate::Error;
use quorate::machine::Index;
use quorate_coordination::Revision;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, Interval, interval_at};
use tonic::{Status, Streaming};

use crate::accounts::Accounts;
use crate::grpc::status::{
    COMPACTED, from_account_refusal, from_node_error, stopped, to_cancel_reason,
};
use crate::grpc::to_i64;
use crate::member::availability;
use crate::member::watch_scheduler::ScheduledWaker;
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::key_range;
use crate::services::watch::batch::ResponseBatch;
use crate::services::watch::feed::{FeedUpdate, WatchOptions};
use crate::services::watch::watchers::Watchers;
use crate::wire::watch_request::RequestUnion;
use crate::wire::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};

/// Interval of progress notifications for idle watchers that requested them. Kubernetes expects
/// this value.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The watcher ID in a response that concerns no watcher or all watchers.
const NO_WATCHER: i64 = -1;
/// Estimated memory of a watcher, without its keys.
const WATCHER_BYTES: usize = 2 << 10;
/// The start of the range of a watcher with an empty key.
const SMALLEST_KEY: Bytes = Bytes::from_static(b"\0");

/// The responses of a watch stream. The stream is polled only when the client can receive more, so
/// a slow client holds nothing but its position in the history.
pub(super) struct WatchStream {
    member: MemberHandle,
    /// The client's requests. `None` once the client has closed its sending side.
    requests: Option<Streaming<WatchRequest>>,
    watchers: Watchers,
    waker: ScheduledWaker,
    /// Yields the accounts after each change.
    accounts: BoxStream<'static, Arc<Accounts>>,
    responses: VecDeque<ResponseBatch>,
    /// Whether a progress request for all watchers is pending.
    progress_requested: bool,
    progress_timer: Option<Interval>,
    /// Fails if the member must not serve its history, because its state has diverged. `None` once
    /// it has passed.
    admission: Option<BoxFuture<'static, Result<Index, Error>>>,
    /// Resolves to the final status when the stream must end. `None` once it has ended.
    end: Option<Pin<Box<dyn Future<Output = Status> + Send>>>,
}

impl WatchStream {
    pub(super) fn new(member: MemberHandle, requests: Streaming<WatchRequest>) -> Self {
        let has_stopped = availability::stopped(member.availability());
        let end = async move {
            has_stopped.await;
            stopped()
        };
        let accounts = unfold(member.feeds().accounts(), |mut accounts| async move {
            accounts.changed().await.ok()?;
            let now = accounts.borrow_and_update().clone();
            Some((now, accounts))
        });
        let node = member.node().clone();
        Self {
            admission: Some(Box::pin(async move { node.read_barrier(LOCAL).await })),
            waker: member.watch_scheduler().register(),
            member,
            requests: Some(requests),
            watchers: Watchers::default(),
            accounts: accounts.boxed(),
            responses: VecDeque::new(),
            progress_requested: false,
            progress_timer: None,
            end: Some(Box::pin(end)),
        }
    }

    fn handle_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                // A watcher without a start revision starts after the revision in this header.
                let header = self.member.header_now();
                let response = WatchResponse {
                    header,
                    created: true,
                    ..WatchResponse::default()
                };
                let created = self.create(&request, header.map_or(0, |now| now.revision));
                let response = match created {
                    Ok(watch_id) => WatchResponse {
                        watch_id,
                        ..response
                    },
                    Err(reason) => WatchResponse {
                        watch_id: NO_WATCHER,
                        canceled: true,
                        cancel_reason: reason,
                        ..response
                    },
                };
                self.responses.push_back(response.into());
            }
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.progress_requested = true,
            None => {}
        }
    }

    /// Cancels a watcher. Ignores an unknown ID, because the watcher may have ended already.
    fn cancel(&mut self, watch_id: i64) {
        if self.watchers.remove(watch_id) {
            let header = self.member.header_now();
            let response = WatchResponse {
                header,
                watch_id,
                canceled: true,
                ..WatchResponse::default()
            };
            self.responses.push_back(response.into());
        }
    }

    /// Cancels the watchers whose keys the caller may no longer read.
    fn cancel_forbidden(&mut self, accounts: &Accounts) {
        let refusal =
            |(id, range)| Some((id, accounts.check_read(self.member.caller(), range).err()?));
        for (watch_id, refusal) in self
            .watchers
            .ranges()
            .filter_map(refusal)
            .collect::<Vec<_>>()
        {
            self.watchers.remove(watch_id);
            self.responses.push_back(ResponseBatch::from(WatchResponse {
                header: self.member.header_now(),
                watch_id,
                canceled: true,
                cancel_reason: to_cancel_reason(&from_account_refusal(refusal)),
                ..WatchResponse::default()
            }));
        }
    }

    /// Creates a watcher and returns its ID. `now` is the store's current revision.
    ///
    /// # Errors
    /// The `cancel_reason` for the client.
    fn create(&mut self, request: &WatchCreateRequest, now: i64) -> Result<i64, String> {
        // Copy the keys: they are slices of the receive buffer, which would otherwise live as long
        // as the watcher.
        let [key, end] = [&request.key, &request.range_end].map(|key| Bytes::copy_from_slice(key));
        let budget = &self.member.budgets().watchers;
        let permit = budget.reserve(WATCHER_BYTES + key.len() + end.len());
        let permit = permit.map_err(|status| to_cancel_reason(&status))?;
        let key = if key.is_empty() { SMALLEST_KEY } else { key };
        let range = key_range(key, end).ok().filter(|range| !range.is_empty());
        let range = range.ok_or("mvcc: watcher range is empty")?;
        let is_permitted = self
            .member
            .accounts()
            .check_read(self.member.caller(), &range);
        is_permitted.map_err(|refusal| to_cancel_reason(&from_account_refusal(refusal)))?;
        let first = match u64::try_from(request.start_revision) {
            Ok(0) => now.cast_unsigned() + 1,
            Ok(first) => first,
            Err(_) => return Err(COMPACTED.to_owned()),
        };
        let id = match request.watch_id {
            0 => self.watchers.allocate_id(),
            id if self.watchers.contains(id) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
            }
            id => id,
        };
        self.watchers.add(
            id,
            WatchOptions::new(range, request),
            Revision(first),
            self.member.watches(),
            permit,
        );
        if request.progress_notify && self.progress_timer.is_none() {
            self.progress_timer = Some(interval_at(
                Instant::now() + PROGRESS_INTERVAL,
                PROGRESS_INTERVAL,
            ));
        }
        Ok(id)
    }

    /// Queues the responses for the watchers `ids`, which share the feed (a watch on the store)
    /// that yielded `update`.
    fn queue_update(&mut self, ids: &[i64], update: FeedUpdate) {
        match update {
            FeedUpdate::Changes(revision, responses) => {
                let header = self.member.header(revision);
                let ids = Arc::<[i64]>::from(ids);
                for mut response in responses {
                    response.fields.header = header;
                    response.ids = ids.clone();
                    self.responses.push_back(response);
                }
            }
            FeedUpdate::Compacted(compacted) => {
                for &watch_id in ids {
                    self.watchers.remove(watch_id);
                    self.responses.push_back(ResponseBatch::from(WatchResponse {
                        header: Some(ResponseHeader::default()),
                        watch_id,
                        canceled: true,
                        compact_revision: to_i64(compacted.0),
                        ..WatchResponse::default()
                    }));
                }
            }
        }
    }

    /// Responds to a progress request once no events are pending, so that the reported revision is
    /// never ahead of an event.
    fn respond_to_progress_request(&mut self) {
        if let Some(revision) = self.watchers.progress() {
            self.queue_progress(NO_WATCHER, revision);
            self.progress_requested = false;
        }
    }

    fn notify_idle_watchers(&mut self) {
        for (watch_id, revision) in self.watchers.take_idle() {
            self.queue_progress(watch_id, revision);
        }
    }

    fn queue_progress(&mut self, watch_id: i64, revision: Revision) {
        let header = self.member.header(revision);
        self.responses.push_back(
            WatchResponse {
                header,
                watch_id,
                ..WatchResponse::default()
            }
            .into(),
        );
    }
}

impl Stream for WatchStream {
    type Item = Result<ResponseBatch, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(end) = &mut this.end else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(status) = end.as_mut().poll(cx) {
            this.end = None;
            return Poll::Ready(Some(Err(status)));
        }
        if let Some(admission) = &mut this.admission {
            let admitted = ready!(admission.as_mut().poll(cx));
            this.admission = None;
            if let Err(error) = admitted {
                this.end = None;
                return Poll::Ready(Some(Err(from_node_error(&error))));
            }
        }
        loop {
            if let Some(response) = this.responses.pop_front() {
                return Poll::Ready(Some(Ok(response)));
            }
            // Without yielding, an always-ready stream would starve the node and all other clients.
            ready!(pin!(consume_budget()).poll(cx));
            // Requests have priority: clients wait for each response before they send the next
            // request.
            if let Some(requests) = &mut this.requests {
                match requests.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok(request))) => {
                        this.handle_request(request);
                        continue;
                    }
                    Poll::Ready(Some(Err(status))) => {
                        this.end = None;
                        return Poll::Ready(Some(Err(status)));
                    }
                    // A client that has closed its sending side still receives events.
                    Poll::Ready(None) => this.requests = None,
                    Poll::Pending => {}
                }
            }
            let update = this
                .watchers
                .poll_next(&mut this.waker.context(cx, this.watchers.len()));
            // Check permissions after polling the feeds, so that a client never sees an event that
            // follows a revocation.
            while let Poll::Ready(Some(accounts)) = this.accounts.poll_next_unpin(cx) {
                this.cancel_forbidden(&accounts);
            }
            if let Poll::Ready((feed, update)) = update {
                this.queue_update(&this.watchers.ids_of(feed), update);
                continue;
            }
            if this.progress_requested {
                this.respond_to_progress_request();
            }
            if this
                .progress_timer
                .as_mut()
                .is_some_and(|interval| interval.poll_tick(cx).is_ready())
            {
                this.notify_idle_watchers();
                continue;
            }
            if this.responses.is_empty() {
                return Poll::Pending;
            }
        }
    }
}
