//! Measures event delivery to many watchers of the same prefix, from the first put until every watcher has received the last event.

use std::time::{Duration, Instant};

use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tonic::Streaming;

use crate::client::{Client, VALUE, put_all};
use crate::median::median;
use crate::rounds::{Rounds, rate};
use crate::servers::Servers;
use crate::{Failure, Parameters, heading_with_ratios, runtime};

/// Number of watchers that share a connection: either on a single stream, as in etcd's Go client, or with a stream each.
const WATCHERS_PER_CONNECTION: usize = 100;
const WRITERS: usize = 16;
/// A stream that delivers nothing within this timeout has lost an event.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints the result table. `all` starts with `quorate-etcd` and ends with the no-op server.
pub fn measure(all: &[Servers], parameters: &Parameters) -> Result<(), Failure> {
    let names: Vec<_> = all.iter().map(|servers| servers.name).collect();
    println!("\nEvents per second (µs of processor time that all members take for one event):");
    heading_with_ratios(&["watchers", "on each stream"], &names);
    for per_stream in [WATCHERS_PER_CONNECTION, 1] {
        let (events, mut cpu_us) =
            ((parameters.watchers * parameters.puts) as f64, vec![Vec::new(); all.len()]);
        let rounds = Rounds::run(&names, parameters.rounds, |server_index| {
            let before = all[server_index].cpu_time()?;
            let time = runtime()?.block_on(run_round(&all[server_index], per_stream, parameters))?;
            cpu_us[server_index]
                .push(all[server_index].cpu_time()?.saturating_sub(before).as_secs_f64() * 1e6 / events);
            all[server_index].settle(parameters.settle_timeout).map(|()| events / time.as_secs_f64())
        })?;
        print!("| {} | {per_stream} |", rate(parameters.watchers as f64));
        for (server_index, cpu_us) in cpu_us.iter().enumerate() {
            print!(" {} ({:.2}) |", rate(rounds.median(server_index)), median(cpu_us));
        }
        (1..all.len()).for_each(|other| print!(" {:.2} |", rounds.ratio(0, &[other])));
        println!();
    }
    Ok(())
}

async fn run_round(
    servers: &Servers,
    per_stream: usize,
    parameters: &Parameters,
) -> Result<Duration, Failure> {
    let (url, mut streams) = (servers.leader().await?, JoinSet::new());
    let create = WatchCreateRequest {
        key: "watched/".into(),
        range_end: "watched0".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    for requests in vec![create; parameters.watchers].chunks(WATCHERS_PER_CONNECTION) {
        let client = Client::connect(&url).await?;
        for requests in requests.chunks(per_stream) {
            let mut responses = client.watch(requests.to_vec()).await?;
            for _ in requests {
                receive(&mut responses).await?;
            }
            streams.spawn(receive_events(responses, requests.len() * parameters.puts));
        }
    }
    // The writers run on their own thread, so that they do not wait for the watchers.
    let puts = parameters.puts;
    let write = async move {
        let (writers, begin) = (Client::many(&url, WRITERS).await?, Instant::now());
        put_all(writers, puts, |index| format!("watched/{index}"), VALUE).await.map(|()| begin)
    };
    let begin = spawn_blocking(move || runtime()?.block_on(write)).await??;
    streams.join_all().await.into_iter().collect::<Result<(), _>>()?;
    Ok(begin.elapsed())
}

async fn receive_events(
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
    let response = timeout(TIMEOUT, responses.message()).await??.ok_or("a stream has ended")?;
    if response.canceled {
        return Err(format!("a watcher was cancelled: {}", response.cancel_reason).into());
    }
    Ok(response)
}
