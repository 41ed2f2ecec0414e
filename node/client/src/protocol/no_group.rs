//! A connection to the listener itself, as a handshake that names a reserved group.

use quorate_consensus_api::GroupId;

/// The group in the handshake of a connection that only lists the groups and the extensions.
const NO_GROUP: GroupId = GroupId(u32::MAX);

/// Returns the number that a handshake has for `group`. `None` stands for the listener itself.
pub(crate) fn encode(group: Option<GroupId>) -> u32 {
    group.unwrap_or(NO_GROUP).0
}

/// Returns the group with `number` in a handshake, or `None` for the listener itself.
pub(crate) fn decode(number: u32) -> Option<GroupId> {
    if number == NO_GROUP.0 {
        None
    } else {
        Some(GroupId(number))
    }
}

/// Checks that clients can name `group`. Returns the reason and the remedy if they cannot.
pub(crate) fn check_servable(group: GroupId) -> Result<(), String> {
    if group == NO_GROUP {
        return Err(format!(
            "to clients the number {NO_GROUP} means no group; give this group another number"
        ));
    }
    Ok(())
}

/// Returns the reason for refusing a group's request on a connection to the listener itself. The
/// client has then named the reserved group by mistake.
pub(crate) fn refusal() -> String {
    format!("no group has the number {NO_GROUP}; name another group")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_highest_number_names_listener() {
        for (group, number) in [
            (None, 0xffff_ffff),
            (Some(GroupId(0xffff_fffe)), 0xffff_fffe),
        ] {
            assert_eq!(encode(group), number);
            assert_eq!(decode(number), group);
            assert_eq!(check_servable(GroupId(number)).is_ok(), group.is_some());
        }
    }
}
