//! [`Datagram`]: the UDP messages between machines, and [`Cipher`], which encrypts them.

use std::collections::HashMap;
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
    /// Whether an empty sender takes the place of a dead member at its address. Release 0.1.3
    /// neither sends nor reads this field.
    #[serde(with = "crate::format::appended")]
    pub(crate) rejoins: Option<bool>,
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

/// Maximum number of addresses whose key is remembered while the secret is optional.
const KNOWN_ADDRESSES_MAX: usize = 4096;

/// Authenticated encryption of datagrams, with a key derived from the cluster's secret and name.
/// Without a secret, the key is public and only separates clusters.
///
/// The keys are derived for each datagram, so that a reload of the secret takes effect at once. The
/// current secret encrypts, and every accepted secret decrypts.
pub(crate) struct Cipher {
    /// The context of the key derivation. It contains the cluster's name.
    purpose: String,
    secret: Option<Secret>,
    /// Set if the secret is optional: the key of the latest datagram from each address.
    keys_in_use: Option<HashMap<SocketAddr, KeyKind>>,
}

#[derive(Clone, Copy)]
enum KeyKind {
    Public,
    Secret,
}

impl Cipher {
    pub(crate) fn new(cluster: &str, secret: Option<&Secret>) -> Self {
        Self {
            purpose: format!("quorate discovery of {cluster}"),
            secret: secret.cloned(),
            keys_in_use: None,
        }
    }

    /// Also exchanges datagrams with machines that have no secret.
    pub(crate) fn optional_if(mut self, is_optional: bool) -> Self {
        self.keys_in_use = (is_optional && self.secret.is_some()).then(HashMap::new);
        self
    }

    /// Returns the accepted kinds of keys. The secret is the last, so a machine that receives both
    /// remembers the secret.
    fn kinds(&self) -> &'static [KeyKind] {
        match (&self.secret, &self.keys_in_use) {
            (None, _) => &[KeyKind::Public],
            (Some(_), None) => &[KeyKind::Secret],
            (Some(_), Some(_)) => &[KeyKind::Public, KeyKind::Secret],
        }
    }

    /// Returns the cipher of each accepted key of this kind, beginning with the current key.
    fn accepted(&self, kind: KeyKind) -> impl Iterator<Item = XChaCha20Poly1305> + use<> {
        let keys = match (kind, &self.secret) {
            (KeyKind::Secret, Some(secret)) => secret.derive_accepted(&self.purpose),
            _ => vec![Secret::public(&self.purpose)],
        };
        keys.into_iter()
            .map(|key| XChaCha20Poly1305::new(&key.into()))
    }

    /// Encodes and encrypts `datagram` with each key that the machine at `to` may need. Returns
    /// nothing if the system has no source of randomness.
    pub(crate) fn encrypt(&self, to: SocketAddr, datagram: &Datagram) -> Vec<Vec<u8>> {
        let encrypt = |kind: &KeyKind| {
            let mut nonce = [0; NONCE_BYTES];
            getrandom::fill(&mut nonce).ok()?;
            let body = postcard::to_stdvec(datagram).ok()?;
            let cipher = self.accepted(*kind).next()?;
            let ciphertext = cipher.encrypt(&XNonce::from(nonce), &*body).ok()?;
            Some([&nonce[..], &ciphertext].concat())
        };
        let known = self.keys_in_use.as_ref().and_then(|keys| keys.get(&to));
        let kinds = known.map_or(self.kinds(), std::slice::from_ref);
        kinds.iter().filter_map(encrypt).collect()
    }

    /// Decrypts and decodes a datagram. Returns `None` if the cluster name or secret differs, or
    /// the bytes are not a valid datagram.
    pub(crate) fn decrypt(&mut self, from: SocketAddr, ciphertext: &[u8]) -> Option<Datagram> {
        let (nonce, ciphertext) = ciphertext.split_first_chunk::<NONCE_BYTES>()?;
        let decrypt =
            |cipher: XChaCha20Poly1305| cipher.decrypt(&XNonce::from(*nonce), ciphertext).ok();
        let mut kinds = self.kinds().iter();
        let (kind, body) =
            kinds.find_map(|&kind| Some((kind, self.accepted(kind).find_map(decrypt)?)))?;
        if let Some(keys) = &mut self.keys_in_use {
            if keys.len() >= KNOWN_ADDRESSES_MAX {
                keys.clear();
            }
            keys.insert(from, kind);
        }
        postcard::from_bytes(&body).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7);
    const DATAGRAM: Datagram = Datagram::Joined {
        machine: MachineId(4),
        outcome: JoinOutcome::Redirect { leader: 5 },
    };

    /// Returns the number of copies of a datagram that `to` decrypts.
    fn deliver(from: &Cipher, to: &mut Cipher) -> usize {
        let copies = from.encrypt(ADDRESS, &DATAGRAM);
        copies
            .iter()
            .filter_map(|copy| to.decrypt(ADDRESS, copy))
            .count()
    }

    #[test]
    fn rotation_keeps_neighbouring_steps_compatible() {
        let old: &[u8] = &[1; 32];
        let new: &[u8] = &[2; 32];
        let steps = [(old, &[][..]), (old, &[new]), (new, &[old]), (new, &[])];
        let cipher = |step: usize| {
            let secret = Secret::new([0; 32]).unwrap();
            let cipher = Cipher::new("orders", Some(&secret));
            secret.replace(steps[step].0, steps[step].1).unwrap();
            cipher
        };
        let arrives = |from, to| deliver(&cipher(from), &mut cipher(to)) == 1;
        assert!((0..3).all(|step| arrives(step, step + 1) && arrives(step + 1, step)));
        assert!(!arrives(0, 3) && !arrives(3, 0));
    }

    #[test]
    fn optional_secret_follows_machine_that_gains_secret() {
        let secret = Secret::new([7; 32]).unwrap();
        let mut optional = Cipher::new("orders", Some(&secret)).optional_if(true);
        let mut steps = [None, Some(&secret)].map(|secret| Cipher::new("orders", secret));
        for other in &mut steps {
            assert_eq!(
                deliver(&optional, other),
                1,
                "before it has heard from the other"
            );
        }
        for other in &mut steps {
            assert_eq!(deliver(other, &mut optional), 1);
            assert_eq!(optional.encrypt(ADDRESS, &DATAGRAM).len(), 1);
            assert_eq!(deliver(&optional, other), 1);
        }
        let [open, required] = &mut steps;
        assert_eq!(deliver(open, required), 0);
    }

    #[test]
    fn decrypt_requires_same_name_secret_and_intact_bytes() {
        let secret = Secret::new([7; 32]).unwrap();
        let mut cipher = Cipher::new("orders", Some(&secret));
        let encrypted = cipher.encrypt(ADDRESS, &DATAGRAM).concat();
        assert_eq!(cipher.decrypt(ADDRESS, &encrypted), Some(DATAGRAM));
        assert_ne!(
            cipher.encrypt(ADDRESS, &DATAGRAM).concat(),
            encrypted,
            "each encryption uses a new nonce"
        );
        for mut other in [
            Cipher::new("orders", None),
            Cipher::new("others", Some(&secret)),
        ] {
            assert_eq!(other.decrypt(ADDRESS, &encrypted), None);
        }
        for at in 0..encrypted.len() {
            let mut changed = encrypted.clone();
            changed[at] ^= 1;
            assert_eq!(cipher.decrypt(ADDRESS, &changed), None, "byte {at}");
            assert_eq!(
                cipher.decrypt(ADDRESS, &encrypted[..at]),
                None,
                "{at} bytes"
            );
        }
    }
}
