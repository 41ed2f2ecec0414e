//! [`HardState`]: the cluster's origin and the record of a rollback, as prefixes of the engine's
//! hard state.
//!
//! ```text
//!  8 bytes  ff "origin" 01
//!           the origin
//!  u8       1 plus the cluster's age if the engine's hard state follows, else 0
//!           the engine's hard state, or else the age, unless that is 0
//! ```
//!
//! Release 0.1.3 takes any value above 0 for 1, and ignores the bytes after a 0.
//!
//! A node that learns that its disk was rolled back replaces its hard state:
//!
//! ```text
//!  8 bytes  ff "rolled" 01
//!           the hard state above without the engine's part, if the origin is known
//! ```
//!
//! A node whose committed entries conflict with those of its cluster writes the same hard state,
//! followed by the 8 bytes ff "forked" 01. So release 0.1.3 also refuses that log.
//!
//! After a change of engine, the new log has this hard state until it stores the origin:
//!
//! ```text
//!  8 bytes  ff "engine" 01
//!           the continuation
//! ```
//!
//! After a restore or a recovery, it has this hard state instead:
//!
//! ```text
//!  8 bytes   ff "resume" 01
//!  u64, u32  the first position that has not taken effect
//!  u64       the lowest index at which the new log may begin
//!  u8        1 once the node has started, else 0
//! ```
//!
//! While any of these logs is being written, its hard state is the 8 bytes ff "create" 01.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{CONFLICT_SUFFIX, Encoding, ROLLBACK_PREFIX};
use quorate_consensus_api::{MessageError, Wire};

use crate::origin::Origin;
use crate::origin::age::{ClusterAge, TrailingAge};
use crate::origin::continuation::ClusterContinuation;
use crate::origin::restoration::Restoration;

/// Marks a hard state with an origin. No engine's hard state begins with these bytes.
const ORIGIN_PREFIX: &[u8; 8] = b"\xfforigin\x01";
/// Marks the hard state of a log that a change of engine has created.
const CONTINUATION_PREFIX: &[u8; 8] = b"\xffengine\x01";
/// Marks the hard state of a log that a restore or a recovery has created.
const RESTORATION_PREFIX: &[u8; 8] = b"\xffresume\x01";
/// The hard state of a log whose restore, recovery or change of engine is not complete.
pub const INCOMPLETE: &[u8; 8] = b"\xffcreate\x01";

/// The parts of the hard state in a node's log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct HardState {
    /// The origin of the cluster, once it is known.
    pub(crate) origin: Option<Origin>,
    /// The age that is stored with the origin.
    pub(crate) age: ClusterAge,
    /// The engine's own hard state, such as its term and vote.
    pub(crate) engine: Option<Bytes>,
}

impl HardState {
    /// Splits the hard state of a log into its parts. Fails if the origin is cut short.
    pub(crate) fn decode(mut state: Bytes) -> Result<Self, MessageError> {
        if state.starts_with(CONTINUATION_PREFIX) {
            ClusterContinuation::take(&mut state.slice(CONTINUATION_PREFIX.len()..))?;
            return Ok(Self::default());
        }
        if state.starts_with(RESTORATION_PREFIX) {
            Restoration::take(&mut state.slice(RESTORATION_PREFIX.len()..))?;
            return Ok(Self::default());
        }
        if is_rolled_back(&state) {
            state = state.slice(ROLLBACK_PREFIX.len()..);
            if state.is_empty() || state == CONFLICT_SUFFIX[..] {
                return Ok(Self::default());
            }
        }
        if !state.starts_with(ORIGIN_PREFIX) {
            return Ok(Self {
                engine: Some(state),
                ..Self::default()
            });
        }
        let mut from = state.slice(ORIGIN_PREFIX.len()..);
        let origin = Some(Origin::take(&mut from)?);
        let (age, engine) = match u8::take(&mut from)?.checked_sub(1) {
            Some(code) => (ClusterAge::from_code(code), Some(from)),
            None => (TrailingAge::take(&mut from)?, None),
        };
        Ok(Self {
            origin,
            age,
            engine,
        })
    }
}

/// Returns the hard state that holds `origin`, `age` and the engine's hard state.
pub(crate) fn with_origin(origin: &Origin, age: ClusterAge, engine: Option<Bytes>) -> Bytes {
    let mut out = BytesMut::from(&ORIGIN_PREFIX[..]);
    origin.put(&mut out);
    if let Some(engine) = engine {
        (1 + age as u8).put(&mut out);
        out.extend_from_slice(&engine);
    } else {
        0_u8.put(&mut out);
        TrailingAge::put(&age, &mut out);
    }
    // A storage keeps each group's hard state in memory, so avoid unused capacity.
    Bytes::copy_from_slice(&out)
}

/// Returns the hard state that holds `continuation`.
pub(crate) fn with_continuation(continuation: &ClusterContinuation) -> Bytes {
    let mut out = BytesMut::from(&CONTINUATION_PREFIX[..]);
    continuation.put(&mut out);
    out.freeze()
}

/// Returns the continuation in `state`, if it holds one.
pub(crate) fn continuation(state: &Bytes) -> Option<ClusterContinuation> {
    let fields = state.strip_prefix(CONTINUATION_PREFIX)?;
    ClusterContinuation::take(&mut state.slice_ref(fields)).ok()
}

/// Returns the hard state that holds `restoration`.
pub(crate) fn with_restoration(restoration: &Restoration) -> Bytes {
    let mut out = BytesMut::from(&RESTORATION_PREFIX[..]);
    restoration.put(&mut out);
    out.freeze()
}

/// Returns the restoration in `state`, if it holds one.
pub(crate) fn restoration(state: &Bytes) -> Option<Restoration> {
    let fields = state.strip_prefix(RESTORATION_PREFIX)?;
    Restoration::take(&mut state.slice_ref(fields)).ok()
}

/// Returns the hard state of a disk that was rolled back.
pub(crate) fn rolled_back(origin: Option<&Origin>) -> Bytes {
    let mut state = ROLLBACK_PREFIX.to_vec();
    if let Some(origin) = origin {
        state.extend_from_slice(&with_origin(origin, ClusterAge::Mixed, None));
    }
    state.into()
}

/// Returns whether `state` records that its disk was rolled back.
pub(crate) fn is_rolled_back(state: &[u8]) -> bool {
    state.starts_with(ROLLBACK_PREFIX)
}

/// Returns the hard state of a log whose committed entries conflict with those of its cluster.
pub(crate) fn with_conflict(origin: Option<&Origin>) -> Bytes {
    [&rolled_back(origin)[..], CONFLICT_SUFFIX].concat().into()
}

/// Returns whether `state` is as an engine wrote it, without any part of the node.
pub(crate) fn is_from_engine(state: &[u8]) -> bool {
    !state.starts_with(ORIGIN_PREFIX)
        && !state.starts_with(RESTORATION_PREFIX)
        && !is_rolled_back(state)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::internal::has_conflict;
    use quorate_consensus_api::{ChangePosition, ClusterId, Index, LogTime};

    use super::*;

    #[test]
    fn continuation_matches_documented_bytes_and_rejects_truncation() {
        let written = ClusterContinuation {
            id: ClusterId([7; 16]),
            last: Index(5),
            fingerprint: [8; 16],
            tail_digest: [9; 16],
            age: ClusterAge::Mixed,
        };
        let state = with_continuation(&written);
        let last = 5_u64.to_le_bytes();
        let fields = [&b"\xffengine\x01"[..], &[7; 16], &last, &[8; 16], &[9; 16]];
        assert_eq!(state, fields.concat());
        assert_eq!(continuation(&state), Some(written));
        let age = ClusterAge::New;
        let of_new_cluster = ClusterContinuation { age, ..written };
        let longer = with_continuation(&of_new_cluster);
        assert_eq!(longer, [&state[..], &[2]].concat());
        assert_eq!(continuation(&longer), Some(of_new_cluster));
        assert_eq!(HardState::decode(state.clone()), Ok(HardState::default()));
        for len in CONTINUATION_PREFIX.len()..state.len() {
            assert!(HardState::decode(state.slice(..len)).is_err(), "{len}");
        }
    }

    #[test]
    fn restoration_matches_documented_bytes_and_rejects_truncation() {
        let written = Restoration::new(ChangePosition::after_entry(Index(4)).next(), LogTime(2));
        let state = with_restoration(&written);
        let fields = [
            &b"\xffresume\x01"[..],
            &5_u64.to_le_bytes(),
            &1_u32.to_le_bytes(),
            &2000_u64.to_le_bytes(),
            &[0],
        ];
        assert_eq!(state, fields.concat());
        assert_eq!(restoration(&state), Some(written));
        assert_eq!(HardState::decode(state.clone()), Ok(HardState::default()));
        for len in RESTORATION_PREFIX.len()..state.len() {
            assert!(HardState::decode(state.slice(..len)).is_err(), "{len}");
        }
    }

    #[test]
    fn conflict_matches_documented_bytes_and_keeps_origin() {
        assert_eq!(with_conflict(None), b"\xffrolled\x01\xffforked\x01"[..]);
        let origin = Origin {
            id: ClusterId([7; 16]),
            initial: None,
        };
        for origin in [None, Some(origin)] {
            let state = with_conflict(origin.as_ref());
            assert!(has_conflict(&state) && !has_conflict(&rolled_back(origin.as_ref())));
            let expected = HardState {
                origin,
                ..HardState::default()
            };
            assert_eq!(HardState::decode(state), Ok(expected));
        }
    }

    #[test]
    fn hard_state_with_origin_matches_documented_bytes() {
        let origin = Origin {
            id: ClusterId([7; 16]),
            initial: None,
        };
        for (age, engine, end) in [
            (ClusterAge::Mixed, Some("vote"), &b"\x01vote"[..]),
            (ClusterAge::Upgraded, Some("vote"), b"\x02vote"),
            (ClusterAge::New, Some("vote"), b"\x03vote"),
            (ClusterAge::Mixed, None, b"\0"),
            (ClusterAge::Upgraded, None, b"\0\x01"),
            (ClusterAge::New, None, b"\0\x02"),
        ] {
            let engine = engine.map(Bytes::from);
            let state = with_origin(&origin, age, engine.clone());
            let fields = [&b"\xfforigin\x01"[..], &[7; 16], &[0], end];
            assert_eq!(state, fields.concat());
            let expected = HardState {
                origin: Some(origin),
                age,
                engine,
            };
            assert_eq!(HardState::decode(state), Ok(expected));
        }
    }
}
