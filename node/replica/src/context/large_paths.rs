//! [`LargePaths`]: moves a replica's data lane to the transport's path for large frames, and back.
//!
//! Engines and forwarded proposals need the order of the data lane, or they lose work. So all data
//! frames for a peer take the same path, and a change of the path waits until the previous path is
//! empty. A probe follows the frames on their path, and its acknowledgement shows that.
//!
//! ```text
//!            large frame          probe acknowledged        no large frame for a heartbeat
//!  data lane ───────────► Opening ──────────────────► Open ───────────────────────────────► Closing
//!      ▲                                               ▲            large frame              │ │
//!      │                                               └─────────────────────────────────────┘ │
//!      └──────────────────────────────── probe acknowledged ───────────────────────────────────┘
//! ```
//!
//! Frames are held while a path opens or closes, until the peer has acknowledged no further entry
//! for `election_timeout_min`. The wait ends earlier if the held entries exceed
//! `inflight_bytes_max`.

#[cfg(test)]
mod tests;

use quorate_consensus_api::{Frame, Index, NodeId, Time};
use quorate_mutation::mutated;

use crate::config::NodeConfig;
use crate::context::outputs::OutgoingFrame;

/// Maximum number of recorded ranges of entries for a peer, which may never respond.
const RANGES_MAX: usize = 256;

/// The peers whose data frames currently use the path for large frames.
#[derive(Default, Debug)]
pub(crate) struct LargePaths {
    paths: Vec<Path>,
    /// The number of the last probe to any peer.
    last_probe: u64,
}

/// The state of the path for large frames to one peer.
#[derive(Debug)]
struct Path {
    peer: NodeId,
    stage: Stage,
    /// The time at which the stage times out. An open path stays open at least until then.
    until: Time,
    /// The lowest number of a probe whose acknowledgement allows the next stage. `None` once that
    /// acknowledgement has arrived.
    awaited_probe: Option<u64>,
    /// The peer's match index at the last probe, if this member leads.
    matched: Index,
    /// The time of the next probe.
    probe_at: Time,
    /// The frames that wait for the next stage, in order.
    held: Vec<OutgoingFrame>,
    /// The size of the held frames, except forwarded proposals, which the request budget bounds.
    held_bytes: usize,
    /// The entries that are held or in transit, oldest first.
    in_transit: Vec<Range>,
    /// Whether the frame that was routed last is large.
    is_last_frame_large: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Frames are held until the data lane is empty.
    Opening,
    /// Frames take the path for large frames.
    Open,
    /// Frames are held until the path for large frames is empty.
    Closing,
}

/// The entries `first ..= last` of one or more frames.
#[derive(Clone, Copy, Debug)]
struct Range {
    first: Index,
    last: Index,
    /// Whether the frames are large, and do not merely follow a large frame.
    is_large: bool,
    /// The number of the first probe behind the frames, once that probe is sent.
    probe: Option<u64>,
}

/// A probe that a path needs to have sent to its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Probe {
    pub(crate) number: u64,
    /// Whether the probe takes the path for large frames instead of the data lane.
    pub(crate) uses_large_path: bool,
}

impl Path {
    /// Holds `frame` until the next stage. The stage times out at once if too many bytes are held,
    /// because a leaderless engine continues to send entries to a peer that does not respond.
    fn hold(&mut self, now: Time, config: &NodeConfig, frame: OutgoingFrame) {
        if self.held_bytes > config.inflight_bytes_max {
            self.until = now;
            self.probe_at = now;
        }
        if frame.forwards.is_none() {
            self.held_bytes += frame.frame.len();
        }
        self.held.push(frame);
    }

    /// Sends the held frames on the path for large frames, and has a probe follow them.
    /// `next_probe` is the number of that probe.
    fn open(
        &mut self,
        now: Time,
        config: &NodeConfig,
        next_probe: u64,
        out: &mut Vec<OutgoingFrame>,
    ) {
        self.stage = Stage::Open;
        self.until = now + config.heartbeat;
        self.awaited_probe = Some(next_probe);
        self.probe_at = now;
        self.held_bytes = 0;
        out.extend(self.held.drain(..).map(on_large_path));
    }
}

fn on_large_path(mut frame: OutgoingFrame) -> OutgoingFrame {
    frame.uses_large_path = true;
    frame.uses_large_path &= !mutated("node/large-frame-ahead-of-heartbeats");
    frame
}

impl LargePaths {
    /// Returns whether a frame of the data lane has to pass through [`route`](Self::route).
    #[inline]
    pub(crate) fn is_needed_for(&self, frame: &Frame) -> bool {
        !self.paths.is_empty() || frame.is_large()
    }

    /// Appends a frame of the data lane to `out`, or holds it.
    #[cold]
    pub(crate) fn route(
        &mut self,
        now: Time,
        config: &NodeConfig,
        frame: OutgoingFrame,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let next_probe = self.last_probe + 1;
        let is_large = frame.frame.is_large();
        let mut path = self.path_mut(frame.to);
        if let Some(path) = &mut path {
            path.is_last_frame_large = is_large;
        }
        match path {
            Some(path) if is_large && path.stage != Stage::Opening => {
                path.held.push(frame);
                path.open(now, config, next_probe, out);
            }
            Some(path) if path.stage == Stage::Open => out.push(on_large_path(frame)),
            Some(path) => path.hold(now, config, frame),
            None if is_large => {
                let mut path = Path {
                    peer: frame.to,
                    stage: Stage::Opening,
                    until: now + config.election_timeout_min,
                    awaited_probe: Some(next_probe),
                    matched: Index::ZERO,
                    probe_at: now,
                    held: Vec::new(),
                    held_bytes: 0,
                    in_transit: Vec::new(),
                    is_last_frame_large: true,
                };
                path.hold(now, config, frame);
                self.paths.push(path);
            }
            None => out.push(frame),
        }
    }

    /// Returns whether entry `index` is on its way to `peer` on the path for large frames. Engines
    /// retransmit within a few heartbeats, and each copy would delay the later entries further.
    #[inline]
    pub(crate) fn is_in_transit(&self, peer: NodeId, index: Index) -> bool {
        if mutated("node/entry-in-transit-sent-again") {
            return false;
        }
        let has_index = |range: &Range| (range.first..=range.last).contains(&index);
        self.paths
            .iter()
            .any(|path| path.peer == peer && path.in_transit.iter().any(has_index))
    }

    /// Returns the highest index in the large frames that are on their way to the peers for which
    /// `counts` returns `true`, or 0 if there is no such frame.
    pub(crate) fn last_large_entry(&self, counts: impl Fn(NodeId) -> bool) -> Index {
        let paths = self.paths.iter().filter(|path| counts(path.peer));
        let ranges = paths.flat_map(|path| &path.in_transit);
        let large = ranges.filter(|range| range.is_large);
        large.map(|range| range.last).max().unwrap_or_default()
    }

    /// Records that the last frame for `peer` has the entries `first ..= last`.
    #[inline]
    pub(crate) fn record_entries(&mut self, peer: NodeId, first: Index, last: Index) {
        let Some(path) = self.path_mut(peer) else {
            return;
        };
        let is_large = path.is_last_frame_large;
        let in_transit = &mut path.in_transit;
        if let Some(newest) = in_transit.last_mut()
            && newest.probe.is_none()
            && newest.is_large == is_large
            && newest.last.next() == first
        {
            newest.last = last;
        } else if in_transit.len() < RANGES_MAX {
            in_transit.push(Range {
                first,
                last,
                is_large,
                probe: None,
            });
        }
    }

    /// Returns the time at which a path needs its next [`tick`](Self::tick).
    #[inline]
    pub(crate) fn deadline(&self) -> Time {
        let times = self.paths.iter().map(|path| path.probe_at);
        times.min().unwrap_or(Time::MAX)
    }

    /// Returns a peer whose path needs a [`tick`](Self::tick).
    pub(crate) fn next_due(&self, now: Time) -> Option<NodeId> {
        let path = self.paths.iter().find(|path| path.probe_at <= now)?;
        Some(path.peer)
    }

    /// Records that `peer` has stored the log up to `matched`, and keeps holding frames while that
    /// index advances. A thin link may need many timeouts for the entries on the previous path. The
    /// peer would reject the frames that overtake them, and the engine would send both again.
    pub(crate) fn record_matched(
        &mut self,
        now: Time,
        config: &NodeConfig,
        peer: NodeId,
        matched: Index,
    ) {
        let Some(path) = self.path_mut(peer) else {
            return;
        };
        let is_waiting = path.stage != Stage::Open && path.held_bytes <= config.inflight_bytes_max;
        if is_waiting && matched > path.matched {
            path.until = now + config.election_timeout_min;
        }
        path.matched = path.matched.max(matched);
    }

    /// Ends the stage of the path to `peer` if its time is over. Returns the probe to send behind
    /// the frames in `out`. Probes may be lost, so they are repeated at each heartbeat.
    pub(crate) fn tick(
        &mut self,
        now: Time,
        config: &NodeConfig,
        peer: NodeId,
        out: &mut Vec<OutgoingFrame>,
    ) -> Option<Probe> {
        let number = self.last_probe + 1;
        let path = self.path_mut(peer)?;
        if now >= path.until {
            match path.stage {
                // The data lane is congested, which is no place for a large frame.
                Stage::Opening => path.open(now, config, number, out),
                Stage::Open if path.awaited_probe.is_some() => {}
                Stage::Open => {
                    path.stage = Stage::Closing;
                    path.until = now + config.election_timeout_min;
                    path.awaited_probe = Some(number);
                }
                Stage::Closing => {
                    self.close(peer, out);
                    return None;
                }
            }
        }
        path.probe_at = now + config.heartbeat;
        // A probe says nothing about frames that are still held.
        if path.held.is_empty() {
            for range in &mut path.in_transit {
                range.probe.get_or_insert(number);
            }
        }
        let uses_large_path = path.stage != Stage::Opening;
        self.last_probe = number;
        Some(Probe {
            number,
            uses_large_path,
        })
    }

    /// Handles the acknowledgement of the probe `number`, which covers all earlier probes.
    pub(crate) fn acknowledged(
        &mut self,
        now: Time,
        config: &NodeConfig,
        peer: NodeId,
        number: u64,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let next_probe = self.last_probe + 1;
        let Some(path) = self.path_mut(peer) else {
            return;
        };
        path.in_transit
            .retain(|range| range.probe.is_none_or(|probe| probe > number));
        if path.awaited_probe.is_none_or(|awaited| awaited > number) {
            return;
        }
        match path.stage {
            Stage::Opening => path.open(now, config, next_probe, out),
            Stage::Open => path.awaited_probe = None,
            Stage::Closing => self.close(peer, out),
        }
    }

    /// Returns to the data lane for `peer` at once, and appends the held frames to `out`.
    pub(crate) fn close(&mut self, peer: NodeId, out: &mut Vec<OutgoingFrame>) {
        if let Some(position) = self.paths.iter().position(|path| path.peer == peer) {
            out.append(&mut self.paths.remove(position).held);
        }
    }

    #[inline]
    fn path_mut(&mut self, peer: NodeId) -> Option<&mut Path> {
        self.paths.iter_mut().find(|path| path.peer == peer)
    }
}
