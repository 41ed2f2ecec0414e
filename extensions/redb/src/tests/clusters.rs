//! The same state in a single group and in partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use quorate::client::InProcess;
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use quorate::local::{LocalNetwork, MemoryLog, SharedMemoryLog};
use quorate::{Client, Error, Host, Node, Raft};
use quorate_partitions::{Partitions, PartitionsConfig};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::commands::internal_commands;
use super::*;

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn single_group_delivers_event_of_timer_and_refuses_internal_commands() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let node = Node::builder(
        "test",
        1,
        [1],
        OnDisk::open(&directory, Redb::<Accounts>::open)?,
    )
    .engine::<Raft>()
    .storage(MemoryLog::new())
    .transport(LocalNetwork::new().transport(1))
    .start_async()
    .await?;
    node.wait_for_leader().await?;
    let client: Client<OnDisk<Redb<Accounts>>> =
        Client::with_config(InProcess::members([node.clone()]), ClientConfig::default());
    assert_eq!(client.execute(&command("ann", Change::Add(5))).await?, 5);
    for internal in internal_commands() {
        let refused = client.execute(&internal).await;
        assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    }
    assert_eq!(client.query(&Query::Total).await?, Ok(5));

    client
        .execute(&command("bob", Change::Timer(7, Some(0))))
        .await?;
    let (sender, mut received) = mpsc::channel(9);
    let deliverer = node.clone();
    tokio::spawn(async move { deliverer.deliver_outbox(|it| sender.send(it.event)).await });
    let event = timeout(TIMEOUT, received.recv()).await?.unwrap();
    assert_eq!((&event.key[..], event.value), (&b"bob"[..], 7));
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn split_keeps_rows_and_events_and_fires_each_timer_once() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let network = LocalNetwork::new();
    let mut hosts = Vec::new();
    for id in 1..=3 {
        let host = Host::builder("test", id).storage(SharedMemoryLog::new());
        let host = host
            .transport(network.transport(id))
            .engine::<Raft>()
            .start()?;
        let path = directory.path().join(id.to_string());
        let config = PartitionsConfig::default()
            .piece_bytes_max(64)
            .request_deadline(TIMEOUT);
        let builder = Partitions::open_on_disk(&host, path, Redb::<Accounts>::open)?.config(config);
        hosts.push((builder.hosts(1..=3).by_range(["a"]).start()?, host));
    }
    let partitions = &hosts[0].0;
    let keys = ["b", "c", "d", "x", "y", "z"];
    for key in keys {
        for change in [
            Change::Add(5),
            Change::Emit(0),
            Change::Timer(9, Some(u64::MAX)),
        ] {
            partitions.propose(command(key, change)).await?;
        }
    }
    // These timers are due before, during and after the split.
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as u64;
    for (timer, after_ms) in [(1, 2000), (2, 800), (3, 500), (4, 300)] {
        for key in keys {
            let change = Change::Timer(timer, Some(now_ms + after_ms));
            partitions.propose(command(key, change)).await?;
        }
    }
    partitions.split("m").await?;

    for key in keys {
        let undelivered = async || partitions.query(Query::Undelivered(key.to_owned())).await;
        let fired = async {
            while undelivered().await?? < 5 {
                sleep(Duration::from_millis(20)).await;
            }
            Result::Ok(())
        };
        timeout(TIMEOUT, fired).await??;
        for (timer, is_set) in [(1, 0), (2, 0), (3, 0), (4, 0), (9, 1)] {
            let cancel = command(key, Change::Timer(timer, None));
            assert_eq!(partitions.propose(cancel).await?, is_set, "{key} {timer}");
        }
        assert_eq!(undelivered().await?, Ok(5), "{key}");
        assert_eq!(partitions.query(Query::Sum(key.to_owned())).await?, Ok(5));
    }

    let (sender, mut received) = mpsc::channel(9);
    for (partitions, _) in &hosts {
        let partitions = partitions.clone();
        let sender = sender.clone();
        tokio::spawn(async move { partitions.deliver_outbox(|it| sender.send(it)).await });
    }
    let mut seen = BTreeSet::new();
    let mut events = BTreeMap::<_, Vec<u8>>::new();
    while seen.len() < 5 * keys.len() {
        let delivery = timeout(TIMEOUT, received.recv()).await?.unwrap();
        if seen.insert(delivery.idempotency_key) {
            let event = delivery.event;
            events.entry(event.key).or_default().push(event.value);
        }
    }
    assert!(events.keys().eq(keys.map(str::as_bytes)));
    for mut values in events.into_values() {
        // Under load, a timer may be overdue when it is set.
        values[1..].sort_unstable();
        assert_eq!(values, [0, 1, 2, 3, 4]);
    }
    for (partitions, host) in hosts {
        partitions.shutdown().await;
        host.shutdown().await;
    }
    Ok(())
}
