//! Tests of range queries: they run beside writes, and stay out of the log.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use quorate::changes::ChangePosition;
use quorate::internal::NodeInternals;
use quorate::machine::{Index, LogTime};
use quorate::{ApplyContext, StateMachine, local};
use tokio::sync::RwLock;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::*;
use crate::protocol::limits::Limits;
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::Request;
use crate::protocol::transaction::{Queue, QueuedReply};
use crate::server::pipeline::Pipeline;

const TIMEOUT: Duration = Duration::from_secs(60);

fn request(line: &str) -> Request {
    let words: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
    Request::parse(&words, &Limits::default())
}

fn command(line: &str) -> Command {
    let Request::Step(step) = request(line) else {
        panic!("{line} is no write")
    };
    step.into()
}

fn query(line: &str) -> TimedQuery {
    let Request::Query(query, _) = request(line) else {
        panic!("{line} is no query")
    };
    TimedQuery::AtWallTime(query)
}

/// Returns a store with more than `INLINE_VISITS_MAX` keys, which are set with `options` at log
/// time 0.
fn large_store(options: &str) -> Store {
    let mut store = Store::default();
    let at = ApplyContext {
        index: Index(1),
        offset: 0,
        time: LogTime::ZERO,
    };
    for number in 0..=INLINE_VISITS_MAX {
        store.apply(at, command(&format!("SET {number} v{options}")));
    }
    store
}

/// Sends `lines` in one pipeline, and returns the encoded replies.
async fn pipelined(node: Node<Store>, lines: &[&str]) -> BytesMut {
    let mut pipeline = Pipeline::new(node, Arc::new(Backlog::new(usize::MAX)));
    let mut out = BytesMut::new();
    let mut waiting: Vec<_> = lines.iter().rev().map(|line| request(line)).collect();
    while !waiting.is_empty() || !pipeline.is_empty() {
        poll_fn(|cx| {
            while let Some(next) = waiting.pop() {
                if let Err(held_back) = pipeline.try_start(cx, next) {
                    waiting.push(held_back);
                    break;
                }
            }
            pipeline.send_batch();
            std::task::ready!(pipeline.poll_first(cx));
            pipeline.collect_replies(cx, Protocol::Resp2, &mut out, usize::MAX);
            Poll::Ready(())
        })
        .await;
    }
    out
}

#[test]
fn view_is_taken_only_for_queries_that_visit_many_keys() {
    let lines = ["KEYS *", "SCAN 0 COUNT 5000", "SCAN 0", "DBSIZE", "GET 1"];
    let has_view = |store: &Store| lines.map(|line| store.view_for(&query(line)).is_some());
    assert_eq!(has_view(&Store::default()), [false; 5]);
    let mut store = large_store(" PX 5");
    assert_eq!(has_view(&store), [true, true, false, false, false]);
    store.time = LogTime(5);
    assert_eq!(
        has_view(&store),
        [true, true, true, true, false],
        "the expired keys are still stored"
    );
}

/// Blocked queries occupy all threads for views, so the KEYS of the pipeline cannot complete before
/// the test lets it.
#[tokio::test]
async fn write_during_keys_completes_and_is_not_seen() {
    let [node] = local::cluster(|| large_store("")).unwrap();
    node.propose(command("SET before v")).await.unwrap();
    let gate = Arc::new(RwLock::new(()));
    let closed = gate.write().await;
    for _ in 0..100 {
        let node = node.clone();
        let gate = gate.clone();
        let block = move |_: &Store, _| drop(gate.blocking_read());
        tokio::spawn(async move {
            node.query_with(ReadLevel::Linearizable, query("KEYS *"), block)
                .await
        });
    }
    let keys = tokio::spawn(pipelined(node.clone(), &["KEYS [a-z]*"]));
    yield_now().await;
    let written = async {
        node.read(|_| ()).await.unwrap();
        node.propose(command("SET during v")).await.unwrap();
        node.read(|_| ()).await.unwrap();
    };
    timeout(TIMEOUT, written)
        .await
        .expect("no query delays the write");
    assert!(!keys.is_finished(), "KEYS ran on the state machine");
    drop(closed);
    assert_eq!(keys.await.unwrap(), "*1\r\n$6\r\nbefore\r\n");
}

#[tokio::test]
async fn keys_behind_write_or_undecided_expiry_stays_out_of_log() {
    let [node] = local::cluster(Store::default).unwrap();
    let start = node.read_barrier(ReadLevel::Linearizable).await.unwrap();
    let replies = pipelined(node.clone(), &["SET a v", "KEYS *", "SET b v PX 1"]).await;
    assert_eq!(replies, "+OK\r\n*1\r\n$1\r\na\r\n+OK\r\n");
    // Lets `b` expire by the wall clock. No command advances the log time of the store meanwhile.
    sleep(Duration::from_millis(100)).await;
    assert_eq!(
        pipelined(node.clone(), &["KEYS *", "DEL a"]).await,
        "*1\r\n$1\r\na\r\n:1\r\n"
    );
    let mut log = node.changes(ChangePosition::after_entry(start));
    for expected in [
        command("SET a v"),
        command("SET b v PX 1"),
        advance_log_time(),
        command("DEL a"),
    ] {
        assert_eq!(log.next().await.unwrap().command, expected);
    }
}

#[tokio::test]
async fn long_reply_is_encoded_ahead_for_both_protocols() {
    for line in ["KEYS *", "SCAN 0 COUNT 5000"] {
        let response = large_store("").query(query(line)).unwrap();
        let Reply::Encoded(encoded) = range_reply(response.clone()).await else {
            panic!("{line}")
        };
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut expected = BytesMut::new();
            Reply::from(response.clone()).write(protocol, &mut expected);
            assert_eq!(encoded, expected);
        }
    }
}

#[test]
fn encoding_at_wall_time_equals_plain_query() {
    let keys = Query::Keys("*".into());
    let encoded = |query: TimedQuery| query.into_bytes().unwrap();
    assert_eq!(
        encoded(TimedQuery::AtWallTime(keys.clone())),
        keys.clone().into_bytes().unwrap()
    );
    let at_log_time = TimedQuery::AtLogTime(keys);
    assert_eq!(
        TimedQuery::decode(encoded(at_log_time.clone())).unwrap(),
        at_log_time
    );
    assert!(
        Query::decode(encoded(at_log_time)).is_err(),
        "the prefix must not begin a plain query"
    );
}

/// Starts `request` on a new connection.
async fn started(node: &Node<Store>, backlog: &Arc<Backlog>, request: Request) -> Pipeline {
    let mut pipeline = Pipeline::new(node.clone(), backlog.clone());
    assert!(poll_fn(|cx| Poll::Ready(pipeline.try_start(cx, request.clone()).is_ok())).await);
    pipeline
}

/// Waits for the reply, and takes up to `bytes_max` of it.
async fn read_reply(pipeline: &mut Pipeline, bytes_max: usize) {
    poll_fn(|cx| {
        std::task::ready!(pipeline.poll_first(cx));
        pipeline.collect_replies(cx, Protocol::Resp2, &mut BytesMut::new(), bytes_max);
        Poll::Ready(())
    })
    .await;
}

#[tokio::test]
async fn long_list_of_keys_waits_until_unread_list_is_read() {
    let [node] = local::cluster(|| large_store("")).unwrap();
    let mut transaction = Queue::default();
    transaction.steps.push(Step::Query(Query::Keys("*".into())));
    transaction
        .queued_replies
        .push(QueuedReply::Step(ReplyFormat::Plain));
    for long in [
        request("KEYS *"),
        request("SCAN 0 COUNT 5000"),
        Request::Execute(transaction),
    ] {
        let backlog = Arc::new(Backlog::new(1000));
        let mut first = started(&node, &backlog, long.clone()).await;
        read_reply(&mut first, 100).await;
        let mut second = started(&node, &backlog, long.clone()).await;
        let early = timeout(Duration::from_millis(100), read_reply(&mut second, 100)).await;
        assert!(
            early.is_err() && backlog.try_charge(0).is_none(),
            "{long:?}"
        );
        let mut short = started(&node, &backlog, request("KEYS 7")).await;
        timeout(TIMEOUT, read_reply(&mut short, 100)).await.unwrap();
        read_reply(&mut first, usize::MAX).await;
        timeout(TIMEOUT, read_reply(&mut second, usize::MAX))
            .await
            .unwrap();
        assert!(second.is_empty() && backlog.try_charge(0).is_some());
    }
}

#[test]
fn list_of_keys_ends_at_largest_response() {
    let mut store = Store::default();
    let at = ApplyContext {
        index: Index(1),
        offset: 0,
        time: LogTime::ZERO,
    };
    let pairs = (0..40).map(|byte| (vec![byte; 1 << 20].into(), Bytes::new()));
    store.apply(at, Step::SetMany(pairs.collect()).into());
    assert_eq!(store.measure_keys(b"*").0, 32);
    for line in ["KEYS *", "SCAN 0 COUNT 5000"] {
        assert_eq!(store.query(query(line)), Some(Response::LeftOut));
    }
}
