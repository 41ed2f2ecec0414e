//! [`Network`]: decides whether, when and how often a frame arrives.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_consensus_api::{Frame, Lane, NodeId};

use super::bandwidth::{Bandwidth, Route};
use super::delay::{Resolution, skewed};
use super::journal::Journal;
use super::partition::{DirectedLink, links_where};
use super::queue::EventQueue;
use crate::Random;

/// A slow link multiplies the delay of a frame by this factor, up to `SLOW_DELAY_MAX`.
const SLOW_FACTOR: u32 = 50;
const SLOW_DELAY_MAX: Duration = Duration::from_millis(100);
/// Bandwidth of an unordered link, in bytes per microsecond.
const BYTES_PER_MICRO: u64 = 1000;

/// The latency and the fault rates of all links. A rate is "one in n frames"; 0 disables the fault.
#[derive(Clone, Debug)]
pub(crate) struct LinkModel {
    pub(crate) order: FrameOrder,
    pub(crate) delay: RangeInclusive<Duration>,
    pub(crate) loss_one_in: u64,
    pub(crate) duplicate_one_in: u64,
    /// Rate of frames that get an extra delay of up to `late_max`, so that later frames overtake
    /// them.
    pub(crate) late_one_in: u64,
    pub(crate) late_max: Duration,
    /// Maximum number of frames in flight on a link; further frames are dropped. Zero means no
    /// limit.
    pub(crate) in_flight_max: u64,
}

/// The ordering guarantee of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameOrder {
    /// Each frame and each duplicate has an independent delay, as with UDP.
    Unordered,
    /// The frames of a lane arrive in order, as with TCP, except for late frames. A duplicate is
    /// always late.
    FifoPerLane,
}

/// The simulated network of one run.
#[derive(Debug)]
pub struct Network {
    model: LinkModel,
    /// A model that replaces `model` until the given time.
    temporary_model: Option<(LinkModel, Duration)>,
    pub(crate) random: Random,
    links: BTreeMap<DirectedLink, Link>,
    /// The delays of single links, in addition to the delay of the model.
    extra_delays: BTreeMap<DirectedLink, RangeInclusive<Duration>>,
    /// Arrival time of the last late frame on a FIFO link.
    late_until: Duration,
    pub(crate) bytes_sent: u64,
    /// Counters of frames and partitions so far.
    pub counts: NetworkCounts,
}

/// The state of one direction between two nodes.
#[derive(Clone, Copy, Default, Debug)]
struct Link {
    /// Frames that are sent before this time are dropped.
    cut_until: Duration,
    /// The number of the current connection. Frames of earlier connections are dropped on arrival.
    connection: u64,
    in_flight: u64,
    is_slow: bool,
    /// Set while the link is thin.
    bandwidth: Option<Bandwidth>,
    /// For each lane of a FIFO link, the arrival time of its last frame.
    last_arrivals: [Duration; 3],
    /// The arrival time of the last frame on the path for large frames of a thin FIFO link.
    last_large_arrival: Duration,
}

/// Counters of the frames and partitions of a run.
#[derive(Clone, Copy, Default, Debug)]
pub struct NetworkCounts {
    /// Frames passed to the network.
    pub sent: u64,
    /// Frames lost at random.
    pub lost: u64,
    /// Frames delivered twice.
    pub duplicated: u64,
    /// Frames delayed long enough for later frames to overtake them.
    pub delayed: u64,
    /// Frames sent on a cut link.
    pub cut: u64,
    /// Frames dropped because the link's queue was full.
    pub overflowed: u64,
    /// Frames lost because their connection broke.
    pub broken: u64,
    /// Partitions created.
    pub partitions: u64,
}

/// A frame that a node passes to the network.
pub(crate) struct Outgoing {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) route: Route,
    pub(crate) frame: Frame,
    /// False if the sender writes to a connection whose other end is gone.
    pub(crate) is_connected: bool,
}

/// A frame in flight: the event that the network schedules.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) frame: Frame,
    connection: u64,
    /// Links the events of this frame in a recording. A duplicate has the same id as its original.
    id: u64,
}

impl Packet {
    /// Returns a packet that bypasses the sender and the link model. No send event has its id.
    pub(crate) const fn injected(from: NodeId, to: NodeId, frame: Frame) -> Self {
        Self {
            from,
            to,
            frame,
            connection: 0,
            id: 0,
        }
    }
}

/// The reason why a frame was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DropCause {
    Cut,
    Lost,
    QueueFull,
    ConnectionBroken,
    ReceiverDown,
}

impl DropCause {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Cut => "the network is cut",
            Self::Lost => "lost",
            Self::QueueFull => "the queue is full",
            Self::ConnectionBroken => "its connection broke",
            Self::ReceiverDown => "its receiver is down",
        }
    }
}

impl Network {
    pub(crate) fn new(model: LinkModel, random: Random) -> Self {
        Self {
            model,
            temporary_model: None,
            random,
            links: BTreeMap::new(),
            extra_delays: BTreeMap::new(),
            late_until: Duration::ZERO,
            bytes_sent: 0,
            counts: NetworkCounts::default(),
        }
    }

    /// Makes one in `one_in` of the links between `nodes` slow. Only unordered links are affected.
    pub(crate) fn draw_slow_links(&mut self, nodes: &[NodeId], one_in: u64) {
        let mut random = self.random.stream("slow links", 0);
        for link in links_where(nodes, |_, _| random.one_in(one_in)) {
            self.links.entry(link).or_default().is_slow = true;
        }
    }

    /// Sets the extra delay of each frame between two nodes, in both directions. It remains when
    /// the model is replaced.
    pub(crate) fn set_extra_delay(
        &mut self,
        a: NodeId,
        b: NodeId,
        delay: &RangeInclusive<Duration>,
    ) {
        self.extra_delays
            .extend([(a, b), (b, a)].map(|link| (link, delay.clone())));
    }

    /// Limits the bandwidth between two nodes, in each direction.
    pub(crate) fn set_bandwidth(&mut self, a: NodeId, b: NodeId, bandwidth: Bandwidth) {
        for link in [(a, b), (b, a)] {
            self.links.entry(link).or_default().bandwidth = Some(bandwidth);
        }
    }

    /// Removes all limits of bandwidth. The frames in flight keep their arrival times.
    pub(crate) fn clear_bandwidths(&mut self) {
        self.links
            .values_mut()
            .for_each(|link| link.bandwidth = None);
    }

    /// Replaces the model, and any temporary model, for the frames that are sent from now on. No
    /// link stays slow.
    pub(crate) fn set_model(&mut self, model: LinkModel) {
        self.model = model;
        self.temporary_model = None;
        self.links
            .values_mut()
            .for_each(|link| link.is_slow = false);
    }

    /// Replaces the model for the frames that are sent before `until`.
    pub(crate) fn set_temporary_model(&mut self, model: LinkModel, until: Duration) {
        self.temporary_model = Some((model, until));
    }

    /// Returns whether frames may be lost on links that are not cut, or late frames are still in
    /// flight.
    pub(crate) fn is_unreliable(&self, now: Duration) -> bool {
        let temporary_until = self
            .temporary_model
            .as_ref()
            .map_or(Duration::ZERO, |(_, until)| *until);
        now < self.late_until.max(temporary_until) || self.model.loss_one_in != 0
    }

    /// Schedules the arrival of a frame, once or twice, and records the send. Returns the cause if
    /// the frame is dropped instead.
    pub(crate) fn send<E: From<Packet>>(
        &mut self,
        outgoing: Outgoing,
        queue: &mut EventQueue<E>,
        journal: &mut Journal,
    ) -> Result<(), DropCause> {
        self.counts.sent += 1;
        self.bytes_sent += outgoing.frame.len() as u64;
        let now = queue.now();
        let id = self.counts.sent;
        let from = outgoing.from;
        let to = outgoing.to;
        journal.frame_sent(now, from, to, id, &outgoing.frame);
        let arrivals = self.draw_arrivals(queue.elapsed(), &outgoing);
        let arrivals = arrivals
            .inspect_err(|cause| journal.frame_dropped(now, from, to, id, cause.as_str()))?;
        let link = self.links.entry((from, to)).or_default();
        for arrival in arrivals.into_iter().flatten() {
            link.in_flight += 1;
            let packet = Packet {
                from,
                to,
                frame: outgoing.frame.clone(),
                connection: link.connection,
                id,
            };
            queue.schedule_at(arrival, packet.into());
        }
        Ok(())
    }

    /// Returns the arrival times of a frame and of its duplicate.
    fn draw_arrivals(
        &mut self,
        now: Duration,
        outgoing: &Outgoing,
    ) -> Result<[Option<Duration>; 2], DropCause> {
        let Self {
            random,
            counts,
            late_until,
            ..
        } = self;
        let temporary = self
            .temporary_model
            .as_ref()
            .filter(|(_, until)| now < *until);
        let model = temporary.map_or(&self.model, |(model, _)| model);
        let link = self.links.entry((outgoing.from, outgoing.to)).or_default();
        if now < link.cut_until {
            counts.cut += 1;
            return Err(DropCause::Cut);
        }
        if !outgoing.is_connected {
            counts.broken += 1;
            return Err(DropCause::ConnectionBroken);
        }
        if random.one_in(model.loss_one_in) {
            counts.lost += 1;
            return Err(DropCause::Lost);
        }
        if model.in_flight_max > 0 && link.in_flight >= model.in_flight_max {
            counts.overflowed += 1;
            return Err(DropCause::QueueFull);
        }
        let now = link.bandwidth.as_mut().map_or(now, |bandwidth| {
            bandwidth.transmit(now, outgoing.route, outgoing.frame.len())
        });
        let extra_delay = self.extra_delays.get(&(outgoing.from, outgoing.to));
        let now = now
            + extra_delay.map_or(Duration::ZERO, |delay| {
                Resolution::Micros.uniform(random, delay)
            });
        let (original, duplicate) = match model.order {
            FrameOrder::Unordered => {
                let transfer = Duration::from_micros(outgoing.frame.len() as u64 / BYTES_PER_MICRO);
                let mut arrival = |random: &mut Random| {
                    let mut delay = Resolution::Micros.uniform(random, &model.delay) + transfer;
                    if link.is_slow {
                        delay = (delay * SLOW_FACTOR).min(SLOW_DELAY_MAX);
                    }
                    if random.one_in(model.late_one_in) {
                        counts.delayed += 1;
                        delay +=
                            Resolution::Micros.uniform(random, &(Duration::ZERO..=model.late_max));
                    }
                    now + delay
                };
                (
                    arrival(random),
                    random
                        .one_in(model.duplicate_one_in)
                        .then(|| arrival(random)),
                )
            }
            FrameOrder::FifoPerLane => {
                let last = match outgoing.route {
                    Route::Lane(lane) => &mut link.last_arrivals[lane as usize],
                    Route::LargePath if link.bandwidth.is_some() => &mut link.last_large_arrival,
                    Route::LargePath => &mut link.last_arrivals[Lane::Data as usize],
                };
                *last = (now + Resolution::Nanos.uniform(random, &model.delay)).max(*last);
                let in_order = *last;
                let is_late = random.one_in(model.late_one_in);
                let is_duplicated = random.one_in(model.duplicate_one_in);
                let mut late = || {
                    let arrival = in_order + skewed(random, model.late_max);
                    counts.delayed += 1;
                    *late_until = arrival.max(*late_until);
                    arrival
                };
                (
                    if is_late { late() } else { in_order },
                    is_duplicated.then(late),
                )
            }
        };
        counts.duplicated += u64::from(duplicate.is_some());
        Ok([Some(original), duplicate])
    }

    /// Ends the flight of a packet, and records the outcome. Returns the frame, unless its
    /// connection has broken or `rejection` is set.
    pub(crate) fn receive<E>(
        &mut self,
        packet: Packet,
        rejection: Option<DropCause>,
        queue: &EventQueue<E>,
        journal: &mut Journal,
    ) -> Option<Frame> {
        let Packet {
            from,
            to,
            frame,
            connection,
            id,
        } = packet;
        let link = self.links.entry((from, to)).or_default();
        link.in_flight = link.in_flight.saturating_sub(1);
        let is_broken = link.connection != connection;
        self.counts.broken += u64::from(is_broken);
        if let Some(cause) = is_broken
            .then_some(DropCause::ConnectionBroken)
            .or(rejection)
        {
            journal.frame_dropped(queue.now(), from, to, id, cause.as_str());
            return None;
        }
        journal.frame_received(queue.now(), from, to, id);
        Some(frame)
    }

    /// Breaks the connection between two nodes. The frames in flight in both directions are lost.
    pub(crate) fn break_connection(&mut self, a: NodeId, b: NodeId) {
        for link in [(a, b), (b, a)] {
            self.links.entry(link).or_default().connection += 1;
        }
    }

    /// Drops the frames that are sent from `from` to `to` before `until`. An existing cut is never
    /// shortened.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId, until: Duration) {
        let link = self.links.entry((from, to)).or_default();
        link.cut_until = link.cut_until.max(until);
    }

    /// Replaces all cuts with a cut of `links`, which lasts until [`heal`](Self::heal).
    pub(crate) fn partition(&mut self, links: &[DirectedLink]) {
        self.counts.partitions += 1;
        self.heal();
        links
            .iter()
            .for_each(|(from, to)| self.cut(*from, *to, Duration::MAX));
    }

    /// Ends all cuts.
    pub(crate) fn heal(&mut self) {
        self.links
            .values_mut()
            .for_each(|link| link.cut_until = Duration::ZERO);
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId, now: Duration) -> bool {
        now < self.cut_until(from, to)
    }

    pub(crate) fn has_cuts(&self, now: Duration) -> bool {
        self.links.values().any(|link| now < link.cut_until)
    }

    /// Returns false if a partition separates `from` from `to` until it is healed.
    pub fn connects(&self, from: NodeId, to: NodeId) -> bool {
        self.cut_until(from, to) != Duration::MAX
    }

    fn cut_until(&self, from: NodeId, to: NodeId) -> Duration {
        self.links
            .get(&(from, to))
            .map_or(Duration::ZERO, |link| link.cut_until)
    }
}
