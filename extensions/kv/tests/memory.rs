//! The memory use of the store: after a restore from a snapshot, and while a snapshot is held.

use std::alloc::System;
use std::io;
use std::sync::Mutex;

use bytes::Bytes;
use quorate::machine::{Index, LogTime, Snapshot};
use quorate::{ApplyContext, StateMachine};
use quorate_kv::internal::{Step, Store};
use quorate_lock::lock;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Serializes the tests, because the allocator's statistics cover the whole process.
static SERIAL: Mutex<()> = Mutex::new(());

const KEYS: u64 = 100_000;
const KEY_BYTES: usize = 12;
/// Not a power of two, so that a buffer that grew by doubling would show as waste.
const VALUE_BYTES: usize = 300;
/// Size of a pair without its bytes: pointers, lengths, reference counts, version and expiry time.
const PAIR_BYTES: usize = 104;

/// Returns the number of bytes that the process has allocated and not freed.
fn allocated_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

/// Returns a store with [`KEYS`] keys, which were inserted in a scattered order, as clients would
/// insert them.
fn filled() -> Store {
    let mut store = Store::default();
    (0..KEYS).for_each(|number| put(&mut store, number * 7_919));
    store
}

fn put(store: &mut Store, number: u64) {
    let key = format!("key:{:08}", number % KEYS);
    assert_eq!(key.len(), KEY_BYTES);
    let value = Bytes::from(vec![number as u8; VALUE_BYTES]);
    let at = ApplyContext {
        index: Index(1),
        offset: 0,
        time: LogTime(1),
    };
    store.apply(at, Step::SetMany(vec![(key.into(), value)]).into());
}

#[test]
fn restored_store_has_little_overhead_per_key() {
    let _serial = lock(&SERIAL);
    let mut bytes = Vec::new();
    filled().snapshot().write_to(&mut bytes).unwrap();
    let before = allocated_bytes();
    let mut store = Store::default();
    store.restore(&mut &bytes[..]).unwrap();
    assert_eq!(store.counts().0 as u64, KEYS);
    let per_key = (allocated_bytes() - before) / KEYS as usize;
    let tree = per_key - (PAIR_BYTES + KEY_BYTES + VALUE_BYTES);
    // A slot of the tree has 16 bytes. Half-empty leaves would cost 32 bytes per key.
    assert!(tree <= 24, "a key takes {tree} bytes beside its pair");
}

#[test]
fn snapshot_under_writes_copies_little_beyond_overwritten_pairs() {
    const OVERWRITTEN: u64 = 2_000;
    let _serial = lock(&SERIAL);
    let mut store = filled();
    let before = allocated_bytes();
    let snapshot = store.snapshot();
    assert!(
        allocated_bytes() - before < 1024,
        "a snapshot is taken by sharing"
    );
    (0..OVERWRITTEN).for_each(|number| put(&mut store, number * 49));
    let overhead = (allocated_bytes() - before) / OVERWRITTEN as usize
        - (PAIR_BYTES + KEY_BYTES + VALUE_BYTES);
    assert!(
        overhead <= 640,
        "each value that is overwritten costs {overhead} bytes beside itself"
    );
    let while_writing = allocated_bytes();
    snapshot.write_to(&mut io::sink()).unwrap();
    assert!(
        allocated_bytes() < while_writing,
        "the snapshot frees its copies"
    );
    assert!(
        allocated_bytes() - before < 64 * OVERWRITTEN as usize,
        "no other memory is retained"
    );
}
