//! [`Scan`]: queries the partitions of a key range sequentially, on a host or in a remote client.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::{self, Fuse, TryCollect};
use futures::{Stream, StreamExt, TryStreamExt};

use crate::error::Error;
use crate::key::KeyRange;
use crate::map::Map;
use crate::span::Span;

/// The results of a [scan](crate::Partitions::scan), one for each partition.
///
/// As a [`Stream`], it queries a partition only when the caller asks for the next result, and ends
/// after the first error. Awaiting the scan itself returns all remaining results.
#[must_use = "a scan queries nothing until it is read or awaited"]
pub struct Scan<R> {
    results: Pin<Box<Fuse<R>>>,
}

impl<T, R: Stream<Item = Result<T, Error>>> Scan<R> {
    /// Queries the next partition, and returns its result, or `None` after the last partition.
    /// A cancelled call loses no result.
    ///
    /// # Errors
    /// As for [`query`](crate::Partitions::query). The scan then ends.
    pub async fn next_result(&mut self) -> Result<Option<T>, Error> {
        self.results.next().await.transpose()
    }
}

impl<R: Stream> Stream for Scan<R> {
    type Item = R::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<R::Item>> {
        self.results.poll_next_unpin(cx)
    }
}

impl<T, R: Stream<Item = Result<T, Error>>> IntoFuture for Scan<R> {
    type Output = Result<Vec<T>, Error>;
    type IntoFuture = TryCollect<Self, Vec<T>>;

    fn into_future(self) -> Self::IntoFuture {
        self.try_collect()
    }
}

impl<R> fmt::Debug for Scan<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").finish_non_exhaustive()
    }
}

/// Returns the scan that calls `query` for each partition that overlaps `range`. `newest_map`
/// returns the caller's map.
pub(crate) fn scan<T, M, Q>(
    range: KeyRange,
    newest_map: impl Fn() -> M,
    query: impl FnMut(Span) -> Q,
) -> Scan<impl Stream<Item = Result<T, Error>>>
where
    M: Future<Output = Result<Arc<Map>, Error>>,
    Q: Future<Output = Result<T, Error>>,
{
    let state = (ScanCursor::new(range), newest_map, query);
    let results = stream::try_unfold(state, |(mut cursor, newest_map, mut query)| async move {
        // The epoch of the map by which the last query was sent to a range that has been split since.
        let mut stale_epoch = None;
        while !cursor.is_done() {
            let map = newest_map().await?;
            if stale_epoch.is_some_and(|stale| map.epoch() <= stale) {
                return Err(Error::unavailable(
                    "a range was split, and the new map has not arrived",
                ));
            }
            let Some(span) = cursor.next_span(&map) else {
                break;
            };
            match query(span.clone()).await {
                Ok(result) => {
                    cursor.advance(&span);
                    return Ok(Some((result, (cursor, newest_map, query))));
                }
                Err(Error::Apart) => stale_epoch = Some(map.epoch()),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    });
    Scan {
        results: Box::pin(results.fuse()),
    }
}

/// The position of a scan. The map may change between its steps, and the scan neither skips nor
/// repeats a key.
struct ScanCursor {
    /// The keys that are left; `None` once the scan is complete.
    rest: Option<KeyRange>,
    /// The next slot, with hash partitions.
    slot: usize,
}

impl ScanCursor {
    fn new(range: KeyRange) -> Self {
        Self {
            rest: Some(range).filter(|range| !range.is_empty()),
            slot: 0,
        }
    }

    const fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Returns the span to query next: the part of the remaining range that is in a single
    /// partition, or the next slot.
    fn next_span(&self, map: &Map) -> Option<Span> {
        let rest = self.rest.as_ref()?;
        match &map.partition_of(rest.start.as_ref())?.span {
            Span::Range(range) => Some(Span::Range(range.intersection(rest))),
            Span::Slot { .. } => map
                .partitions()
                .get(self.slot)
                .map(|partition| partition.span.clone()),
        }
    }

    /// Moves past `span`, which [`next_span`](Self::next_span) has returned.
    fn advance(&mut self, span: &Span) {
        let Span::Range(done) = span else {
            self.slot += 1;
            return;
        };
        if let Some(rest) = self.rest.take()
            && let Some(start) = done.end.clone()
        {
            let rest = KeyRange {
                start,
                end: rest.end,
            };
            if !rest.is_empty() {
                self.rest = Some(rest);
            }
        }
    }
}
