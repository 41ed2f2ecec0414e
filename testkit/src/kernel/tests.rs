//! Tests of the event queue, the network model and the fault schedule.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Frame, Lane, NodeId};

use super::bandwidth::{Bandwidth, Route};
use super::journal::Journal;
use super::network::{DropCause, FrameOrder, LinkModel, Network, Outgoing, Packet};
use super::queue::EventQueue;
use super::schedule::FaultSchedule;
use crate::Random;

const SECOND: Duration = Duration::from_secs(1);
const FROM: NodeId = NodeId(1);
const TO: NodeId = NodeId(2);

/// A network with its own event queue, for frames from node 1 to node 2.
struct Fixture {
    network: Network,
    queue: EventQueue<Packet>,
    journal: Journal,
}

impl Fixture {
    fn new(order: FrameOrder, in_flight_max: u64) -> Self {
        let model = LinkModel {
            order,
            delay: Duration::ZERO..=SECOND,
            loss_one_in: 0,
            duplicate_one_in: 0,
            late_one_in: 0,
            late_max: Duration::ZERO,
            in_flight_max,
        };
        Self {
            network: Network::new(model, Random::new(1)),
            queue: EventQueue::default(),
            journal: Journal::default(),
        }
    }

    fn send(&mut self, number: u8) -> Result<(), DropCause> {
        self.send_on(Route::Lane(Lane::Data), number, 1)
    }

    fn send_on(&mut self, route: Route, number: u8, bytes: usize) -> Result<(), DropCause> {
        let frame = Frame {
            head: vec![number; bytes].into(),
            body: Bytes::new(),
        };
        let outgoing = Outgoing {
            from: FROM,
            to: TO,
            route,
            frame,
            is_connected: true,
        };
        self.network
            .send(outgoing, &mut self.queue, &mut self.journal)
    }

    fn receive_all(&mut self) -> Vec<u8> {
        let mut numbers = Vec::new();
        while let Some((_, packet)) = self.queue.pop() {
            let frame = self
                .network
                .receive(packet, None, &self.queue, &mut self.journal);
            numbers.extend(frame.map(|frame| frame.head[0]));
        }
        numbers
    }
}

#[test]
fn queue_equal_due_times_pop_in_scheduling_order() {
    let mut queue = EventQueue::default();
    for (due, event) in [(3 * SECOND, 'c'), (SECOND, 'a'), (SECOND, 'b')] {
        queue.schedule_at(due, event);
    }
    let popped: String = std::iter::from_fn(|| Some(queue.pop_until(2 * SECOND)?.1)).collect();
    assert_eq!((popped.as_str(), queue.elapsed()), ("ab", 2 * SECOND));
    assert_eq!(
        queue.schedule_at(SECOND, 'd').0,
        2 * SECOND,
        "time never goes back"
    );
}

#[test]
fn network_only_fifo_links_keep_frame_order() {
    for (order, is_sorted) in [
        (FrameOrder::FifoPerLane, true),
        (FrameOrder::Unordered, false),
    ] {
        let mut fixture = Fixture::new(order, 0);
        (0..50).for_each(|number| fixture.send(number).unwrap());
        let received = fixture.receive_all();
        assert_eq!((received.len(), received.is_sorted()), (50, is_sorted));
    }
}

#[test]
fn network_full_broken_or_cut_link_drops_frames() {
    let mut fixture = Fixture::new(FrameOrder::Unordered, 1);
    assert_eq!(
        [fixture.send(0), fixture.send(1)],
        [Ok(()), Err(DropCause::QueueFull)]
    );
    fixture.network.break_connection(TO, FROM);
    assert_eq!(fixture.receive_all(), [0_u8; 0]);
    fixture.network.cut(FROM, TO, 5 * SECOND);
    assert_eq!(fixture.send(2), Err(DropCause::Cut));
    fixture.queue.pop_until(5 * SECOND);
    fixture.send(3).unwrap();
    assert_eq!(fixture.receive_all(), [3]);
}

#[test]
fn schedule_skipping_one_fault_leaves_others_unchanged() {
    let draws = |skip| {
        let mut schedule = FaultSchedule::skipping(skip);
        [(); 3].map(|()| {
            schedule
                .admit_with_stream(&Random::new(1))
                .map(|mut random| random.next())
        })
    };
    let [first, _, third] = draws(0);
    assert_eq!(draws(0b10), [first, None, third]);
}

#[test]
fn heartbeat_on_thin_link_waits_for_data_lane_and_not_for_large_path() {
    for (route, order) in [
        (Route::Lane(Lane::Data), [1, 2]),
        (Route::LargePath, [2, 1]),
    ] {
        let mut fixture = Fixture::new(FrameOrder::FifoPerLane, 0);
        fixture.network.set_bandwidth(FROM, TO, Bandwidth::new(1));
        fixture.send_on(route, 1, 100).unwrap();
        fixture.send_on(Route::Lane(Lane::Control), 2, 2).unwrap();
        assert_eq!(fixture.receive_all(), order);
        assert!(fixture.queue.elapsed() >= 100 * SECOND);
    }
}
