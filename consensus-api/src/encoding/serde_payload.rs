//! [`SerdePayload`]: the serde type behind a payload, whatever its encoding in the log.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Payload, Raw};

/// A [`Payload`] that tools can show and parse in a format of their own, such as the JSON of a
/// gateway. The encoding in the log stays that of the payload.
///
/// You do not need to implement this trait. It is implemented for serde types, for [`Raw`], and for
/// `Json<T>` and `Protobuf<T>` of a serde type.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be converted to and from JSON",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it, or for the type that it wraps"
)]
pub trait SerdePayload: Payload {
    /// The serde type.
    type Value: Serialize + DeserializeOwned;

    /// Converts a value to the payload.
    fn from_serde(value: Self::Value) -> Self;

    /// Returns the value of the payload.
    fn as_serde(&self) -> &Self::Value;
}

impl<T: Serialize + DeserializeOwned + Send + 'static> SerdePayload for T {
    type Value = T;

    fn from_serde(value: T) -> Self {
        value
    }

    fn as_serde(&self) -> &T {
        self
    }
}

impl SerdePayload for Raw {
    type Value = Bytes;

    fn from_serde(value: Bytes) -> Self {
        Self(value)
    }

    fn as_serde(&self) -> &Bytes {
        &self.0
    }
}

#[cfg(feature = "json")]
impl<T: Serialize + DeserializeOwned> SerdePayload for crate::Json<T>
where
    Self: Payload,
{
    type Value = T;

    fn from_serde(value: T) -> Self {
        Self(value)
    }

    fn as_serde(&self) -> &T {
        &self.0
    }
}

#[cfg(feature = "protobuf")]
impl<T: Serialize + DeserializeOwned> SerdePayload for crate::Protobuf<T>
where
    Self: Payload,
{
    type Value = T;

    fn from_serde(value: T) -> Self {
        Self(value)
    }

    fn as_serde(&self) -> &T {
        &self.0
    }
}
