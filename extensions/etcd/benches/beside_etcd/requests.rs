//! Measures puts and linearizable gets in a closed loop: each client sends its next request when it receives a response.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::client::{Client, VALUE, put_all};
use crate::load::closed_loop;
use crate::median::median;
use crate::rounds::{Rounds, rate};
use crate::servers::Servers;
use crate::{Failure, Parameters, heading_with_ratios, runtime};

/// Number of keys that the requests are spread over.
const KEYS: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Put,
    Get,
}

/// The p99 latency and the CPU time per request of a server, for each round.
#[derive(Clone, Default)]
struct Costs {
    p99_ms: Vec<f64>,
    cpu_us: Vec<f64>,
}

fn key(index: usize) -> String {
    format!("key-{}", index * 7919 % KEYS)
}

/// Prints the result table. `all` starts with `quorate-etcd` and ends with the no-op server.
pub fn measure(all: &[Servers], parameters: &Parameters) -> Result<(), Failure> {
    fill_and_print_heading(all)?;
    for request in [Request::Put, Request::Get] {
        parameters.clients.iter().try_for_each(|clients| print_row(all, request, *clients, parameters))?;
    }
    Ok(())
}

/// Prints a result table for the puts of a single client.
pub fn measure_sequential_puts(all: &[Servers], parameters: &Parameters) -> Result<(), Failure> {
    fill_and_print_heading(all)?;
    print_row(all, Request::Put, 1, parameters)
}

/// Puts all keys and prints the table header.
fn fill_and_print_heading(all: &[Servers]) -> Result<(), Failure> {
    for servers in all.iter().filter(|servers| !servers.is_ceiling()) {
        let fill =
            async { put_all(Client::many(&servers.leader().await?, 64).await?, KEYS, key, VALUE).await };
        runtime()?.block_on(fill)?;
    }
    println!("\nPer second (p99 in ms; µs of processor time that all members take for one request):");
    heading_with_ratios(&["requests", "clients"], &names(all));
    Ok(())
}

fn names(all: &[Servers]) -> Vec<&'static str> {
    all.iter().map(|servers| servers.name).collect()
}

fn print_row(
    all: &[Servers],
    request: Request,
    clients: usize,
    parameters: &Parameters,
) -> Result<(), Failure> {
    let mut costs = vec![Costs::default(); all.len()];
    let rounds = Rounds::run(&names(all), parameters.rounds, |server_index| {
        let rate = runtime()?.block_on(run_round(
            &all[server_index],
            request,
            clients,
            parameters,
            &mut costs[server_index],
        ))?;
        all[server_index].settle(parameters.settle_timeout).map(|()| rate)
    })?;
    print!("| {} | {clients} |", if request == Request::Put { "puts" } else { "linearizable gets" });
    for (server_index, Costs { p99_ms, cpu_us }) in costs.iter().enumerate() {
        print!(" {} ({:.2}; {:.0}) |", rate(rounds.median(server_index)), median(p99_ms), median(cpu_us));
    }
    (1..all.len()).for_each(|other| print!(" {:.2} |", rounds.ratio(0, &[other])));
    println!();
    Ok(())
}

/// Runs a round, appends its latency and CPU time to `costs`, and returns the requests per second.
async fn run_round(
    servers: &Servers,
    request: Request,
    clients: usize,
    parameters: &Parameters,
    costs: &mut Costs,
) -> Result<f64, Failure> {
    let url = servers.leader().await?;
    let (connected, counter) = (Arc::new(Client::many(&url, clients).await?), Arc::new(AtomicUsize::new(0)));
    let (before, sent) = (servers.cpu_time()?, counter.clone());
    let outcome = closed_loop(clients, parameters.time, 1, move |client| {
        let (connected, key) = (connected.clone(), key(counter.fetch_add(1, Relaxed)));
        async move {
            match request {
                Request::Put => connected[client].put(key, VALUE).await.map(drop),
                Request::Get if connected[client].range(key, "").await? == 1 => Ok(()),
                Request::Get => Err("a key that was put is missing".into()),
            }
        }
    });
    let outcome = outcome.await?;
    let cpu_time = servers.cpu_time()?.saturating_sub(before);
    costs.cpu_us.push(cpu_time.as_secs_f64() * 1e6 / sent.load(Relaxed) as f64);
    costs.p99_ms.push(outcome.latency.ms_at(0.99));
    if request == Request::Put && !servers.is_ceiling() {
        Client::connect(&url).await?.compact().await?;
    }
    Ok(outcome.per_second)
}
