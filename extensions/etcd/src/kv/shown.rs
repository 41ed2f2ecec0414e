//! [`Shown`]: a key of the store, encoded as the message `KeyValue`.

use coordination::KeyValue;
use prost::encoding::{WireType, encoded_len_varint, key_len};

/// The fields of a key, by their numbers. The generated message would own key and value: to share them takes as long as to encode them, and
/// memory the first time.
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

    /// What is empty or 0 is left out.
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

    /// Its bytes as this field of another message.
    #[inline]
    pub(crate) fn bytes(&self, field: u32) -> usize {
        field_bytes(field, self.own_bytes())
    }

    /// Appends it as this field of another message.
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

/// The bytes of a field whose content has so many.
pub(crate) fn field_bytes(field: u32, bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(bytes as u64) + bytes
}

/// Appends what comes before such a content.
#[inline]
pub(crate) fn begin_field(field: u32, bytes: usize, out: &mut Vec<u8>) {
    push_key(field, WireType::LengthDelimited, out);
    push_number(bytes as u64, out);
}

fn push_key(field: u32, kind: WireType, out: &mut Vec<u8>) {
    push_number(u64::from(field << 3 | kind as u32), out);
}

/// Seven bits in each byte. With prost's own, which writes to any buffer, numbers take as long as the values do.
fn push_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
