//! Exactly-once execution of client commands under faults.
//!
//! `QUORATE_CLIENT_SECONDS=600 cargo test --release --features long --test cluster exactly_once`
//! runs the first test for longer. These tests shut members down. `tests/nemesis` kills processes
//! instead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::admin::Membership;
use quorate::client::{InProcess, Remote};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::runtime::{IdempotencyKey, KeyedError};
use quorate::{Client, NodeId};
use quorate_testkit::Random;
use quorate_tests::wait::eventually;

use super::served::{Counter, LONG, Served};

/// Returns the duration of the fault test: `QUORATE_CLIENT_SECONDS`, or 15 s, which is enough for
/// several faults.
pub(crate) fn duration() -> Duration {
    let configured = std::env::var("QUORATE_CLIENT_SECONDS")
        .ok()
        .and_then(|text| text.parse().ok());
    Duration::from_secs(configured.unwrap_or(15))
}

/// Returns a client configuration whose deadline is longer than the test.
fn no_deadline() -> ClientConfig {
    ClientConfig::default().request_timeout(Duration::from_secs(3600))
}

/// Increments the counter by 1 until `end` is set. Returns the response to each increment.
async fn increment(client: Client<Counter>, end: Arc<AtomicBool>) -> Vec<u64> {
    let mut seen = Vec::new();
    while !end.load(Ordering::Relaxed) {
        seen.push(client.execute(&1).await.unwrap().0);
    }
    seen
}

pub(crate) async fn commands_under_faults_apply_exactly_once<E: Engine>() {
    let mut cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let end = Arc::new(AtomicBool::new(false));
    let clients = [(); 3].map(|()| cluster.client(no_deadline()));
    // Each client has four commands in flight.
    let workers = clients.iter().flat_map(|client| [client; 4]);
    let workers: Vec<_> = workers
        .map(|client| tokio::spawn(increment(client.clone(), end.clone())))
        .collect();

    // The sequence of faults differs between runs.
    let mut random = Random::new(u64::from(std::process::id()));
    let begun = Instant::now();
    let mut faults = 0_u32;
    while begun.elapsed() < duration() {
        let leader = cluster.node(1).status().leader.map_or(1, |leader| leader.0);
        let victim = if random.below(2) == 0 {
            leader
        } else {
            random.below(3) + 1
        };
        let fault_duration = Duration::from_millis(300 + random.below(2500));
        match random.below(3) {
            0 => cluster.members.network.isolate(victim),
            1 => {
                cluster.stop(victim).await;
                tokio::time::sleep(fault_duration / 2).await;
                cluster.start_member(victim).await;
            }
            _ => {
                // Only the responses in flight are lost.
                cluster.reopen(victim).await;
            }
        }
        faults += 1;
        tokio::time::sleep(fault_duration).await;
        cluster.members.network.heal();
    }
    end.store(true, Ordering::Relaxed);
    let mut acknowledged = 0;
    let mut seen = BTreeSet::new();
    for worker in workers {
        let values = worker.await.unwrap();
        acknowledged += values.len() as u64;
        seen.extend(values);
    }
    println!(
        "{acknowledged} increments through {faults} faults in {:?}",
        begun.elapsed()
    );
    assert_eq!(
        clients[0].query(&()).await,
        Ok(acknowledged),
        "the counter has the value that was answered"
    );
    assert_eq!(
        seen,
        (1..=acknowledged).collect(),
        "each increment had an answer of its own"
    );
    assert!(
        acknowledged > 100 && faults > 3,
        "{acknowledged} increments through {faults} faults show nothing"
    );
}

pub(crate) async fn client_reads_own_writes_on_every_member<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let remote = cluster.client(no_deadline());
    let in_process = Client::with_config(
        InProcess::members((1..=3).map(|id| cluster.node(id).clone())),
        no_deadline(),
    );
    for round in 1..=30_u64 {
        let (writer, reader) = if round % 2 == 0 {
            (&remote, &in_process)
        } else {
            (&in_process, &remote)
        };
        assert_eq!(writer.execute(&1).await.unwrap().0, round);
        assert!(writer.query_at(writer.own_writes(), &()).await.unwrap() >= round);
        assert_eq!(reader.query(&()).await, Ok(round));
    }
    remote.close().await.unwrap();
    assert_eq!(
        remote.execute(&1).await.unwrap().0,
        31,
        "a closed client opens another session"
    );
}

pub(crate) async fn expired_session_without_pending_effect_is_replaced<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let short_sessions = no_deadline().session_timeout(Duration::from_millis(1));
    let client = cluster.client(short_sessions.clone());
    for round in 1..=5 {
        assert_eq!(client.execute(&1).await.unwrap().0, round);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let long = client.execute(&LONG).await.unwrap();
    assert_eq!(
        long.1.len(),
        2 << 20,
        "a response that is too large to cache reaches the client that waits for it"
    );
    let late = short_sessions.request_timeout(Duration::from_millis(1));
    let client: Client<Counter> =
        Client::with_config(Remote::members("counters", [(1_u64, "127.0.0.1:1")]), late);
    let refused = client.execute(&1).await.unwrap_err();
    assert!(!refused.may_have_happened(), "{refused}");
}

/// At the end, none of the client's original members remains.
pub(crate) async fn client_continues_while_all_members_are_replaced<E: Engine>() {
    let mut cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let client = cluster.client(ClientConfig::default());
    let end = Arc::new(AtomicBool::new(false));
    let worker = tokio::spawn(increment(client.clone(), end.clone()));
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        cluster.start_member(new).await;
        let wanted = Membership::of_voters((old + 1..=new).map(NodeId)).unwrap();
        // If the leader is lost meanwhile, the outcome is unknown; repeating the request is
        // harmless.
        while let Err(error) = cluster
            .node(new - 1)
            .change_membership(wanted.clone())
            .await
        {
            assert!(error.may_have_happened(), "{error}");
        }
        let members = (old + 1..=new).map(|id| (id, cluster.address(id).to_string()));
        client.set_members(Remote::members("counters", members));
        cluster.stop(old).await;
        client
            .execute(&0)
            .await
            .expect("the client reaches the remaining members");
    }
    end.store(true, Ordering::Relaxed);
    let seen = worker.await.unwrap();
    assert!(
        !seen.is_empty() && seen.iter().copied().eq(1..=seen.len() as u64),
        "{seen:?}"
    );
    assert_eq!(client.query(&()).await, Ok(seen.len() as u64));
}

pub(crate) async fn key_is_shared_by_nodes_and_all_clients<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let key = IdempotencyKey::new("order-17").unwrap();
    let remote = cluster.client(no_deadline());
    let first = remote.execute_with_key(&key, &5).await.unwrap();
    assert_eq!(first.response.0, 5);
    let node = cluster.node(2);
    let local = Client::<Counter>::with_config(InProcess::members([node.clone()]), no_deadline());
    let on_node = async || node.propose_with_key(key.clone(), 5).await;
    for retry in [
        cluster
            .client(no_deadline())
            .execute_with_key(&key, &5)
            .await,
        local.execute_with_key(&key, &5).await,
        Ok(eventually("a retry on a node", on_node).await),
    ] {
        let retry = retry.unwrap();
        assert_eq!((retry.response.0, retry.is_replayed), (5, true));
    }
    for client in [&remote, &local] {
        let reused = client.execute_with_key(&key, &6).await;
        assert!(matches!(reused, Err(KeyedError::KeyReused)));
    }
    assert_eq!(remote.execute(&1).await.unwrap().0, 6);
}
