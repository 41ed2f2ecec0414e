//! The encoding of a [`Membership`], used in entries, in snapshots and in messages.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Membership, MembershipError, TOO_MANY};
use crate::{Index, NodeId, StoreId};

// The encoding versions differ only in the fields after the member details.
const PLAIN: u8 = 1;
const WITH_EFFECTIVE_FROM: u8 = 2;
const WITH_RETURNS: u8 = 3;
const WITH_BOTH: u8 = 4;

impl Membership {
    /// Encodes the membership. All numbers are little-endian:
    /// * a version (`u8`);
    /// * three times a `u32` count and that many `u64` IDs: voters, outgoing voters, learners;
    /// * a `u32` count of described members, and for each its `u64` ID, its store (`u128`, 0 when
    ///   unknown), the length of its address (`u8`) and the address. If the member is about to
    ///   move, U+001F and its former address are part of the address;
    /// * in versions 2 and 4 the `u64` index of the first entry that the outgoing voters do not
    ///   decide about;
    /// * in versions 3 and 4 a `u32` count and the `u64` IDs of the learners that are [promoted
    ///   back](Self::returns) to voter.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let returning: Vec<NodeId> = self
            .sets
            .infos
            .iter()
            .filter(|info| info.returns)
            .map(|info| info.node)
            .collect();
        out.put_u8(match (self.effective_from, returning.is_empty()) {
            (None, true) => PLAIN,
            (Some(_), true) => WITH_EFFECTIVE_FROM,
            (None, false) => WITH_RETURNS,
            (Some(_), false) => WITH_BOTH,
        });
        for set in [self.voters(), self.outgoing(), self.learners()] {
            encode_set(set, &mut out);
        }
        out.put_u32_le(self.sets.infos.len() as u32);
        for info in &self.sets.infos {
            out.put_u64_le(info.node.0);
            out.put_u128_le(info.store.0);
            out.put_u8(info.address.len() as u8);
            out.put_slice(info.address.as_bytes());
        }
        if let Some(effective_from) = self.effective_from {
            out.put_u64_le(effective_from.0);
        }
        if !returning.is_empty() {
            encode_set(&returning, &mut out);
        }
        out.freeze()
    }

    /// Decodes a membership that [`encode`](Self::encode) produced.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if bytes are missing or left over, the version is unknown, a
    /// count exceeds [`MEMBERS_MAX`](Self::MEMBERS_MAX), or [`encode`](Self::encode) would write
    /// something else.
    pub fn decode(bytes: &[u8]) -> Result<Self, MembershipError> {
        let mut rest = bytes;
        let from = &mut rest;
        let version = from.try_get_u8().map_err(truncated)?;
        if !(PLAIN..=WITH_BOTH).contains(&version) {
            return Err(MembershipError(
                "its version is unknown; use a newer program",
            ));
        }
        let voters = decode_set(from)?;
        let outgoing = decode_set(from)?;
        let learners = decode_set(from)?;
        let mut membership = Self::new(voters, outgoing, learners)?;
        for _ in 0..decode_count(from, 3 * Self::MEMBERS_MAX)? {
            let node = NodeId(from.try_get_u64_le().map_err(truncated)?);
            let store = StoreId(from.try_get_u128_le().map_err(truncated)?);
            let length = usize::from(from.try_get_u8().map_err(truncated)?);
            let (address, tail) = from
                .split_at_checked(length)
                .ok_or(MembershipError(CUT_SHORT))?;
            *from = tail;
            let address =
                str::from_utf8(address).map_err(|_| MembershipError("an address is no text"))?;
            membership = membership
                .with_address(node, address)?
                .with_store(node, store)?;
        }
        if [WITH_EFFECTIVE_FROM, WITH_BOTH].contains(&version) {
            membership.effective_from = Some(Index(from.try_get_u64_le().map_err(truncated)?));
        }
        if [WITH_RETURNS, WITH_BOTH].contains(&version) {
            for node in decode_set(from)? {
                membership.update_info(node, |info| info.returns = true)?;
            }
        }
        if !rest.is_empty() {
            return Err(MembershipError("bytes are left over"));
        }
        if membership.encode() != bytes {
            return Err(MembershipError("members are out of order or listed twice"));
        }
        Ok(membership)
    }
}

const CUT_SHORT: &str = "it is cut short";

fn truncated(_: bytes::TryGetError) -> MembershipError {
    MembershipError(CUT_SHORT)
}

fn decode_count(from: &mut &[u8], count_max: usize) -> Result<usize, MembershipError> {
    let count = from.try_get_u32_le().map_err(truncated)? as usize;
    if count > count_max {
        Err(MembershipError(TOO_MANY))
    } else {
        Ok(count)
    }
}

fn encode_set(nodes: &[NodeId], out: &mut BytesMut) {
    out.put_u32_le(nodes.len() as u32);
    nodes.iter().for_each(|node| out.put_u64_le(node.0));
}

fn decode_set(from: &mut &[u8]) -> Result<Vec<NodeId>, MembershipError> {
    let count = decode_count(from, Membership::MEMBERS_MAX)?;
    (0..count)
        .map(|_| from.try_get_u64_le().map(NodeId).map_err(truncated))
        .collect()
}
