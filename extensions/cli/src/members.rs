//! The command `members`: lists the members of a group.

use quorate::admin::Membership;
use serde_json::json;

use crate::console::print;
use crate::options::Options;
use crate::status;

/// Prints `members` as a table or as JSON.
pub(crate) fn show(members: &Membership, options: &Options) -> Result<(), String> {
    if options.json {
        return print(&format!("{}\n", members_json(members, options)));
    }
    let heading = match options.group {
        Some(group) => format!("Group {group}:\n"),
        None => String::new(),
    };
    print(&(heading + &status::membership_table(members)))
}

fn members_json(members: &Membership, options: &Options) -> serde_json::Value {
    let member = |id| {
        options.json_in_group(json!({
            "node": format!("{id}"),
            "address": members.address(id),
            "votes": members.is_voter(id),
        }))
    };
    members.members().map(member).collect()
}
