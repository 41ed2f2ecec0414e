//! Counts the conditions and operations of an encoded transaction. An empty operation has 2 bytes
//! in a message, and hundreds of bytes once it is decoded.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_coordination::Refusal;
use tonic::Status;

use crate::config::ServerConfig;
use crate::grpc::status::from_store_refusal;
use crate::intake::budgets::Budgets;

/// Estimated memory of a condition or an operation, as a decoded message and in the store's form.
const OPERATION_BYTES: usize = 512;
/// Maximum nesting of transactions. Each level takes two of the decoder's 100 levels.
const DEPTH_MAX: usize = 50;
/// Field numbers of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// Field number of `RequestOp.request_txn`.
const REQUEST_TXN: u32 = 4;

/// Returns the memory that the encoded `TxnRequest` needs for its conditions and operations.
///
/// # Errors
/// If the message is malformed, if a list exceeds the limit of operations, or if the transaction
/// would not fit even into an idle budget. The service checks the exact limit of nested
/// transactions.
pub(super) fn decoded_bytes(
    transaction: &[u8],
    config: &ServerConfig,
    budgets: &Budgets,
) -> Result<usize, Status> {
    let mut counter = Counter {
        list_max: config.transaction_operations_max,
        total_max: budgets
            .requests
            .half_bytes()
            .saturating_sub(transaction.len())
            / OPERATION_BYTES,
        total: 0,
    };
    counter.count(transaction, 0)?;
    Ok(counter.total * OPERATION_BYTES)
}

/// The count of the conditions and operations at all levels of a transaction.
struct Counter {
    list_max: usize,
    total_max: usize,
    total: usize,
}

impl Counter {
    fn count(&mut self, mut transaction: &[u8], depth: usize) -> Result<(), Status> {
        let mut conditions = 0;
        let mut successes = 0;
        let mut failures = 0;
        while let Some((number, mut element)) = next_message(&mut transaction).map_err(malformed)? {
            let length = match number {
                COMPARE => &mut conditions,
                SUCCESS => &mut successes,
                FAILURE => &mut failures,
                _ => continue,
            };
            *length += 1;
            self.total += 1;
            if *length > self.list_max || self.total > self.total_max || depth > DEPTH_MAX {
                let max = self.list_max;
                return Err(from_store_refusal(&Refusal::TooLong { max }));
            }
            while number != COMPARE
                && let Some((kind, nested)) = next_message(&mut element).map_err(malformed)?
            {
                if kind == REQUEST_TXN {
                    self.count(nested, depth + 1)?;
                }
            }
        }
        Ok(())
    }
}

/// Consumes `fields` up to the next length-delimited field, and returns its number and its content.
fn next_message<'a>(fields: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>, DecodeError> {
    while !fields.is_empty() {
        let (number, wire_type) = decode_key(fields)?;
        let mut value = *fields;
        skip_field(wire_type, number, fields, DecodeContext::default())?;
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value)?;
            return Ok(Some((number, &value[..value.len() - fields.len()])));
        }
    }
    Ok(None)
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn malformed(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
