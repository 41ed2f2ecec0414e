//! Measures event delivery to many watchers of the same prefix, from the first put until every
//! watcher has received the last event.

use std::time::{Duration, Instant};

use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tonic::Streaming;

use crate::client::{Client, VALUE, put_all};
use crate::cluster::ComparedCluster;
use crate::comparison::{Comparison, table_of_cases};
use crate::{Failure, RACK, milliseconds, runtime};

/// Number of watchers that share a connection: either on a single stream, as in etcd's Go client,
/// or with a stream each.
const WATCHERS_PER_CONNECTION: usize = 100;
const WRITERS: usize = 16;
/// A stream that delivers nothing within this timeout has lost an event.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints a row for watchers that share streams, and a row for watchers with a stream each.
pub fn measure(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let (watchers, puts) = if comparison.options.short {
        (20, 50)
    } else {
        (1000, 1000)
    };
    let clusters = ComparedCluster::start_each(comparison.programs, 3, RACK)?;
    let events = (watchers * puts) as f64;
    let mut table = table_of_cases("watchers");
    for per_stream in [WATCHERS_PER_CONNECTION, 1] {
        let title = format!(
            "{} ms, {watchers} watchers, {per_stream} on each stream",
            milliseconds(RACK)
        );
        comparison.rows(
            &mut table,
            &title,
            &["events/s", "CPU for an event, µs"],
            |index| {
                let cluster = &clusters[index];
                let leader = cluster.leader()?;
                let before = cluster.cpu_time()?;
                let round = run_round(cluster.client_url(leader), watchers, per_stream, puts);
                let time = cluster
                    .network
                    .run_on(leader, || runtime()?.block_on(round))??;
                let cpu_us = cluster.cpu_time()?.saturating_sub(before).as_secs_f64() * 1e6;
                cluster
                    .settle()
                    .map(|()| vec![events / time.as_secs_f64(), cpu_us / events])
            },
        );
    }
    Ok(table.publish()?)
}

/// Creates the watchers, and returns the time from the first put until all events have arrived.
async fn run_round(
    url: String,
    watchers: usize,
    per_stream: usize,
    puts: usize,
) -> Result<Duration, Failure> {
    let mut streams = JoinSet::new();
    let create = WatchCreateRequest {
        key: "watched/".into(),
        range_end: "watched0".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    for requests in vec![create; watchers].chunks(WATCHERS_PER_CONNECTION) {
        let client = Client::connect(&url).await?;
        for requests in requests.chunks(per_stream) {
            let mut responses = client.watch(requests.to_vec()).await?;
            for _ in requests {
                receive(&mut responses).await?;
            }
            streams.spawn(receive_events(responses, requests.len() * puts));
        }
    }
    // The writers run on their own thread, so that they do not wait for the watchers.
    let write = async move {
        let writers = Client::many(&url, WRITERS).await?;
        let begin = Instant::now();
        put_all(writers, puts, |index| format!("watched/{index}"), VALUE)
            .await
            .map(|()| begin)
    };
    let begin = spawn_blocking(move || runtime()?.block_on(write)).await??;
    streams
        .join_all()
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    Ok(begin.elapsed())
}

/// Waits for `remaining` events.
pub async fn receive_events(
    mut responses: Streaming<WatchResponse>,
    mut remaining: usize,
) -> Result<(), Failure> {
    while remaining > 0 {
        remaining = remaining
            .checked_sub(receive(&mut responses).await?.events.len())
            .ok_or("an event came twice")?;
    }
    Ok(())
}

async fn receive(responses: &mut Streaming<WatchResponse>) -> Result<WatchResponse, Failure> {
    let response = timeout(TIMEOUT, responses.message())
        .await??
        .ok_or("a stream has ended")?;
    if response.canceled {
        return Err(format!("a watcher was cancelled: {}", response.cancel_reason).into());
    }
    Ok(response)
}
