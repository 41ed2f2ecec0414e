//! [`WatchStream`]: handles the requests of 1 watch stream, and yields its responses.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use coordination::Revision;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, Interval, interval_at};
use tonic::{Status, Streaming};

use crate::accounts::Accounts;
use crate::kv::key_range;
use crate::member::{Member, signed};
use crate::standing::Availability;
use crate::status::{COMPACTED, in_words, no_leader, of_account, stopped, too_many_requests};
use crate::watch::answer::Answer;
use crate::watch::feed::{Notice, Wish};
use crate::watch::watchers::Watchers;
use crate::watch_scheduler::ScheduledWaker;
use crate::wire::watch_request::RequestUnion;
use crate::wire::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};

/// Interval of progress notifications for idle watchers that requested them. Kubernetes expects this value.
const NOTIFIED_EVERY: Duration = Duration::from_secs(5);
/// The watcher ID in a response that concerns no watcher or all watchers.
const NO_WATCHER: i64 = -1;
/// Estimated memory of a watcher, without its keys.
const WATCHER_BYTES: usize = 1 << 10;
/// The start of the range of a watcher with an empty key.
const SMALLEST_KEY: Bytes = Bytes::from_static(b"\0");

/// The responses of 1 watch stream. The stream is polled only when the client can receive more, so a slow client holds nothing but its
/// position in the history.
pub(super) struct WatchStream {
    member: Member,
    requests: Option<Streaming<WatchRequest>>,
    watchers: Watchers,
    waker: ScheduledWaker,
    /// Yields the accounts after each change.
    accounts: BoxStream<'static, Arc<Accounts>>,
    answers: VecDeque<Answer>,
    /// Whether a progress request for all watchers is pending.
    asks_for_progress: bool,
    notifying: Option<Interval>,
    /// Resolves to the final status when the stream must end. `None` once it has ended.
    end: Option<Pin<Box<dyn Future<Output = Status> + Send>>>,
}

impl WatchStream {
    pub(super) fn new(member: Member, requests: Streaming<WatchRequest>, needs_leader: bool) -> Self {
        let mut standing = member.standing();
        let end = async move {
            let is_over = |now: &Availability| {
                *now == Availability::Stopped || needs_leader && *now == Availability::Leaderless
            };
            match standing.wait_for(is_over).await.as_deref() {
                Ok(Availability::Leaderless) => no_leader(),
                _ => stopped(),
            }
        };
        let accounts = unfold(member.feeds().accounts(), |mut accounts| async move {
            accounts.changed().await.ok()?;
            let now = accounts.borrow_and_update().clone();
            Some((now, accounts))
        });
        Self {
            waker: member.watch_scheduler().join(),
            member,
            requests: Some(requests),
            watchers: Watchers::default(),
            accounts: accounts.boxed(),
            answers: VecDeque::new(),
            asks_for_progress: false,
            notifying: None,
            end: Some(Box::pin(end)),
        }
    }

    fn carry_out(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                // A watcher without a start revision starts after the revision in this header.
                let header = self.member.header_now();
                let answer = WatchResponse { header, created: true, ..WatchResponse::default() };
                let created = self.create(&request, header.map_or(0, |now| now.revision));
                let answer = match created {
                    Ok(watch_id) => WatchResponse { watch_id, ..answer },
                    Err(reason) => WatchResponse {
                        watch_id: NO_WATCHER,
                        canceled: true,
                        cancel_reason: reason,
                        ..answer
                    },
                };
                self.answers.push_back(answer.into());
            }
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.asks_for_progress = true,
            None => {}
        }
    }

    /// Cancels a watcher. Ignores an unknown ID, because the watcher may have ended already.
    fn cancel(&mut self, watch_id: i64) {
        if self.watchers.remove(watch_id) {
            let header = self.member.header_now();
            let answer = WatchResponse { header, watch_id, canceled: true, ..WatchResponse::default() };
            self.answers.push_back(answer.into());
        }
    }

    /// Cancels the watchers whose keys the caller may no longer read.
    fn cancel_forbidden(&mut self, accounts: &Accounts) {
        let refusal = |(id, range)| Some((id, accounts.check_read(self.member.caller(), range).err()?));
        for (watch_id, refusal) in self.watchers.ranges().filter_map(refusal).collect::<Vec<_>>() {
            self.watchers.remove(watch_id);
            self.answers.push_back(Answer::from(WatchResponse {
                header: self.member.header_now(),
                watch_id,
                canceled: true,
                cancel_reason: in_words(&of_account(refusal)),
                ..WatchResponse::default()
            }));
        }
    }

    /// Creates a watcher and returns its ID. `now` is the store's current revision.
    ///
    /// # Errors
    /// The `cancel_reason` for the client.
    fn create(&mut self, request: &WatchCreateRequest, now: i64) -> Result<i64, String> {
        // Copy the keys: they are slices of the receive buffer, which would otherwise live as long as the watcher.
        let [key, end] = [&request.key, &request.range_end].map(|key| Bytes::copy_from_slice(key));
        let room = self.member.room_to_watch(WATCHER_BYTES + key.len() + end.len());
        let room = room.ok_or_else(|| in_words(&too_many_requests()))?;
        let key = if key.is_empty() { SMALLEST_KEY } else { key };
        let range = key_range(key, end).ok().filter(|range| !range.is_empty());
        let range = range.ok_or("mvcc: watcher range is empty")?;
        let is_permitted = self.member.accounts().check_read(self.member.caller(), &range);
        is_permitted.map_err(|refusal| in_words(&of_account(refusal)))?;
        let first = match u64::try_from(request.start_revision) {
            Ok(0) => now.cast_unsigned() + 1,
            Ok(first) => first,
            Err(_) => return Err(COMPACTED.to_owned()),
        };
        let id = match request.watch_id {
            0 => self.watchers.choose_id(),
            id if self.watchers.contains(id) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
            }
            id => id,
        };
        self.watchers.add(id, Wish::of(range, request), Revision(first), self.member.watches(), room);
        if request.progress_notify && self.notifying.is_none() {
            self.notifying = Some(interval_at(Instant::now() + NOTIFIED_EVERY, NOTIFIED_EVERY));
        }
        Ok(id)
    }

    /// Queues the responses to a feed's update for the watchers `ids`.
    fn report(&mut self, ids: &[i64], notice: Notice) {
        match notice {
            Notice::Changes(revision, answers) => {
                let (header, ids) = (self.member.header(revision), Arc::<[i64]>::from(ids));
                for mut answer in answers {
                    (answer.fields.header, answer.ids) = (header, ids.clone());
                    self.answers.push_back(answer);
                }
            }
            Notice::Compacted(compacted) => {
                for &watch_id in ids {
                    self.watchers.remove(watch_id);
                    self.answers.push_back(Answer::from(WatchResponse {
                        header: Some(ResponseHeader::default()),
                        watch_id,
                        canceled: true,
                        compact_revision: signed(compacted.0),
                        ..WatchResponse::default()
                    }));
                }
            }
        }
    }

    /// Responds to a progress request once no events are pending, so that the reported revision is never ahead of an event.
    fn announce_progress(&mut self) {
        if let Some(revision) = self.watchers.progress() {
            self.report_progress(NO_WATCHER, revision);
            self.asks_for_progress = false;
        }
    }

    fn notify(&mut self) {
        for (watch_id, revision) in self.watchers.take_idle() {
            self.report_progress(watch_id, revision);
        }
    }

    fn report_progress(&mut self, watch_id: i64, revision: Revision) {
        let header = self.member.header(revision);
        self.answers.push_back(WatchResponse { header, watch_id, ..WatchResponse::default() }.into());
    }
}

impl Stream for WatchStream {
    type Item = Result<Answer, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(end) = &mut this.end else { return Poll::Ready(None) };
        if let Poll::Ready(status) = end.as_mut().poll(cx) {
            this.end = None;
            return Poll::Ready(Some(Err(status)));
        }
        loop {
            if let Some(answer) = this.answers.pop_front() {
                return Poll::Ready(Some(Ok(answer)));
            }
            // Without yielding, an always-ready stream would starve the node and all other clients.
            ready!(pin!(consume_budget()).poll(cx));
            // Requests have priority: clients wait for each response before they send the next request.
            if let Some(requests) = &mut this.requests {
                match requests.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok(request))) => {
                        this.carry_out(request);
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
            let notice = this.watchers.poll_next(&mut this.waker.context(cx, this.watchers.len()));
            // Check permissions after polling the feeds, so that a client never sees an event that follows a revocation.
            while let Poll::Ready(Some(accounts)) = this.accounts.poll_next_unpin(cx) {
                this.cancel_forbidden(&accounts);
            }
            if let Poll::Ready((feed, notice)) = notice {
                this.report(&this.watchers.of(feed), notice);
                continue;
            }
            if this.asks_for_progress {
                this.announce_progress();
            }
            if this.notifying.as_mut().is_some_and(|interval| interval.poll_tick(cx).is_ready()) {
                this.notify();
                continue;
            }
            if this.answers.is_empty() {
                return Poll::Pending;
            }
        }
    }
}
