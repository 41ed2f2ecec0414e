//! Tests of requests that etcd accepts: large deletes and reads, and negative lease IDs.

use quorate_etcd::wire::response_op::Response as Outcome;
use quorate_etcd::wire::{DeleteRangeRequest, DeleteRangeResponse};

use super::super::dynamic_client::DynamicClient;
use super::super::{replay, start_plain};
use super::*;

const TXN: &str = "/etcdserverpb.KV/Txn";

fn transaction(operations: impl IntoIterator<Item = Operation>) -> TxnRequest {
    let success = operations.into_iter().map(|operation| RequestOp {
        request: Some(operation),
    });
    TxnRequest {
        success: success.collect(),
        ..TxnRequest::default()
    }
}

#[tokio::test]
async fn large_read_and_delete_return_all_pairs_and_events() {
    let (_node, channel) = connect_to_first(1).await;
    for batch in 0..25 {
        let puts = (0..100).map(|number| {
            Operation::RequestPut(PutRequest {
                key: format!("a/{batch:02}{number:02}").into(),
                value: vec![7; 100].into(),
                ..PutRequest::default()
            })
        });
        call::<_, TxnResponse>(&channel, TXN, transaction(puts))
            .await
            .unwrap();
    }
    let read = Operation::RequestRange(RangeRequest {
        key: "a/".into(),
        range_end: "a0".into(),
        ..RangeRequest::default()
    });
    // A read-only transaction may exceed the size of a write.
    let long_key = Operation::RequestRange(RangeRequest {
        key: vec![1; 1_700_000].into(),
        ..RangeRequest::default()
    });
    let response: TxnResponse = call(&channel, TXN, transaction([read, long_key]))
        .await
        .unwrap();
    assert_eq!(response.responses.len(), 2);
    let Some(Outcome::ResponseRange(found)) = &response.responses[0].response else {
        panic!("the first response belongs to no range")
    };
    assert_eq!((found.count, found.kvs.len()), (2_500, 2_500));

    let mut events = watch(&channel, "").await;
    let delete = DeleteRangeRequest {
        key: "a/".into(),
        range_end: "a0".into(),
        prev_kv: true,
    };
    let deleted: DeleteRangeResponse = call(&channel, "/etcdserverpb.KV/DeleteRange", delete)
        .await
        .unwrap();
    assert_eq!((deleted.deleted, &deleted.prev_kvs), (2_500, &found.kvs));
    assert_eq!(receive(&mut events).await.events.len(), 2_500);
}

#[tokio::test]
async fn negative_lease_id_works_in_every_call() {
    let table = r#"Lease/LeaseGrant id: -26 ttl: 600
  header{revision:1},id:-26,ttl:600
Lease/LeaseLeases
  header{revision:1},leases:[{id:-26}]
KV/Put key: "a" lease: -26
  header{revision:2}
KV/Txn compare { key: "a" target: LEASE result: LESS lease: -25 }
  header{revision:2},succeeded:true
k < id: -26
k >
  header{revision:2},id:-26,ttl:600
Lock/Lock name: "m" lease: -26
  header{revision:3},key:"m/-1a"
KV/Range key: "a"
  header{revision:3},kvs:[{key:"a",create_revision:2,mod_revision:2,version:1,lease:-26}],count:1
Lease/LeaseRevoke id: -26
  header{revision:4}
KV/Range key: "a" range_end: "z"
  header{revision:4}
"#;
    let (_node, url) = start_plain(1, NodeConfig::default()).await;
    let client = DynamicClient::connect(url).await;
    assert_eq!(replay(&client, table).await, table);
}
