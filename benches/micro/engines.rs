//! Three engines in one thread, their logs in memory: commands committed, so many at a time.

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;
use quorate::engine::Engine;

use crate::trio::Trio;

/// Bytes of a command.
const PAYLOAD: usize = 256;
/// So many rounds count as one sample.
const ROUNDS: u32 = 8;
const SAMPLES: u32 = 50;
const IN_FLIGHT: [usize; 3] = [1, 64, 1024];

/// One entry holds all commands of a round, as `node` does it.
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

fn commit<E: Engine>(bencher: Bencher<'_, '_>, in_flight: usize) {
    let command = Bytes::from(vec![7; PAYLOAD]);
    let mut trio = Trio::<E, true>::start(&command).expect("one of three comes to lead");
    let (mut proposed, before) = (0, trio.committed());
    bencher.counter(ItemsCount::new(in_flight)).bench_local(|| {
        proposed += in_flight as u64;
        trio.compact();
        trio.round(in_flight)
    });
    assert_eq!(trio.committed() - before, proposed, "all that was proposed is committed");
}
