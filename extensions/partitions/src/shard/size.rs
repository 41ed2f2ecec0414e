//! The size of a local replica, and a key near its middle. The user's state machine reports both,
//! or the host measures them.

use std::io::{self, Write};

use quorate_consensus_api::{Failure, Snapshot, Time};

use crate::key::{Key, KeyRange};
use crate::map::Map;
use crate::partition::Partition;
use crate::shard::backend::Disk;
use crate::shard::contents::{AnyShard, Deferred};
use crate::shard::usage::Measurement;
use crate::shard::{Shard, Storage};

/// Size in bytes of the pages in which a state on disk is measured.
const PAGE_BYTES: usize = 256 << 10;
/// Number of pages into which the search for a split key divides a state on disk, at least.
const PAGES_MIN: u64 = 32;

/// The size of a shard's state in bytes.
pub(crate) enum Size {
    Known(Result<u64, Failure>),
    /// The work that measures the size.
    Unmeasured(Deferred<u64>),
}

/// Returns the size that the state machine reports, or else a cached or a new measurement.
pub(super) fn measure<S: Partition>(shard: &Shard<S>, now: Time) -> Size {
    if let Some(bytes) = shard
        .state
        .size_bytes()
        .or_else(|| shard.usage.cached_bytes(now))
    {
        return Size::Known(Ok(bytes));
    }
    let usage = shard.usage.clone();
    let totals = shard.usage.totals();
    // The result is cached even if the caller has timed out, so that its next call succeeds.
    let cache = move |bytes: &u64| {
        usage.cache(Measurement {
            bytes: *bytes,
            time: now,
            totals,
        });
    };
    if let Storage::Disk(view) = &shard.storage {
        return Size::Known(bytes_on_disk(shard, view.disk()).inspect(cache));
    }
    let snapshot = shard.state.snapshot_at(shard.version);
    Size::Unmeasured(Deferred::of(move || bytes_of(snapshot).inspect(cache)))
}

/// Returns a key near the middle of the served range, or `None` if the range cannot be split.
pub(super) fn find_split_key<S: Partition>(shard: &Shard<S>) -> Result<Option<Key>, Failure> {
    let Some(span) = shard
        .metadata
        .served()
        .filter(|span| span.range().is_some())
    else {
        return Ok(None);
    };
    // A split that is abandoned again would interrupt the service of the upper half each time.
    if let (Some(_), Storage::Disk(view)) = (shard.metadata.abandoned, &shard.storage) {
        bytes_on_disk(shard, view.disk())?;
    }
    let key = match (shard.state.split_key(), &shard.storage) {
        (None, Storage::Disk(view)) => middle_on_disk(shard, view.disk())?,
        (key, _) => key,
    };
    let key = key.map(|key| Key::from(&key.0[..key.0.len().min(Map::CUT_BYTES_MAX)]));
    Ok(key.filter(|key| span.cut(key).is_some()))
}

fn bytes_of(snapshot: impl Snapshot) -> Result<u64, Failure> {
    let mut counter = Counter(0);
    snapshot.write_to(&mut counter)?;
    Ok(counter.0)
}

fn bytes_on_disk<S: Partition>(shard: &Shard<S>, disk: &dyn Disk<S>) -> Result<u64, Failure> {
    Ok(read_pages(shard, disk, PAGE_BYTES, u64::MAX)?.bytes)
}

/// Returns a page boundary near the middle of a state on disk, if the state has several pages.
fn middle_on_disk<S: Partition>(
    shard: &Shard<S>,
    disk: &dyn Disk<S>,
) -> Result<Option<Key>, Failure> {
    let bytes = bytes_on_disk(shard, disk)?;
    let page_bytes = (bytes / PAGES_MIN).clamp(1, PAGE_BYTES as u64) as usize;
    Ok(read_pages(shard, disk, page_bytes, bytes / 2)?.boundary)
}

/// The result of [`read_pages`].
#[derive(Default)]
struct PagesRead {
    /// The total size of the pages.
    bytes: u64,
    /// The last key at which a page began or will begin. `None` if the first page has all keys.
    boundary: Option<Key>,
}

/// Reads pages of about `page_bytes` bytes from the lowest key on, until they have `bytes_max`.
fn read_pages<S: Partition>(
    shard: &Shard<S>,
    disk: &dyn Disk<S>,
    page_bytes: usize,
    bytes_max: u64,
) -> Result<PagesRead, Failure> {
    let Some(span) = shard.span() else {
        return Ok(PagesRead::default());
    };
    let mut rest = span.bounds();
    let mut bytes = 0;
    let mut boundary = None;
    while bytes < bytes_max
        && let Some(page) = disk.page(&shard.state, &rest, page_bytes)?
    {
        bytes += page.command.len() as u64;
        let Some(start) = page.next else { break };
        boundary = Some(start.clone());
        rest = KeyRange {
            start,
            end: rest.end,
        };
    }
    Ok(PagesRead { bytes, boundary })
}

/// A writer that only counts bytes.
struct Counter(u64);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
