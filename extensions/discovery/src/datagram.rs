//! [`Datagram`]: the UDP messages between machines, and [`Cipher`], which encrypts them.

use std::net::SocketAddr;

use chacha20poly1305::aead::{Aead as _, KeyInit as _};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use quorate_net::Secret;
use serde::{Deserialize, Serialize};

use crate::bootstrap;
use crate::gossip::GossipMessage;
use crate::machine::MachineId;
use crate::records::Record;
use crate::swim::Peer;

/// A UDP message between machines.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Datagram {
    Gossip(GossipMessage),
    /// A probe of the seed address `at`, to identify the machine there.
    Hello {
        at: SocketAddr,
        peer: Peer,
        record: Record,
    },
    /// The response to `Hello`.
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
    /// A request to add the sender to the cluster.
    Join(JoinRequest),
    /// The response to `Join`.
    Joined {
        machine: MachineId,
        outcome: JoinOutcome,
    },
}

/// A machine's request to become a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) machine: MachineId,
    /// The machine's node ID, if it was a member before. If `None`, the leader assigns an ID.
    pub(crate) node: Option<u64>,
    pub(crate) address: String,
    /// The highest node ID known to the sender or the receiver. A new node gets a higher ID.
    pub(crate) last_node: u64,
}

/// The response to a [`JoinRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum JoinOutcome {
    /// The machine is a member with the ID `node`. `peers` lists all members with their addresses.
    Added {
        node: u64,
        peers: Vec<(u64, String)>,
    },
    /// The request must go to `leader`. Only the leader adds machines, so that node IDs are unique.
    Redirect { leader: u64 },
    /// The machine must retry later, for the given reason.
    NotYet(String),
}

/// Maximum UDP payload over IPv4.
pub(crate) const BYTES_MAX: usize = 65_507;
const NONCE_BYTES: usize = 24;

/// Authenticated encryption of datagrams, with a key derived from the cluster's secret and name.
/// Without a secret, the key is public and only separates clusters.
///
/// The keys are derived for each datagram, so that a reload of the secret takes effect at once. The
/// current secret encrypts, and every accepted secret decrypts.
pub(crate) struct Cipher {
    /// The context of the key derivation. It contains the cluster's name.
    purpose: String,
    secret: Option<Secret>,
}

impl Cipher {
    pub(crate) fn new(cluster: &str, secret: Option<&Secret>) -> Self {
        Self {
            purpose: format!("quorate discovery of {cluster}"),
            secret: secret.cloned(),
        }
    }

    /// Returns the cipher of each accepted secret, beginning with the current secret.
    fn accepted(&self) -> impl Iterator<Item = XChaCha20Poly1305> {
        let keys = match &self.secret {
            Some(secret) => secret.derive_accepted(&self.purpose),
            None => vec![Secret::public(&self.purpose)],
        };
        keys.into_iter()
            .map(|key| XChaCha20Poly1305::new(&key.into()))
    }

    /// Encodes and encrypts `datagram`. Returns `None` if the system has no source of randomness.
    pub(crate) fn encrypt(&self, datagram: &Datagram) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).ok()?;
        let body = postcard::to_stdvec(datagram).ok()?;
        let ciphertext = self
            .accepted()
            .next()?
            .encrypt(&XNonce::from(nonce), &*body)
            .ok()?;
        Some([&nonce[..], &ciphertext].concat())
    }

    /// Decrypts and decodes a datagram. Returns `None` if the cluster name or secret differs, or
    /// the bytes are not a valid datagram.
    pub(crate) fn decrypt(&self, ciphertext: &[u8]) -> Option<Datagram> {
        let (nonce, ciphertext) = ciphertext.split_first_chunk::<NONCE_BYTES>()?;
        let body = self
            .accepted()
            .find_map(|cipher| cipher.decrypt(&XNonce::from(*nonce), ciphertext).ok())?;
        postcard::from_bytes(&body).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_neighbouring_steps_compatible() {
        let old: &[u8] = &[1; 32];
        let new: &[u8] = &[2; 32];
        let ciphers =
            [(old, &[][..]), (old, &[new]), (new, &[old]), (new, &[])].map(|(current, further)| {
                let secret = Secret::new([0; 32]).unwrap();
                let cipher = Cipher::new("orders", Some(&secret));
                secret.replace(current, further).unwrap();
                cipher
            });
        let datagram = Datagram::Joined {
            machine: MachineId(4),
            outcome: JoinOutcome::Redirect { leader: 5 },
        };
        let arrives = |from: usize, to: usize| {
            ciphers[to]
                .decrypt(&ciphers[from].encrypt(&datagram).unwrap())
                .is_some()
        };
        assert!((0..3).all(|step| arrives(step, step + 1) && arrives(step + 1, step)));
        assert!(!arrives(0, 3) && !arrives(3, 0));
    }

    #[test]
    fn decrypt_requires_same_name_secret_and_intact_bytes() {
        let secret = Secret::new([7; 32]).unwrap();
        let datagram = Datagram::Joined {
            machine: MachineId(4),
            outcome: JoinOutcome::Redirect { leader: 5 },
        };
        let cipher = Cipher::new("orders", Some(&secret));
        let encrypted = cipher.encrypt(&datagram).unwrap();
        assert_eq!(cipher.decrypt(&encrypted), Some(datagram.clone()));
        assert_ne!(
            cipher.encrypt(&datagram).unwrap(),
            encrypted,
            "each encryption uses a new nonce"
        );
        for other in [
            Cipher::new("orders", None),
            Cipher::new("others", Some(&secret)),
        ] {
            assert_eq!(other.decrypt(&encrypted), None);
        }
        for at in 0..encrypted.len() {
            let mut changed = encrypted.clone();
            changed[at] ^= 1;
            assert_eq!(cipher.decrypt(&changed), None, "byte {at}");
            assert_eq!(cipher.decrypt(&encrypted[..at]), None, "{at} bytes");
        }
    }
}
