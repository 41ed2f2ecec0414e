//! Lists the commands of a program under headings, which clap has only for flags.

use std::fmt::Write;

use clap::Command;

/// The heading of the commands that a service has added.
const OWN_HEADING: &str = "Service";

/// The headings, each with its commands. Only a service has the commands that need its types.
const HEADINGS: [(&str, &str); 8] = [
    ("Run", "serve dev config"),
    ("Requests", "call query"),
    (OWN_HEADING, ""),
    ("Monitoring", "status watch wait groups partitions compare"),
    ("Membership", "members add promote remove address transfer"),
    (
        "Backup and recovery",
        "backup archive snapshot restore recover log replay",
    ),
    ("Upgrades", "upgrade rehearse change-engine"),
    ("Tools", "credentials bench completions"),
];

/// Makes the help of `root` list its subcommands under headings. Call it once `root` is complete.
pub fn with_command_headings(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let mut listing = String::new();
    for (heading, _) in HEADINGS {
        let commands = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut commands: Vec<_> = commands.filter(|it| place(it).0 == heading).collect();
        commands.sort_by_key(|command| place(command).1);
        if !commands.is_empty() {
            let _ = write!(listing, "{style}{heading}:{style:#}\n{}\n", list(commands));
        }
    }
    let flags = root.get_arguments().find_map(|it| it.get_help_heading());
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{before-help}}\
         {style}{}:{style:#}\n{{options}}{{after-help}}",
        flags.unwrap_or("Options")
    );
    // In the template itself, braces in a description would be tags.
    root.before_help(listing.trim_end().to_owned())
        .help_template(template)
}

/// Returns the heading of `command`, and its position under that heading.
fn place(command: &Command) -> (&'static str, usize) {
    let found = HEADINGS.into_iter().find_map(|(heading, names)| {
        let position = names.split(' ').position(|it| it == command.get_name())?;
        Some((heading, position))
    });
    found.unwrap_or((OWN_HEADING, 0))
}

/// Returns the names and the descriptions of `commands`, as clap lays them out.
fn list(commands: Vec<&Command>) -> String {
    let entries = commands.into_iter().map(|command| {
        let about = command.get_about().cloned().unwrap_or_default();
        Command::new(command.get_name().to_owned()).about(about)
    });
    let mut group = Command::new("group")
        .subcommands(entries)
        .disable_help_subcommand(true)
        .max_term_width(100)
        .help_template("{subcommands}");
    group.render_help().ansi().to_string()
}
