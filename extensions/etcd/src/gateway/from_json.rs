//! Converts a JSON object to a protobuf message, without building a tree of values.
//!
//! The input is as lenient as etcd's: unknown fields and `null` are ignored, an integer may be a
//! number or a string, and base64 may be URL-safe or unpadded. But an unknown enum name is refused,
//! because the enum's first value would silently change the meaning of the request.

use std::fmt;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use tonic::Status;

use crate::gateway::schema;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
/// 2^53. A float of this magnitude may be a rounded integer.
const INEXACT_FLOAT_MIN: f64 = 9_007_199_254_740_992.0;

/// Encodes the JSON object at the start of `json` as a `message`. Ignores any text after the
/// object.
pub(super) fn encode(message: &MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, Status> {
    let encoded =
        serde_json::Deserializer::from_slice(json).deserialize_map(MessageVisitor(message));
    encoded.map_err(|error| Status::invalid_argument(format!("invalid JSON request: {error}")))
}

/// Encodes a JSON object as a message.
struct MessageVisitor<'a>(&'a MessageDescriptor);

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<u8>, A::Error> {
        let mut out = Vec::new();
        let mut given = Vec::<FieldDescriptor>::new();
        while let Some(key) = map.next_key::<String>()? {
            let Some(field) = self.0.fields().find(|field| schema::is_named(field, &key)) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let visitor = FieldVisitor {
                field: &field,
                is_list: field.is_list(),
                out: &mut out,
            };
            let is_null = !map.next_value_seed(visitor)?;
            if is_null {
                continue;
            }
            // A field may occur only once, and so may the fields of a `oneof` together.
            let oneof = field.containing_oneof();
            let excludes = |other: &&FieldDescriptor| {
                **other == field || oneof.is_some() && other.containing_oneof() == oneof
            };
            if let Some(other) = given.iter().find(excludes) {
                return Err(Error::custom(format!(
                    "give only one of {:?} and {key:?}",
                    schema::name(other)
                )));
            }
            given.push(field);
        }
        Ok(out)
    }
}

/// Appends a JSON value to `out` as `field`. Yields false if the value is `null`.
struct FieldVisitor<'a> {
    field: &'a FieldDescriptor,
    /// Whether the value must be an array. False for the elements of that array.
    is_list: bool,
    out: &'a mut Vec<u8>,
}

impl FieldVisitor<'_> {
    /// Returns the type of the value, or `None` if it must be an array.
    fn kind(&self) -> Option<Kind> {
        (!self.is_list).then(|| self.field.kind())
    }

    fn put_varint(self, value: u64) -> bool {
        encode_key(self.field.number(), WireType::Varint, self.out);
        encode_varint(value, self.out);
        true
    }

    fn put_bytes(self, value: &[u8]) -> bool {
        encode_key(self.field.number(), WireType::LengthDelimited, self.out);
        encode_varint(value.len() as u64, self.out);
        self.out.extend_from_slice(value);
        true
    }

    /// Appends `value`. Fails if it is `None`, or does not fit the field.
    fn put_integer<E: Error>(self, value: Option<i128>, given: Unexpected<'_>) -> Result<bool, E> {
        let varint = value.and_then(|value| match self.kind()? {
            Kind::Int64 => i64::try_from(value).ok().map(i64::cast_unsigned),
            Kind::Uint64 => u64::try_from(value).ok(),
            Kind::Uint32 => u32::try_from(value).ok().map(u64::from),
            Kind::Enum(_) => i32::try_from(value)
                .ok()
                .map(|value| i64::from(value).cast_unsigned()),
            _ => None,
        });
        match varint {
            Some(varint) => Ok(self.put_varint(varint)),
            None => Err(E::invalid_value(given, &self)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for FieldVisitor<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FieldVisitor<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.kind() {
            None => "an array",
            Some(Kind::Message(_)) => "an object",
            Some(Kind::Enum(values)) => {
                for value in values.values() {
                    write!(f, "{}, ", value.name())?;
                }
                "or a number"
            }
            Some(Kind::Bool) => "true or false",
            Some(Kind::String) => "a string",
            Some(Kind::Bytes) => "a string in base64",
            Some(Kind::Int64) => "a 64-bit integer",
            Some(_) => "an unsigned integer",
        };
        write!(f, "{expected} for the field {:?}", schema::name(self.field))
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        if self.field.is_list() && !self.is_list {
            return Err(E::invalid_type(Unexpected::Unit, &self));
        }
        Ok(false)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        match self.kind() {
            Some(Kind::Bool) => Ok(self.put_varint(value.into())),
            _ => Err(E::invalid_type(Unexpected::Bool(value), &self)),
        }
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        self.put_integer(Some(value.into()), Unexpected::Signed(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        self.put_integer(Some(value.into()), Unexpected::Unsigned(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        self.put_integer(exact_integer(value), Unexpected::Float(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        // The text may be large, so errors do not quote it.
        let given = Unexpected::Other("this string");
        match self.kind() {
            Some(Kind::String) => Ok(self.put_bytes(text.as_bytes())),
            Some(Kind::Bytes) => match decode_base64(text) {
                Some(bytes) => Ok(self.put_bytes(&bytes)),
                None => Err(E::invalid_value(given, &self)),
            },
            Some(Kind::Enum(values)) => match values.get_value_by_name(text) {
                Some(value) => self.put_integer(Some(value.number().into()), given),
                None => Err(E::invalid_value(given, &self)),
            },
            _ => self.put_integer(
                text.parse()
                    .ok()
                    .or_else(|| exact_integer(text.parse().ok()?)),
                given,
            ),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        if !self.is_list {
            return Err(Error::invalid_type(Unexpected::Seq, &self));
        }
        let Self { field, out, .. } = self;
        while elements
            .next_element_seed(FieldVisitor {
                field,
                is_list: false,
                out,
            })?
            .is_some()
        {}
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        match self.kind() {
            Some(Kind::Message(message)) => {
                Ok(self.put_bytes(&MessageVisitor(&message).visit_map(map)?))
            }
            _ => Err(Error::invalid_type(Unexpected::Map, &self)),
        }
    }
}

/// Converts a number such as `1e3` or `5.0` to an integer, unless it has a fraction or may have
/// been rounded.
fn exact_integer(value: f64) -> Option<i128> {
    (value.fract() == 0.0 && value.abs() < INEXACT_FLOAT_MIN).then_some(value as i128)
}

/// Decodes standard or URL-safe base64. Ignores line breaks, which the program `base64` inserts.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let to_standard = |byte| match byte {
        b'\r' | b'\n' => None,
        b'-' => Some(b'+'),
        b'_' => Some(b'/'),
        other => Some(other),
    };
    BASE64
        .decode(text)
        .or_else(|_| BASE64.decode(text.bytes().filter_map(to_standard).collect::<Vec<_>>()))
        .ok()
}
