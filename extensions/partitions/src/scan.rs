//! [`scan`]: queries the partitions of a key range sequentially, on a host or in a remote client.

use std::sync::Arc;

use crate::error::Error;
use crate::key::KeyRange;
use crate::map::Map;
use crate::span::Span;

/// Calls `query` for each partition that overlaps `range`, and returns the results in that order.
/// `newest_map` returns the caller's map.
pub(crate) async fn scan<T, M, Q>(
    range: KeyRange,
    newest_map: impl Fn() -> M,
    mut query: impl FnMut(Span) -> Q,
) -> Result<Vec<T>, Error>
where
    M: Future<Output = Result<Arc<Map>, Error>>,
    Q: Future<Output = Result<T, Error>>,
{
    let mut results = Vec::new();
    let mut cursor = ScanCursor::new(range);
    // The epoch of the map by which the last query was sent to a range that has been split since.
    let mut stale_epoch = None;
    while !cursor.is_done() {
        let map = newest_map().await?;
        if stale_epoch.take().is_some_and(|stale| map.epoch() <= stale) {
            return Err(Error::unavailable(
                "a range was split, and the new map has not arrived",
            ));
        }
        let Some(span) = cursor.next_span(&map) else {
            break;
        };
        match query(span.clone()).await {
            Ok(result) => {
                results.push(result);
                cursor.advance(&span);
            }
            Err(Error::Apart) => stale_epoch = Some(map.epoch()),
            Err(error) => return Err(error),
        }
    }
    Ok(results)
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
