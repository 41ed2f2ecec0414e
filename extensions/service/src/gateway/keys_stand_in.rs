//! A stand-in for the idempotency keys of the library. It remembers keys in this process only.
#![allow(
    clippy::pedantic,
    clippy::type_complexity,
    missing_docs,
    dead_code,
    unreachable_pub,
    reason = "a stand-in"
)]

use std::any::Any;

use bytes::Bytes;
use program::{Explain, Explanation};
use quorate::machine::{Index, Payload};
use quorate::{Error, Node, StateMachine};
use tokio::sync::Mutex;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IdempotencyKey(Vec<u8>, Option<Vec<u8>>);

impl IdempotencyKey {
    pub const BYTES_MAX: usize = 255;

    pub fn with_fingerprint(self, fingerprint: impl AsRef<[u8]>) -> Self {
        Self(self.0, Some(fingerprint.as_ref().to_vec()))
    }

    pub fn new(key: impl AsRef<[u8]>) -> Result<Self, Error> {
        let key = key.as_ref();
        let reason = "a key has 1 to 255 bytes".to_owned();
        let is_valid = (1..=Self::BYTES_MAX).contains(&key.len());
        is_valid
            .then(|| Self(key.to_vec(), None))
            .ok_or(Error::Refused { reason })
    }
}

pub struct KeyedResponse<R> {
    pub response: R,
    pub index: Index,
    pub is_replayed: bool,
}

#[derive(Debug)]
pub enum KeyedError {
    KeyReused,
    TooManyKeys,
    Request(Error),
    Other(Box<dyn Any + Send>),
    Another,
}

impl Explain for KeyedError {
    fn explain(&self) -> Explanation {
        Explanation::new(format!("{self:?}"))
    }
}

pub trait ProposeWithKey<S: StateMachine> {
    fn propose_with_key(
        &self,
        key: IdempotencyKey,
        command: S::Command,
    ) -> impl Future<Output = Result<KeyedResponse<S::Response>, KeyedError>> + Send;
}

static KEYS: Mutex<Vec<(IdempotencyKey, Vec<u8>, Index, Bytes)>> = Mutex::const_new(Vec::new());

impl<S: StateMachine> ProposeWithKey<S> for Node<S> {
    async fn propose_with_key(
        &self,
        key: IdempotencyKey,
        command: S::Command,
    ) -> Result<KeyedResponse<S::Response>, KeyedError> {
        let command = command.into_bytes().expect("a stand-in");
        let digest = key.1.clone().unwrap_or_else(|| command.to_vec());
        let mut keys = KEYS.lock().await;
        let known = keys.iter().position(|known| known.0.0 == key.0);
        if known.is_none() {
            let command = S::Command::decode(command).expect("a stand-in");
            let (index, response) = self
                .propose_indexed(command)
                .await
                .map_err(KeyedError::Request)?;
            keys.push((
                key,
                digest.clone(),
                index,
                response.into_bytes().expect("a stand-in"),
            ));
        }
        let (_, first, index, response) = keys[known.unwrap_or(keys.len() - 1)].clone();
        if first != digest {
            return Err(KeyedError::KeyReused);
        }
        let response = S::Response::decode(response).expect("a stand-in");
        Ok(KeyedResponse {
            response,
            index,
            is_replayed: known.is_some(),
        })
    }
}
