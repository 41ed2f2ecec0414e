//! Measures the record encoding of an entry, which disk and wire share. The checksum is computed
//! once, and verified by each reader.

use bytes::{Bytes, BytesMut};
use divan::Bencher;
use divan::counter::BytesCount;
use quorate::engine::{Entry, EntryKind, ProposalId};
use quorate::machine::LogTime;
use quorate::storage::record;

const PAYLOADS: [usize; 3] = [16, 256, 4096];

fn entry(payload: usize) -> Entry {
    Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime::ZERO,
        Bytes::from(vec![7; payload]),
    )
}

/// Measures the creation of an entry, including its checksum.
#[divan::bench(args = PAYLOADS)]
fn make(bencher: Bencher<'_, '_>, payload: usize) {
    let body = Bytes::from(vec![7; payload]);
    let make = || {
        Entry::new(
            EntryKind::Commands,
            1,
            ProposalId::default(),
            LogTime::ZERO,
            body.clone(),
        )
    };
    bencher.counter(BytesCount::new(payload)).bench(make);
}

#[divan::bench(args = PAYLOADS)]
fn encode(bencher: Bencher<'_, '_>, payload: usize) {
    let entry = entry(payload);
    let mut out = BytesMut::new();
    bencher.counter(BytesCount::new(payload)).bench_local(|| {
        out.clear();
        record::encode(&entry, &mut out);
    });
}

#[divan::bench(args = PAYLOADS)]
fn decode(bencher: Bencher<'_, '_>, payload: usize) {
    let mut bytes = BytesMut::new();
    record::encode(&entry(payload), &mut bytes);
    let bytes = bytes.freeze();
    bencher
        .counter(BytesCount::new(payload))
        .bench(|| record::decode(&mut bytes.clone()));
}
