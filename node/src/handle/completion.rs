//! [`BatchTimer`] and [`Completion`]: measure the requests that end, and attach the log line of a
//! slow request to its [`Response`].

use std::sync::Arc;

use quorate_consensus_api::{Error, Index, Time};

use crate::metrics::{Latencies, RequestKind, SlowRequest, Timeline};

/// The result of a proposal or a read, on its way to the caller.
pub(crate) struct Response<A> {
    result: Result<A, Error>,
    slow: Option<Box<SlowRequest>>,
}

impl<A> Response<A> {
    /// Returns the result. Call it in the caller's future, because it logs a slow request.
    #[inline]
    pub(crate) fn receive(self) -> Result<A, Error> {
        if let Some(mut slow) = self.slow {
            slow.mark_received();
        }
        self.result
    }
}

/// Measures requests that end one after another, such as the commands of an entry.
///
/// A reading of the clock costs as much as a simple command. So the timer reads the clock only for
/// the first and the last request, and for a request that was slow at the previous reading already.
/// A log line has the exact times of its request. In the histograms, all requests end with the last.
pub(crate) struct BatchTimer {
    latencies: Arc<Latencies>,
    kind: RequestKind,
    /// The index of the entry that the requests share.
    index: Option<Index>,
    /// The previous reading of the clock.
    now: Option<Time>,
    /// The requests that have ended, and are not in the histograms yet.
    ended: Vec<Timeline>,
}

impl BatchTimer {
    pub(crate) fn new(latencies: &Arc<Latencies>, kind: RequestKind) -> Self {
        Self {
            latencies: latencies.clone(),
            kind,
            index: None,
            now: None,
            ended: Vec::new(),
        }
    }

    /// Returns the timer for the commands of the entry at `index`.
    pub(crate) fn of_entry(latencies: &Arc<Latencies>, index: Index) -> Self {
        let mut timer = Self::new(latencies, RequestKind::Proposal);
        timer.index = Some(index);
        timer
    }

    /// Returns the completion of a request that `left` further requests follow.
    pub(crate) const fn before(&mut self, left: usize) -> Completion<'_> {
        Completion {
            timer: Some(self),
            timeline: None,
            left,
        }
    }

    /// Returns the completion of a request that no further request has to follow.
    pub(crate) const fn alone(&mut self) -> Completion<'_> {
        self.before(0)
    }

    /// Ends a request. Returns its log line, if it gets one.
    fn end(
        &mut self,
        timeline: Timeline,
        left: usize,
        error: Option<&Error>,
    ) -> Option<Box<SlowRequest>> {
        let latencies = &*self.latencies;
        if left == 0 || self.now.is_none_or(|now| latencies.is_slow(&timeline, now)) {
            self.now = latencies.now();
        }
        let now = self.now?;
        if left == 0 {
            latencies.record_requests(self.kind, now, self.ended.drain(..).chain([timeline]));
        } else {
            self.ended.reserve(left);
            self.ended.push(timeline);
        }
        if !latencies.is_slow(&timeline, now) {
            return None;
        }
        latencies.explain(self.kind, timeline, now, self.index, error)
    }
}

impl Drop for BatchTimer {
    /// Records the requests of a batch whose last request was not timed.
    fn drop(&mut self) {
        if !self.ended.is_empty()
            && let Some(now) = self.latencies.now()
        {
            self.latencies
                .record_requests(self.kind, now, self.ended.drain(..));
        }
    }
}

/// Turns the result of one request into its [`Response`]. The default measures nothing.
#[derive(Default)]
pub(crate) struct Completion<'a> {
    timer: Option<&'a mut BatchTimer>,
    /// `None` for quorate's own requests, which are not measured.
    timeline: Option<Timeline>,
    /// Number of further requests of the batch.
    left: usize,
}

impl Completion<'_> {
    /// Sets the timeline of the request.
    pub(crate) const fn of(mut self, timeline: Option<Timeline>) -> Self {
        self.timeline = timeline;
        self
    }

    /// Ends the request with `result`.
    #[inline]
    pub(crate) fn with<A>(self, result: Result<A, Error>) -> Response<A> {
        let slow = match (self.timer, self.timeline) {
            (Some(timer), Some(timeline)) => timer.end(timeline, self.left, result.as_ref().err()),
            _ => None,
        };
        Response { result, slow }
    }
}
