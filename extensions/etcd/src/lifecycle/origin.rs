//! [`Origin`]: the identity of a member, and the peers that it starts with.

use quorate::NodeId;
use quorate_consensus_api::ClusterName;
use quorate_etcd::member_id;
use quorate_program::Explanation;
use serde::{Deserialize, Serialize};

use crate::flags::Settings;

/// Separates the token from the suffix in the name of a restored or recovered cluster.
const SEPARATOR: char = '~';
const SUFFIX_DIGITS: usize = 16;

/// The saved identity of a member, in `origin.json`: the cluster's name, the member's ID and its
/// last known peers. As in etcd, the `--initial-*` flags apply only until this file exists.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The cluster's name: its token, with a suffix if the cluster replaces another cluster of that
    /// token.
    pub cluster: String,
    pub id: NodeId,
    /// Whether an empty log means that the member waits to be added. Otherwise it bootstraps a
    /// cluster of `members`.
    pub joins: bool,
    /// The last known members, including this member, with their addresses.
    pub members: Vec<(NodeId, String)>,
    /// The source of `cluster` and `id`.
    pub evidence: Evidence,
    /// Whether clients see the random cluster ID. Otherwise they see the ID that the cluster's name
    /// determines.
    pub has_random_id: bool,
    /// Whether the last start had `--force-new-cluster`.
    pub was_forced: bool,
}

/// The source of the cluster name and the member ID in an [`Origin`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Evidence {
    /// They were derived from the flags, and may be wrong.
    Flags,
    /// A peer has reported them.
    Peer,
    /// The member has found itself in the membership of its log.
    Log,
}

impl Origin {
    /// Returns the origin that the `--initial-*` flags describe.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn from_flags(settings: &Settings) -> Result<Self, Explanation> {
        let given = settings.initial.clone()?;
        Ok(Self {
            cluster: given.cluster,
            id: given.id,
            joins: given.joins,
            members: given.members,
            evidence: Evidence::Flags,
            has_random_id: !given.joins,
            was_forced: false,
        })
    }

    /// Returns the origin of this member after a restore from a snapshot of `old_cluster`. If the
    /// token is that of the old cluster, the name gets a suffix and the members get other IDs.
    /// These depend only on the arguments, so all members derive the same.
    pub fn restored(&self, old_cluster: &str, snapshot_checksum: u32) -> Self {
        let mut origin = Self {
            joins: false,
            has_random_id: true,
            ..self.clone()
        };
        if token_of(&origin.cluster) == token_of(old_cluster) {
            let suffix = member_id(old_cluster, &[snapshot_checksum.to_string()]);
            origin.cluster = successor_name(old_cluster, suffix.0);
            let new_id = |id: NodeId| member_id(&origin.cluster, &[id.0.to_string()]);
            origin.id = new_id(origin.id);
            for (id, _) in &mut origin.members {
                *id = new_id(*id);
            }
        }
        origin
    }

    /// Returns the address of `member`, if it is known.
    pub fn address(&self, member: NodeId) -> Option<&str> {
        self.members
            .iter()
            .find(|(id, _)| *id == member)
            .map(|(_, address)| address.as_str())
    }

    pub fn own_address(&self) -> String {
        self.address(self.id).unwrap_or_default().to_owned()
    }

    /// Returns the addresses of the other members.
    pub fn peer_addresses(&self) -> Vec<String> {
        self.members
            .iter()
            .filter(|(id, _)| *id != self.id)
            .map(|(_, address)| address.clone())
            .collect()
    }

    /// Returns whether both name the same member of the same cluster.
    pub fn has_identity_of(&self, other: &Self) -> bool {
        (&self.cluster, self.id) == (&other.cluster, other.id)
    }
}

/// Returns the name of a cluster that replaces `cluster`. Members refuse peers of another name.
pub(super) fn successor_name(cluster: &str, suffix: u64) -> String {
    format!("{}{SEPARATOR}{suffix:0SUFFIX_DIGITS$x}", token_of(cluster))
}

/// Returns the name without its suffix, shortened so that a suffix fits.
fn token_of(cluster: &str) -> &str {
    let is_suffix = |text: &str| {
        text.len() == SUFFIX_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let token = match cluster.rsplit_once(SEPARATOR) {
        Some((token, suffix)) if is_suffix(suffix) => token,
        _ => cluster,
    };
    let bytes_max = ClusterName::BYTES_MAX - SUFFIX_DIGITS - SEPARATOR.len_utf8();
    // Take the longest prefix that fits and ends at a character boundary.
    (0..=bytes_max)
        .rev()
        .find_map(|end| token.get(..end))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn successor_name_of_any_name_is_valid_and_keeps_token(name in "\\PC{1,64}", first: u64, second: u64) {
            let successor = successor_name(&name, first);
            prop_assert!(ClusterName::new(&successor).is_some());
            prop_assert_eq!(successor_name(&successor, second), successor_name(&name, second));
        }
    }
}
