//! [`AdminRequest`]: an operator's request to change a cluster, and its encoding between nodes.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Rest, Unused};
use quorate_consensus_api::{
    Error, Membership, MembershipError, MessageError, NodeId, StoreId, Wire, wire,
};
use quorate_mutation::mutated;
use quorate_text::program_name;

/// An operator's request to change the membership or the leader. The leader applies each request to
/// its current membership, so concurrent requests do not undo each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    /// Adds a learner.
    AddLearner {
        /// The new member.
        node: NodeId,
        /// The member's address. Empty if it is unknown.
        address: String,
    },
    /// Promotes a learner to a voter, once it has caught up.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// Removes a member.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Changes a member's address.
    SetAddress {
        /// The member.
        node: NodeId,
        /// The new address.
        address: String,
    },
    /// Readmits a member that lost its data, in two steps. The first request demotes a voter to a
    /// learner, and keeps its old store ID. Once that is committed, the same request replaces the
    /// old store ID with the new store ID.
    Readmit {
        /// The member.
        node: NodeId,
        /// The lost store. If the membership records another store by now, the request is stale and
        /// has no effect.
        lost: StoreId,
        /// The new store.
        store: StoreId,
    },
    /// Replaces all members, with their addresses.
    Replace {
        /// The new membership.
        membership: Membership,
    },
    /// Transfers leadership to another member.
    Transfer {
        /// The new leader. With `None`, the current leader chooses.
        to: Option<NodeId>,
    },
}

/// The outcome of an admin request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum AdminOutcome {
    /// The request took effect.
    Done,
    /// The request did not take effect, and may be retried.
    NotTaken,
    /// The request was rejected.
    Refused(AdminRefusal),
    /// The request may or may not have taken effect.
    Unknown,
}

/// The leader's reason for rejecting an admin request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRefusal {
    /// No majority of the new voters responds. An operator can force the request.
    WouldLoseQuorum(String),
    /// Any other reason.
    Other(String),
}

impl AdminRefusal {
    /// The end of the text of a `WouldLoseQuorum`. Version 0.1.3 sends and expects only a text.
    const FORCIBLE: &str = "; an operator can force it";

    /// Returns the text that stands for the refusal in the protocols of members and clients.
    pub fn encode(&self) -> String {
        match self {
            Self::WouldLoseQuorum(problem) => format!("{problem}{}", Self::FORCIBLE),
            Self::Other(reason) => reason.clone(),
        }
    }

    /// Reverses [`encode`](Self::encode).
    pub fn decode(text: String) -> Self {
        match text.strip_suffix(Self::FORCIBLE) {
            Some(problem) => Self::WouldLoseQuorum(problem.to_owned()),
            None => Self::Other(text),
        }
    }
}

impl From<String> for AdminRefusal {
    fn from(reason: String) -> Self {
        Self::Other(reason)
    }
}

impl From<AdminRefusal> for Error {
    fn from(refusal: AdminRefusal) -> Self {
        match refusal {
            AdminRefusal::WouldLoseQuorum(problem) => Self::WouldLoseQuorum { problem },
            AdminRefusal::Other(reason) => Self::Refused { reason },
        }
    }
}

impl Wire for AdminRefusal {
    fn put(&self, out: &mut BytesMut) {
        Rest::put(&self.encode(), out);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        Rest::take(from).map(Self::decode)
    }
}

wire!(enum AdminRequest {
    1 => AddLearner { node, address as Address },
    2 => Promote { node },
    3 => Remove { node },
    4 => SetAddress { node, address as Address },
    5 + Unused<8> => Replace { membership as Rest },
    6 => Transfer { to as TransferTarget },
    7 => Readmit { node, lost, store },
});

wire!(enum AdminOutcome {
    1 => Done {},
    2 => NotTaken {},
    3 => Refused { 0: refusal },
    4 => Unknown {},
});

/// An address that takes up the rest of the message, and must be valid UTF-8.
struct Address;

impl Encoding<String> for Address {
    fn put(address: &String, out: &mut BytesMut) {
        Rest::put(address, out);
    }

    fn take(from: &mut Bytes) -> Result<String, MessageError> {
        let bytes: Bytes = Rest::take(from)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| MessageError("an address is not UTF-8"))
    }
}

/// The target of a transfer at the end of the message: a node and the digit `1`. Without a target,
/// the node is unused and no digit follows.
struct TransferTarget;

impl Encoding<Option<NodeId>> for TransferTarget {
    fn put(to: &Option<NodeId>, out: &mut BytesMut) {
        to.unwrap_or_default().put(out);
        if to.is_some() {
            b'1'.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Result<Option<NodeId>, MessageError> {
        let node = NodeId::take(from)?;
        let rest: Bytes = Rest::take(from)?;
        match &rest[..] {
            b"" => Ok(None),
            b"1" => Ok(Some(node)),
            _ => Err(MessageError("bytes are left over")),
        }
    }
}

impl AdminRequest {
    /// Applies this request to the membership `to`. Returns `None` if the request is not a
    /// membership change.
    ///
    /// # Errors
    /// A message with the problem and the remedy.
    pub(crate) fn apply(&self, to: &Membership) -> Result<Option<Membership>, String> {
        let build = |voters: &[NodeId], learners: &[NodeId]| {
            let built = Membership::new(voters.iter().copied(), [], learners.iter().copied());
            built.map(|built| built.with_member_info_of(to))
        };
        let message = |error: MembershipError| error.to_string();
        let require_member = |node: &NodeId, remedy| {
            if to.contains(*node) {
                Ok(())
            } else {
                Err(format!("node {node} is no member; {remedy}"))
            }
        };
        let changed = match self {
            Self::AddLearner { node, address } => {
                if to.is_voter(*node) {
                    return Err(format!(
                        "node {node} is a voter already; to change its address, run `{} address`. If it has lost its disk, or is to become a learner, remove it first",
                        program_name()
                    ));
                }
                let grown =
                    build(to.voters(), &[to.learners(), &[*node]].concat()).map_err(message)?;
                grown.with_address(*node, address).map_err(message)?
            }
            Self::Promote { node } => {
                require_member(node, "add it first")?;
                build(&[to.voters(), &[*node]].concat(), to.learners()).map_err(message)?
            }
            Self::Remove { node } => {
                require_member(node, "there is nothing to remove")?;
                let without = |nodes: &[NodeId]| {
                    nodes
                        .iter()
                        .copied()
                        .filter(|other| other != node)
                        .collect::<Vec<_>>()
                };
                build(&without(to.voters()), &without(to.learners())).map_err(message)?
            }
            Self::SetAddress { node, address } => {
                require_member(node, "add it first")?;
                to.clone().with_address(*node, address).map_err(message)?
            }
            Self::Readmit { node, .. } if !to.contains(*node) => {
                return require_member(node, "add it first").map(|()| None);
            }
            // The request is stale, and changes nothing.
            Self::Readmit { node, lost, .. } if to.store(*node) != Some(*lost) => to.clone(),
            Self::Readmit { node, store, .. } => {
                let mut loses_vote = to.is_voter(*node);
                loses_vote &= !mutated("node/quarantine-keeps-its-vote");
                let to = to.clone();
                let changed = if loses_vote {
                    to.with_return_of(*node)
                } else {
                    to.with_store(*node, *store)
                };
                changed.map_err(message)?
            }
            // The caller's store IDs may be stale, so use those of the current membership.
            Self::Replace { membership } => without_stores(membership).with_member_info_of(to),
            Self::Transfer { .. } => return Ok(None),
        };
        check_addresses(&changed, to)?;
        Ok(Some(changed))
    }
}

/// Rejects a change that gives a member the address of another member. Connections to the first
/// would reach the second.
pub(crate) fn check_addresses(changed: &Membership, before: &Membership) -> Result<(), String> {
    for node in changed.members() {
        let Some(address) = changed
            .address(node)
            .filter(|address| before.address(node) != Some(address))
        else {
            continue;
        };
        let has_same_address =
            |other: &NodeId| *other != node && changed.address(*other) == Some(address);
        if let Some(other) = changed.members().find(has_same_address) {
            return Err(duplicate_address(node, other, address));
        }
    }
    Ok(())
}

/// Returns the error message for giving `node` the address that `other` has.
fn duplicate_address(node: NodeId, other: NodeId, address: &str) -> String {
    format!(
        "node {other} is found at {address}; give node {node} the address at which it listens itself, or remove or move node {other} first"
    )
}

/// Returns the same members and addresses without their store IDs.
pub fn without_stores(members: &Membership) -> Membership {
    members.members().fold(members.clone(), |stripped, node| {
        stripped
            .clone()
            .with_store(node, StoreId::default())
            .unwrap_or(stripped)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        Membership::new(ids(voters), [], ids(learners)).unwrap()
    }

    #[test]
    fn apply_each_request_yields_expected_membership() {
        let current = members(&[1, 2], &[3]).with_address(NodeId(2), "b").unwrap();
        let node = NodeId(4);
        let address = "d".to_owned();
        let apply = |request: AdminRequest| request.apply(&current).map(Option::unwrap);
        let added = apply(AdminRequest::AddLearner { node, address }).unwrap();
        assert_eq!(
            (
                added.learners(),
                added.address(node),
                added.address(NodeId(2))
            ),
            (&ids(&[3, 4])[..], Some("d"), Some("b"))
        );
        let promoted = apply(AdminRequest::Promote { node: NodeId(3) }).unwrap();
        assert!(promoted.has_same_members(&members(&[1, 2, 3], &[])));
        let removed = apply(AdminRequest::Remove { node: NodeId(2) }).unwrap();
        assert!(
            removed.has_same_members(&members(&[1], &[3])) && removed.address(NodeId(2)).is_none()
        );
        let moved = apply(AdminRequest::SetAddress {
            node: NodeId(3),
            address: "c".to_owned(),
        })
        .unwrap();
        assert_eq!(
            (moved.address(NodeId(3)), moved.address(NodeId(2))),
            (Some("c"), Some("b"))
        );
        let current = current.clone().with_store(NodeId(2), StoreId(8)).unwrap();
        let stale = current.clone().with_store(NodeId(2), StoreId(7)).unwrap();
        assert_eq!(
            AdminRequest::Replace { membership: stale }.apply(&current),
            Ok(Some(current.clone()))
        );
        let of_non_members = [
            AdminRequest::Promote { node },
            AdminRequest::SetAddress {
                node,
                address: "d".to_owned(),
            },
        ];
        assert!(
            of_non_members
                .into_iter()
                .all(|request| apply(request).unwrap_err().contains("add it first"))
        );
        assert!(
            apply(AdminRequest::AddLearner {
                node: NodeId(1),
                address: String::new()
            })
            .is_err()
        );
        assert_eq!(
            AdminRequest::Transfer { to: None }.apply(&current),
            Ok(None)
        );
    }

    #[test]
    fn apply_duplicate_address_is_rejected() {
        let current = members(&[1, 2], &[3]).with_address(NodeId(2), "b").unwrap();
        let refused = |request: AdminRequest| request.apply(&current).unwrap_err();
        let added = refused(AdminRequest::AddLearner {
            node: NodeId(4),
            address: "b".to_owned(),
        });
        assert!(
            added.contains("node 2 is found at b; give node 4 the address"),
            "{added}"
        );
        assert!(
            refused(AdminRequest::SetAddress {
                node: NodeId(3),
                address: "b".to_owned()
            })
            .contains("node 2")
        );
        let both = members(&[1, 2, 3], &[])
            .with_address(NodeId(1), "b")
            .unwrap();
        assert!(refused(AdminRequest::Replace { membership: both }).contains("give node 1"));
        // Duplicate addresses that a log already has can be corrected, and do not block
        // other changes.
        let with_duplicate = current.with_address(NodeId(3), "b").unwrap();
        assert!(
            AdminRequest::SetAddress {
                node: NodeId(3),
                address: "c".to_owned()
            }
            .apply(&with_duplicate)
            .is_ok()
        );
        assert!(
            AdminRequest::Promote { node: NodeId(3) }
                .apply(&with_duplicate)
                .is_ok()
        );
    }

    /// Until the demotion is committed, no member may count the promises of the damaged store or
    /// the messages of the new store.
    #[test]
    fn readmit_voter_demotes_before_recording_new_store() {
        let node = NodeId(2);
        let old = StoreId(7);
        let new = StoreId(8);
        let readmitted = |members: &Membership| {
            AdminRequest::Readmit {
                node,
                lost: old,
                store: new,
            }
            .apply(members)
            .unwrap()
            .unwrap()
        };
        let before = members(&[1, 2, 3], &[4]).with_store(node, old).unwrap();
        let first = readmitted(&before);
        assert!(first.has_same_members(&members(&[1, 3], &[2, 4])) && first.returns(node));
        assert_eq!(first.store(node), Some(old));
        let second = readmitted(&first);
        assert!(second.has_same_members(&first) && second.returns(node));
        assert_eq!(second.store(node), Some(new));
        let reencoded = AdminRequest::Promote { node }
            .apply(&second)
            .unwrap()
            .unwrap();
        assert!(reencoded.has_same_members(&before) && !reencoded.returns(node));
        assert_eq!(
            readmitted(&reencoded),
            reencoded,
            "a repeated request changes nothing"
        );
        let later = reencoded.clone().with_store(node, StoreId(9)).unwrap();
        assert_eq!(
            readmitted(&later),
            later,
            "a stale request does not replace a later store"
        );
    }

    #[test]
    fn encoding_round_trips_and_rejects_truncation() {
        let node = NodeId(1 << 40);
        let admin_requests = [
            AdminRequest::AddLearner {
                node,
                address: "host:1".to_owned(),
            },
            AdminRequest::Promote { node },
            AdminRequest::Remove { node },
            AdminRequest::SetAddress {
                node,
                address: String::new(),
            },
            AdminRequest::Readmit {
                node,
                lost: StoreId(7),
                store: StoreId(1 << 100),
            },
            AdminRequest::Replace {
                membership: members(&[1], &[2]),
            },
            AdminRequest::Transfer { to: Some(node) },
            AdminRequest::Transfer { to: None },
        ];
        for request in admin_requests {
            let mut out = BytesMut::new();
            request.put(&mut out);
            let bytes = out.freeze();
            assert_eq!(AdminRequest::take_all(bytes.clone()), Ok(request));
            assert!((0..9).all(|cut| AdminRequest::take_all(bytes.slice(..cut)).is_err()));
        }
        for kind in 0..=u8::MAX {
            let _ = AdminRequest::take_all(vec![kind; 30].into());
        }
    }
}
