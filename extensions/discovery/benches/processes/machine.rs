//! The child process that runs a single machine. The parent sends the name of an event, and the
//! child replies with the event's time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::transport::Secret;
use quorate::{FileLog, Node, Raft, Tcp};
use quorate_discovery::{Discovery, DiscoveryConfig, Machine};
use quorate_test_base::{Failure, benchmark_process};
use quorate_tests::sum::Sum;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::now;

// The events: this machine has found all machines, has served a read, sees all machines alive on
// request, and suspects a machine.
pub(crate) const FOUND: &str = "found";
pub(crate) const READ: &str = "read";
pub(crate) const ALL_ALIVE: &str = "all-alive";
pub(crate) const SUSPECTED: &str = "suspected";

const TIMEOUT: Duration = Duration::from_secs(120);

/// The time of each event, in seconds since the Unix epoch.
type Events = watch::Sender<BTreeMap<&'static str, f64>>;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &[String]) -> Result<(), Failure> {
    let [expected, private, public, seeds, data] = arguments else {
        return Err("expected five arguments".into());
    };
    let expected = expected.parse()?;
    let public = format!("127.0.0.1:{public}");
    let secret = Secret::new([7; 32])?;
    let config = DiscoveryConfig::default()
        .expected(expected)
        .secret(Some(secret.clone()));
    let config = config.advertised(Some(public.clone()));
    let discovery = config
        .start("bench", [seeds], format!("127.0.0.1:{private}"), data)
        .await?;
    let events = Events::default();
    let record_event = |event| events.send_modify(|events| events.extend([(event, now())]));
    let all_alive =
        |machines: &[Machine]| machines.iter().filter(|it| it.is_alive()).count() == expected;
    let found = async {
        until(&discovery, all_alive).await;
        record_event(FOUND);
        Ok(())
    };
    let serve = async {
        let assignment = discovery.assignment().await?;
        let builder = Node::builder("bench", assignment.node, assignment.members, Sum::default())
            .engine::<Raft>()
            .storage(FileLog::open_with_config(
                data,
                FileLogConfig::default().segment_bytes(1 << 20),
            )?)
            .transport(
                Tcp::listen(&public)
                    .await?
                    .with_peers(assignment.node, assignment.peers)
                    .with_secret(secret),
            );
        let node = if assignment.joins {
            builder.join()
        } else {
            builder
        }
        .start()?;
        discovery.follow(&node).await;
        while node.read(|_| ()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
        record_event(READ);
        let _ = events
            .subscribe()
            .wait_for(|events| events.contains_key(ALL_ALIVE))
            .await;
        until(&discovery, |machines| !all_alive(machines)).await;
        record_event(SUSPECTED);
        Ok::<_, Failure>(node)
    };
    let respond = async {
        let mut requests = benchmark_process::requests();
        while let Some(event) = requests.recv().await {
            if event == ALL_ALIVE {
                timeout(TIMEOUT, until(&discovery, all_alive)).await?;
                record_event(ALL_ALIVE);
            }
            let mut events = events.subscribe();
            let events = timeout(
                TIMEOUT,
                events.wait_for(|events| events.contains_key(&*event)),
            )
            .await;
            benchmark_process::respond(
                events.map_err(|_| format!("timed out waiting for the event {event}"))??[&*event],
            );
        }
        Err::<(), Failure>("the benchmark has ended".into())
    };
    tokio::try_join!(found, serve, respond).map(drop)
}

/// Waits until the machines that gossip reports satisfy `condition`.
async fn until(discovery: &Discovery, condition: impl Fn(&[Machine]) -> bool) {
    while !condition(&discovery.machines()) {
        sleep(Duration::from_millis(50)).await;
    }
}
