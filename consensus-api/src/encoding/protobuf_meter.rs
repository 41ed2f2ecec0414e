//! [`MeteredInput`]: charges a [`DecodeBudget`] for the messages that `prost` decodes.

use std::cell::Cell;

use bytes::{Buf, Bytes};
use prost::decode_length_delimiter;
use quorate_serde_check::DecodeBudget;

/// The assumed size in bytes of a nested message or a packed list. `prost` reveals no sizes.
const MESSAGE_BYTES: usize = 128;
/// The size in bytes of a `string` or `bytes` field, without its contents.
const STRING_BYTES: usize = size_of::<Bytes>();

/// The bits of a field's key that hold the wire type.
const WIRE_TYPE_MASK: u8 = 7;
const LENGTH_DELIMITED: u8 = 2;
const START_GROUP: u8 = 3;

/// An input that ends once the budget is exceeded.
///
/// Without the type, the bytes do not tell a message from a string. The reads of `prost` do: it
/// reads a key and the following length without a call of `remaining` between them, and it reads a
/// string in one piece.
pub(super) struct MeteredInput<'a> {
    bytes: Bytes,
    budget: &'a DecodeBudget,
    /// Whether the last call has read what may be the key of a message or a string.
    is_after_key: Cell<bool>,
    /// The length of the field whose key and length were the last reads.
    field_len: Option<usize>,
}

impl<'a> MeteredInput<'a> {
    pub(super) const fn new(bytes: Bytes, budget: &'a DecodeBudget) -> Self {
        Self {
            bytes,
            budget,
            is_after_key: Cell::new(false),
            field_len: None,
        }
    }

    /// Returns the cost in bytes of the read of the next `len` bytes.
    fn cost_of_read(&mut self, len: usize) -> usize {
        let mut cost = match self.field_len.take() {
            Some(field_len) if field_len != len => MESSAGE_BYTES - STRING_BYTES,
            _ => 0,
        };
        let wire_type = self.bytes.first().map(|byte| byte & WIRE_TYPE_MASK);
        let may_be_key = matches!(wire_type, Some(LENGTH_DELIMITED | START_GROUP));
        if self.is_after_key.replace(may_be_key) {
            self.field_len = decode_length_delimiter(&self.bytes[..]).ok();
            cost += STRING_BYTES;
        }
        cost
    }
}

impl Buf for MeteredInput<'_> {
    fn remaining(&self) -> usize {
        self.is_after_key.set(false);
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, len: usize) {
        let is_length = self.is_after_key.get();
        let cost = self.cost_of_read(len);
        self.bytes.advance(len);
        // Within another read, `prost` may rely on an earlier result of `remaining`.
        if self.budget.charge(cost).is_err() && is_length {
            self.bytes.clear();
        }
    }

    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        let shared = self.bytes.slice(..len);
        self.advance(len);
        shared
    }
}
