//! Messages that members of the first release cannot read. They have the form of a verdict for a disk that does not exist, so those members
//! drop them. The constants below take the place of that disk.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{MessageError, StoreId};

use crate::cluster_version::ClusterVersion;
use crate::message::peer_message::PeerMessage;

/// The ids of disks are random, so no disk has this one.
pub(crate) const VERSION_MARK: StoreId = StoreId(u128::from_le_bytes(*b"version of node:"));

/// Nor this one.
pub(crate) const GIVEN_STATE_MARK: StoreId = StoreId(u128::from_le_bytes(*b"state of founder"));

/// 8 bytes for the version, 1 for `asks`, 3 that are 0, and 4 for the [digest](consensus_api::Form::digest) of the form of commands.
pub(crate) fn put(out: &mut BytesMut, version: ClusterVersion, asks: bool, form: u32) {
    out.put_u128_le(VERSION_MARK.0);
    out.put_u8(2);
    version.encode(out);
    out.put_u32_le(u32::from(asks));
    out.put_u32_le(form);
}

/// The state that an initial member was given, as far as it can be compared: two that hold the same in another order look alike.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct GivenState {
    /// The length of its snapshot.
    pub(crate) bytes: u64,
    /// The sum of a number for each byte of that.
    pub(crate) sum: u64,
}

pub(crate) fn put_state(out: &mut BytesMut, state: GivenState) {
    out.put_u128_le(GIVEN_STATE_MARK.0);
    out.put_u8(2);
    out.put_u64_le(state.bytes);
    out.put_u64_le(state.sum);
}

pub(crate) fn get_state<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    if from.try_get_u8()? != 2 {
        return Err(MessageError("an unknown version message"));
    }
    Ok(PeerMessage::GivenState(GivenState { bytes: from.try_get_u64_le()?, sum: from.try_get_u64_le()? }))
}

pub(crate) fn get<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    if from.try_get_u8()? != 2 {
        return Err(MessageError("an unknown version message"));
    }
    let version = ClusterVersion::decode(from)?;
    let (asks, form) = (from.try_get_u32_le()? & 1 != 0, from.try_get_u32_le()?);
    Ok(PeerMessage::Version { version, asks, form })
}

/// The marker of [`PeerMessage::DurableStates`].
pub(crate) const DURABLE_STATES_MARK: StoreId = StoreId(u128::from_le_bytes(*b"states of store:"));

pub(crate) fn put_store(out: &mut BytesMut, store: StoreId) {
    out.put_u128_le(DURABLE_STATES_MARK.0);
    out.put_u8(2);
    out.put_u128_le(store.0);
}

pub(crate) fn get_store<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    if from.try_get_u8()? != 2 {
        return Err(MessageError("an unknown message about a store"));
    }
    Ok(PeerMessage::DurableStates { of: StoreId(from.try_get_u128_le()?) })
}
