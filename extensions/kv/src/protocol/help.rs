//! The replies to CLIENT HELP, COMMAND HELP and CONFIG HELP.

use bytes::Bytes;

use crate::protocol::reply::Reply;

/// Each command, with the syntax and description of each subcommand.
const PAGES: &[(&str, &[(&str, &str)])] = &[
    (
        "CLIENT",
        &[
            ("GETNAME", "Return the name of this connection."),
            ("ID", "Return the number of this connection."),
            ("INFO", "Return what is known of this connection."),
            (
                "READLEVEL <LINEARIZABLE|LEASE|OWNWRITES|STALE milliseconds>",
                "Choose how much its queries must have seen.",
            ),
            ("SETINFO <option> <value>", "Taken, and not kept."),
            ("SETNAME <name>", "Give this connection a name."),
        ],
    ),
    (
        "COMMAND",
        &[
            ("(no subcommand)", "Return what is known of all commands."),
            ("COUNT", "Return how many there are."),
            (
                "DOCS [<command> ...]",
                "Return nothing: this server keeps no documentation.",
            ),
            (
                "INFO [<command> ...]",
                "Return what is known of these commands, or of all.",
            ),
            ("LIST", "Return their names."),
        ],
    ),
    (
        "CONFIG",
        &[(
            "GET <pattern> ...",
            "Return the parameters with such names, and their values.",
        )],
    ),
];

/// Returns the help page of `command`, if `arguments` is just HELP and the command has a page.
pub(crate) fn page(command: &str, arguments: &[Bytes]) -> Option<Reply> {
    let [help] = arguments else { return None };
    if !help.eq_ignore_ascii_case(b"help") {
        return None;
    }
    let (name, subcommands) = PAGES
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(command))?;
    let head = format!("{name} <subcommand> [<argument> ...]. Subcommands are:");
    let lines = subcommands.iter().chain(&[("HELP", "Print this help.")]);
    let lines =
        lines.flat_map(|(form, description)| [(*form).to_owned(), format!("    {description}")]);
    Some(Reply::Array(
        [head].into_iter().chain(lines).map(Reply::text).collect(),
    ))
}
