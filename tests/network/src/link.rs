//! [`Link`]: the properties of one direction between two hosts, and the queue of its packets in
//! flight.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

/// Maximum time that a packet waits for bandwidth. A packet that would wait longer is dropped, as
/// by a router with a full buffer.
const WAIT_TIME_MAX: Duration = Duration::from_millis(50);
/// Maximum size of the packets in flight on a link. Further packets are dropped.
const INFLIGHT_BYTES_MAX: usize = 64 << 20;

/// The properties of one direction between two hosts. The default has no delay, loss or limit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    /// The one-way delay. No packet arrives earlier, and packets arrive in order.
    pub delay: Duration,
    /// The probability that a packet is lost, from 0 to 1.
    pub loss: f64,
    /// The bandwidth, if it is limited. A packet that would wait more than 50 ms for bandwidth is
    /// dropped.
    pub megabits_per_second: Option<NonZeroU32>,
}

impl Link {
    /// A link that loses every packet.
    pub const CUT: Self = Self {
        delay: Duration::ZERO,
        loss: 1.0,
        megabits_per_second: None,
    };

    /// Returns a link with a delay of half of `round_trip`.
    pub fn with_round_trip(round_trip: Duration) -> Self {
        Self {
            delay: round_trip / 2,
            ..Self::default()
        }
    }

    fn transmission_time(&self, bytes: usize) -> Duration {
        let nanos = self
            .megabits_per_second
            .map_or(0, |rate| bytes as u64 * 8000 / u64::from(rate.get()));
        Duration::from_nanos(nanos)
    }
}

/// The packets in flight on a link, each with its time of arrival.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) link: Link,
    pub(crate) sent_bytes: u64,
    /// A copy of all packets, once the recording has begun.
    pub(crate) recording: Option<Vec<u8>>,
    packets: VecDeque<(Instant, Vec<u8>)>,
    inflight_bytes: usize,
    /// The end of the transmission of the last packet.
    busy_until: Option<Instant>,
}

impl Queue {
    /// Queues or drops a packet that was sent at `now`. `random` is uniform in `0.0..1.0`.
    pub(crate) fn push(&mut self, packet: &[u8], now: Instant, random: f64) {
        self.sent_bytes += packet.len() as u64;
        if let Some(recording) = &mut self.recording {
            recording.extend_from_slice(packet);
        }
        let start = self
            .busy_until
            .map_or(now, |busy_until| busy_until.max(now));
        let is_full =
            start - now > WAIT_TIME_MAX || self.inflight_bytes + packet.len() > INFLIGHT_BYTES_MAX;
        if is_full || random < self.link.loss {
            return;
        }
        let end = start + self.link.transmission_time(packet.len());
        let Some(arrival) = end.checked_add(self.link.delay) else {
            return;
        };
        self.busy_until = Some(end);
        self.inflight_bytes += packet.len();
        self.packets.push_back((arrival, packet.to_vec()));
    }

    pub(crate) fn next_arrival(&self) -> Option<Instant> {
        self.packets.front().map(|(arrival, _)| *arrival)
    }

    /// Removes the oldest packet if it has arrived by `now`.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.next_arrival().filter(|arrival| *arrival <= now)?;
        let (_, packet) = self.packets.pop_front()?;
        self.inflight_bytes -= packet.len();
        Some(packet)
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn count_arrived(queue: &mut Queue, now: Instant) -> usize {
        iter::from_fn(|| queue.pop(now)).count()
    }

    #[test]
    fn limited_bandwidth_spaces_packets_and_drops_the_excess() {
        let link = Link {
            delay: 10 * MS,
            megabits_per_second: NonZeroU32::new(8),
            ..Link::default()
        };
        let mut queue = Queue {
            link,
            ..Queue::default()
        };
        let now = Instant::now();
        (0..100).for_each(|_| queue.push(&[0; 1000], now, 0.5));
        assert_eq!(queue.next_arrival(), Some(now + 11 * MS));
        assert_eq!(count_arrived(&mut queue, now + 30 * MS), 20);
        assert_eq!(count_arrived(&mut queue, now + 1000 * MS), 31);
        assert_eq!(queue.sent_bytes, 100_000);
    }

    #[test]
    fn full_link_drops_packets_until_some_arrive() {
        let mut queue = Queue::default();
        let now = Instant::now();
        let packet = vec![0; INFLIGHT_BYTES_MAX / 4];
        for _ in 0..2 {
            (0..5).for_each(|_| queue.push(&packet, now, 0.5));
            assert_eq!(count_arrived(&mut queue, now), 4);
        }
    }
}
