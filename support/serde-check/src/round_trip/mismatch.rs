//! [`Mismatch`]: the reason why a value may not survive a round trip, with the responsible serde
//! attribute and the remedy.

use std::fmt;

use super::Format;

/// A difference between what `Serialize` writes and what `Deserialize` asks for. A later variant is
/// the likelier cause of a failure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Cause {
    /// The schema is unknown at this position.
    Unverified,
    /// Another kind of value is written than is read, or a sequence misstates its length.
    OtherType,
    /// A field is written where a field with another name is read.
    FieldName,
    /// A variant is written under a name that is not read.
    VariantName,
    /// The JSON may decode as another value, as with `untagged` or `flatten`.
    Ambiguous,
    /// `Serialize` skips a field.
    Omitted,
    /// A tuple is written with another number of elements than is read.
    Elements,
    /// A struct is written with another number of fields than is read.
    Fields,
    /// A variant is written with an index that does not decode as that variant.
    VariantIndex,
    /// The content of a `Some` is `null` in JSON, like `None`.
    SomeNull,
    /// The value is nested more deeply than JSON decodes.
    Depth,
    /// A float is NaN or infinite, which JSON cannot represent.
    NotFinite,
    /// A sequence or map does not state its length, which postcard needs.
    UnknownLength,
    /// The named type needs a self-describing format.
    SelfDescribing(&'static str),
}

/// The place of a mismatch within a type, for error messages. An unknown name is empty.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    /// The name of the struct or enum.
    owner: &'static str,
    /// The name of the field or variant.
    member: &'static str,
}

impl Location {
    /// The location without names.
    pub const UNKNOWN: Self = Self::of_type("");

    pub(crate) const fn of_type(owner: &'static str) -> Self {
        Self::of_member(owner, "")
    }

    pub(crate) const fn of_member(owner: &'static str, member: &'static str) -> Self {
        Self { owner, member }
    }
}

/// A cause, and the last struct field or enum variant before it.
#[derive(Clone, Copy, Debug)]
pub struct Mismatch {
    /// How the value differs from its schema.
    pub cause: Cause,
    /// Where the value differs.
    pub location: Location,
    /// The format in which the value was encoded.
    pub format: Format,
}

const USE_JSON: &str =
    "or encode the type as JSON (feature `json`: `Json<T>`, `snapshot_with_serde!(json)`)";

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.location.owner, self.location.member) {
            ("", _) => {}
            (owner, "") => write!(f, "in `{owner}`, ")?,
            (owner, member) => write!(f, "at `{owner}::{member}`, ")?,
        }
        let text = match self.cause {
            Cause::Unverified | Cause::OtherType => {
                "`Serialize` and `Deserialize` disagree; make `with`, `serialize_with`, `deserialize_with`, `from`, `into` and \
                 hand-written implementations symmetric"
            }
            Cause::FieldName | Cause::Fields => {
                "other fields are written than read; replace `skip_serializing` and `skip_deserializing` with `skip`, give `rename` \
                 one name for both directions, and remove `tag` from a struct"
            }
            Cause::VariantName => {
                "the variant is written but not read; remove `skip_deserializing` or a one-sided `rename`"
            }
            Cause::Ambiguous => {
                "the JSON does not identify the value; make the variants of an `untagged` enum and the keys of `flatten` distinct, \
                 and use no integer map keys or 128-bit integers within `untagged`, `tag` or `flatten`"
            }
            Cause::Omitted if self.format == Format::Json => {
                "`skip_serializing_if` omits the field; give the field a `default` that equals the omitted value"
            }
            Cause::Omitted => {
                return write!(
                    f,
                    "`skip_serializing_if` omits the field, which postcard cannot represent; remove the attribute, {USE_JSON}"
                );
            }
            Cause::Elements => {
                "the number of written elements differs from the number that is read; remove `skip_serializing_if`, \
                 `skip_serializing` and `skip_deserializing` from tuple fields"
            }
            Cause::VariantIndex => {
                "an earlier variant has `skip` or `skip_deserializing`, so this variant's index decodes as another variant; move \
                 skipped variants to the end of the enum"
            }
            Cause::SomeNull => {
                "JSON writes `Some(None)`, `Some(())` and `Some(Null)` like `None`; use an enum for the cases"
            }
            Cause::Depth => {
                "the value is nested too deeply: JSON decodes at most 127 levels; use a flatter type"
            }
            Cause::NotFinite => {
                "JSON cannot represent NaN or infinity; store the float's bits, or use the default encoding"
            }
            Cause::UnknownLength => {
                return write!(
                    f,
                    "a map or sequence has no length, as with `flatten`, which postcard cannot represent; remove the attribute, \
                     {USE_JSON}"
                );
            }
            Cause::SelfDescribing(name) => {
                // The names of serde's internal buffer types would only confuse the user.
                let is_internal = name.contains("private::") || name.contains("::__");
                let subject = if is_internal {
                    "the type".to_owned()
                } else {
                    format!("`{name}`")
                };
                return write!(
                    f,
                    "{subject} needs a self-describing format, as `untagged`, `tag`, `content`, `flatten` and `serde_json::Value` \
                     do, and postcard is not self-describing; use a plain enum or struct, {USE_JSON}"
                );
            }
        };
        f.write_str(text)
    }
}

/// The error of the checking serializer. Boxed to keep small the `Result` that every serializer
/// call returns.
#[derive(Debug)]
pub struct CheckError(pub Box<CheckErrorKind>);

/// The content of a [`CheckError`].
#[derive(Debug)]
pub enum CheckErrorKind {
    /// The output accepts no more bytes.
    OutputFull,
    /// The value cannot be serialized or certainly does not decode, for this reason.
    Refused(String),
}

impl CheckError {
    #[cold]
    pub(crate) fn refused(reason: impl fmt::Display) -> Self {
        Self(Box::new(CheckErrorKind::Refused(reason.to_string())))
    }
}

impl From<postcard::Error> for CheckError {
    #[cold]
    fn from(error: postcard::Error) -> Self {
        match error {
            postcard::Error::SerializeBufferFull => Self(Box::new(CheckErrorKind::OutputFull)),
            error => Self::refused(error),
        }
    }
}

impl fmt::Display for CheckError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            CheckErrorKind::OutputFull => f.write_str("the output accepts no more bytes"),
            CheckErrorKind::Refused(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for CheckError {}

impl serde::ser::Error for CheckError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        let mut message = message.to_string();
        if is_skipped_variant(&message) {
            message.push_str(
                ", because it has `skip` or `skip_serializing`; remove the attribute, or use another variant",
            );
        }
        Self::refused(message)
    }
}

/// Returns the error message for a rejected value of the type `name`.
#[cold]
pub fn refusal(name: &str, reason: &dyn fmt::Display) -> String {
    format!("a value of `{name}` would not decode as it was encoded: {reason}")
}

/// Returns whether `message` is serde's error for an enum variant with the attribute `skip`. serde
/// passes nothing but this text to a serializer.
fn is_skipped_variant(message: &str) -> bool {
    message.starts_with("the enum variant ") && message.ends_with(" cannot be serialized")
}
