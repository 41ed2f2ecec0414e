//! Measures the startup time: from the start of a node to the response to its first write.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use quorate::{FileLog, Node, Tcp};

use benches::Failure;
use benches::clusters::{MeasuredEngine, PAYLOAD_BYTES, command};
use benches::median::median;
use benches::sink::Sink;

type Address = (u64, String);

/// Starts a node, and waits for the response to its first write. Returns the node and the elapsed
/// time.
async fn start(
    dir: &Path,
    id: u64,
    addresses: &[Address],
) -> Result<(Node<Sink>, Duration), Failure> {
    let address = &addresses
        .iter()
        .find(|(node, _)| *node == id)
        .ok_or("the node has no address")?
        .1;
    let begin = Instant::now();
    let node = Node::builder(
        "starts",
        id,
        addresses.iter().map(|(node, _)| *node),
        Sink::default(),
    )
    .storage(FileLog::open(dir.join(id.to_string()))?)
    .transport(
        Tcp::listen(address)
            .await?
            .with_peers(id, addresses.to_vec()),
    )
    .engine::<MeasuredEngine>()
    .start()?;
    node.propose(command(PAYLOAD_BYTES)?).await?;
    Ok((node, begin.elapsed()))
}

/// Starts all nodes concurrently. Returns the nodes and the longest startup time.
async fn start_all(
    dir: &Path,
    addresses: &[Address],
) -> Result<(Vec<Node<Sink>>, Duration), Failure> {
    let started = try_join_all(addresses.iter().map(|(id, _)| start(dir, *id, addresses))).await?;
    let last = started
        .iter()
        .map(|(_, time)| *time)
        .max()
        .unwrap_or_default();
    Ok((started.into_iter().map(|(node, _)| node).collect(), last))
}

/// Prints the startup times of a single-node cluster, of a single follower, and of all three nodes,
/// over TCP with a small file log.
pub(crate) async fn starts(rounds: usize) -> Result<(), Failure> {
    let mut times: [Vec<f64>; 5] = Default::default();
    for _ in 0..rounds {
        let dir = tempfile::tempdir()?;
        let mut addresses = Vec::new();
        for id in 1..=3 {
            addresses.push((
                id,
                Tcp::listen("127.0.0.1:0").await?.local_addr().to_string(),
            ));
        }
        let mut took = Vec::new();
        for lone in ["new", "again"] {
            let (node, time) = start(&dir.path().join("lone"), 1, &addresses[..1])
                .await
                .map_err(|error| format!("{lone}: {error}"))?;
            took.push(time);
            node.shutdown().await;
        }
        let (nodes, time) = start_all(dir.path(), &addresses).await?;
        took.push(time);
        let follower = nodes
            .iter()
            .position(|node| node.status().leader != Some(node.id()))
            .ok_or("the cluster has no follower")?;
        nodes[follower].shutdown().await;
        let (again, time) = start(dir.path(), nodes[follower].id().0, &addresses).await?;
        took.push(time);
        for node in nodes.iter().chain([&again]) {
            node.shutdown().await;
        }
        let (nodes, time) = start_all(dir.path(), &addresses).await?;
        took.push(time);
        for node in nodes {
            node.shutdown().await;
        }
        times
            .iter_mut()
            .zip(took)
            .for_each(|(times, time)| times.push(time.as_secs_f64() * 1e3));
    }
    println!("\n| starts, TCP and files | ms until the first write completes |\n|---|---|");
    let names = [
        "a lone node, new",
        "a lone node, again",
        "three nodes, new",
        "a follower, again",
        "three nodes, again",
    ];
    for (name, times) in names.into_iter().zip(&times) {
        println!("| {name} | {:.0} |", median(times));
    }
    Ok(())
}
