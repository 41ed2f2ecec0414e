//! [`KeyValueEncoder`]: encodes a pair of the store as the protobuf message `KeyValue`.

use coordination::KeyValue;
use prost::encoding::{WireType, encoded_len_varint, key_len};

/// The borrowed fields of a `KeyValue` message, with their field numbers. The generated message would own the key and the value. Cloning
/// those `Bytes` takes as long as encoding them, and allocates the first time.
pub(crate) struct Shown<'a> {
    texts: [(u32, &'a [u8]); 2],
    numbers: [(u32, u64); 4],
}

impl<'a> Shown<'a> {
    #[inline]
    pub(crate) fn of(pair: &'a KeyValue, has_value: bool) -> Self {
        let value = if has_value { &pair.value[..] } else { &[] };
        let lease = pair.lease.map_or(0, |lease| lease.0.cast_unsigned());
        Self {
            texts: [(1, &pair.key), (5, value)],
            numbers: [(2, pair.create_revision.0), (3, pair.mod_revision.0), (4, pair.version), (6, lease)],
        }
    }

    /// Returns the non-empty byte fields. Protobuf omits fields that are empty or 0.
    fn texts(&self) -> impl Iterator<Item = &(u32, &'a [u8])> {
        self.texts.iter().filter(|(_, text)| !text.is_empty())
    }

    fn numbers(&self) -> impl Iterator<Item = &(u32, u64)> {
        self.numbers.iter().filter(|(_, number)| *number != 0)
    }

    #[inline]
    fn own_bytes(&self) -> usize {
        let texts: usize = self.texts().map(|(field, text)| field_bytes(*field, text.len())).sum();
        let numbers = self.numbers().map(|(field, number)| key_len(*field) + encoded_len_varint(*number));
        texts + numbers.sum::<usize>()
    }

    /// Returns the encoded length of the message as field number `field` of an enclosing message.
    #[inline]
    pub(crate) fn bytes(&self, field: u32) -> usize {
        field_bytes(field, self.own_bytes())
    }

    /// Appends the message as field number `field` of an enclosing message.
    #[inline]
    pub(crate) fn encode(&self, field: u32, out: &mut Vec<u8>) {
        begin_field(field, self.own_bytes(), out);
        for (field, text) in self.texts() {
            begin_field(*field, text.len(), out);
            out.extend_from_slice(text);
        }
        for (field, number) in self.numbers() {
            push_key(*field, WireType::Varint, out);
            push_number(*number, out);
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
    push_key(field, WireType::LengthDelimited, out);
    push_number(bytes as u64, out);
}

fn push_key(field: u32, kind: WireType, out: &mut Vec<u8>) {
    push_number(u64::from(field << 3 | kind as u32), out);
}

/// Appends a varint. With prost's encoder, which is generic over the buffer, the integers take as long as the values.
fn push_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
