//! [`Keys`]: applies the commands of a `call` under its idempotency key.

use quorate::runtime::{IdempotencyKey, KeyedError, KeyedResponse};
use quorate::{Client, Error, Queryable};
use quorate_serde_check::canonical::digest;

use crate::json_text::with_fingerprints;

/// The keys of the commands of one input.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    given: String,
    /// Number of keys that were taken.
    taken: u64,
}

impl Keys {
    /// Parses the value of `--idempotency-key`.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        // HTTP removes these blanks from the gateway's header.
        let text = text.trim_matches([' ', '\t']);
        IdempotencyKey::new(text)?;
        Ok(Self {
            given: text.to_owned(),
            taken: 0,
        })
    }

    /// Returns the key of the next command. The first command has the given key, as at the gateway.
    /// A later command has a digest, which equals no key that a user chooses.
    fn take(&mut self) -> Result<IdempotencyKey, Error> {
        self.taken += 1;
        if self.taken == 1 {
            return IdempotencyKey::new(&self.given);
        }
        let key = digest(&(&self.given, self.taken)).map_err(|error| Error::Refused {
            reason: error.to_string(),
        })?;
        IdempotencyKey::new(key)
    }

    /// Returns the key of the next command, whose text is `json`, with each of its fingerprints.
    pub(super) fn take_for(&mut self, json: &str) -> Result<[IdempotencyKey; 2], Error> {
        Ok(with_fingerprints(self.take()?, json.as_bytes()))
    }

    /// Applies the next `command`, whose text is `json`.
    pub(super) async fn execute<S: Queryable>(
        &mut self,
        client: &Client<S>,
        command: &S::Command,
        json: &str,
    ) -> Result<KeyedResponse<S::Response>, KeyedError> {
        let [by_value, by_bytes] = self.take_for(json)?;
        match client.execute_with_key(&by_value, command).await {
            Err(KeyedError::KeyReused) => client.execute_with_key(&by_bytes, command).await,
            ended => ended,
        }
    }
}
