//! The delivery of the outbox in batches.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::outbox::Delivery;
use quorate::{Node, NodeId};
use tokio::time::{Instant, sleep};

use super::tasks::{Command, Tasks};
use super::{start_nodes, values};

/// The duration of each call of the receiver.
const CALL: Duration = Duration::from_millis(20);

/// A call of the receiver that has ended.
struct Call {
    ended: Instant,
    batch: Vec<Delivery<()>>,
    is_accepted: bool,
}

type Calls = Arc<Mutex<Vec<Call>>>;

/// Emits `events`, and then delivers them from all `nodes`. `accepts` gets the number of each call,
/// and the node that makes it.
async fn deliver_backlog(
    nodes: &[Node<Tasks>],
    events: usize,
    events_max: usize,
    accepts: impl Fn(usize, NodeId) -> bool + Clone + Send + Sync + 'static,
) -> Calls {
    let commands = vec![Command::Emit; events];
    nodes[0].propose_batch(commands).await.unwrap();
    let calls = Calls::default();
    for node in nodes {
        let node = node.clone();
        let calls = calls.clone();
        let accepts = accepts.clone();
        tokio::spawn(async move {
            let deliver = |batch| async {
                sleep(CALL).await;
                let mut calls = calls.lock().unwrap();
                let is_accepted = accepts(calls.len(), node.id());
                let ended = Instant::now();
                calls.push(Call {
                    ended,
                    batch,
                    is_accepted,
                });
                is_accepted.ok_or("unavailable")
            };
            node.deliver_outbox_batches(events_max, deliver).await
        });
    }
    calls
}

async fn assert_empty(nodes: &[Node<Tasks>]) {
    for node in nodes {
        assert_eq!(node.read(|tasks| tasks.outbox.len()).await, Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_of_100_reach_5000_events_per_second_despite_commits() {
    let (nodes, _links) = start_nodes().await;
    let calls = deliver_backlog(&nodes, 10_000, 100, |_, _| true).await;
    sleep(Duration::from_secs(3)).await;
    assert_empty(&nodes).await;
    let counts = values(&nodes, "quorate_outbox_deliveries_total").await;
    assert_eq!(counts, [0, 0, 10_000]);
    let calls = calls.lock().unwrap();
    let events = calls.iter().flat_map(|call| &call.batch);
    assert!(events.map(|it| it.sequence).eq(1..=10_000));
    assert_eq!(calls.len(), 100);
    assert_eq!(calls[99].ended - calls[0].ended, 99 * CALL);
}

#[tokio::test(start_paused = true)]
async fn batch_size_out_of_range_is_limited() {
    for (events, events_max, expected) in [(2, 0, [1, 1]), (1030, usize::MAX, [1024, 6])] {
        let (nodes, _links) = start_nodes().await;
        let calls = deliver_backlog(&nodes, events, events_max, |_, _| true).await;
        sleep(Duration::from_secs(1)).await;
        let calls = calls.lock().unwrap();
        assert!(calls.iter().map(|call| call.batch.len()).eq(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_across_failures_and_failover_keep_order_and_keys() {
    let (nodes, links) = start_nodes().await;
    let links = Arc::new(links);
    let accepts = {
        let links = links.clone();
        move |call, node| {
            if call == 55 {
                links.cut_off(node);
            }
            // Call 17 fails while the first acknowledgement is in flight.
            ![17, 18, 40, 90].contains(&call)
        }
    };
    let calls = deliver_backlog(&nodes, 8000, 50, accepts).await;
    sleep(Duration::from_secs(15)).await;
    links.heal();
    sleep(Duration::from_secs(15)).await;
    assert_empty(&nodes).await;
    let cluster = nodes[0].cluster_id().unwrap();
    let calls = calls.lock().unwrap();
    let mut highest = 0;
    let mut accepted = 0;
    for call in calls.iter() {
        let first = &call.batch[0];
        assert!(first.sequence <= highest + 1 && call.batch.len() <= 50);
        for (sequence, delivery) in (first.sequence..).zip(&call.batch) {
            assert_eq!(delivery.idempotency_key, format!("{cluster}-{sequence}"));
            assert_eq!(delivery.fencing_token, first.fencing_token);
            if call.is_accepted {
                highest = highest.max(sequence);
                accepted += 1;
            }
        }
    }
    assert_eq!(highest, 8000);
    assert!((8001..=8000 + 32 * 50).contains(&accepted), "{accepted}");
    assert!(calls.is_sorted_by_key(|call| call.batch[0].fencing_token));
}
