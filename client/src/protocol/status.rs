//! The wire encoding of a [`Status`].
//!
//! All numbers are little-endian; a text is its length as u32 and UTF-8; a list is its length as u32 and its items.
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
//! 16 bytes of cluster ID, if the node has one; clients before 0.1.2 ignore them
//! the state of leader placement as in a peer message of kind 22, if the node has both that state and a cluster ID
//! ```

use std::collections::BTreeSet;
use std::sync::Mutex;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{
    ClusterId, ConnectionState, EngineName, Generation, Index, Membership, NodeId, PeerConnection,
    PeerProgress, PeerRefusal, PeerRefusalKind, Role, StoreId,
};
use node::{PlacementStatus, Removal, Status, StoreRefusal};

use crate::lock::lock;
use crate::protocol::wire::WireError;

pub(super) const ROLES: [Role; 5] =
    [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Peer];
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
    PeerRefusalKind::Stranger,
    PeerRefusalKind::SameNode,
    PeerRefusalKind::SameStore,
    PeerRefusalKind::Feature,
    PeerRefusalKind::Secret,
    PeerRefusalKind::Certificate,
    PeerRefusalKind::Encryption,
    PeerRefusalKind::OutOfReach,
];

pub(crate) fn encode(
    status: &Status,
    cluster_id: Option<ClusterId>,
    placement: Option<PlacementStatus>,
) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u64_le(status.node.0);
    put_text(status.engine.0, &mut out);
    put_text(status.role.as_str(), &mut out);
    status.generation.encode(&mut out);
    put_option(status.leader, &mut out, |leader, out| out.put_u64_le(leader.0));
    for index in [status.last, status.commit, status.applied, status.snapshot] {
        out.put_u64_le(index.0);
    }
    let membership = status.membership.encode();
    out.put_u32_le(membership.len() as u32);
    out.put_slice(&membership);
    put_list(&status.peers, &mut out, |peer, out| {
        for number in [peer.peer.0, peer.matched.0, peer.next.0, peer.inflight_bytes as u64] {
            out.put_u64_le(number);
        }
        out.put_u8(peer.needs_snapshot.into());
    });
    put_list(&status.connections, &mut out, |connection, out| {
        out.put_u64_le(connection.peer.0);
        put_text(&connection.address, out);
        let reach = CONNECTION_STATES.iter().find(|(reach, _)| *reach == connection.reach);
        put_text(reach.map_or("", |(_, name)| name), out);
        out.put_u8(connection.calls.into());
        put_option(connection.refusal.as_ref(), out, |refusal, out| {
            out.put_u8(KINDS.iter().position(|kind| *kind == refusal.kind).unwrap_or(0) as u8);
            put_text(&refusal.reason, out);
        });
    });
    put_list(&status.refused_stores, &mut out, |refusal, out| {
        out.put_u64_le(refusal.node.0);
        out.put_u128_le(refusal.known.0);
        out.put_u128_le(refusal.found.0);
    });
    put_option(status.removed, &mut out, |removal, out| {
        out.put_u64_le(removal.at.0);
        out.put_u64_le(removal.told_by.map_or(0, |node| node.0));
    });
    put_list(&status.notes, &mut out, |note, out| put_text(note, out));
    put_option(status.stopped.as_ref(), &mut out, |cause, out| put_text(cause, out));
    if let Some(id) = cluster_id {
        out.put_slice(&id.0);
        placement.iter().for_each(|placement| placement.encode(&mut out));
    }
    out.freeze()
}

pub(crate) fn decode(mut from: Bytes) -> Result<Status, WireError> {
    get_status(&mut from)
}

pub(crate) fn decode_cluster_id(mut from: Bytes) -> Result<Option<ClusterId>, WireError> {
    get_status(&mut from)?;
    Ok(from.first_chunk().copied().map(ClusterId))
}

pub(crate) fn decode_placement(mut from: Bytes) -> Result<Option<PlacementStatus>, WireError> {
    get_status(&mut from)?;
    if from.len() <= size_of::<ClusterId>() {
        return Ok(None);
    }
    from.advance(size_of::<ClusterId>());
    PlacementStatus::decode(&mut from).map(Some).map_err(|_| WireError("no valid state of leader placement"))
}

fn get_status(from: &mut Bytes) -> Result<Status, WireError> {
    let node = NodeId(from.try_get_u64_le()?);
    let engine = EngineName(engine_name(get_text(from)?)?);
    let role = get_text(from)?;
    let role = ROLES.into_iter().find(|known| known.as_str() == role).ok_or(WireError("an unknown role"))?;
    let generation = Generation::decode(from)?;
    let leader = get_option(from, |from| Ok(NodeId(from.try_get_u64_le()?)))?;
    let mut index = || Ok::<_, WireError>(Index(from.try_get_u64_le()?));
    let (last, commit, applied, snapshot) = (index()?, index()?, index()?, index()?);
    let membership = Membership::decode(&get_bytes(from)?).map_err(|_| WireError("no valid membership"))?;
    let peers = get_list(from, |from| {
        Ok(PeerProgress {
            peer: NodeId(from.try_get_u64_le()?),
            matched: Index(from.try_get_u64_le()?),
            next: Index(from.try_get_u64_le()?),
            inflight_bytes: from.try_get_u64_le()? as usize,
            needs_snapshot: from.try_get_u8()? != 0,
        })
    })?;
    let connections = get_list(from, |from| {
        let (peer, address, reach) =
            (NodeId(from.try_get_u64_le()?), get_text(from)?.into(), get_text(from)?);
        let reach = CONNECTION_STATES
            .iter()
            .find(|(_, name)| *name == reach)
            .map_or(ConnectionState::Untried, |(reach, _)| *reach);
        let calls = from.try_get_u8()? != 0;
        let refusal = get_option(from, |from| {
            let kind = KINDS.get(usize::from(from.try_get_u8()?)).copied();
            Ok(PeerRefusal { kind: kind.unwrap_or(PeerRefusalKind::Other), reason: get_text(from)?.into() })
        })?;
        Ok(PeerConnection { peer, address, reach, calls, refusal })
    })?;
    let refused_stores = get_list(from, |from| {
        let node = NodeId(from.try_get_u64_le()?);
        let (known, found) = (StoreId(from.try_get_u128_le()?), StoreId(from.try_get_u128_le()?));
        Ok(StoreRefusal { node, known, found })
    })?;
    let removed = get_option(from, |from| {
        let (at, by) = (Index(from.try_get_u64_le()?), from.try_get_u64_le()?);
        Ok(Removal { at, told_by: (by > 0).then_some(NodeId(by)) })
    })?;
    let notes = get_list(from, get_text)?;
    let stopped = get_option(from, |from| Ok(get_text(from)?.into()))?;
    Ok(Status {
        node,
        engine,
        role,
        generation,
        leader,
        last,
        commit,
        applied,
        snapshot,
        membership,
        peers,
        connections,
        refused_stores,
        removed,
        notes,
        stopped,
    })
}

/// Maximum number of interned engine names. The names are leaked, so a member must not be able to exhaust the client's memory with them.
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

pub(super) fn put_text(text: &str, out: &mut BytesMut) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

pub(super) fn put_list<T>(items: &[T], out: &mut BytesMut, put: impl Fn(&T, &mut BytesMut)) {
    out.put_u32_le(items.len() as u32);
    items.iter().for_each(|item| put(item, out));
}

pub(super) fn put_option<T>(value: Option<T>, out: &mut BytesMut, put: impl FnOnce(T, &mut BytesMut)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(value, out);
    }
}

fn get_bytes(from: &mut Bytes) -> Result<Bytes, WireError> {
    let len = from.try_get_u32_le()? as usize;
    if len > from.len() { Err(WireError("a status is cut short")) } else { Ok(from.split_to(len)) }
}

pub(super) fn get_text(from: &mut Bytes) -> Result<String, WireError> {
    Ok(String::from_utf8_lossy(&get_bytes(from)?).into_owned())
}

/// Decodes a list. Nothing is preallocated, so a forged length costs no memory.
pub(super) fn get_list<T>(
    from: &mut Bytes,
    mut get: impl FnMut(&mut Bytes) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let (count, mut items) = (from.try_get_u32_le()?, Vec::new());
    for _ in 0..count {
        items.push(get(from)?);
    }
    Ok(items)
}

pub(super) fn get_option<T>(
    from: &mut Bytes,
    get: impl FnOnce(&mut Bytes) -> Result<T, WireError>,
) -> Result<Option<T>, WireError> {
    if from.try_get_u8()? == 0 { Ok(None) } else { get(from).map(Some) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::tests::hex;

    fn full() -> Status {
        let refusal = PeerRefusal { kind: PeerRefusalKind::OutOfReach, reason: "no such host".into() };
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
            generation: Generation { round: 7, node: NodeId(1) },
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
            refused_stores: vec![StoreRefusal { node: NodeId(3), known: StoreId(1), found: StoreId(2) }],
            removed: Some(Removal { at: Index(8), told_by: Some(NodeId(2)) }),
            notes: vec!["a warning".to_owned()],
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
        placement.reason = Some(node::PlacementReason::Zone);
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
        let digits = GOLDEN.replace("636c6f736564", "787878787878").replace("01 0c ", "01 ff ");
        let connection = decode(hex(&digits)).unwrap().connections.remove(1);
        assert_eq!(connection.reach, ConnectionState::Untried);
        assert_eq!(connection.refusal.unwrap().kind, PeerRefusalKind::Other);
    }

    #[test]
    fn status_round_trips_and_truncation_fails() {
        let status = full();
        let id = Some(ClusterId([7; 16]));
        let mut placement = PlacementStatus::default();
        placement.reason = Some(node::PlacementReason::Zone);
        assert_eq!(decode_cluster_id(encode(&status, id, Some(placement))), Ok(id));
        assert_eq!(decode_placement(encode(&status, id, Some(placement))), Ok(Some(placement)));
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
