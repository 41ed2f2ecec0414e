//! [`KeyValueEncoder`]: encodes a pair of the store as the protobuf message `KeyValue`.

use prost::encoding::{WireType, encoded_len_varint, key_len};
use quorate_coordination::KeyValue;

// The field numbers of the message `KeyValue`.
const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const MOD_REVISION: u32 = 3;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

/// The borrowed fields of a `KeyValue` message, with their field numbers. The generated message
/// would own the key and the value. Cloning those `Bytes` takes as long as encoding them, and
/// allocates the first time.
pub(crate) struct KeyValueEncoder<'a> {
    byte_fields: [(u32, &'a [u8]); 2],
    integer_fields: [(u32, u64); 4],
}

impl<'a> KeyValueEncoder<'a> {
    #[inline]
    pub(crate) fn new(pair: &'a KeyValue, has_value: bool) -> Self {
        let value = if has_value { &pair.value[..] } else { &[] };
        let lease = pair.lease.map_or(0, |lease| lease.0.cast_unsigned());
        Self {
            byte_fields: [(KEY, &pair.key), (VALUE, value)],
            integer_fields: [
                (CREATE_REVISION, pair.create_revision.0),
                (MOD_REVISION, pair.mod_revision.0),
                (VERSION, pair.version),
                (LEASE, lease),
            ],
        }
    }

    /// Returns the non-empty byte fields. Protobuf omits fields that are empty or 0.
    fn byte_fields(&self) -> impl Iterator<Item = &(u32, &'a [u8])> {
        self.byte_fields.iter().filter(|(_, text)| !text.is_empty())
    }

    fn integer_fields(&self) -> impl Iterator<Item = &(u32, u64)> {
        self.integer_fields
            .iter()
            .filter(|(_, number)| *number != 0)
    }

    #[inline]
    fn content_bytes(&self) -> usize {
        let byte_fields: usize = self
            .byte_fields()
            .map(|(field, text)| field_bytes(*field, text.len()))
            .sum();
        let integer_fields = self
            .integer_fields()
            .map(|(field, number)| key_len(*field) + encoded_len_varint(*number));
        byte_fields + integer_fields.sum::<usize>()
    }

    /// Returns the encoded length of the message as field number `field` of an enclosing message.
    #[inline]
    pub(crate) fn bytes(&self, field: u32) -> usize {
        field_bytes(field, self.content_bytes())
    }

    /// Appends the message as field number `field` of an enclosing message.
    #[inline]
    pub(crate) fn encode(&self, field: u32, out: &mut Vec<u8>) {
        begin_field(field, self.content_bytes(), out);
        for (field, text) in self.byte_fields() {
            begin_field(*field, text.len(), out);
            out.extend_from_slice(text);
        }
        for (field, number) in self.integer_fields() {
            push_tag(*field, WireType::Varint, out);
            push_varint(*number, out);
        }
    }
}

/// Returns the encoded length of a length-delimited field with `bytes` bytes of content.
pub(crate) fn field_bytes(field: u32, bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(bytes as u64) + bytes
}

/// Appends the tag and the length of a length-delimited field.
#[inline]
pub(crate) fn begin_field(field: u32, bytes: usize, out: &mut Vec<u8>) {
    push_tag(field, WireType::LengthDelimited, out);
    push_varint(bytes as u64, out);
}

fn push_tag(field: u32, kind: WireType, out: &mut Vec<u8>) {
    push_varint(u64::from(field << 3 | kind as u32), out);
}

/// Appends a varint. With prost's encoder, which is generic over the buffer, the integers take as
/// long as the values.
fn push_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
