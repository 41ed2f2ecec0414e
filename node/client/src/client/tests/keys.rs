//! Commands with idempotency keys: their retries, their order, and members of release 0.1.3.

use std::collections::VecDeque;

use futures::future::{join, join_all};
use quorate_node::{IdempotencyKey, KeyedError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::KeyedAnswer;
use crate::protocol::stream::read_frame;
use crate::protocol::wire::{self, Call, MAGIC, WELCOME};

/// A member that takes `10 - n` ms to apply the command `n`, so later commands would be faster.
#[derive(Default)]
struct Member {
    /// The replies to the first commands with keys. The last reply is repeated.
    script: SyncMutex<VecDeque<Result<KeyedAnswer, Error>>>,
    applied: SyncMutex<Vec<u64>>,
}

impl Member {
    async fn apply(&self, command: Bytes) -> Bytes {
        let number = u64::decode(command.clone()).unwrap();
        sleep(Duration::from_millis(10 - number)).await;
        lock(&self.applied).push(number);
        command
    }

    fn scripted(&self) -> Option<Result<KeyedAnswer, Error>> {
        let mut script = lock(&self.script);
        if script.len() > 1 {
            return script.pop_front();
        }
        script.front().cloned()
    }
}

#[async_trait]
impl Endpoint for Member {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        let index = Index(7);
        Ok(match request {
            Request::Keyed { command, .. } => match self.scripted() {
                Some(answer) => Reply::Keyed(index, answer?),
                None => Reply::Keyed(index, KeyedAnswer::Applied(Some(self.apply(command).await))),
            },
            Request::Session {
                op: SessionOp::Command { .. },
                command,
            } => Reply::Session(index, SessionAnswer::Answered(self.apply(command).await)),
            _ => Reply::Session(index, SessionAnswer::Opened(SessionId::default())),
        })
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

fn client_of(members: Vec<Arc<dyn Endpoint>>, request_timeout: Duration) -> Client<Sum> {
    let config = ClientConfig::default().request_timeout(request_timeout);
    Client::with_config((1..).map(NodeId).zip(members), config)
}

fn scripted(script: Vec<Result<KeyedAnswer, Error>>) -> Client<Sum> {
    let member = Member {
        script: SyncMutex::new(script.into()),
        ..Member::default()
    };
    client_of(vec![Arc::new(member)], Duration::MAX)
}

fn key() -> IdempotencyKey {
    IdempotencyKey::new("key").unwrap()
}

#[tokio::test(start_paused = true)]
async fn keyed_commands_keep_order_among_all_commands() {
    let member = Arc::new(Member::default());
    let client = client_of(vec![member.clone()], Duration::MAX);
    let execute = async |number: u64| match number {
        1 | 3 | 6 => client.execute(&number).await.unwrap(),
        _ => {
            let keyed = client.execute_with_key(&key(), &number).await;
            keyed.unwrap().response
        }
    };
    assert_eq!(join_all((1..=6).map(execute)).await, [1, 2, 3, 4, 5, 6]);
    assert_eq!(*lock(&member.applied), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn lost_reply_is_retried_and_counts_as_own_write() {
    let replayed = KeyedAnswer::Replayed(encode(&5_u64).ok());
    let client = scripted(vec![Err(UNANSWERED), Ok(replayed)]);
    let keyed = client.execute_with_key(&key(), &5).await.unwrap();
    assert_eq!((keyed.response, keyed.is_replayed), (5, true));
    assert_eq!(client.own_writes(), ReadLevel::AtLeast(Index(7)));
}

#[tokio::test(start_paused = true)]
async fn full_table_after_lost_reply_is_unknown_before_key_expires() {
    let full = Ok(KeyedAnswer::TooManyKeys);
    let client = scripted(vec![full.clone(), Err(UNANSWERED), full]);
    let first = client.execute_with_key(&key(), &5).await;
    assert_eq!(first, Err(KeyedError::TooManyKeys));
    let key = key();
    let second = timeout(IdempotencyKey::RETENTION, client.execute_with_key(&key, &5)).await;
    assert!(
        matches!(&second, Ok(Err(KeyedError::Request(error))) if error.may_have_happened()),
        "{second:?}"
    );
}

/// Serves a connection like release 0.1.3, which sends its status instead of a schema. Returns the
/// calls that it has received.
async fn serve_as_last_release(listener: TcpListener) -> Vec<Call> {
    let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
    writer.write_u8(WELCOME).await.unwrap();
    let mut hello = [0; MAGIC.len() + 1 + "sums".len()];
    reader.read_exact(&mut hello).await.unwrap();
    let mut calls = Vec::new();
    while let Ok(frame) = read_frame(&mut reader, 1024).await {
        let (number, call) = wire::decode_call(frame).unwrap();
        calls.push(call);
        let status = (None, Ok(Reply::Query(Bytes::from_static(&[0; 64]))));
        let reply = wire::encode_reply(number, &status, "");
        writer.write_all(&reply).await.unwrap();
    }
    calls
}

#[tokio::test]
async fn member_of_last_release_gets_no_keyed_command() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = async {
        let old = Arc::new(Remote::new("sums", address));
        let request = Request::Keyed {
            key: [0; 28],
            command: Bytes::new(),
        };
        let refusal = old.ask(request).await.unwrap_err();
        assert!(!refusal.may_have_happened(), "{refusal}");
        assert!(refusal.to_string().contains("upgrade the"), "{refusal}");
        let client = client_of(vec![old, Arc::new(Member::default())], Duration::MAX);
        let keyed = client.execute_with_key(&key(), &5).await;
        assert_eq!(keyed.unwrap().response, 5);
    };
    let ((), calls) = join(requests, serve_as_last_release(listener)).await;
    assert!(matches!(calls[..], [Call::Admin(_)]), "{calls:?}");
}
