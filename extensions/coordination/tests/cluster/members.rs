//! Tests of requests on leaders and followers, and across restarts.

use std::io::Cursor;

use quorate::NodeId;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::engine::Engine;
use quorate_coordination::{
    Command, Condition, Coordination, Done, Error, KeyRange, Put, RangeQuery, Refusal, Revision,
    Store, Transaction,
};
use quorate_tests::ClusterSetup;
use quorate_tests::wait::eventually;

use crate::{settings, start, until_count};

pub(crate) async fn requests_on_any_member_succeed<E: Engine>() {
    let [a, b, c] = start::<E>(&settings());
    let mut changes = c.watch(KeyRange::prefix("k"), None).await.unwrap();
    let mut value = a.observe("k1");
    assert_eq!(value.next().await.unwrap(), None);
    assert_eq!(a.put("k1", "1").await.unwrap(), Revision(2));
    assert_eq!(b.get("k1").await.unwrap().unwrap().value, "1");
    let change = Transaction::new()
        .when(Condition::value("k1", "1"))
        .then(Put::new("k2", "2"));
    assert!(c.transaction(change.clone()).await.unwrap().succeeded);
    assert_eq!(
        b.range(RangeQuery::new(KeyRange::prefix("k")))
            .await
            .unwrap()
            .count,
        2
    );
    assert_eq!(b.delete(KeyRange::prefix("k")).await.unwrap(), 2);
    assert!(!a.transaction(change).await.unwrap().succeeded);
    let mut seen = Vec::new();
    while seen.len() < 4 {
        seen.extend(
            changes
                .next()
                .await
                .unwrap()
                .events
                .into_iter()
                .map(|event| event.is_delete),
        );
    }
    assert_eq!(seen, [false, false, true, true]);
    // An observer may skip short-lived values, but not the latest value.
    assert_eq!(b.put("k1", "3").await.unwrap(), Revision(5));
    while value
        .next()
        .await
        .unwrap()
        .is_none_or(|pair| pair.value != "3")
    {}
    let future = a.range(RangeQuery::new("k1").at(Revision(9))).await;
    assert_eq!(
        future,
        Err(Error::Refused(Refusal::Future {
            asked: Revision(9),
            newest: Revision(5)
        }))
    );
}

pub(crate) async fn watch_on_restarted_member_misses_no_change<E: Engine>() {
    let mut cluster = settings::<E>().on_files().start(Store::default);
    let [b, _c] = [2, 3].map(|id| Coordination::new(cluster.node(id).clone()).unwrap());
    let first = Coordination::new(cluster.node(1).clone())
        .unwrap()
        .put("a", "1")
        .await
        .unwrap();
    cluster.stop(1).await;
    b.put("a", "2").await.unwrap();
    cluster.start(1);
    let a = Coordination::new(cluster.node(1).clone()).unwrap();
    let mut changes = a.watch("a", Some(first)).await.unwrap();
    let mut values = Vec::new();
    while values.len() < 2 {
        values.extend(
            changes
                .next()
                .await
                .unwrap()
                .events
                .into_iter()
                .map(|event| event.now.value.clone()),
        );
    }
    assert_eq!(values, ["1", "2"]);
    let lock = a.lock("l").await.unwrap();
    lock.release().await.unwrap();
}

pub(crate) async fn watch_on_stopped_member_returns_error<E: Engine>() {
    let [a, _b, _c] = start::<E>(&settings());
    let mut changes = a.watch("a", None).await.unwrap();
    let (stopped, ()) = tokio::join!(changes.next(), a.node().shutdown());
    let error = stopped.unwrap_err();
    assert!(
        matches!(&error, Error::Node(quorate::Error::Stopped { .. })),
        "{error}"
    );
    assert!(a.put("a", "1").await.is_err());
}

pub(crate) async fn lease_expires_when_only_a_follower_ticks<E: Engine>() {
    let nodes: [_; 3] = settings::<E>().start(Store::default).into_nodes();
    while nodes[0].propose(Command::Tick).await.is_err() {}
    let leader = nodes[0].known_leader();
    let other = nodes.iter().find(|node| Some(node.id()) != leader).unwrap();
    let other = Coordination::new(other.clone()).unwrap();
    // On an overloaded machine the outcome may be unknown. A duplicate grant is harmless here.
    let grant = async || {
        other
            .node()
            .propose(Command::Grant {
                lease: None,
                ttl_seconds: 2,
            })
            .await
    };
    let granted = eventually("a grant", grant).await;
    let Ok(Done::Granted { lease, .. }) = granted else {
        panic!("{granted:?}")
    };
    let put = Transaction::new().then(Put::new("a", "1").lease(lease));
    while let Err(error) = other.transaction(put.clone()).await {
        assert!(error.may_have_happened(), "{error}");
    }
    // Reads do not advance the lease clock.
    until_count(&other, "a", 0).await;
}

pub(crate) async fn restored_cluster_repeats_no_revision<E: Engine>() {
    let [old, _second, _third] = start::<E>(&settings());
    let kept = old.put("k", "kept").await.unwrap();
    let mut backup = Vec::new();
    old.node().backup(&mut backup).await.unwrap();
    let lost = old.put("k", "lost").await.unwrap();
    let setup = ClusterSetup::<E>::new("restored", [1]).on_files();
    let new = NewCluster {
        name: "restored".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), setup.log(1));
    restore_backup::<E, _>("settings", Cursor::new(backup), &new, to, Store::default())
        .await
        .unwrap();
    let new = Coordination::new(setup.start_node(1, Store::default())).unwrap();
    assert_eq!(new.get("k").await.unwrap().unwrap().mod_revision, kept);
    let written = new.put("k", "new").await.unwrap();
    assert!(written > lost, "{written} after {lost}");
    let resumed = async { new.watch("k", Some(lost.next())).await?.next().await };
    let refused = resumed.await;
    assert!(
        matches!(refused, Err(Error::Refused(Refusal::Compacted { .. }))),
        "{refused:?}"
    );
    let mut changes = new.watch("k", Some(written)).await.unwrap();
    assert_eq!(changes.next().await.unwrap().events[0].now.value, "new");
}
