//! [`Client`]: the tonic client that sends the benchmark's requests to every kind of server.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use quorate_etcd::wire::compare::{CompareResult, TargetUnion};
use quorate_etcd::wire::request_op::Request as Operation;
use quorate_etcd::wire::{
    CompactionRequest, CompactionResponse, Compare, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, StatusRequest, StatusResponse, TxnRequest, TxnResponse, WatchRequest,
    WatchResponse,
};
use tokio::task::JoinSet;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::Failure;

/// Number of clients that share one HTTP/2 connection.
const CLIENTS_PER_CONNECTION: usize = 16;
/// The size of a transaction of [`Client::fill_log`]. It is below the servers' limit of 1.5 MiB.
const FILLER_BYTES: usize = 1 << 20;
pub const VALUE: &[u8] = &[7; 256];

/// An etcd client. Clones share the connection.
#[derive(Clone)]
pub struct Client(Grpc<Channel>);

impl Client {
    pub async fn connect(url: &str) -> Result<Self, Failure> {
        let channel = Endpoint::from_shared(url.to_owned())?.connect().await?;
        Ok(Self(
            Grpc::new(channel).max_decoding_message_size(usize::MAX),
        ))
    }

    /// Returns `clients` clients, of which up to `CLIENTS_PER_CONNECTION` share a connection.
    pub async fn many(url: &str, clients: usize) -> Result<Vec<Self>, Failure> {
        let mut connections = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            connections.push(Self::connect(url).await?);
        }
        Ok(connections.into_iter().cycle().take(clients).collect())
    }

    async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Failure>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut client = self.0.clone();
        client.ready().await?;
        let path = PathAndQuery::from_static(path);
        Ok(client
            .unary(Request::new(request), path, ProstCodec::default())
            .await?
            .into_inner())
    }

    /// Returns true if the connected member is the leader, or is available under a leaderless
    /// engine.
    pub async fn leads(&self) -> Result<bool, Failure> {
        let status: StatusResponse = self
            .call("/etcdserverpb.Maintenance/Status", StatusRequest {})
            .await?;
        let is_leader = status
            .header
            .is_some_and(|header| header.member_id == status.leader);
        Ok(is_leader || status.leader == 0 && status.errors.is_empty())
    }

    /// Puts a key and returns the new revision.
    pub async fn put(&self, key: String, value: &'static [u8]) -> Result<i64, Failure> {
        let put = PutRequest {
            key: key.into(),
            value: Bytes::from_static(value),
            ..PutRequest::default()
        };
        let response: PutResponse = self.call("/etcdserverpb.KV/Put", put).await?;
        Ok(response.header.ok_or("a response has no header")?.revision)
    }

    /// Puts `VALUE` under each of `keys`, in one transaction.
    pub async fn put_many(&self, keys: Vec<String>) -> Result<(), Failure> {
        let puts = keys
            .into_iter()
            .map(|key| put_operation(key, Bytes::from_static(VALUE)));
        self.transact(Vec::new(), puts.collect()).await
    }

    /// Adds `FILLER_BYTES` to the log, with a transaction whose condition is false.
    pub async fn fill_log(&self) -> Result<(), Failure> {
        let exists = Compare {
            key: "absent".into(),
            result: CompareResult::Greater.into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let put = put_operation("absent".to_owned(), vec![7; FILLER_BYTES].into());
        self.transact(vec![exists], vec![put]).await
    }

    async fn transact(
        &self,
        compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<(), Failure> {
        let transaction = TxnRequest {
            compare,
            success,
            failure: Vec::new(),
        };
        self.call::<_, TxnResponse>("/etcdserverpb.KV/Txn", transaction)
            .await
            .map(drop)
    }

    /// Reads a range linearizably and returns the number of keys received.
    pub async fn range(&self, key: String, range_end: &'static str) -> Result<usize, Failure> {
        let range = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", range).await?;
        Ok(response.kvs.len())
    }

    /// Reads at most `limit` keys from `key` on, and returns their number.
    pub async fn page(&self, key: String, limit: i64) -> Result<usize, Failure> {
        let range = RangeRequest {
            key: key.into(),
            range_end: "\0".into(),
            limit,
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", range).await?;
        Ok(response.kvs.len())
    }

    /// Returns the keys of a range, without their values. A serializable read returns the state of
    /// the connected member.
    pub async fn keys(
        &self,
        range: Range<&'static str>,
        serializable: bool,
    ) -> Result<Vec<Bytes>, Failure> {
        let range = RangeRequest {
            key: range.start.into(),
            range_end: range.end.into(),
            serializable,
            keys_only: true,
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", range).await?;
        Ok(response.kvs.into_iter().map(|pair| pair.key).collect())
    }

    /// Compacts all history.
    pub async fn compact(&self) -> Result<(), Failure> {
        let revision = self.put("compacted".to_owned(), &[]).await?;
        let compact = CompactionRequest {
            revision,
            physical: true,
        };
        self.call::<_, CompactionResponse>("/etcdserverpb.KV/Compact", compact)
            .await
            .map(drop)
    }

    pub async fn watch(
        &self,
        requests: Vec<WatchRequest>,
    ) -> Result<Streaming<WatchResponse>, Failure> {
        let mut client = self.0.clone();
        client.ready().await?;
        let requests = Request::new(stream::iter(requests).chain(stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        Ok(client
            .streaming(requests, path, ProstCodec::default())
            .await?
            .into_inner())
    }
}

fn put_operation(key: String, value: Bytes) -> RequestOp {
    let put = PutRequest {
        key: key.into(),
        value,
        ..PutRequest::default()
    };
    RequestOp {
        request: Some(Operation::RequestPut(put)),
    }
}

/// Puts `keys` keys, one per request, from all `clients` concurrently.
pub async fn put_all(
    clients: Vec<Client>,
    keys: usize,
    key: fn(usize) -> String,
    value: &'static [u8],
) -> Result<(), Failure> {
    let counter = Arc::new(AtomicUsize::new(0));
    let mut running = JoinSet::new();
    for client in clients {
        let counter = counter.clone();
        running.spawn(async move {
            while let Some(index) =
                Some(counter.fetch_add(1, Relaxed)).filter(|index| *index < keys)
            {
                client.put(key(index), value).await?;
            }
            Ok(())
        });
    }
    running.join_all().await.into_iter().collect()
}
