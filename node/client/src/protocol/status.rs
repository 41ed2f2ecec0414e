//! The wire encoding of a [`Status`].
//!
//! All numbers are little-endian; a text is its length as u32 and UTF-8; a list is its length as
//! u32 and its items.
//!
//! ```text
//! u64 node   text engine   text role   u64 round, u64 node of the generation   u8 0, or u8 1 and u64 leader
//! u64 last   u64 commit   u64 applied   u64 snapshot   u32 length and encoding of the membership
//! list of peers        u64 peer   u64 matched   u64 next   u64 bytes in flight   u8 needs a snapshot
//! list of connections  u64 peer   text address   text state   u8 inbound   u8 0, or u8 1, u8 kind and text reason of the refusal
//! list of refused disks  u64 node   u128 known   u128 found
//! u8 0, or u8 1, u64 entry of the removal and u64 node that reported it, or 0
//! list of warnings     text
//! u8 0, or u8 1 and text why it has stopped
//! 16 bytes of cluster ID, if the node has one
//! the state of leader placement as in a peer message of kind 22, if the node has both that state and a cluster ID
//! ```

use std::collections::BTreeSet;
use std::sync::Mutex;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{
    Encoding, Flag, List, Optional, Text, WithLength, ZeroIsNone,
};
use quorate_consensus_api::{
    ClusterId, ConnectionState, EngineName, PeerConnection, PeerProgress, PeerRefusal,
    PeerRefusalKind, Role, StopCause, Wire, wire,
};
use quorate_lock::lock;
use quorate_node::internal::SNAPSHOT_FAILED;
use quorate_node::{PlacementStatus, Removal, Status, StoreRefusal};

use crate::protocol::wire::{WireError, decode_stop_cause};

const ROLES: [Role; 5] = [
    Role::Leader,
    Role::Follower,
    Role::Candidate,
    Role::Learner,
    Role::Peer,
];
const CONNECTION_STATES: [(ConnectionState, &str); 3] = [
    (ConnectionState::Untried, "untried"),
    (ConnectionState::Open, "open"),
    (ConnectionState::Closed, "closed"),
];
/// Refusal kinds, indexed by their wire number. Append new kinds at the end.
const KINDS: [PeerRefusalKind; 13] = [
    PeerRefusalKind::Other,
    PeerRefusalKind::Version,
    PeerRefusalKind::Cluster,
    PeerRefusalKind::Engine,
    PeerRefusalKind::WrongNode,
    PeerRefusalKind::UnknownPeer,
    PeerRefusalKind::SameNode,
    PeerRefusalKind::SameStore,
    PeerRefusalKind::Feature,
    PeerRefusalKind::Secret,
    PeerRefusalKind::Certificate,
    PeerRefusalKind::Encryption,
    PeerRefusalKind::Unreachable,
];

// The encodings of the structs. These belong to other crates, so they cannot implement `Wire` here.
struct StatusFields;
struct SentFields;
struct ProgressFields;
struct ConnectionFields;
struct PeerRefusalFields;
struct StoreRefusalFields;
struct RemovalFields;

impl Encoding<Status> for StatusFields {
    fn put(status: &Status, out: &mut BytesMut) {
        SentFields::put(status, out);
    }

    /// The protocol has the cause of a failed snapshot only as a warning.
    fn take(from: &mut Bytes) -> Result<Status, WireError> {
        let mut status: Status = SentFields::take(from)?;
        let mut warnings = status.warnings.iter().rev();
        let cause = warnings.find_map(|warning| warning.strip_prefix(SNAPSHOT_FAILED));
        status.snapshot_failure = cause.map(str::to_owned);
        Ok(status)
    }
}

wire!(SentFields for Status {
    node,
    engine as InternedName,
    role as RoleName,
    generation,
    leader as Optional,
    last,
    commit,
    applied,
    snapshot,
    membership as WithLength,
    peers as List<ProgressFields>,
    connections as List<ConnectionFields>,
    refused_stores as List<StoreRefusalFields>,
    removed as Optional<RemovalFields>,
    warnings as List<Text>,
    snapshot_failure as NotSent,
    stopped as Optional<CauseText>,
});
wire!(ProgressFields for PeerProgress { peer, matched, next, inflight_bytes as Size, needs_snapshot as Flag });
wire!(ConnectionFields for PeerConnection {
    peer,
    address as Text,
    reach as StateName,
    calls as Flag,
    refusal as Optional<PeerRefusalFields>,
});
wire!(PeerRefusalFields for PeerRefusal { kind as KindNumber, reason as Text });
wire!(StoreRefusalFields for StoreRefusal { node, known, found });
wire!(RemovalFields for Removal { at, told_by as ZeroIsNone });

/// Returns the response to a request for the status.
pub(crate) fn encode(
    status: &Status,
    cluster_id: Option<ClusterId>,
    placement: Option<PlacementStatus>,
) -> Bytes {
    let mut out = BytesMut::new();
    StatusFields::put(status, &mut out);
    if let Some(id) = cluster_id {
        id.put(&mut out);
        if let Some(placement) = placement {
            placement.put(&mut out);
        }
    }
    out.freeze()
}

/// Decodes the status in a response, and ignores the fields after it.
pub(crate) fn decode(mut from: Bytes) -> Result<Status, WireError> {
    StatusFields::take(&mut from)
}

/// Decodes the cluster ID that follows the status in a response, if the response has one.
pub(crate) fn decode_cluster_id(mut from: Bytes) -> Result<Option<ClusterId>, WireError> {
    StatusFields::take(&mut from)?;
    Ok(ClusterId::take(&mut from).ok())
}

/// Decodes the state of leader placement that follows the cluster ID, if the response has both.
pub(crate) fn decode_placement(mut from: Bytes) -> Result<Option<PlacementStatus>, WireError> {
    StatusFields::take(&mut from)?;
    if ClusterId::take(&mut from).is_err() || from.is_empty() {
        return Ok(None);
    }
    PlacementStatus::take(&mut from).map(Some)
}

/// A role as its name. In an optional role, `None` has the empty name.
pub(super) struct RoleName;

impl Encoding<Option<Role>> for RoleName {
    fn put(role: &Option<Role>, out: &mut BytesMut) {
        put_name(role.map_or("", Role::as_str), out);
    }

    fn take(from: &mut Bytes) -> Result<Option<Role>, WireError> {
        let name = Bytes::take(from)?;
        let role = ROLES.into_iter().find(|role| name == role.as_str());
        if role.is_none() && !name.is_empty() {
            return Err(WireError("an unknown role"));
        }
        Ok(role)
    }
}

impl Encoding<Role> for RoleName {
    fn put(role: &Role, out: &mut BytesMut) {
        put_name(role.as_str(), out);
    }

    fn take(from: &mut Bytes) -> Result<Role, WireError> {
        let role: Option<Role> = Self::take(from)?;
        role.ok_or(WireError("an unknown role"))
    }
}

/// The state of a connection as its name. A state of a later release decodes as `Untried`.
struct StateName;

impl Encoding<ConnectionState> for StateName {
    fn put(state: &ConnectionState, out: &mut BytesMut) {
        let known = CONNECTION_STATES
            .into_iter()
            .find(|(known, _)| known == state);
        put_name(known.map_or("", |(_, name)| name), out);
    }

    fn take(from: &mut Bytes) -> Result<ConnectionState, WireError> {
        let name = Bytes::take(from)?;
        let known = CONNECTION_STATES
            .into_iter()
            .find(|(_, known)| name == *known);
        Ok(known.map_or(ConnectionState::Untried, |(state, _)| state))
    }
}

/// The kind of a refusal as its index in [`KINDS`]. A kind of a later release decodes as `Other`.
struct KindNumber;

impl Encoding<PeerRefusalKind> for KindNumber {
    fn put(kind: &PeerRefusalKind, out: &mut BytesMut) {
        let number = KINDS.iter().position(|known| known == kind).unwrap_or(0);
        (number as u8).put(out);
    }

    fn take(from: &mut Bytes) -> Result<PeerRefusalKind, WireError> {
        let number = usize::from(u8::take(from)?);
        Ok(KINDS.get(number).copied().unwrap_or(PeerRefusalKind::Other))
    }
}

/// A field that takes no bytes, and decodes as `None`.
struct NotSent;

impl<T> Encoding<Option<T>> for NotSent {
    fn put(_: &Option<T>, _: &mut BytesMut) {}

    fn take(_: &mut Bytes) -> Result<Option<T>, WireError> {
        Ok(None)
    }
}

/// The cause of a stop as its message.
struct CauseText;

impl Encoding<StopCause> for CauseText {
    fn put(cause: &StopCause, out: &mut BytesMut) {
        Text::put(&cause.to_string(), out);
    }

    fn take(from: &mut Bytes) -> Result<StopCause, WireError> {
        Text::take(from).map(decode_stop_cause)
    }
}

/// A size in memory as a `u64`.
struct Size;

impl Encoding<usize> for Size {
    fn put(size: &usize, out: &mut BytesMut) {
        (*size as u64).put(out);
    }

    fn take(from: &mut Bytes) -> Result<usize, WireError> {
        Ok(u64::take(from)? as usize)
    }
}

/// The name of an engine as text, which the decoder [interns](engine_name).
struct InternedName;

impl Encoding<EngineName> for InternedName {
    fn put(engine: &EngineName, out: &mut BytesMut) {
        put_name(engine.0, out);
    }

    fn take(from: &mut Bytes) -> Result<EngineName, WireError> {
        Ok(EngineName(engine_name(Text::take(from)?)?))
    }
}

/// Appends `name` in the encoding of a [`Text`].
fn put_name(name: &'static str, out: &mut BytesMut) {
    Bytes::from(name).put(out);
}

/// Maximum number of interned engine names. The names are leaked, so a member must not be able to
/// exhaust the client's memory with them.
const ENGINES_MAX: usize = 64;
const ENGINE_BYTES_MAX: usize = 64;

/// Interns an engine name, because [`EngineName`] requires a `&'static str`.
fn engine_name(name: String) -> Result<&'static str, WireError> {
    static KNOWN: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut known = lock(&KNOWN);
    if let Some(name) = known.get(name.as_str()) {
        return Ok(name);
    }
    if known.len() >= ENGINES_MAX || name.len() > ENGINE_BYTES_MAX {
        return Err(WireError("too many or too long names of engines"));
    }
    let name: &'static str = Box::leak(name.into_boxed_str());
    known.insert(name);
    Ok(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_consensus_api::{Generation, Index, Membership, NodeId, StoreId};

    use super::*;
    use crate::protocol::tests::hex;

    fn full() -> Status {
        let refusal = PeerRefusal {
            kind: PeerRefusalKind::Unreachable,
            reason: "no such host".into(),
        };
        let connection = |peer, reach, refusal| PeerConnection {
            peer: NodeId(peer),
            address: "node.example:7000".into(),
            reach,
            calls: peer == 2,
            refusal,
        };
        Status {
            node: NodeId(1),
            engine: EngineName("raft"),
            role: Role::Leader,
            generation: Generation {
                round: 7,
                node: NodeId(1),
            },
            leader: Some(NodeId(1)),
            last: Index(12),
            commit: Index(11),
            applied: Index(10),
            snapshot: Index(9),
            membership: Membership::of_voters([1, 2, 3].map(NodeId)).unwrap(),
            peers: vec![PeerProgress {
                peer: NodeId(2),
                matched: Index(11),
                next: Index(13),
                inflight_bytes: 300,
                needs_snapshot: true,
            }],
            connections: vec![
                connection(2, ConnectionState::Open, None),
                connection(3, ConnectionState::Closed, Some(refusal)),
            ],
            refused_stores: vec![StoreRefusal {
                node: NodeId(3),
                known: StoreId(1),
                found: StoreId(2),
            }],
            removed: Some(Removal {
                at: Index(8),
                told_by: Some(NodeId(2)),
            }),
            warnings: vec!["a warning".to_owned()],
            snapshot_failure: None,
            stopped: Some("its disk is full".into()),
        }
    }

    /// The encoding of [`full`], with a line for each group of fields.
    const GOLDEN: &str = "
        0100000000000000 04000000 72616674 06000000 6c6561646572
        0700000000000000 0100000000000000 01 0100000000000000
        0c00000000000000 0b00000000000000 0a00000000000000 0900000000000000
        29000000 01 03000000 0100000000000000 0200000000000000 0300000000000000 00000000 00000000 00000000
        01000000 0200000000000000 0b00000000000000 0d00000000000000 2c01000000000000 01
        02000000
            0200000000000000 11000000 6e6f64652e6578616d706c653a37303030 04000000 6f70656e 01 00
            0300000000000000 11000000 6e6f64652e6578616d706c653a37303030 06000000 636c6f736564 00
            01 0c 0c000000 6e6f207375636820686f7374
        01000000 0300000000000000 01000000000000000000000000000000 02000000000000000000000000000000
        01 0800000000000000 0200000000000000
        01000000 09000000 61207761726e696e67
        01 10000000 697473206469736b2069732066756c6c";

    #[test]
    fn status_matches_golden_bytes_and_ignores_further_bytes() {
        assert_eq!(encode(&full(), None, None), hex(GOLDEN));
        let id = Some(ClusterId([7; 16]));
        let mut placement = PlacementStatus::default();
        placement.reason = Some(quorate_node::PlacementReason::Zone);
        let digits = format!("{GOLDEN} 07070707070707070707070707070707 02 00");
        assert_eq!(encode(&full(), id, Some(placement)), hex(&digits));
        let longer = hex(&format!("{digits} ff"));
        assert_eq!(decode(longer.clone()), Ok(full()));
        assert_eq!(decode_cluster_id(longer.clone()), Ok(id));
        assert_eq!(decode_placement(longer), Ok(Some(placement)));
    }

    /// A later release may add states of connections and kinds of refusals.
    #[test]
    fn status_with_unknown_state_and_refusal_kind_decodes() {
        let digits = GOLDEN
            .replace("636c6f736564", "787878787878")
            .replace("01 0c ", "01 ff ");
        let connection = decode(hex(&digits)).unwrap().connections.remove(1);
        assert_eq!(connection.reach, ConnectionState::Untried);
        assert_eq!(connection.refusal.unwrap().kind, PeerRefusalKind::Other);
    }

    #[test]
    fn status_round_trips_and_truncation_fails() {
        let status = full();
        let id = Some(ClusterId([7; 16]));
        let mut placement = PlacementStatus::default();
        placement.reason = Some(quorate_node::PlacementReason::Zone);
        assert_eq!(
            decode_cluster_id(encode(&status, id, Some(placement))),
            Ok(id)
        );
        assert_eq!(
            decode_placement(encode(&status, id, Some(placement))),
            Ok(Some(placement))
        );
        assert_eq!(decode_placement(encode(&status, id, None)), Ok(None));
        let encoded = encode(&status, None, Some(placement));
        assert_eq!(decode_cluster_id(encoded.clone()), Ok(None));
        assert_eq!(decode(encoded.clone()), Ok(status));
        for len in 0..encoded.len() {
            assert!(decode(encoded.slice(..len)).is_err(), "{len}");
        }
    }

    proptest! {
        #[test]
        fn decode_corrupted_byte_never_panics(at in 0..400_usize, byte: u8) {
            let mut encoded = encode(&full(), None, None).to_vec();
            let at = at % encoded.len();
            encoded[at] = byte;
            let _ = decode(encoded.into());
        }
    }
}
