//! Tests of the store: responses, expiry and snapshots.

use bytes::Bytes;
use quorate::machine::{Index, LogTime, Snapshot};
use quorate::{ApplyContext, Node, StateMachine, local};

use crate::protocol::limits::Limits;
use crate::protocol::request::Request;
use crate::state::command::{
    Command, Condition, Lifetime, Query, Refusal, Response, Set, SetAnswer, Step, Unit,
};
use crate::state::store::{RECLAIMED_BY_COUNT_MAX, RECLAIMED_PER_COMMAND_MAX, Store, Undecided};

/// A store that takes Redis commands as text.
#[derive(Default)]
struct TestStore {
    store: Store,
    index: u64,
}

impl TestStore {
    fn apply_at(&mut self, time: u64, words: &str) -> Response {
        self.index += 1;
        let at = ApplyContext {
            index: Index(self.index),
            offset: 0,
            time: LogTime(time),
        };
        self.store.apply(at, step(words).into())
    }
}

fn step(words: &str) -> Step {
    let words: Vec<Bytes> = words
        .split(' ')
        .map(|word| word.to_owned().into())
        .collect();
    match Request::parse(&words, &Limits::default()) {
        Request::Step(step) => step,
        Request::Query(query, _) => Step::Query(query),
        other => panic!("{words:?} is not for the store but {other:?}"),
    }
}

fn value(text: &'static str) -> Response {
    Response::Value(text.into())
}

fn values(texts: &[&'static str]) -> Response {
    Response::Values(texts.iter().map(|text| Some((*text).into())).collect())
}

const ONE: Response = Response::Integer(1);
const ZERO: Response = Response::Integer(0);

#[test]
fn apply_command_table_responds_as_redis_documents() {
    let mut test_store = TestStore::default();
    let table = [
        ("GET k", Response::Nil),
        ("SET k v", Response::Ok),
        ("GET k", value("v")),
        ("SET k w NX", Response::Nil),
        ("SET n w XX", Response::Nil),
        ("SET k w XX GET", value("v")),
        ("SETNX k x", ZERO),
        ("SETNX n 41", ONE),
        ("GETSET k y", value("w")),
        ("INCR n", Response::Integer(42)),
        ("DECRBY n 50", Response::Integer(-8)),
        ("INCR k", Response::Refused(Refusal::NotAnInteger)),
        (
            "INCRBY new 9223372036854775807",
            Response::Integer(i64::MAX),
        ),
        ("INCR new", Response::Refused(Refusal::Overflow)),
        ("APPEND k z", Response::Integer(2)),
        ("STRLEN k", Response::Integer(2)),
        ("CAS k yz q", ONE),
        ("CAS k yz r", ZERO),
        ("CAS none yz r", ZERO),
        ("MSET a 1 b 2 a 3", Response::Ok),
        ("MGET a b", values(&["3", "2"])),
        ("EXISTS a a none", Response::Integer(2)),
        ("DBSIZE", Response::Integer(5)),
        ("DEL a none b a", Response::Integer(2)),
        ("KEYS ?", values(&["k", "n"])),
        ("TYPE k", Response::TypeString),
        ("TYPE a", Response::TypeNone),
        ("FLUSHALL", Response::Ok),
        ("DBSIZE", ZERO),
    ];
    for (words, expected) in table {
        assert_eq!(test_store.apply_at(0, words), expected, "{words}");
    }
}

#[test]
fn key_expired_by_log_time_stays_expired() {
    let mut test_store = TestStore::default();
    test_store.apply_at(1000, "SET k v PX 500");
    assert_eq!(test_store.apply_at(1200, "PTTL k"), Response::Integer(300));
    assert_eq!(test_store.apply_at(1499, "GET k"), value("v"));
    // Log time is monotonic, so an expired key stays expired.
    assert_eq!(test_store.apply_at(1500, "GET k"), Response::Nil);
    assert_eq!(test_store.apply_at(1400, "GET k"), Response::Nil);
    assert_eq!(test_store.apply_at(1500, "TTL k"), Response::Integer(-2));
    assert_eq!(test_store.apply_at(1500, "SETNX k w"), ONE);
    assert_eq!(test_store.apply_at(1500, "TTL k"), Response::Integer(-1));
}

#[test]
fn ttl_after_writes_is_kept_replaced_or_removed() {
    let mut test_store = TestStore::default();
    let table = [
        ("SET k 1 EX 10", Response::Ok),
        ("INCR k", Response::Integer(2)),
        ("APPEND k 0", Response::Integer(2)),
        ("CAS k 20 30", ONE),
        ("SET k 5 KEEPTTL", Response::Ok),
        ("TTL k", Response::Integer(10)),
        ("PEXPIRE k 7400", ONE),
        ("TTL k", Response::Integer(7)),
        ("PERSIST k", ONE),
        ("PERSIST k", ZERO),
        ("TTL k", Response::Integer(-1)),
        ("EXPIRE k 5", ONE),
        ("SET k 6", Response::Ok),
        ("TTL k", Response::Integer(-1)),
        ("EXPIRE k -1", ONE),
        ("EXISTS k", ZERO),
        ("EXPIRE k 5", ZERO),
    ];
    for (words, expected) in table {
        assert_eq!(test_store.apply_at(0, words), expected, "{words}");
    }
    assert_eq!(
        test_store.store.expiries.count_expired(LogTime(u64::MAX)),
        0
    );
}

#[test]
fn expired_keys_are_hidden_and_reclaimed_incrementally() {
    let mut test_store = TestStore::default();
    let many = RECLAIMED_PER_COMMAND_MAX * 3;
    for number in 0..many {
        test_store.apply_at(0, &format!("SET {number} v PX {}", 1 + number));
    }
    assert_eq!(test_store.apply_at(0, "DBSIZE"), Response::count(many));
    for cleared in 1..=2 {
        assert_eq!(test_store.apply_at(1_000_000, "GET 1"), Response::Nil);
        assert_eq!(
            test_store.store.keys.len(),
            many - cleared * RECLAIMED_PER_COMMAND_MAX
        );
    }
    assert_eq!(test_store.apply_at(1_000_000, "KEYS *"), values(&[]));
}

#[test]
fn dbsize_with_expired_keys_reclaims_a_large_batch() {
    let mut test_store = TestStore::default();
    let many = RECLAIMED_BY_COUNT_MAX * 2;
    for number in 0..many {
        test_store.apply_at(0, &format!("SET {number} v PX 12"));
    }
    test_store.apply_at(0, "SET stays v");
    for cleared in 1..=2 {
        assert_eq!(test_store.apply_at(100, "DBSIZE"), ONE);
        assert_eq!(
            test_store.store.keys.len(),
            1 + many - cleared * RECLAIMED_BY_COUNT_MAX
        );
    }
}

#[test]
fn timer_in_idle_store_fires_once_per_delay() {
    let mut test_store = TestStore::default();
    test_store.apply_at(0, "SET stays v");
    assert_eq!(test_store.store.next_timer(), None);
    for second in 1..=200 {
        test_store.apply_at(0, &format!("SET {second} v EX {second}"));
    }
    let mut store = test_store.store;
    let mut fired = Vec::new();
    while let Some((time, command)) = store.next_timer().filter(|_| fired.len() < 10) {
        store.apply(
            ApplyContext {
                index: Index(1000),
                offset: 0,
                time,
            },
            command,
        );
        fired.push(time.0 / 1000);
    }
    assert_eq!((fired, store.keys.len()), (vec![71, 142, 213], 1));
}

#[tokio::test]
async fn timer_in_idle_cluster_removes_expired_keys_everywhere() {
    // These keys expired in 1970.
    let mut initial = TestStore::default();
    for number in 0..=RECLAIMED_BY_COUNT_MAX * 2 {
        initial.apply_at(0, &format!("SET {number} v PX 1"));
    }
    let nodes: [Node<Store>; 3] = local::cluster(|| initial.store.clone()).unwrap();
    for node in &nodes {
        let is_empty = async || node.read(|store| store.keys.len()).await == Ok(0);
        ::quorate_tests::wait::eventually("the expired keys are removed", is_empty).await;
    }
}

/// A member that was restored from a snapshot holds no expired keys. Other members may hold some,
/// but must respond in the same way.
#[test]
fn expired_keys_are_absent_from_snapshots_and_responses() {
    let mut original = TestStore::default();
    for number in 0..200 {
        original.apply_at(
            0,
            &format!(
                "SET {number} v PX {}",
                if number % 2 == 0 { 10 } else { 10_000 }
            ),
        );
    }
    original.apply_at(20, "SET last v");
    assert!(
        original.store.keys.len() > 101,
        "some expired keys are still stored"
    );
    let mut bytes = Vec::new();
    original.store.snapshot().write_to(&mut bytes).unwrap();
    let mut restored = TestStore::default();
    restored.store.restore(&mut &bytes[..]).unwrap();
    assert_eq!(restored.store.keys.len(), 101);
    for words in [
        "DBSIZE",
        "SCAN 0",
        "SCAN 0 COUNT 70",
        "KEYS *",
        "EXISTS 0 1 2",
        "DEL 4 5",
        "SETNX 6 v",
    ] {
        assert_eq!(
            original.apply_at(20, words),
            restored.apply_at(20, words),
            "{words}"
        );
    }
}

#[test]
fn query_expiry_between_log_and_wall_time_is_undecided() {
    let mut test_store = TestStore::default();
    test_store.apply_at(1000, "SET short v PX 500");
    test_store.apply_at(1000, "SET long v PX 5000");
    test_store.apply_at(1000, "SET for-ever v");
    let get = |key: &'static str| Query::Get(key.into());
    let evaluate = |test_store: &TestStore, query: &Query, now: u64| {
        test_store.store.evaluate(query, LogTime(now))
    };

    assert_eq!(evaluate(&test_store, &get("short"), 1499), Ok(value("v")));
    assert_eq!(
        evaluate(&test_store, &Query::Count, 1499),
        Ok(Response::Integer(3))
    );
    for query in [
        get("short"),
        Query::Count,
        Query::Keys("*".into()),
        Query::Exists(vec!["short".into()]),
    ] {
        assert_eq!(
            evaluate(&test_store, &query, 1500),
            Err(Undecided),
            "{query:?}"
        );
    }
    assert_eq!(
        evaluate(&test_store, &get("for-ever"), 1500),
        Ok(value("v"))
    );
    let time_to_live = Query::TimeToLive {
        key: "long".into(),
        unit: Unit::Millis,
    };
    assert_eq!(
        evaluate(&test_store, &time_to_live, 1500),
        Ok(Response::Integer(4500))
    );
    // A wall clock behind the log time is ignored.
    assert_eq!(
        evaluate(&test_store, &time_to_live, 1),
        Ok(Response::Integer(5000))
    );

    test_store.apply_at(1500, "GET short");
    assert_eq!(evaluate(&test_store, &get("short"), 1), Ok(Response::Nil));
    assert_eq!(
        evaluate(&test_store, &Query::Count, 1500),
        Ok(Response::Integer(2))
    );
}

#[test]
fn snapshot_after_later_writes_restores_original_store() {
    let mut test_store = TestStore::default();
    for number in 0..100 {
        test_store.apply_at(number, &format!("SET key-{number} value-{number} PX 1000"));
    }
    test_store.apply_at(100, "SET for-ever v");
    let snapshot = test_store.store.snapshot();
    test_store.apply_at(100, "FLUSHALL");

    let mut bytes = Vec::new();
    snapshot.clone().write_to(&mut bytes).unwrap();
    let mut restored = Store::default();
    restored.restore(&mut &bytes[..]).unwrap();
    assert!(restored.keys.iter().eq(snapshot.0.keys.iter()));
    assert_eq!(restored.expiries, snapshot.0.expiries);
    assert_eq!(restored.time, snapshot.0.time);

    for cut in 0..bytes.len() {
        assert!(
            Store::default().restore(&mut &bytes[..cut]).is_err(),
            "cut at {cut}"
        );
    }
    bytes.push(0);
    assert!(Store::default().restore(&mut &bytes[..]).is_err());
}

#[test]
fn restore_frees_old_keys_before_reading() {
    let mut test_store = TestStore::default();
    test_store.apply_at(0, "SET key value");
    // The empty input ends the restore at its first read.
    test_store.store.restore(&mut std::io::empty()).unwrap_err();
    assert_eq!(test_store.store.keys.len(), 0);
}

#[test]
fn append_over_limit_in_command_is_rejected() {
    let mut test_store = TestStore::default();
    test_store.apply_at(0, "SET k 12345678");
    let append = Step::Append {
        key: "k".into(),
        tail: "9".into(),
        value_bytes_max: 8,
    };
    let at = ApplyContext {
        index: Index(2),
        offset: 0,
        time: LogTime::ZERO,
    };
    assert_eq!(
        test_store.store.apply(at, append.into()),
        Response::Refused(Refusal::TooLong)
    );
    assert_eq!(test_store.apply_at(0, "STRLEN k"), Response::Integer(8));
}

#[test]
fn parse_set_options_yields_step() {
    let plain = Set {
        key: "k".into(),
        value: "v".into(),
        condition: Condition::Always,
        lifetime: Lifetime::Unlimited,
        answer: SetAnswer::Done,
    };
    let full = Set {
        condition: Condition::IfPresent,
        lifetime: Lifetime::Millis(2000),
        answer: SetAnswer::Previous,
        ..plain.clone()
    };
    assert_eq!(step("SET k v"), Step::Set(plain));
    assert_eq!(step("set k v Ex 2 gET xx"), Step::Set(full));
}

/// Every replica builds the response. A replica that ran out of memory for it would do so again on
/// replay.
#[test]
fn response_over_size_limit_is_omitted() {
    let mut test_store = TestStore::default();
    let long = Bytes::from(vec![7; 1 << 20]);
    let at = |index| ApplyContext {
        index: Index(index),
        offset: 0,
        time: LogTime::ZERO,
    };
    test_store.store.apply(
        at(1),
        Step::SetMany(vec![("k".into(), long.clone())]).into(),
    );

    let all = Query::GetMany(vec!["k".into(); 33]);
    assert_eq!(
        test_store.store.evaluate(&all, LogTime::ZERO),
        Ok(Response::LeftOut)
    );
    let mut steps = vec![Step::Query(Query::Get("k".into())); 40];
    steps.push(Step::Add {
        key: "n".into(),
        delta: 1,
    });
    let response = test_store.store.apply(
        at(2),
        Command::Transaction {
            watched: Vec::new(),
            steps,
        },
    );
    let Response::Many(replies) = response else {
        panic!("not the response of a transaction: {response:?}")
    };
    assert_eq!((replies.len(), &replies[0]), (41, &Response::Value(long)));
    assert_eq!(replies[31..], vec![Response::LeftOut; 10]);
    assert_eq!(
        test_store.apply_at(0, "GET n"),
        value("1"),
        "the write was applied"
    );
}
