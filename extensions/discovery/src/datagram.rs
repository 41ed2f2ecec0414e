//! [`Datagram`]: what machines send each other, and [`Seal`], which keeps it from others.

use std::net::SocketAddr;

use chacha20poly1305::aead::{Aead as _, KeyInit as _};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use credentials::Secret;
use serde::{Deserialize, Serialize};

use crate::bootstrap;
use crate::gossip::Rumour;
use crate::machine::MachineId;
use crate::records::Record;
use crate::swim::Peer;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Datagram {
    Gossip(Rumour),
    /// To the address of a seed: which machine is there?
    Hello {
        at: SocketAddr,
        peer: Peer,
        record: Record,
    },
    /// The answer.
    Here {
        at: SocketAddr,
        peer: Peer,
        record: Record,
    },
    Bootstrap {
        from: MachineId,
        to: MachineId,
        message: bootstrap::Message,
    },
    /// To the leader: add this machine.
    Join(JoinRequest),
    /// The answer.
    Joined {
        machine: MachineId,
        outcome: JoinOutcome,
    },
}

/// A machine asks to become a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) machine: MachineId,
    /// The node whose data it has, if it was a member before. Otherwise the leader chooses one.
    pub(crate) node: Option<u64>,
    pub(crate) address: String,
    /// A new node gets a higher id than this: the highest that the machine which asks, or the one which is asked, has heard of.
    pub(crate) last_node: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum JoinOutcome {
    /// It is a member, as this node. `peers` are all members and their addresses.
    Added { node: u64, peers: Vec<(u64, String)> },
    /// Only the leader adds machines, so that no two get the same node. This node leads.
    Redirect { leader: u64 },
    /// It has to wait, for this reason.
    NotYet(String),
}

/// The longest datagram of UDP over IPv4.
pub(crate) const BYTES_MAX: usize = 65_507;
const NONCE_BYTES: usize = 24;

/// Encrypts and authenticates each datagram with a key made of the cluster's secret and its name. Without a secret it only keeps clusters
/// apart.
pub(crate) struct Seal(XChaCha20Poly1305);

impl Seal {
    pub(crate) fn new(cluster: &str, secret: Option<&Secret>) -> Self {
        let purpose = format!("quorate discovery of {cluster}");
        let key = secret.map_or_else(|| Secret::public(&purpose), |secret| secret.derive(&purpose));
        Self(XChaCha20Poly1305::new(&key.into()))
    }

    /// `None` if the system has no random numbers.
    pub(crate) fn close(&self, datagram: &Datagram) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).ok()?;
        let body = postcard::to_stdvec(datagram).ok()?;
        let sealed = self.0.encrypt(&XNonce::from(nonce), &*body).ok()?;
        Some([&nonce[..], &sealed].concat())
    }

    /// `None` for a datagram of another cluster, with another secret, or of a stranger.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Datagram> {
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        postcard::from_bytes(&self.0.decrypt(&XNonce::from(*nonce), sealed).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datagram_opens_with_the_same_name_and_secret_only() {
        let secret = Secret::new([7; 32]).unwrap();
        let datagram =
            Datagram::Joined { machine: MachineId(4), outcome: JoinOutcome::Redirect { leader: 5 } };
        let seal = Seal::new("orders", Some(&secret));
        let closed = seal.close(&datagram).unwrap();
        assert_eq!(seal.open(&closed), Some(datagram.clone()));
        assert_ne!(seal.close(&datagram).unwrap(), closed, "each has a nonce of its own");
        for other in [Seal::new("orders", None), Seal::new("others", Some(&secret))] {
            assert_eq!(other.open(&closed), None);
        }
        for at in 0..closed.len() {
            let mut changed = closed.clone();
            changed[at] ^= 1;
            assert_eq!(seal.open(&changed), None, "byte {at}");
            assert_eq!(seal.open(&closed[..at]), None, "{at} bytes");
        }
    }
}
