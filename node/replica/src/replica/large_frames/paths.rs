//! [`LargePaths`]: moves a replica's data lane to the transport's path for large frames, and back.
//!
//! Engines and forwarded proposals need the order of the data lane, or they lose work. So all data
//! frames for a peer take the same path, and a change of the path waits until the previous path is
//! empty. A *probe* follows the frames on their path, and its acknowledgement shows that.
//!
//! ```text
//!            large frame          probe acknowledged        no large frame for a heartbeat
//!  data lane ───────────► Opening ──────────────────► Open ───────────────────────────────► Closing
//!      ▲                                               ▲            large frame              │ │
//!      │                                               └─────────────────────────────────────┘ │
//!      └──────────────────────────────── probe acknowledged ───────────────────────────────────┘
//! ```
//!
//! Frames are held while a path opens or closes, for at most `election_timeout_min`.

#[cfg(test)]
mod tests;

use consensus_api::internal::mutation::mutated;
use consensus_api::{Frame, Index, NodeId, Time};

use crate::config::NodeConfig;
use crate::replica::outputs::OutgoingFrame;

/// Maximum number of recorded ranges of entries for a peer, which may never respond.
const RANGES_MAX: usize = 256;

/// The peers whose data frames currently use the path for large frames.
#[derive(Default, Debug)]
pub(crate) struct LargePaths {
    paths: Vec<Path>,
    /// Whether each peer that has reported its version can decode probes.
    support: Vec<(NodeId, bool)>,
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
    /// The time of the next probe.
    probe_at: Time,
    /// The frames that wait for the next stage, in order.
    held: Vec<OutgoingFrame>,
    /// The entries that are held or in transit, oldest first.
    in_transit: Vec<Range>,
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
    /// The number of the first probe behind the frames, once that probe is sent.
    probe: Option<u64>,
}

/// A message that a path needs to have sent to its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Query {
    /// A request for the peer's version, which says whether the peer can decode a probe.
    Version,
    /// A probe, on the data lane or on the path for large frames.
    Probe { number: u64, uses_large_path: bool },
}

impl Path {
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
        out.extend(self.held.drain(..).map(on_large_path));
    }
}

fn on_large_path(mut frame: OutgoingFrame) -> OutgoingFrame {
    frame.uses_large_path = !mutated("node/large-frame-ahead-of-heartbeats");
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
        let may_open = is_large && self.is_supported_by(frame.to) != Some(false);
        match self.path_mut(frame.to) {
            Some(path) if is_large && path.stage != Stage::Opening => {
                path.held.push(frame);
                path.open(now, config, next_probe, out);
            }
            Some(path) if path.stage == Stage::Open => out.push(on_large_path(frame)),
            Some(path) => path.held.push(frame),
            None if may_open => self.paths.push(Path {
                peer: frame.to,
                stage: Stage::Opening,
                until: now + config.election_timeout_min,
                awaited_probe: Some(next_probe),
                probe_at: now,
                held: vec![frame],
                in_transit: Vec::new(),
            }),
            None => out.push(frame),
        }
    }

    /// Returns whether entry `index` is on its way to `peer` on the path for large frames. Engines
    /// retransmit within a few heartbeats, and each copy would delay the later entries further.
    #[inline]
    pub(crate) fn is_in_transit(&self, peer: NodeId, index: Index) -> bool {
        let has_index = |range: &Range| (range.first..=range.last).contains(&index);
        self.paths
            .iter()
            .any(|path| path.peer == peer && path.in_transit.iter().any(has_index))
    }

    /// Records that the last frame for `peer` has the entries `first ..= last`.
    #[inline]
    pub(crate) fn record_entries(&mut self, peer: NodeId, first: Index, last: Index) {
        let Some(Path { in_transit, .. }) = self.path_mut(peer) else {
            return;
        };
        if let Some(newest) = in_transit.last_mut()
            && newest.probe.is_none()
            && newest.last.next() == first
        {
            newest.last = last;
        } else if in_transit.len() < RANGES_MAX {
            let probe = None;
            in_transit.push(Range { first, last, probe });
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

    /// Ends the stage of the path to `peer` if its time is over. Returns the message to send behind
    /// the frames in `out`. Probes may be lost, so they are repeated at each heartbeat.
    pub(crate) fn tick(
        &mut self,
        now: Time,
        config: &NodeConfig,
        peer: NodeId,
        out: &mut Vec<OutgoingFrame>,
    ) -> Option<Query> {
        let number = self.last_probe + 1;
        let is_supported = self.is_supported_by(peer) == Some(true);
        let path = self.path_mut(peer)?;
        if now >= path.until {
            match path.stage {
                // The data lane is congested, which is no place for a large frame.
                Stage::Opening if is_supported => path.open(now, config, number, out),
                Stage::Open if path.awaited_probe.is_some() => {}
                Stage::Open => {
                    path.stage = Stage::Closing;
                    path.until = now + config.election_timeout_min;
                    path.awaited_probe = Some(number);
                }
                Stage::Opening | Stage::Closing => {
                    self.close(peer, out);
                    return None;
                }
            }
        }
        path.probe_at = now + config.heartbeat;
        if !is_supported {
            return Some(Query::Version);
        }
        // A probe says nothing about frames that are still held.
        if path.held.is_empty() {
            for range in &mut path.in_transit {
                range.probe.get_or_insert(number);
            }
        }
        let uses_large_path = path.stage != Stage::Opening;
        self.last_probe = number;
        Some(Query::Probe {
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

    /// Returns whether `peer` can decode the messages about large frames, if that is known.
    pub(crate) fn is_supported_by(&self, peer: NodeId) -> Option<bool> {
        let (_, is_supported) = self.support.iter().find(|(known, _)| *known == peer)?;
        Some(*is_supported)
    }

    /// Records whether the version of `peer` can decode the messages about large frames.
    pub(crate) fn version_received(
        &mut self,
        now: Time,
        peer: NodeId,
        is_supported: bool,
        out: &mut Vec<OutgoingFrame>,
    ) {
        if self.is_supported_by(peer) == Some(is_supported) {
            return;
        }
        self.support.retain(|(known, _)| *known != peer);
        self.support.push((peer, is_supported));
        if !is_supported {
            self.close(peer, out);
        } else if let Some(path) = self.path_mut(peer) {
            path.probe_at = now;
        }
    }

    /// Forgets `peer`, whose frames in transit are lost, and which may restart with another
    /// version.
    pub(crate) fn peer_unreachable(&mut self, peer: NodeId, out: &mut Vec<OutgoingFrame>) {
        self.support.retain(|(known, _)| *known != peer);
        self.close(peer, out);
    }

    /// Forgets the versions of all peers, which are then asked again when needed.
    #[cold]
    pub(crate) fn forget_versions(&mut self) {
        self.support = Vec::new();
    }

    #[inline]
    fn path_mut(&mut self, peer: NodeId) -> Option<&mut Path> {
        self.paths.iter_mut().find(|path| path.peer == peer)
    }
}
