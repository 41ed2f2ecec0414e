//! `quorate-coordination`: keys, transactions, watches, leases, locks and elections. `coordination write DIRECTORY` leaves a snapshot and
//! later entries behind, and `coordination read DIRECTORY` opens them.

use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::local::LocalNetwork;
use quorate::{FileLog, Node, Raft};
use quorate_coordination::{
    Command, Condition, Coordination, Delete, Detail, Direction, Done, Error, Event, Import,
    KeyRange, KeyValue, LeaseId, OperationAnswer, OrderBy, Property, Put, RangeAnswer, RangeQuery,
    Refusal, Relation, Revision, Store, Touch, Transaction, TransactionAnswer, keep_time,
};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const DAY_SECONDS: u64 = 86_400;

fn start(directory: &Path) -> Fallible<Vec<Coordination>> {
    let config = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let (network, mut all) = (LocalNetwork::new(), Vec::new());
    for id in 1..=3_u64 {
        let node = Node::builder("coordination", id, [1, 2, 3], Store::default())
            .storage(FileLog::open_with_config(
                directory.join(id.to_string()),
                config,
            )?)
            .transport(network.transport(id))
            .engine::<Raft>()
            .start()?;
        all.push(Coordination::new(node)?);
    }
    Ok(all)
}

async fn stop(all: Vec<Coordination>) {
    for coordination in all {
        coordination.node().shutdown().await;
    }
}

/// Takes 5 revisions, and uses each kind of command. The keys begin with `prefix`.
async fn fill(store: &Coordination, prefix: &str, lease: LeaseId) -> Fallible {
    let key = |name: &str| format!("{prefix}/{name}");
    let first = store.put(key("limit"), "100").await?;
    store.put(key("deleted"), "x").await?;
    let change = Transaction::new()
        .when(Condition::unchanged_since(key("limit"), first))
        .when(Condition::new(
            key("limit"),
            Relation::Less,
            Property::Version(2),
        ))
        .then(Put::new(key("limit"), "200").return_previous())
        .then_transaction(
            Transaction::new()
                .when(Condition::exists(key("deleted")))
                .then(Delete::new(key("deleted"))),
        )
        .otherwise(RangeQuery::new(key("limit")));
    assert!(store.transaction(change).await?.succeeded);

    let (node, revoked) = (store.node(), LeaseId(lease.0 + 1));
    for (name, lease) in [("leased", lease), ("revoked", revoked)] {
        let granted = node
            .propose(Command::Grant {
                lease: Some(lease),
                ttl_seconds: DAY_SECONDS,
            })
            .await??;
        assert!(
            matches!(
                granted,
                Done::Granted {
                    ttl_seconds: DAY_SECONDS,
                    ..
                }
            ),
            "{granted:?}"
        );
        if name == "leased" {
            store
                .transaction(Transaction::new().then(Put::new(key(name), "alive").lease(lease)))
                .await?;
        }
    }
    node.propose(Command::Renew(vec![lease])).await??;
    node.propose(Command::Revoke(revoked)).await??;
    assert_eq!(
        store.put(key("binary"), vec![0, 255]).await?,
        Revision(first.0 + 4)
    );
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let all = start(directory)?;
    all[0].node().propose(Command::MEASURE).await??;
    fill(&all[0], "snapshot", LeaseId(10)).await?;
    all[0]
        .node()
        .propose(Command::Compact(Revision(3)))
        .await??;
    for coordination in &all {
        coordination.get("snapshot/limit").await?;
        coordination.node().take_snapshot().await?;
    }
    fill(&all[1], "log", LeaseId(20)).await?;
    stop(all).await;
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let all = start(directory)?;
    for store in &all {
        for (prefix, first, lease) in [("snapshot", 2, LeaseId(10)), ("log", 7, LeaseId(20))] {
            let key = |name: &str| format!("{prefix}/{name}");
            let limit = KeyValue {
                key: key("limit").into(),
                value: "200".into(),
                create_revision: Revision(first),
                mod_revision: Revision(first + 2),
                version: 2,
                lease: None,
            };
            assert_eq!(store.get(key("limit")).await?, Some(limit));
            assert_eq!(store.get(key("deleted")).await?, None);
            assert_eq!(
                store.get(key("binary")).await?.ok_or("no key")?.value,
                [0, 255][..]
            );
            assert_eq!(
                store.get(key("leased")).await?.ok_or("no key")?.lease,
                Some(lease)
            );
            let earlier = store
                .range(RangeQuery::new(key("limit")).at(Revision(first + 1)))
                .await?;
            assert_eq!(earlier.pairs[0].value, "100");
            let status = store
                .node()
                .read(move |store| store.lease(lease))
                .await?
                .ok_or("no lease")?;
            assert_eq!(
                (status.ttl_seconds, status.keys),
                (DAY_SECONDS, vec![key("leased").into()])
            );
        }
        assert_eq!(store.node().read(|store| store.leases().count()).await?, 2);
        let refused = store
            .range(RangeQuery::new(KeyRange::all()).at(Revision(2)))
            .await;
        let compacted = Refusal::Compacted {
            asked: Revision(2),
            compacted: Revision(3),
        };
        assert_eq!(refused, Err(Error::Refused(compacted)));
    }
    let changes = all[2]
        .watch("snapshot/deleted", Some(Revision(4)))
        .await?
        .next()
        .await?;
    let events: Vec<_> = changes
        .events
        .iter()
        .map(|event| (event.now.mod_revision, event.is_delete))
        .collect();
    assert_eq!(events, [(Revision(4), true)]);
    assert_eq!(all[0].put("later", "1").await?, Revision(12));
    stop(all).await;
    Ok(())
}

async fn ranges_and_transactions(store: &Coordination) -> Fallible {
    for (key, value) in [("jobs/1", "c"), ("jobs/2", "a"), ("jobs/3", "b")] {
        store.put(key, value).await?;
    }
    let jobs = || RangeQuery::new(KeyRange::prefix("jobs/"));
    let RangeAnswer {
        revision,
        pairs,
        has_more,
        count,
    } = store
        .range(jobs().order(OrderBy::Value, Direction::Descending).limit(2))
        .await?;
    assert_eq!(
        (pairs[0].key.as_ref(), pairs[1].key.as_ref()),
        (&b"jobs/1"[..], &b"jobs/3"[..])
    );
    assert_eq!((has_more, count), (true, 3));
    assert!(
        store
            .range(jobs().detail(Detail::Count))
            .await?
            .pairs
            .is_empty()
    );
    assert_eq!(
        store
            .range(jobs().put_within(revision, revision))
            .await?
            .pairs
            .len(),
        1
    );
    assert_eq!(
        store
            .range(jobs().created_within(Revision::FIRST, revision.prev()))
            .await?
            .pairs
            .len(),
        2
    );

    let take = Transaction::new()
        .when(Condition::value("jobs/1", "other"))
        .when(Condition::missing("jobs/4"))
        .then(Put::new("jobs/1", "").keep_value().keep_lease())
        .otherwise(Delete::new(KeyRange::between("jobs/1", "jobs/3")).return_previous());
    take.check()?;
    assert!(
        take.touches()
            .any(|touch| matches!(touch, Touch::Write(range) if range.contains(b"jobs/2")))
    );
    let TransactionAnswer {
        revision: next,
        succeeded,
        answers,
    } = store.transaction(take).await?;
    assert_eq!((next, succeeded), (revision.next(), false));
    assert!(
        matches!(&answers[..], [OperationAnswer::Delete { count: 2, previous }] if previous.len() == 2)
    );
    assert_eq!(store.delete(KeyRange::starting_at("jobs/")).await?, 1);

    let refused = store
        .put("", "no key")
        .await
        .expect_err("a key is not empty");
    assert!(matches!(refused, Error::Refused(Refusal::EmptyKey)) && !refused.may_have_happened());
    Ok(())
}

async fn recipes(a: &Coordination, b: &Coordination) -> Fallible {
    let alive = a.lease(Duration::from_secs(600)).await?;
    let registered = alive.put("services/web", "10.0.0.1:80").await?;
    let mut address = b.observe("services/web");
    assert_eq!(
        address.next().await?.ok_or("no key")?.lease,
        Some(alive.id())
    );
    let mut changes = b.watch("services/web", Some(registered.next())).await?;
    assert!(!alive.is_lost());
    alive.revoke().await?;
    let Event {
        now,
        before,
        is_delete,
    } = changes.next().await?.events.remove(0);
    assert!(
        is_delete
            && now.key == "services/web"
            && before.is_some_and(|pair| pair.value == "10.0.0.1:80")
    );
    assert_eq!(address.next().await?, None);

    let lock = a.lock("report").await?;
    let token = lock.fencing_token();
    assert!(
        lock.transaction(Transaction::new().then(Put::new("written", "by a")))
            .await?
            .succeeded
    );
    let held = Transaction::new().when(lock.condition());
    lock.release().await?;
    assert!(!b.transaction(held).await?.succeeded);
    assert!(b.lock("report").await?.fencing_token() > token);

    let leadership = a.elect("scheduler", "a").await?;
    leadership.proclaim("a, ready").await?;
    assert_eq!(
        b.observe_leader("scheduler")
            .next()
            .await?
            .ok_or("no leader")?
            .value,
        "a, ready"
    );
    leadership.resign().await?;
    Ok(())
}

/// A server that uses `Store` without `Coordination`, and begins with keys of another system.
async fn own_server() -> Fallible {
    let mut import = Import::new(Revision::ZERO);
    let (create_revision, mod_revision) = (Revision(5), Revision(5));
    let pair = KeyValue {
        key: "k".into(),
        create_revision,
        mod_revision,
        version: 1,
        ..KeyValue::default()
    };
    import
        .put(pair.clone())
        .map_err(|error| error.to_string())?;
    let imported = import.finish(Revision(5));
    assert_eq!(
        imported.contents().range(&RangeQuery::new("k"))?.pairs,
        [pair]
    );

    let [node] = quorate::local::cluster(Store::default)?;
    tokio::spawn(keep_time(node.clone()));
    let mut watch = node
        .read(Store::watches)
        .await?
        .watch(KeyRange::all(), None);
    node.propose(Command::MEASURE).await??;
    node.propose(Command::Grant {
        lease: Some(LeaseId(1)),
        ttl_seconds: 3,
    })
    .await??;
    node.propose(Command::Transaction(
        Transaction::new().then(Put::new("k", "v").lease(LeaseId(1))),
    ))
    .await??;
    assert!(!watch.next().await?.events[0].is_delete);
    assert!(watch.next().await?.events[0].is_delete, "the lease expires");
    Ok(())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => {
            let [a, b, _c] = quorate::local::cluster(Store::default)?;
            let (a, b) = (Coordination::new(a)?, Coordination::new(b)?);
            ranges_and_transactions(&a).await?;
            recipes(&a, &b).await?;
            own_server().await
        }
    }
}
