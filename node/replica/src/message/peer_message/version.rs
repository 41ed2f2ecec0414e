//! The encoding of messages that release 0.1.0 does not know. Each is encoded as a verdict for a reserved store ID, so that release drops
//! it. Real store IDs are random, and do not collide with the reserved IDs.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{MessageError, StoreId};

use crate::cluster_version::ClusterVersion;
use crate::message::peer_message::PeerMessage;
use crate::message::state_checksum::StateChecksum;

/// Reserved store ID that marks a [`PeerMessage::Version`].
pub(crate) const VERSION_MARK: StoreId = StoreId(u128::from_le_bytes(*b"version of node:"));

/// Reserved store ID that marks a [`PeerMessage::StateChecksum`].
pub(crate) const STATE_CHECKSUM_MARK: StoreId = StoreId(u128::from_le_bytes(*b"state of founder"));

/// Reserved store ID that marks a [`PeerMessage::Hello`].
pub(crate) const HELLO_MARK: StoreId = StoreId(u128::from_le_bytes(*b"hello of cluster"));

/// The body of a verdict, which versions before 0.1.2 expect after the store ID.
const PADDING: [u8; 17] = [2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

pub(crate) fn put_hello(out: &mut BytesMut) {
    out.put_u128_le(HELLO_MARK.0);
    out.put_slice(&PADDING);
}

pub(crate) fn get_hello<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let mut padding = [0; PADDING.len()];
    from.try_copy_to_slice(&mut padding)?;
    if padding == PADDING { Ok(PeerMessage::Hello) } else { Err(MessageError("an unknown hello")) }
}

/// Encodes a version message: 8 bytes for the version, 1 for each of the `flags` (`asks`, `supports_placement`, `supports_health`), a zero
/// byte, and 4 for the [digest](consensus_api::PayloadSchema::digest) of the command schema.
pub(crate) fn put(out: &mut BytesMut, version: ClusterVersion, flags: [bool; 3], schema: u32) {
    out.put_u128_le(VERSION_MARK.0);
    out.put_u8(2);
    consensus_api::Wire::put(&version, out);
    out.put_slice(&flags.map(u8::from));
    out.put_u8(0);
    out.put_u32_le(schema);
}

pub(crate) fn put_state(out: &mut BytesMut, state: StateChecksum) {
    out.put_u128_le(STATE_CHECKSUM_MARK.0);
    out.put_u8(2);
    out.put_u64_le(state.bytes);
    out.put_u64_le(state.sum);
}

pub(crate) fn get_state<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    if from.try_get_u8()? != 2 {
        return Err(MessageError("an unknown version message"));
    }
    Ok(PeerMessage::StateChecksum(StateChecksum {
        bytes: from.try_get_u64_le()?,
        sum: from.try_get_u64_le()?,
    }))
}

pub(crate) fn get<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    if from.try_get_u8()? != 2 {
        return Err(MessageError("an unknown version message"));
    }
    let version = ClusterVersion::decode(from)?;
    let [asks, supports_placement, supports_health, _] =
        from.try_get_u32_le()?.to_le_bytes().map(|byte| byte & 1 != 0);
    Ok(PeerMessage::Version {
        version,
        asks,
        schema: from.try_get_u32_le()?,
        supports_placement,
        supports_health,
    })
}

/// Reserved store ID that marks a [`PeerMessage::DurableStates`].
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
