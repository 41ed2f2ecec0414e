//! [`Peer`]: an entry in a list of members.

use std::str::FromStr;

use quorate::transport::Peers;
use quorate_program::{Explanation, address, node_id};

/// Converts the list of the command-line `option` to [`Peers`]. Fails if the list names a member
/// twice.
pub fn unique_peers(listed: &[Peer], option: &str) -> Result<Peers, Explanation> {
    let mut members = Peers::default();
    for Peer { id, address } in listed {
        if let Some(before) = members.address(*id) {
            return Err(Explanation::new(format!(
                "{option} names member {id} twice, at {before} and at {address}"
            ))
            .with_remedy("name each member once"));
        }
        members.set(*id, address);
    }
    Ok(members)
}

/// A member and its address, written as `ID=HOST:PORT`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The ID of the member.
    pub id: u64,
    /// The address, as `host:port`.
    pub address: String,
}

impl FromStr for Peer {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str =
            "write it as ID=ADDR, such as 1=10.0.0.1:7000, with commas between the members";
        let (id, address) = text.split_once('=').ok_or(FORM)?;
        let id = node_id(id)?;
        let address = address.trim();
        // A list with another separator would otherwise parse as a single member with an odd
        // address.
        if address.is_empty()
            || address.contains(|sign: char| sign.is_whitespace() || "=;,".contains(sign))
        {
            return Err(FORM);
        }
        Ok(Self {
            id,
            address: address::connect_or_verbatim(address),
        })
    }
}
