//! Measures the commit throughput of three engines in one thread with in-memory logs, by the number
//! of commands in flight.

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;
use quorate::engine::Engine;

use crate::trio::Trio;

/// Size of a command, in bytes.
const PAYLOAD: usize = 256;
/// Number of rounds in one sample.
const ROUNDS: u32 = 8;
const SAMPLES: u32 = 50;
const IN_FLIGHT: [usize; 3] = [1, 64, 1024];

/// Measures Raft. As in `node`, one entry holds all commands of a round.
#[cfg(feature = "raft")]
#[divan::bench(args = IN_FLIGHT, sample_count = SAMPLES, sample_size = ROUNDS)]
fn raft(bencher: Bencher<'_, '_>, in_flight: usize) {
    commit::<quorate::Raft>(bencher, in_flight);
}

#[cfg(feature = "multi-paxos")]
#[divan::bench(args = IN_FLIGHT, sample_count = SAMPLES, sample_size = ROUNDS)]
fn multi_paxos(bencher: Bencher<'_, '_>, in_flight: usize) {
    commit::<quorate::MultiPaxos>(bencher, in_flight);
}

/// Measures rounds that each commit `in_flight` commands.
fn commit<E: Engine>(bencher: Bencher<'_, '_>, in_flight: usize) {
    let command = Bytes::from(vec![7; PAYLOAD]);
    let mut trio = Trio::<E>::start(&command).expect("a leader is elected");
    let mut proposed = 0;
    let before = trio.committed();
    bencher.counter(ItemsCount::new(in_flight)).bench_local(|| {
        proposed += in_flight as u64;
        trio.compact();
        trio.round(in_flight)
    });
    assert_eq!(
        trio.committed() - before,
        proposed,
        "every proposed command is committed"
    );
}
