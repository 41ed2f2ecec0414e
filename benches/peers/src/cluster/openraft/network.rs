//! openraft's network: postcard messages with a checksum, in length-delimited frames over TCP.
//!
//! A replication stream has a connection of its own, and sends each append without waiting for
//! earlier responses. Messages that are ready together share a write. openraft sends each heartbeat
//! as a short stream, which therefore opens a connection.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::{SinkExt, Stream, StreamExt, TryStreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Framed, LengthDelimitedCodec};
use tokio_util::task::AbortOnDropHandle;

use super::{Node, Types};
use crate::Failure;

type Connection = Framed<TcpStream, LengthDelimitedCodec>;
type Rpc<T> = Result<T, RPCError<Types>>;

/// Size of a connection's buffers.
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Bytes),
    /// All further frames of the connection are the appends of one stream.
    Stream,
}

fn framed(socket: TcpStream) -> io::Result<Connection> {
    socket.set_nodelay(true)?;
    Ok(Framed::with_capacity(
        socket,
        // A snapshot is a single frame.
        LengthDelimitedCodec::builder()
            .max_frame_length(usize::MAX)
            .new_codec(),
        BUFFER_BYTES,
    ))
}

fn encode(message: &impl Serialize) -> io::Result<Bytes> {
    let mut frame = postcard::to_stdvec(message).map_err(io::Error::other)?;
    frame.extend(crc32c::crc32c(&frame).to_le_bytes());
    Ok(frame.into())
}

fn decode<T: DeserializeOwned>(frame: io::Result<BytesMut>) -> io::Result<T> {
    match frame?.split_last_chunk() {
        Some((message, checksum)) if crc32c::crc32c(message).to_le_bytes() == *checksum => {
            postcard::from_bytes(message).map_err(io::Error::other)
        }
        _ => Err(io::Error::other("a frame has a wrong checksum")),
    }
}

/// Serves the connections of the other members.
pub(super) async fn serve(listener: TcpListener, node: Node) {
    while let Ok((socket, _)) = listener.accept().await {
        // The peer reconnects after an error.
        tokio::spawn(serve_connection(socket, node.clone()));
    }
}

async fn serve_connection(socket: TcpStream, node: Node) -> Result<(), Failure> {
    let mut connection = framed(socket)?;
    while let Some(frame) = connection.next().await {
        let response = match decode(frame)? {
            Request::Append(append) => encode_result(node.append_entries(append).await?),
            Request::Vote(vote) => encode(&node.vote(vote).await?),
            Request::Snapshot(vote, meta, snapshot) => encode(
                &node
                    .install_full_snapshot(vote, SnapshotOf::<Types, _> { meta, snapshot })
                    .await?,
            ),
            Request::Stream => {
                let (sink, frames) = connection.split();
                let appends = frames.scan((), |(), frame| std::future::ready(decode(frame).ok()));
                let results = node.stream_append(appends);
                let responses =
                    results.map(|result| encode_result(result.map_err(io::Error::other)?));
                return Ok(responses.forward(sink).await?);
            }
        };
        connection.send(response?).await?;
    }
    Ok(())
}

fn encode_result(result: AppendResult<Types>) -> io::Result<Bytes> {
    let result: StreamAppendResult<Types> = result.map_err(Into::into);
    encode(&result)
}

fn decode_result(result: StreamAppendResult<Types>) -> AppendResult<Types> {
    result.map_err(Into::into)
}

fn unreachable(error: io::Error) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// The factory of [`Peer`]s.
pub(super) struct Dialer;

impl RaftNetworkFactory<Types> for Dialer {
    type Network = Peer;

    async fn new_client(&mut self, _target: u64, node: &BasicNode) -> Peer {
        Peer {
            address: node.addr.clone(),
            idle: None,
        }
    }
}

/// The client of another member.
pub(super) struct Peer {
    address: String,
    /// A connection without a call in progress. A call that fails or is dropped closes its
    /// connection.
    idle: Option<Connection>,
}

impl Peer {
    async fn send(&mut self, request: &Request) -> io::Result<Connection> {
        let mut connection = match self.idle.take() {
            Some(connection) => connection,
            None => framed(TcpStream::connect(&self.address).await?)?,
        };
        connection.send(encode(request)?).await?;
        Ok(connection)
    }

    async fn call<T: DeserializeOwned>(&mut self, request: Request) -> io::Result<T> {
        let mut connection = self.send(&request).await?;
        let response = decode(
            connection
                .next()
                .await
                .ok_or(io::ErrorKind::UnexpectedEof)?,
        )?;
        self.idle = Some(connection);
        Ok(response)
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<AppendResult<Types>> {
        self.call(Request::Append(rpc))
            .await
            .map(decode_result)
            .map_err(unreachable)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let (sink, frames) = self
                .send(&Request::Stream)
                .await
                .map_err(unreachable)?
                .split();
            let sending = AbortOnDropHandle::new(tokio::spawn(
                input.map(|append| encode(&append)).forward(sink),
            ));
            let results = frames.map(move |frame| {
                let _lives_as_long_as_the_responses = &sending;
                decode(frame).map(decode_result)
            });
            Ok(Box::pin(results.map_err(unreachable)) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<Types>> {
        self.call(Request::Vote(rpc)).await.map_err(unreachable)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Bytes>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let response = self
            .call(Request::Snapshot(vote, snapshot.meta, snapshot.snapshot))
            .await;
        response.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
    }
}
