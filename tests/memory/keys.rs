//! Memory use of idempotency keys.

use quorate::NodeConfig;
use quorate::machine::LogTime;
use quorate::runtime::IdempotencyKey;
use quorate_node::internal::{KeyHeader, Keys};

use crate::{MIB, SERIAL, allocated_bytes, assert_within};

#[tokio::test]
async fn full_table_of_keys_takes_under_43_bytes_for_each_key() {
    let _serial = SERIAL.lock().await;
    let default = NodeConfig::default().idempotency_keys_max;
    assert_eq!(default as usize, IdempotencyKey::COUNT_MAX);
    // The containers double their capacities, so an eighth has the same size for each key.
    let count = default / 8;
    let before = allocated_bytes();
    let allocated = || allocated_bytes().saturating_sub(before);
    let mut keys = Keys::default();
    // The first hour fills the table, and then keys expire as fast as they arrive.
    for number in 0..count + count / 4 {
        let now = LogTime(u64::from(number) * 12);
        let mut hashes = [0; KeyHeader::BYTES];
        hashes[..4].copy_from_slice(&number.to_le_bytes());
        keys.expire(now);
        keys.insert(KeyHeader::from_bytes(hashes), now, Some(&[]));
    }
    assert_within("a full table", allocated(), 43 * count as usize);
    keys.expire(LogTime(u64::MAX));
    assert_within("an expired table", allocated(), MIB);
}
