//! Converts an encoded protobuf message to JSON field by field, so that a large message is never in
//! memory as a whole.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use crate::gateway::schema;

/// A field of an encoded message.
pub(super) struct Field<'a> {
    number: u32,
    /// The value of a numeric field, or the length of `bytes`.
    varint: u64,
    bytes: &'a [u8],
}

impl<'a> Field<'a> {
    /// Removes the first field from `encoded`. Returns `None` and leaves `encoded` unchanged if
    /// that field is incomplete.
    pub(super) fn take(encoded: &mut &'a [u8]) -> Option<Self> {
        let mut rest = *encoded;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let varint = decode_varint(&mut rest).ok()?;
        let length = if wire_type == WireType::LengthDelimited {
            usize::try_from(varint).ok()?
        } else {
            0
        };
        let (bytes, rest) = rest.split_at_checked(length)?;
        *encoded = rest;
        Some(Self {
            number,
            varint,
            bytes,
        })
    }
}

/// Writes a message as a JSON object. The elements of a repeated field must be consecutive, as they
/// are in all responses.
pub(super) struct ObjectWriter {
    message: MessageDescriptor,
    /// The field that was written last. If it is repeated, its array is still open.
    last: Option<FieldDescriptor>,
}

impl ObjectWriter {
    pub(super) fn begin(message: MessageDescriptor, out: &mut String) -> Self {
        out.push('{');
        Self {
            message,
            last: None,
        }
    }

    /// Appends `value`, unless it is the default of its field.
    pub(super) fn write(&mut self, value: &Field<'_>, out: &mut String) -> Result<(), Status> {
        let field = self.message.get_field(value.number).ok_or_else(malformed)?;
        if value.varint == 0 && !field.is_list() && !field.supports_presence() {
            return Ok(());
        }
        if field.is_list() && self.last.as_ref() == Some(&field) {
            out.push(',');
        } else {
            self.end_array(out);
            let separator = if self.last.is_some() { "," } else { "" };
            out.extend([
                separator,
                "\"",
                schema::name(&field),
                if field.is_list() { "\":[" } else { "\":" },
            ]);
        }
        write_value(field.kind(), value, out)?;
        self.last = Some(field);
        Ok(())
    }

    pub(super) fn end(&self, out: &mut String) {
        self.end_array(out);
        out.push('}');
    }

    fn end_array(&self, out: &mut String) {
        if self.last.as_ref().is_some_and(FieldDescriptor::is_list) {
            out.push(']');
        }
    }
}

/// Appends a complete encoded message as a JSON object.
pub(super) fn write_message(
    message: MessageDescriptor,
    mut encoded: &[u8],
    out: &mut String,
) -> Result<(), Status> {
    let mut object = ObjectWriter::begin(message, out);
    while !encoded.is_empty() {
        object.write(&Field::take(&mut encoded).ok_or_else(malformed)?, out)?;
    }
    object.end(out);
    Ok(())
}

fn write_value(kind: Kind, value: &Field<'_>, out: &mut String) -> Result<(), Status> {
    let Field { varint, bytes, .. } = *value;
    let written = match kind {
        Kind::Message(message) => return write_message(message, bytes, out),
        Kind::Bytes => {
            out.push('"');
            STANDARD.encode_string(bytes, out);
            out.write_char('"')
        }
        Kind::String => write!(
            out,
            "{}",
            serde_json::Value::from(String::from_utf8_lossy(bytes))
        ),
        Kind::Bool => write!(out, "{}", varint != 0),
        // 64-bit integers are strings, because many JSON parsers round large numbers.
        Kind::Int64 => write!(out, "\"{}\"", varint.cast_signed()),
        Kind::Uint64 => write!(out, "\"{varint}\""),
        Kind::Uint32 => write!(out, "{varint}"),
        Kind::Enum(values) => {
            let number = varint.cast_signed() as i32;
            match values.get_value(number) {
                Some(value) => write!(out, "\"{}\"", value.name()),
                None => write!(out, "{number}"),
            }
        }
        _ => return Err(malformed()),
    };
    written.map_err(|_| malformed())
}

/// Returns the status for a response that does not match its descriptor, which is a bug in this
/// server.
pub(super) fn malformed() -> Status {
    Status::internal("the response cannot be converted to JSON; use gRPC, and report this as a bug")
}
