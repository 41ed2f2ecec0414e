//! The two levels of a member's help: the usual flags for `--help`, and all flags for `--help-all`.

use clap::{Arg, ArgAction, Command};

/// The headings of this crate's flags, each with the flags that `--help` shows. It shows all flags
/// under other headings, which are the program's own.
const USUAL: [(&str, &str); 10] = [
    (
        "Node",
        "id data peer peer-listen client-listen archive gateway-listen",
    ),
    ("Cluster", "cluster engine"),
    ("Recovery", ""),
    (
        "Secrets of clients",
        "client-secret-file client-admin-secret-file",
    ),
    (
        "TLS and the members' secret",
        "secret-file tls-cert tls-key tls-ca client-tls-cert client-tls-key",
    ),
    ("Exceptions to the protection of ports", ""),
    ("Status page and metrics", "http http-password-file"),
    ("Discovery, instead of a list of members", "seeds expect"),
    ("Certificates of clients", ""),
    ("Logging", ""),
];

/// Makes `--help` the short help of `command`, and `--help-all` its long help.
pub(super) fn in_two_levels(command: Command) -> Command {
    // Subcommands inherit the loss of clap's own flag, so they need these flags too.
    let flag = |name| Arg::new(name).long(name).help_heading(None).global(true);
    let usual = flag("help")
        .short('h')
        .action(ArgAction::HelpShort)
        .help("Print the usual flags");
    let all = flag("help-all")
        .action(ArgAction::HelpLong)
        .help("Print all flags, including the options of the library");
    command
        .mut_args(|flag| {
            if is_rare(&flag) {
                flag.hide_short_help(true)
            } else {
                flag
            }
        })
        .disable_help_flag(true)
        .args([usual, all])
}

fn is_rare(flag: &Arg) -> bool {
    USUAL.into_iter().any(|(heading, usual)| {
        flag.get_help_heading() == Some(heading)
            && !usual.split(' ').any(|it| flag.get_long() == Some(it))
    })
}
