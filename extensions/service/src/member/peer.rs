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

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};
    use quorate_program::command_line::try_match;

    use super::*;
    use crate::member::options::MemberOptions;

    fn peers(values: &[&str]) -> Result<Peers, String> {
        let mut words = vec!["p", "--id", "1", "--data", "d", "--cluster", "c"];
        words.extend(values.iter().flat_map(|value| ["--peer", *value]));
        let matches = try_match(MemberOptions::augment_args(Command::new("p")), words);
        let options = matches.and_then(|it| MemberOptions::from_arg_matches(&it));
        let options = options.map_err(|error| error.to_string())?;
        unique_peers(&options.peers, "--peer").map_err(|error| error.cause)
    }

    #[test]
    fn peers_in_any_form_parse_to_same_list() {
        let all = Peers::from([(1, "a:7000"), (2, "b:7000"), (3, "c:7000")]);
        let forms: [&[&str]; 6] = [
            &["1=a:7000", "2=b:7000", "3=c:7000"],
            &["1=a:7000,2=b:7000,3=c:7000"],
            &["1=a:7000, 2=b:7000 , 3 = c:7000"],
            &["1=a:7000 2=b:7000 3=c:7000"],
            &["1=http://a:7000,2=tcp://b:7000/,3=c:7000,\r"],
            &["3=c:7000,1=a:7000", "2=b:7000"],
        ];
        for form in forms {
            assert_eq!(peers(form), Ok(all.clone()), "{form:?}");
        }
    }

    #[test]
    fn peers_malformed_fail_with_expected_form() {
        for wrong in [
            "1=a:7000;2=b:7000",
            "1=a:7000 b:7000",
            ",",
            "1=",
            "=a:7000",
            "a:7000",
            "one=a:7000",
        ] {
            let message = peers(&[wrong]).expect_err(wrong);
            assert!(message.contains("such as 1"), "{wrong}: {message}");
        }
        let twice = peers(&["1=a:7000,2=b:7000,2=c:7000"]).unwrap_err();
        assert!(twice.contains("names member 2 twice, at b:7000 and at c:7000"));
    }
}
