//! Tests of [`OutgoingTransfers`], on a modelled link in virtual time.

use bytes::Bytes;
use quorate_consensus_api::{Generation, Membership, SnapshotMark};

use super::*;
use crate::transfer::adaptive_window::AdaptiveWindow;

const PEER: NodeId = NodeId(2);
const MIB: u64 = 1 << 20;
const TOTAL: u64 = 8;
const RETRY_AFTER: Duration = Duration::from_secs(2);

fn chunk(offset: u64) -> Chunk {
    let generation = Generation::ZERO;
    let membership = Membership::default();
    let mark = SnapshotMark {
        index: Index(9),
        generation,
        membership,
    };
    Chunk {
        mark,
        total: TOTAL,
        offset,
        bytes: Bytes::from_static(b"x"),
    }
}

/// Returns a transfer whose first chunk has been sent.
fn started_transfer() -> OutgoingTransfers {
    let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
    let first = transfers.begin(PEER).expect("no transfer is in flight");
    assert!(transfers.record_sent(Time::ZERO, PEER, &chunk(first.offset)));
    transfers
}

/// A link to a receiver that appends only the next chunk, as all releases do.
#[derive(Clone, Copy)]
struct Link {
    bytes_per_second: u64,
    round_trip: Duration,
    /// Number of chunks that the transport holds before it refuses a chunk.
    queue_chunks_max: usize,
    /// Returns the additional delay of each copy that arrives of the chunk with this number.
    copies: fn(u64) -> &'static [Duration],
    /// The number of the chunk before whose arrival the receiver loses its data.
    wiped_at: Option<u64>,
}

/// The counts of a complete transfer.
#[derive(Default, Debug)]
struct Counts {
    chunks: u64,
    bytes: u64,
    in_flight_max: usize,
    timeouts: u32,
    duration: Duration,
}

/// A message on a [`Link`].
enum Packet {
    Chunk { number: u64, offset: u64, end: u64 },
    Ack(u64),
}

impl Link {
    const DISTANT: Self = Self {
        bytes_per_second: 200 * MIB,
        round_trip: Duration::from_millis(60),
        queue_chunks_max: 64,
        copies: |_| &[Duration::ZERO],
        wiped_at: None,
    };

    /// Sends a snapshot of `total` bytes.
    fn send(self, total: u64) -> Counts {
        let data = Bytes::from(vec![0; SNAPSHOT_CHUNK_BYTES_MAX]);
        let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
        let mut counts = Counts::default();
        let mut now = Time::ZERO;
        let mut departures: Vec<Time> = Vec::new();
        let mut packets: Vec<(Time, Packet)> = Vec::new();
        let mut written = 0;
        let mut next = transfers.begin(PEER);
        loop {
            while let Some(read) = next.take() {
                let offset = read.offset;
                let end = total.min(offset + read.bytes_max as u64);
                let chunk = Chunk {
                    total,
                    bytes: data.slice(..(end - offset) as usize),
                    ..chunk(offset)
                };
                assert!(transfers.record_sent(now, PEER, &chunk));
                next = transfers.read_ahead(PEER);
                departures.retain(|at| *at > now);
                if departures.len() >= self.queue_chunks_max {
                    transfers.record_refused(PEER);
                    next = None;
                    break;
                }
                let takes = (end - offset) * 1_000_000_000 / self.bytes_per_second;
                let left_at = *departures.last().unwrap_or(&now) + Duration::from_nanos(takes);
                departures.push(left_at);
                let number = counts.chunks;
                for delay in (self.copies)(number) {
                    let chunk = Packet::Chunk {
                        number,
                        offset,
                        end,
                    };
                    packets.push((left_at + self.round_trip / 2 + *delay, chunk));
                }
                counts.chunks += 1;
                counts.bytes += end - offset;
                counts.in_flight_max = counts.in_flight_max.max(packets.len());
            }
            packets.sort_by_key(|(at, _)| *at);
            let arrives_at = packets.first().map_or(Time::MAX, |(at, _)| *at);
            now = arrives_at.min(transfers.next_deadline());
            if now < arrives_at || packets.is_empty() {
                let Some(Overdue::Resend(again)) = transfers.take_overdue(now) else {
                    panic!("the transfer failed: {counts:?}");
                };
                counts.timeouts += 1;
                next = Some(again);
                continue;
            }
            match packets.remove(0).1 {
                Packet::Chunk {
                    number,
                    offset,
                    end,
                } => {
                    if self.wiped_at == Some(number) {
                        written = 0;
                    }
                    if offset == written {
                        written = end;
                    }
                    packets.push((now + self.round_trip / 2, Packet::Ack(written)));
                }
                Packet::Ack(offset) if transfers.is_complete(PEER, Index(9), offset) => {
                    counts.duration = now.since(Time::ZERO);
                    return counts;
                }
                Packet::Ack(offset) => next = transfers.handle_ack(now, PEER, Index(9), offset),
            }
        }
    }
}

#[test]
fn distant_link_takes_little_longer_than_near_link() {
    let distant = Link::DISTANT.send(500 * MIB);
    let near = Link {
        round_trip: Duration::ZERO,
        ..Link::DISTANT
    };
    let near = near.send(500 * MIB);
    assert!(
        distant.duration < near.duration * 5 / 4,
        "{distant:?}, {near:?}"
    );
    assert_eq!([distant.bytes, near.bytes], [500 * MIB; 2]);
    assert_eq!([distant.chunks, near.chunks], [501; 2]);
    assert_eq!(near.in_flight_max, 2);
}

#[test]
fn unlimited_link_has_bounded_window() {
    let link = Link {
        bytes_per_second: u64::MAX,
        ..Link::DISTANT
    };
    assert_eq!(
        link.send(500 * MIB).in_flight_max,
        AdaptiveWindow::CHUNKS_MAX
    );
}

/// The lowest rate limit is 64 KiB per second. A chunk then takes twice the initial timeout.
#[test]
fn slow_link_has_short_queue_and_resends_few_chunks() {
    for (kibibytes, resent_max) in [(16, 6), (64, 2), (150, 0), (1_100, 0), (10_000, 0)] {
        let link = Link {
            bytes_per_second: kibibytes << 10,
            ..Link::DISTANT
        };
        let counts = link.send(50 * MIB);
        let resent = (counts.bytes - 50 * MIB).div_ceil(SMALL_CHUNK_BYTES as u64);
        assert!(resent <= resent_max, "{kibibytes}: {counts:?}");
        assert!(counts.in_flight_max <= 8, "{kibibytes}: {counts:?}");
    }
}

#[test]
fn lost_late_or_duplicated_chunk_costs_a_window_and_no_timeout() {
    const ONCE: &[Duration] = &[Duration::ZERO];
    const LATE: &[Duration] = &[Duration::from_millis(20)];
    const TWICE: &[Duration] = &[Duration::ZERO; 2];
    let faults: [fn(u64) -> &'static [Duration]; 3] = [
        |number| if number == 100 { &[] } else { ONCE },
        |number| if number == 100 { LATE } else { ONCE },
        |number| if number == 100 { TWICE } else { ONCE },
    ];
    for copies in faults {
        let counts = Link {
            copies,
            ..Link::DISTANT
        }
        .send(500 * MIB);
        assert!(
            counts.bytes <= 533 * MIB && counts.timeouts == 0,
            "{counts:?}"
        );
        assert!(counts.duration < Duration::from_secs(6), "{counts:?}");
    }
}

#[test]
fn receiver_that_loses_its_data_gets_window_again_after_timeout() {
    let link = Link {
        wiped_at: Some(100),
        ..Link::DISTANT
    };
    let counts = link.send(500 * MIB);
    assert_eq!(counts.timeouts, 1);
    assert!(counts.duration < Duration::from_secs(7), "{counts:?}");
}

#[test]
fn transport_with_short_queue_loses_no_chunk() {
    let link = Link {
        queue_chunks_max: 1,
        ..Link::DISTANT
    };
    let counts = link.send(50 * MIB);
    assert_eq!((counts.bytes, counts.timeouts), (50 * MIB, 0));
}

#[test]
fn chunk_that_was_read_before_a_timeout_is_dropped() {
    let mut transfers = started_transfer();
    assert!(transfers.handle_ack(Time(1), PEER, Index(9), 1).is_some());
    assert!(transfers.record_sent(Time(1), PEER, &chunk(1)));
    assert_eq!(transfers.read_ahead(PEER).map(|read| read.offset), Some(2));
    let now = transfers.next_deadline();
    assert!(transfers.take_overdue(now).is_some());
    assert!(!transfers.record_sent(now, PEER, &chunk(2)));
    assert!(transfers.record_sent(now, PEER, &chunk(1)));
    assert_eq!(transfers.read_ahead(PEER), None);
}

#[test]
fn unacknowledged_chunk_is_resent_until_attempts_run_out() {
    let mut transfers = started_transfer();
    for _ in 0..ATTEMPTS_MAX {
        let now = transfers.next_deadline();
        let Some(Overdue::Resend(again)) = transfers.take_overdue(now) else {
            panic!("the chunk is not resent");
        };
        assert!(transfers.record_sent(now, PEER, &chunk(again.offset)));
    }
    let now = transfers.next_deadline();
    assert_eq!(transfers.take_overdue(now), Some(Overdue::Failed(PEER)));
    assert!(now < Time::ZERO + RETRY_AFTER * TIMEOUT_FACTOR_MAX * ATTEMPTS_MAX);
}

#[test]
fn unreachable_peer_fails_transfer_early() {
    let mut transfers = started_transfer();
    transfers.set_reachable(Time(1), PEER, false);
    transfers.set_reachable(Time(2), PEER, true);
    transfers.set_reachable(Time(3), PEER, false);
    transfers.set_reachable(Time(4), PEER, false);
    let ended = loop {
        let now = transfers.next_deadline();
        match transfers.take_overdue(now).expect("the chunk is overdue") {
            Overdue::Resend(again) => {
                assert!(transfers.record_sent(now, PEER, &chunk(again.offset)));
            }
            Overdue::Failed(gone) => break (gone, now),
        }
    };
    assert_eq!(ended, (PEER, Time(3) + RETRY_AFTER * ABSENCE_FACTOR_MAX));
}

/// Some transports do not report that a peer is reachable again.
#[test]
fn acknowledgement_from_unreachable_peer_keeps_transfer() {
    let mut transfers = started_transfer();
    transfers.set_reachable(Time(1), PEER, false);
    transfers
        .handle_ack(Time(2), PEER, chunk(0).mark.index, 5)
        .expect("the next chunk");
    assert_eq!(
        transfers.next_deadline(),
        Time::MAX,
        "the next chunk is being read"
    );
}

/// A follower with a delegated transfer is elected. Its own engine now waits for the end of the
/// transfer.
#[test]
fn delegated_transfer_requested_by_own_engine_becomes_own() {
    let mut transfers = OutgoingTransfers::new(RETRY_AFTER);
    assert!(transfers.begin_for(Time::ZERO, PEER, NodeId(1)).is_some());
    assert!(!transfers.is_sending_itself(PEER));
    assert_eq!(
        transfers.progress_report_due(transfers.next_deadline()),
        Some((NodeId(1), PEER))
    );
    assert!(transfers.begin(PEER).is_none(), "the transfer is in flight");
    assert!(transfers.is_sending_itself(PEER));
    assert_eq!(
        transfers.end(PEER, None),
        Some(EndedTransfer { leader: None })
    );
}

#[test]
fn restarted_receiver_sets_resume_offset() {
    let mut transfers = started_transfer();
    assert_eq!(
        transfers
            .handle_ack(Time(1), PEER, Index(9), 3)
            .map(|read| read.offset),
        Some(3)
    );
    assert!(transfers.record_sent(Time(2), PEER, &chunk(3)));
    let now = transfers.next_deadline();
    assert!(transfers.take_overdue(now).is_some());
    assert!(transfers.record_sent(now, PEER, &chunk(3)));
    assert_eq!(
        transfers
            .handle_ack(now, PEER, Index(9), 0)
            .map(|read| read.offset),
        Some(0)
    );
}
