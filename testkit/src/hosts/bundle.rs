//! Parses the bundles in which hosts exchange the frames of their groups. `transport-tcp/FORMAT.md`
//! specifies the encoding.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Buf;
use quorate_consensus_api::{Frame, Generation, GroupId, Index, Message};

/// The first byte of a bundle's head.
const BUNDLE: u8 = 19;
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
        head[offset..offset + 4].copy_from_slice(&UNUSED_GROUP.0.to_le_bytes());
    }
    Some(Frame {
        head: head.into(),
        body: frame.body,
    })
}

/// Returns the group of each message in a bundle, with the offset of the group number in the head.
/// Returns `None` for a frame of group 0, which is not bundled.
fn addresses(frame: &Frame) -> Option<Vec<(GroupId, usize)>> {
    let mut rest = frame.head.clone();
    let mut found = Vec::new();
    rest.try_get_u8().ok().filter(|kind| *kind == BUNDLE)?;
    while let Ok(kind) = rest.try_get_u8() {
        let skipped = match kind {
            // A message of a group. Kind 2 is the last message, whose body is the body of the
            // bundle.
            1 | 2 => {
                let offset = frame.head.len() - rest.len();
                found.push((GroupId(rest.get_u32_le()), offset));
                let head_bytes = rest.get_u32_le();
                rest.advance(head_bytes as usize);
                if kind == 1 {
                    rest.get_u32_le() as usize
                } else {
                    0
                }
            }
            // A host heartbeat.
            3 => 3 * 8 + 1,
            // A quiescence record.
            4 => {
                rest.advance(4);
                Generation::decode(&mut rest).expect("the simulated network damages no frame");
                rest.advance(8 + 4);
                rest.get_u8().into()
            }
            // A group is no longer quiescent, or its leader is to be woken.
            5 | 6 => 4,
            // The start and the end of a full resync.
            7 | 8 => 0,
            _ => panic!("a bundle has an item of kind {kind}; teach the simulator its length"),
        };
        rest.advance(skipped);
    }
    Some(found)
}
