//! [`Appended`]: a last field that version 0.1.1 does not have.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An optional value at the very end of a datagram or of the state file. Version 0.1.1 ignores
/// bytes after the fields that it knows. Its own encodings end before this field, which then
/// decodes as `None`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Appended<T>(pub(crate) Option<T>);

impl<T> Default for Appended<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Serialize> Serialize for Appended<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(value) => value.serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Appended<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(T::deserialize(deserializer).ok()))
    }
}
