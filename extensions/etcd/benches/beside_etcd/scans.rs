//! Measures the CPU time of the requests that must not scan the whole store, at two sizes of the
//! store: a list in pages, and watchers that begin at the first revision.

use std::time::Duration;

use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{WatchCreateRequest, WatchRequest};

use crate::Failure;
use crate::client::Client;
use crate::comparison::{Comparison, table_of_cases};
use crate::requests::{numbered_key, start_filled};
use crate::watchers::receive_events;

const PAGE_KEYS: i64 = 500;
const FIGURES: [&str; 2] = [
    "CPU for a key of a paged list, µs",
    "CPU for a lagging watcher, µs",
];

/// Publishes the rows of both sizes.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let (sizes, watchers) = if comparison.options.short {
        ([100, 1000], 10)
    } else {
        ([10_000, 100_000], 1000)
    };
    let mut table = table_of_cases("etcd-scans");
    for keys in sizes {
        let clusters = start_filled(comparison.programs, 3, keys)?;
        // Both sizes list equally many keys.
        let lists = sizes[1] / keys;
        comparison.rows(&mut table, &format!("{keys} keys"), &FIGURES, |index| {
            let cluster = &clusters[index];
            let leader = cluster.leader()?;
            let before = cluster.cpu_time()?;
            for _ in 0..lists {
                cluster.with_client(leader, async |client| list(client, keys).await)?;
            }
            let between = cluster.cpu_time()?;
            cluster.with_client(leader, async |client| watch(client, watchers, keys).await)?;
            let micros = |time: Duration, count| time.as_secs_f64() * 1e6 / count as f64;
            Ok(vec![
                micros(between.saturating_sub(before), lists * keys),
                micros(cluster.cpu_time()?.saturating_sub(between), watchers),
            ])
        });
    }
    Ok(table.publish()?)
}

/// Lists the `keys` numbered keys in pages.
async fn list(client: &Client, keys: usize) -> Result<(), Failure> {
    let mut listed = 0;
    while listed < keys {
        match client.page(numbered_key(listed), PAGE_KEYS).await? {
            0 => return Err(format!("{listed} of {keys} keys were listed").into()),
            count => listed += count,
        }
    }
    Ok(())
}

/// Watches single keys from the first revision, until each watcher has the put of its key.
async fn watch(client: &Client, watchers: usize, keys: usize) -> Result<(), Failure> {
    let create = |watcher| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: numbered_key(watcher * keys / watchers).into(),
            start_revision: 1,
            ..WatchCreateRequest::default()
        })),
    };
    let responses = client.watch((0..watchers).map(create).collect()).await?;
    receive_events(responses, watchers).await
}
