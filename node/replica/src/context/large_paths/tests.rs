//! Tests of the stages of a path, with lost and late probes.

use quorate_consensus_api::Lane;

use super::*;

const PEER: NodeId = NodeId(2);
const LARGE: usize = 300 << 10;

/// The paths of a sender, with its clock.
#[derive(Default)]
struct Sender {
    paths: LargePaths,
    config: NodeConfig,
    now: Time,
    out: Vec<OutgoingFrame>,
}

impl Sender {
    /// Returns a sender whose path is open, with the large entry 1 and probe 2 in transit.
    fn with_open_path() -> Self {
        let mut sender = Self::default();
        sender.send(1, LARGE);
        assert_eq!(sender.tick(), Some(probe(1, false)));
        sender.acknowledge(1);
        assert_eq!(sender.tick(), Some(probe(2, true)));
        assert_eq!(sender.sent(), [(1, true)]);
        sender
    }

    /// Sends a frame of `bytes` bytes with the entry `index`.
    fn send(&mut self, index: u8, bytes: usize) {
        self.route(index, bytes, None);
        let index = Index(index.into());
        self.paths.record_entries(PEER, index, index);
    }

    /// Routes a frame of `bytes` bytes whose head is `mark`.
    fn route(&mut self, mark: u8, bytes: usize, forwards: Option<u64>) {
        let frame = OutgoingFrame {
            to: PEER,
            lane: Lane::Data,
            frame: Frame {
                head: vec![mark].into(),
                body: vec![0; bytes].into(),
            },
            forwards,
            uses_large_path: false,
            is_chunk: false,
        };
        self.paths
            .route(self.now, &self.config, frame, &mut self.out);
    }

    /// Advances the clock to the deadline, and returns the probe that is then due.
    fn tick(&mut self) -> Option<Probe> {
        self.now = self.paths.deadline();
        self.paths.tick(self.now, &self.config, PEER, &mut self.out)
    }

    /// Ticks for 5 election timeouts, in which the peer keeps storing further entries.
    fn tick_while_entries_arrive(&mut self) {
        let end = self.now + 5 * self.config.election_timeout_min;
        let mut matched = Index::ZERO;
        while self.now < end {
            matched = matched.next();
            self.paths
                .record_matched(self.now, &self.config, PEER, matched);
            self.tick();
        }
    }

    fn acknowledge(&mut self, number: u64) {
        self.paths
            .acknowledged(self.now, &self.config, PEER, number, &mut self.out);
    }

    /// Takes the entry of each sent frame, and whether the frame uses the path for large frames.
    fn sent(&mut self) -> Vec<(u8, bool)> {
        let frames = self.out.drain(..);
        frames
            .map(|frame| (frame.frame.head[0], frame.uses_large_path))
            .collect()
    }
}

const fn probe(number: u64, uses_large_path: bool) -> Probe {
    Probe {
        number,
        uses_large_path,
    }
}

#[test]
fn frames_change_path_only_after_previous_path_is_empty() {
    let mut sender = Sender::default();
    sender.send(1, 10);
    sender.send(2, LARGE);
    sender.send(3, 10);
    assert_eq!(sender.tick(), Some(probe(1, false)));
    assert_eq!(sender.sent(), [(1, false)]);
    sender.acknowledge(1);
    assert_eq!(sender.tick(), Some(probe(2, true)));
    sender.acknowledge(2);
    sender.send(4, 10);
    assert_eq!(sender.tick(), Some(probe(3, true)));
    sender.send(5, 10);
    sender.acknowledge(2);
    assert_eq!(sender.sent(), [(2, true), (3, true), (4, true)]);
    sender.acknowledge(3);
    assert_eq!(sender.sent(), [(5, false)]);
    assert_eq!(sender.paths.deadline(), Time::MAX);
}

#[test]
fn entry_is_in_transit_until_a_later_probe_is_acknowledged() {
    let mut sender = Sender::with_open_path();
    for number in 3..100 {
        assert_eq!(sender.tick(), Some(probe(number, true)));
    }
    sender.send(2, 10);
    assert_eq!(sender.paths.last_large_entry(|_| true), Index(1));
    assert_eq!(sender.paths.last_large_entry(|_| false), Index::ZERO);
    sender.acknowledge(1);
    assert!(sender.paths.is_in_transit(PEER, Index(1)));
    sender.acknowledge(99);
    assert!(!sender.paths.is_in_transit(PEER, Index(1)));
    assert!(sender.paths.is_in_transit(PEER, Index(2)));
}

#[test]
fn large_frame_on_closing_path_opens_it_again() {
    let mut sender = Sender::with_open_path();
    sender.acknowledge(2);
    assert_eq!(sender.tick(), Some(probe(3, true)));
    sender.send(2, 10);
    sender.send(3, LARGE);
    sender.acknowledge(3);
    sender.send(4, 10);
    assert_eq!(sender.sent(), [(2, true), (3, true), (4, true)]);
    assert!(sender.paths.is_in_transit(PEER, Index(3)));
}

#[test]
fn held_frames_without_response_are_sent_after_timeout() {
    let mut sender = Sender::default();
    sender.send(1, LARGE);
    while sender.out.is_empty() {
        sender.tick();
    }
    assert_eq!(sender.now, Time::ZERO + sender.config.election_timeout_min);
    assert_eq!(sender.sent(), [(1, true)]);
}

#[test]
fn held_entries_beyond_inflight_limit_are_sent_at_once() {
    let mut sender = Sender::default();
    sender.config.inflight_bytes_max = LARGE + LARGE / 2;
    for index in 1..=3 {
        assert_eq!(sender.sent(), []);
        sender.send(index, LARGE);
        if sender.paths.next_due(Time::ZERO).is_some() {
            sender.tick();
        }
    }
    assert_eq!(sender.sent(), [1, 2, 3].map(|index| (index, true)));
}

#[test]
fn forwarded_proposals_beyond_inflight_limit_stay_held() {
    let mut sender = Sender::default();
    sender.config.inflight_bytes_max = LARGE;
    for sequence in 1..=3 {
        sender.route(sequence, LARGE, Some(sequence.into()));
    }
    assert_eq!(sender.tick(), Some(probe(1, false)));
    assert_eq!(sender.sent(), []);
}

#[test]
fn entries_of_an_earlier_stage_do_not_count_as_held() {
    let mut sender = Sender::with_open_path();
    sender.config.inflight_bytes_max = LARGE / 2;
    sender.acknowledge(2);
    assert_eq!(sender.tick(), Some(probe(3, true)));
    sender.send(2, 10);
    assert_eq!(sender.paths.next_due(sender.now), None);
}

#[test]
fn closed_path_has_nothing_in_transit() {
    let mut sender = Sender::with_open_path();
    sender.paths.close(PEER, &mut sender.out);
    assert!(!sender.paths.is_in_transit(PEER, Index(1)));
}

#[test]
fn frames_are_held_while_previous_path_delivers_entries() {
    let mut opening = Sender::default();
    opening.send(2, LARGE);
    let mut closing = Sender::with_open_path();
    closing.acknowledge(2);
    closing.tick();
    closing.send(2, 10);
    for (mut sender, uses_large_path) in [(opening, true), (closing, false)] {
        sender.tick_while_entries_arrive();
        assert_eq!(sender.sent(), []);
        let end = sender.now + sender.config.election_timeout_min;
        while sender.out.is_empty() {
            assert!(sender.now < end, "the wait ends without further entries");
            sender
                .paths
                .record_matched(sender.now, &sender.config, PEER, Index(1));
            sender.tick();
        }
        assert_eq!(sender.sent(), [(2, uses_large_path)]);
    }
}
