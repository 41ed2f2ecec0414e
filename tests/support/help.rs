//! Checks the help of a program.

use std::process::Command;

use crate::process::output_of;

/// clap indents a flag or a subcommand by at most six columns, and its description further.
const ENTRY_INDENT_MAX: usize = 6;

/// Checks that `serve --help` of the program at `path` fits on two screens and has the `usual` flags,
/// and that only `serve --help-all` has the `rare` flags.
pub fn assert_help_of_serve_is_short(path: &str, usual: &[&str], rare: &[&str]) {
    let help = |flag| output_of(Command::new(path).env_clear().args(["serve", flag]));
    let lists = |help: &str, flag: &str| {
        let mut entries = sections(help).into_iter().flat_map(|it| it.entries);
        entries.any(|entry| entry.split(' ').next() == Some(flag))
    };
    let short = help("--help").expect("`serve` has a help");
    assert!(short.lines().count() <= 110, "{short}");
    let all = help("--help-all").expect("`serve` has a complete help");
    for flag in usual.iter().chain(&["--help-all", "--data", "--peer"]) {
        assert!(lists(&short, flag) && lists(&all, flag), "{flag}");
    }
    for flag in rare.iter().chain(&["--tls-optional", "--node.heartbeat"]) {
        assert!(!lists(&short, flag) && lists(&all, flag), "{flag}");
    }
}

/// Returns the heading under which `help` lists the subcommand `name`.
pub fn heading_of(help: &str, name: &str) -> Option<String> {
    let mut sections = sections(help).into_iter();
    let section = sections.find(|section| section.entries.contains(&name))?;
    Some(section.heading.to_owned())
}

/// A heading of the help, with the syntax of its flags, arguments or subcommands.
struct Section<'a> {
    heading: &'a str,
    entries: Vec<&'a str>,
}

/// Parses a help, and leaves out the descriptions.
fn sections(help: &str) -> Vec<Section<'_>> {
    let mut sections: Vec<Section<'_>> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        if indent == 0 {
            sections.push(Section {
                heading: text.trim_end_matches(':'),
                entries: Vec::new(),
            });
        } else if indent <= ENTRY_INDENT_MAX
            && let Some(section) = sections.last_mut()
        {
            let (syntax, _) = text.split_once("  ").unwrap_or((text, ""));
            section.entries.push(syntax);
        }
    }
    sections
}
