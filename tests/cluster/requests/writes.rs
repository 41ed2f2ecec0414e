//! Proposals: ordering, size limits, the request budget, and completion in every case.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{join_all, select_all};
use quorate::config::ApplyOn;
use quorate::config::TcpConfig;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::storage::SessionOp;
use quorate::transport::{Clock, SystemClock};
use quorate::{Error, NodeConfig, ReadLevel};
use quorate_tests::TcpNetwork;
use quorate_tests::wait::eventually;

use crate::harness::fault_injection::{FaultSwitch, Faulty};
use crate::harness::ledger::{Ledger, in_memory, leader, ledgers, number};

/// The frame size limit applies to the frames that a member sends, not to those that it receives.
pub(crate) async fn member_with_small_frame_limit_receives_large_commands<E: Engine>() {
    let network = TcpNetwork::new(1..=3);
    // An unoptimised build takes seconds to decode the command.
    let config = NodeConfig::default()
        .apply_on(Some(ApplyOn::Thread))
        .request_timeout(Duration::from_secs(60));
    let nodes = [(1, 16 << 20), (2, 16 << 20), (3, 2 << 20)].map(|(id, frame_bytes_max)| {
        let setup =
            ledgers::<E>(1..=3).config(config.clone().command_bytes_max(frame_bytes_max / 2));
        let transport = network
            .transport(id)
            .with_config(TcpConfig::default().frame_bytes_max(frame_bytes_max));
        setup
            .builder(id, Ledger::default())
            .transport(transport)
            .start()
            .unwrap()
    });
    assert_eq!(nodes[0].propose((1, vec![7; 4 << 20])).await, Ok(1));
    assert_eq!(nodes[2].propose(number(2)).await, Ok(2));
    assert_eq!(
        nodes[2].read(|ledger| ledger.0.clone()).await,
        Ok(vec![1, 2])
    );
}

pub(crate) async fn writes_of_one_handle_keep_their_order<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    for node in &nodes {
        let before = node.read(|ledger| ledger.0.len() as u64).await.unwrap();
        let writes: Vec<_> = (0..1000).map(|count| node.propose(number(count))).collect();
        let responses: Vec<_> = join_all(writes)
            .await
            .into_iter()
            .map(Result::unwrap)
            .collect();
        assert!(responses.is_sorted() && responses[0] == before + 1);
    }
}

pub(crate) async fn dropped_future_does_not_cancel_write<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    leader(&nodes).await;
    for node in &nodes {
        drop(node.propose(number(7)));
    }
    let seven = |ledger: &Ledger| ledger.0.iter().filter(|number| **number == 7).count();
    eventually("all writes are applied", async || {
        nodes[0].read(seven).await == Ok(3)
    })
    .await;
}

pub(crate) async fn oversized_command_is_refused_without_effect<E: Engine>() {
    let small = NodeConfig::default().command_bytes_max(100);
    let nodes = in_memory::<E>(&small);
    let refused = nodes[1].propose((1, vec![0; 200])).await.unwrap_err();
    assert!(
        matches!(
            refused,
            Error::TooLarge {
                bytes: 203,
                bytes_max: 100
            }
        ),
        "{refused:?}"
    );
    assert!(refused.to_string().contains("it did not happen"));
    assert_eq!(nodes[1].propose((1, vec![0; 90])).await, Ok(1));
}

/// Under concurrent writes, the commands of a batch stay adjacent and get their own responses.
pub(crate) async fn batch_under_concurrent_writes_stays_contiguous<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default().entry_bytes_max(300));
    let mut batches = Vec::new();
    let mut singles = Vec::new();
    for round in 0..40 {
        for (node, at) in nodes.iter().zip(0..) {
            let first = 1000 * (3 * round + at) + 1;
            let batch = (first..first + 1 + round).map(number);
            batches.push((first, node.propose_batch(batch)));
            singles.push(node.propose(number(0)));
        }
    }
    let (firsts, responses): (Vec<u64>, Vec<_>) = batches.into_iter().unzip();
    let (responses, singles) = tokio::join!(join_all(responses), join_all(singles));
    assert!(singles.iter().all(Result::is_ok));
    let applied = nodes[0].read(|ledger| ledger.0.clone()).await.unwrap();
    for (first, responses) in firsts.into_iter().zip(responses) {
        let responses = responses.unwrap();
        let round = (first - 1) / 3000;
        let at = applied.iter().position(|number| *number == first).unwrap() as u64;
        assert_eq!(responses, (at + 1..=at + 1 + round).collect::<Vec<_>>());
        assert!(
            (first..)
                .zip(&applied[at as usize..])
                .take(responses.len())
                .all(|(wanted, applied)| wanted == *applied)
        );
    }
    assert_eq!(nodes[1].propose_batch([]).await, Ok(Vec::new()));
}

pub(crate) async fn oversized_batch_is_refused_without_effect<E: Engine>() {
    let small = NodeConfig::default()
        .command_bytes_max(100)
        .entry_bytes_max(1000);
    let nodes = in_memory::<E>(&small);
    let sizes = |sizes: [usize; 3]| sizes.map(|bytes| (1, vec![0; bytes]));
    let refused = nodes[1]
        .propose_batch(sizes([1, 1, 200]))
        .await
        .unwrap_err();
    assert!(
        matches!(
            refused,
            Error::TooLarge {
                bytes: 203,
                bytes_max: 100
            }
        ),
        "{refused:?}"
    );
    let refused = nodes[1]
        .propose_batch((0..20).map(|count| (count, vec![0; 90])))
        .await
        .unwrap_err();
    assert!(
        matches!(
            refused,
            Error::TooLarge {
                bytes_max: 1000,
                ..
            }
        ),
        "{refused:?}"
    );
    assert_eq!(
        nodes[1].propose_batch(sizes([1, 1, 90])).await,
        Ok(vec![1, 2, 3])
    );
}

pub(crate) async fn full_budget_fails_try_propose_and_delays_propose<E: Engine>() {
    let small = NodeConfig::default()
        .request_bytes_max(4000)
        .command_bytes_max(2000);
    let nodes = in_memory::<E>(&small);
    let node = &nodes[0];
    let writes: Vec<_> = (0..50)
        .map(|count| node.propose((count, vec![0; 1000])))
        .collect();
    let busy = node.try_propose((99, vec![0; 1000])).await;
    assert_eq!(busy, Err(Error::Busy { bytes_max: 4000 }));
    // Waiting requests are admitted in call order, not in poll order.
    let mut responses = join_all(writes.into_iter().rev()).await;
    responses.reverse();
    assert_eq!(responses, (1..=50).map(Ok).collect::<Vec<_>>());
    assert_eq!(node.try_propose((99, vec![0; 1000])).await, Ok(51));
}

/// A request as large as the whole budget is admitted at once, which proves that earlier requests
/// released their shares.
pub(crate) async fn finished_requests_release_their_budget<E: Engine>() {
    let small = NodeConfig::default()
        .request_bytes_max(4000)
        .command_bytes_max(4000);
    let [node, b, c] = in_memory::<E>(&small);
    let propose_whole_budget = async || node.try_propose((0, vec![0; 3990])).await;
    assert_eq!(propose_whole_budget().await, Ok(1));
    let writes: Vec<_> = (0..100).map(|count| node.propose(number(count))).collect();
    assert!(join_all(writes).await.iter().all(Result::is_ok));
    assert_eq!(propose_whole_budget().await, Ok(102));
    assert!(node.propose_batch((0..100).map(number)).await.is_ok());
    assert_eq!(propose_whole_budget().await, Ok(203));
    let in_session = node.propose_in_session(SessionOp::Open { idle_max_ms: 1000 }, Bytes::new());
    assert!(in_session.await.is_ok());
    assert_eq!(propose_whole_budget().await, Ok(204));
    for level in [ReadLevel::Linearizable, ReadLevel::AtLeast(Index(1))] {
        let reads: Vec<_> = (0..100)
            .map(|_| node.read_at(level, |ledger| ledger.0.len()))
            .collect();
        assert!(join_all(reads).await.iter().all(Result::is_ok));
    }
    assert_eq!(propose_whole_budget().await, Ok(205));
    b.shutdown().await;
    c.shutdown().await;
    let (write, read) = tokio::join!(node.propose(number(0)), node.read(|ledger| ledger.0.len()));
    assert!(write.is_err() && read.is_err());
    assert_eq!(
        propose_whole_budget().now_or_never(),
        None,
        "the request is admitted, and waits for a leader"
    );
}

/// The task that proposed the waiting write does not poll it, and sends another request to the
/// node.
pub(crate) async fn unpolled_write_waiting_for_budget_blocks_no_other<E: Engine>() {
    let small = NodeConfig::default()
        .request_bytes_max(4000)
        .command_bytes_max(4000);
    let nodes = in_memory::<E>(&small);
    let first = nodes[0].propose((1, vec![0; 3990]));
    let mut unpolled = Box::pin(nodes[0].propose((2, vec![0; 3990])));
    assert_eq!((&mut unpolled).now_or_never(), None);
    assert_eq!(first.await, Ok(1));
    assert_eq!(nodes[0].propose(number(3)).await, Ok(3));
    assert_eq!(unpolled.await, Ok(2));
}

/// A task that awaits many writes stores and moves as many futures.
pub(crate) async fn write_future_is_small<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let write = nodes[0].propose(number(1));
    assert!(size_of_val(&write) <= 32, "{} bytes", size_of_val(&write));
    assert_eq!(write.await, Ok(1));
}

pub(crate) async fn write_without_majority_is_not_acknowledged<E: Engine>() {
    let [a, b, c] = in_memory::<E>(&NodeConfig::default());
    a.propose(number(1)).await.unwrap();
    b.shutdown().await;
    c.shutdown().await;
    let error = a.propose(number(2)).await.unwrap_err();
    assert!(
        matches!(error, Error::NoLeader { .. } | Error::OutcomeUnknown { .. }),
        "{error:?}"
    );
    // Once the node knows that there is no leader, a failed request certainly had no effect.
    let error = a.propose(number(3)).await.unwrap_err();
    assert!(!error.may_have_happened(), "{error:?}");
    let error = a.read(|ledger| ledger.0.len()).await.unwrap_err();
    assert!(matches!(error, Error::NoLeader { .. }), "{error:?}");
}

/// Shutdown also completes the requests that wait for budget, and all later requests.
pub(crate) async fn shutdown_completes_all_requests<E: Engine>() {
    let small = NodeConfig::default()
        .request_bytes_max(4000)
        .command_bytes_max(4000);
    let nodes = in_memory::<E>(&small);
    let node = leader(&nodes).await;
    let writes: Vec<_> = (0..100).map(|count| node.propose(number(count))).collect();
    node.shutdown().await;
    let mut writes: Vec<_> = writes.into_iter().map(Box::pin).collect();
    while !writes.is_empty() {
        let (response, _, rest) = select_all(writes).await;
        assert!(
            !matches!(response, Err(Error::NoLeader { .. })),
            "{response:?}"
        );
        writes = rest;
    }
    for _ in 0..100 {
        for stopped in [
            node.propose(number(1)).await,
            node.try_propose(number(1)).await,
        ] {
            assert!(matches!(stopped, Err(Error::Stopped { .. })), "{stopped:?}");
        }
    }
    assert!(node.status().stopped.is_some());
}

pub(crate) async fn request_waiting_for_budget_fails_on_runtime_shutdown<E: Engine>() {
    let small = NodeConfig::default()
        .request_bytes_max(4000)
        .command_bytes_max(4000);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let runtime_guard = runtime.enter();
    // The other members do not run.
    let node = ledgers::<E>(1..=3)
        .config(small)
        .start_node(1, Ledger::default());
    drop(runtime_guard);
    let in_flight = node.propose((0, vec![0; 3990]));
    let waiting = [(); 2].map(|()| node.propose(number(1)));
    runtime.shutdown_background();
    assert!(in_flight.await.is_err());
    for response in join_all(waiting).await {
        assert!(
            matches!(response, Err(Error::Stopped { .. })),
            "{response:?}"
        );
    }
}

pub(crate) async fn last_write_is_applied_everywhere_without_heartbeat<E: Engine>() {
    let clock = Faulty::new(SystemClock::new(), FaultSwitch::default());
    let setup = ledgers::<E>(1..=3);
    let nodes = [1, 2, 3].map(|id| {
        setup
            .builder(id, Ledger::default())
            .clock(clock.clone())
            .start()
            .unwrap()
    });
    let leader = leader(&nodes).await;
    clock.switch.stopped_at.set(clock.now()).unwrap();
    for _ in 0..100 {
        let (index, count) = leader.propose_indexed(number(7)).await.unwrap();
        for node in &nodes {
            let seen = node.read_at(ReadLevel::AtLeast(index), |ledger| ledger.0.len() as u64);
            assert_eq!(
                tokio::time::timeout(Duration::from_secs(20), seen)
                    .await
                    .unwrap(),
                Ok(count)
            );
        }
    }
}
