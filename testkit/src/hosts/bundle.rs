//! Inspects and filters bundles: the transport frames in which a host sends the messages of many
//! groups.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use quorate_consensus_api::{Frame, GroupId, Index, Message};
use quorate_node::internal::{groups_in_bundle, is_bundle};

/// A group number that no host runs.
const UNUSED_GROUP: GroupId = GroupId(u32::MAX);

/// Returns the groups that `frame` contains a message for.
pub(super) fn groups(frame: &Frame) -> Vec<GroupId> {
    addresses(frame).map_or_else(
        || vec![GroupId::ZERO],
        |found| found.iter().map(|it| it.0).collect(),
    )
}

/// Describes a frame of a host for a recording: the groups of a bundle, or the message of group 0.
pub(crate) fn describe<M: Message>(frame: Frame) -> (String, Option<RangeInclusive<Index>>) {
    let Some(addresses) = addresses(&frame) else {
        return quorate_node::low_level::describe::<M>(frame);
    };
    let groups: BTreeSet<u32> = addresses.iter().map(|(group, _)| group.0).collect();
    (
        format!(
            "Bundle {{ groups: {:?}, bytes: {} }}",
            Vec::from_iter(groups),
            frame.len()
        ),
        None,
    )
}

/// Removes the messages for `group` from a frame, by readdressing them. Host-level items about the
/// group stay. Returns `None` if nothing is left.
pub(super) fn without(group: GroupId, frame: Frame) -> Option<Frame> {
    let Some(addresses) = addresses(&frame) else {
        return (group != GroupId::ZERO).then_some(frame);
    };
    let mut head = frame.head.to_vec();
    for (_, offset) in addresses
        .into_iter()
        .filter(|(addressee, _)| *addressee == group)
    {
        let id = UNUSED_GROUP.0.to_le_bytes();
        head[offset..offset + id.len()].copy_from_slice(&id);
    }
    Some(Frame {
        head: head.into(),
        body: frame.body,
    })
}

/// Returns the group of each message in a bundle, with the offset of the group number in the head.
/// Returns `None` for a frame of group 0, which is not bundled.
fn addresses(frame: &Frame) -> Option<Vec<(GroupId, usize)>> {
    is_bundle(frame)
        .then(|| groups_in_bundle(frame).expect("the simulated network damages no frame"))
}
