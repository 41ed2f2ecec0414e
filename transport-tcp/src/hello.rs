//! [`Hello`]: the first frame of each side of a handshake, and its encoding.
//!
//! ```text
//!  0  u8   lowest supported protocol version
//!  1  u8   highest supported protocol version
//!  2  u8   purpose          3  u8  reserved, 0
//!  4  u32  largest accepted payload
//!  8  u64  from (node)     16  u64  to (node)
//! 24  u128 store           40  u64  incarnation
//! 48  u8   length, then the cluster's name
//!  .. u8   length, then the engine's name
//!  .. u32  features offered
//!  .. u32  features demanded
//!  .. 32 bytes, random: the nonce
//!  .. u16  the port that the sender listens on; optional
//!  .. fields that later versions append, which are skipped
//! ```

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut};
use quorate_consensus_api::{
    ClusterName, Identity, Incarnation, NodeId, PROTOCOL_VERSION, StoreId,
};

use crate::frame::FrameError;
use crate::refusal::Refusal;

pub(crate) const VERSIONS: RangeInclusive<u8> = PROTOCOL_VERSION..=PROTOCOL_VERSION;
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 1 << 10;
/// Size of the fields before the names.
const FIXED_BYTES: usize = 48;
/// Size of the mandatory fields after the names.
const TAIL_BYTES: usize = 8 + NONCE_BYTES;
pub(crate) const NONCE_BYTES: usize = 32;
/// The longest engine name accepted; `EngineName` allows 32.
const ENGINE_BYTES_MAX: usize = 32;

/// Features of the protocol, one bit each.
pub(crate) mod feature {
    /// The sender accepts frames of any group, and skips the frames of groups that it does not
    /// have.
    pub(crate) const GROUPS: u32 = 1;
    /// The sender has a shared secret. It demands this feature unless the secret is optional.
    pub(crate) const SECRET: u32 = 2;
    /// The sender accepts connections with the purpose [`Large`](super::Purpose::Large). Every
    /// supported release offers this feature, and no release before 0.1.3 does.
    pub(crate) const LARGE: u32 = 4;
    /// The sender encrypts with its secret. Release 0.1.3 does not offer this feature.
    pub(crate) const NOISE: u32 = 8;
}

/// The lanes that a connection carries. A node dials each peer once per purpose.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Purpose {
    /// The connection carries the control and data lanes.
    Consensus = 0,
    /// The connection carries the bulk lane, which is separate so that it does not delay the other
    /// lanes.
    Bulk = 1,
    /// The connection is the path for large frames. On a shared connection, other frames would wait
    /// behind the socket buffers even if large frames were split.
    Large = 2,
}

/// The handshake message: the sender's identity and capabilities, the intended receiver, and the
/// purpose of the connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    pub(crate) versions: RangeInclusive<u8>,
    pub(crate) purpose: Purpose,
    pub(crate) frame_bytes_max: u32,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) store: StoreId,
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster: ClusterName,
    pub(crate) engine: String,
    /// The sender's features, one bit each. Unknown bits are ignored.
    pub(crate) offers: u32,
    /// The features that the receiver must have.
    pub(crate) demands: u32,
    /// Random for each connection; zeros without a secret.
    pub(crate) nonce: [u8; NONCE_BYTES],
    /// The port that the sender listens on, for messages to the operator; 0 if it is unknown.
    pub(crate) port: u16,
}

/// The connection parameters that both sides negotiate from the two hellos.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Agreement {
    pub(crate) version: u8,
    pub(crate) frame_bytes_max: usize,
    pub(crate) secret_use: SecretUse,
}

/// How a connection uses the shared secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SecretUse {
    /// A side has no secret.
    None,
    /// The sides exchange MACs, and encrypt nothing, because the peer runs release 0.1.3.
    Macs,
    /// A Noise handshake authenticates both sides, and all further bytes are encrypted.
    Noise,
}

impl Hello {
    pub(crate) fn new(
        identity: &Identity,
        to: NodeId,
        purpose: Purpose,
        frame_bytes_max: usize,
    ) -> Self {
        Self {
            versions: VERSIONS,
            purpose,
            frame_bytes_max: u32::try_from(frame_bytes_max).unwrap_or(u32::MAX),
            from: identity.node,
            to,
            store: identity.store,
            incarnation: identity.incarnation,
            cluster: identity.cluster.clone(),
            engine: identity.engine.0.to_owned(),
            offers: feature::GROUPS | feature::LARGE,
            demands: 0,
            nonce: [0; NONCE_BYTES],
            port: 0,
        }
    }

    /// Offers the shared secret, and demands it unless it is optional. `nonce` must be fresh.
    pub(crate) fn with_secret(mut self, nonce: [u8; NONCE_BYTES], is_optional: bool) -> Self {
        self.offers |= feature::SECRET | feature::NOISE;
        if !is_optional {
            self.demands |= feature::SECRET;
        }
        self.nonce = nonce;
        self
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(
            FIXED_BYTES + self.cluster.as_str().len() + self.engine.len() + 2 + TAIL_BYTES,
        );
        out.put_u8(*self.versions.start());
        out.put_u8(*self.versions.end());
        out.put_u8(self.purpose as u8);
        out.put_u8(0);
        out.put_u32_le(self.frame_bytes_max);
        out.put_u64_le(self.from.0);
        out.put_u64_le(self.to.0);
        out.put_u128_le(self.store.0);
        out.put_u64_le(self.incarnation.0);
        for name in [self.cluster.as_str(), &self.engine] {
            out.put_u8(name.len() as u8);
            out.put_slice(name.as_bytes());
        }
        out.put_u32_le(self.offers);
        out.put_u32_le(self.demands);
        out.put_slice(&self.nonce);
        if self.port != 0 {
            out.put_u16_le(self.port);
        }
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, FrameError> {
        let malformed = || FrameError::Malformed { what: "hello" };
        if bytes.len() < FIXED_BYTES {
            return Err(malformed());
        }
        let versions = bytes.get_u8()..=bytes.get_u8();
        let purpose = match bytes.get_u8() {
            0 => Purpose::Consensus,
            1 => Purpose::Bulk,
            2 => Purpose::Large,
            _ => return Err(FrameError::Reserved { field: "purpose" }),
        };
        if bytes.get_u8() != 0 {
            return Err(FrameError::Reserved { field: "reserved" });
        }
        let frame_bytes_max = bytes.get_u32_le();
        let from = NodeId(bytes.get_u64_le());
        let to = NodeId(bytes.get_u64_le());
        let store = StoreId(bytes.get_u128_le());
        let incarnation = Incarnation(bytes.get_u64_le());
        let cluster = decode_name(&mut bytes)
            .and_then(ClusterName::new)
            .ok_or_else(malformed)?;
        let engine = decode_name(&mut bytes).ok_or_else(malformed)?;
        if engine.is_empty() || engine.len() > ENGINE_BYTES_MAX {
            return Err(malformed());
        }
        if bytes.len() < TAIL_BYTES {
            return Err(malformed());
        }
        let offers = bytes.get_u32_le();
        let demands = bytes.get_u32_le();
        let mut nonce = [0; NONCE_BYTES];
        bytes.copy_to_slice(&mut nonce);
        Ok(Self {
            versions,
            purpose,
            frame_bytes_max,
            from,
            to,
            store,
            incarnation,
            cluster,
            engine: engine.to_owned(),
            offers,
            demands,
            nonce,
            port: bytes.try_get_u16_le().unwrap_or(0),
        })
    }

    /// Negotiates the connection parameters from the peer's hello (`self`) and `local_hello`, or
    /// refuses. Both sides reach the same result.
    pub(crate) fn agree(&self, local_hello: &Self) -> Result<Agreement, Refusal> {
        let me = local_hello.from;
        let peer = self.from;
        let version = *self.versions.end().min(local_hello.versions.end());
        if !self.versions.contains(&version) || !local_hello.versions.contains(&version) {
            let theirs = self.versions.clone();
            let ours = local_hello.versions.clone();
            return Err(Refusal::Version {
                me,
                ours,
                peer,
                theirs,
            });
        }
        if self.cluster != local_hello.cluster {
            let theirs = self.cluster.clone();
            let ours = local_hello.cluster.clone();
            return Err(Refusal::Cluster {
                me,
                ours,
                peer,
                theirs,
            });
        }
        if self.engine != local_hello.engine {
            let theirs = self.engine.clone();
            let ours = local_hello.engine.clone();
            return Err(Refusal::Engine {
                me,
                ours,
                peer,
                theirs,
            });
        }
        if peer == me && self.to != me && self.incarnation == local_hello.incarnation {
            return Err(Refusal::OwnAddress {
                me,
                wanted: self.to,
            });
        }
        if peer == me {
            return Err(Refusal::SameNode { node: me });
        }
        if self.to != me {
            return Err(Refusal::Address {
                peer,
                wanted: self.to,
                me,
            });
        }
        if self.store == local_hello.store && self.store != StoreId::default() {
            return Err(Refusal::SameStore { me, peer });
        }
        // Not among the demands, because the peer would then refuse first, without the remedy.
        if self.offers & feature::LARGE == 0 {
            return Err(Refusal::UnsupportedRelease { me, peer });
        }
        self.check_demands_of(local_hello)?;
        local_hello.check_demands_of(self)?;
        let frame_bytes_max = self.frame_bytes_max.min(local_hello.frame_bytes_max) as usize;
        // The MACs cover both hellos too, so nobody can remove an offer of Noise on the way.
        let secret_use = match self.offers & local_hello.offers {
            common if common & feature::SECRET == 0 => SecretUse::None,
            common if common & feature::NOISE == 0 => SecretUse::Macs,
            _ => SecretUse::Noise,
        };
        Ok(Agreement {
            version,
            frame_bytes_max,
            secret_use,
        })
    }

    /// Checks that `self` offers all features that `other` requires.
    fn check_demands_of(&self, other: &Self) -> Result<(), Refusal> {
        let features = other.demands & !self.offers;
        let demands = other.from;
        let lacks = self.from;
        match features {
            0 => Ok(()),
            features if features & feature::SECRET != 0 => {
                Err(Refusal::NoSecret { demands, lacks })
            }
            features => Err(Refusal::Feature {
                demands,
                lacks,
                features,
            }),
        }
    }
}

/// Reads a UTF-8 string with a 1-byte length prefix.
fn decode_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let (&len, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(len.into())?;
    *bytes = rest;
    std::str::from_utf8(name).ok()
}

#[cfg(test)]
mod tests;
