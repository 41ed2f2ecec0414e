//! [`ClientSchema`]: the types that a client and a member exchange.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Error, Payload, Queryable, TypeSchema, Wire};

/// Begins an encoded schema. A member of release 0.1.3 responds with its status instead.
const MAGIC: &[u8; 8] = b"\xffschema\x01";
/// What each type of a [`ClientSchema`] describes.
const ROLES: [&str; 4] = ["commands", "responses", "queries", "answers"];

/// The schemas of a service's commands, responses, queries and answers. A client compares them with
/// those of each member that it connects to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientSchema([TypeSchema; 4]);

impl ClientSchema {
    /// Returns the schema of the service `S`.
    pub fn of<S: Queryable>() -> Self {
        Self([
            S::Command::type_schema(),
            S::Response::type_schema(),
            S::Query::type_schema(),
            S::Answer::type_schema(),
        ])
    }

    /// Returns whether any of the types has a schema.
    pub(crate) fn is_known(&self) -> bool {
        self.0.iter().any(TypeSchema::is_known)
    }

    /// Returns whether `response` is a schema, which a member of release 0.1.3 never sends.
    pub(crate) fn is_schema(response: &[u8]) -> bool {
        response.starts_with(MAGIC)
    }

    /// Encodes the schema of a member for its clients.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::from(&MAGIC[..]);
        for schema in &self.0 {
            Bytes::from(schema.encode()).put(&mut out);
        }
        out.freeze()
    }

    /// Checks this client's types against the `encoded` schema of a member. Either side may have
    /// additional variants, and additional fields in JSON. Bytes that are no schema pass.
    ///
    /// # Errors
    /// [`Error::Refused`] if one side would read the bytes of the other as different values.
    pub fn check(&self, encoded: &Bytes) -> Result<(), Error> {
        let Some(fields) = encoded.strip_prefix(MAGIC) else {
            return Ok(());
        };
        let from = &mut encoded.slice_ref(fields);
        for (own, role) in self.0.iter().zip(ROLES) {
            let member = TypeSchema::decode(&Bytes::take(from).unwrap_or_default());
            if let Some(edit) = own.breaking_edit_since(&member) {
                let reason = format!(
                    "this client's `{}` differs from the type of the service's {role}: {}; build the \
                     client with the types of the members",
                    own.name(),
                    quorate_net::printable(&edit.to_string()),
                );
                return Err(Error::Refused { reason });
            }
        }
        Ok(())
    }
}
