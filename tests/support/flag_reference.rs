//! Checks the help of a program and of its subcommands, and generates the pages of `docs/flags` from it.

use std::process::Command;

use crate::generated::assert_part_current;
use crate::process::output_of;
use crate::root;

/// clap indents a flag or a subcommand by at most six columns, and its description further.
const ENTRY_INDENT_MAX: usize = 6;

/// Checks that `page` in `docs/flags` is current. `path` is the executable of the program `name`.
/// `is_listed` selects among its subcommands.
pub fn assert_flags_current(page: &str, name: &str, path: &str, is_listed: fn(&str) -> bool) {
    let mut reference = Reference {
        name,
        path,
        is_listed,
        shown: Vec::new(),
        text: String::new(),
    };
    reference.add(&[]);
    assert!(
        reference.text.contains("| `--"),
        "the help of {name} lists no flags"
    );
    let page = root().join("docs/flags").join(page).with_extension("md");
    assert_part_current(&page, &reference.text);
}

/// Checks that `serve --help` of the program at `path` fits on two screens and has the `usual` flags,
/// and that only `serve --help-all` has the `rare` flags.
pub fn assert_help_of_serve_is_short(path: &str, usual: &[&str], rare: &[&str]) {
    let help = |flag| output_of(Command::new(path).env_clear().args(["serve", flag]));
    let lists = |help: &str, flag: &str| {
        let mut entries = sections(help).into_iter().flat_map(|it| it.entries);
        entries.any(|entry| entry.syntax.split(' ').next() == Some(flag))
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
    let has_name = |section: &Section| section.entries.iter().any(|it| it.syntax == name);
    Some(sections(help).into_iter().find(has_name)?.heading)
}

/// A flag, an argument or a subcommand.
#[derive(PartialEq)]
struct Entry {
    syntax: String,
    description: String,
}

/// A heading of the help, with its entries.
#[derive(PartialEq)]
struct Section {
    heading: String,
    entries: Vec<Entry>,
}

/// A page that is being generated.
struct Reference<'a> {
    name: &'a str,
    path: &'a str,
    is_listed: fn(&str) -> bool,
    /// The sections that have a table already. Many commands repeat them.
    shown: Vec<Section>,
    text: String,
}

impl Reference<'_> {
    /// Adds the subcommand that `words` name, and then its own subcommands.
    fn add(&mut self, words: &[&str]) {
        // The help shows the values of environment variables.
        let help = |flag| output_of(Command::new(self.path).env_clear().args(words).arg(flag));
        let short = help("-h").expect("the command has a help");
        let help = if short.contains(" --help-all  ") {
            help("--help-all").expect("the command has a complete help")
        } else {
            short
        };
        let (about, _) = help.split_once("Usage:").expect("the help has a usage");
        let title = [[self.name].as_slice(), words].concat().join(" ");
        self.text
            .extend(["## ", &title, "\n\n", &markdown(about), "\n\n"]);

        let mut subcommands = Vec::new();
        let mut repeated = Vec::new();
        for mut section in sections(&help) {
            if section.entries.iter().all(is_subcommand) {
                subcommands.append(&mut section.entries);
            }
            section.entries.retain(is_documented_flag);
            let is_own = matches!(section.heading.as_str(), "Arguments" | "Options");
            if !is_own && self.has_shown(&section) {
                repeated.push(section.heading);
            } else if !section.entries.is_empty() {
                self.add_table(section);
            }
        }
        if !repeated.is_empty() {
            self.text
                .extend(["As above: ", &repeated.join("; "), ".\n\n"]);
        }
        for subcommand in &subcommands {
            let word = subcommand.syntax.as_str();
            if word != "help" && (!words.is_empty() || (self.is_listed)(word)) {
                self.add(&[words, &[word]].concat());
            }
        }
    }

    /// Returns whether an earlier table with the same heading has all entries of `section`.
    fn has_shown(&self, section: &Section) -> bool {
        self.shown.iter().any(|shown| {
            shown.heading == section.heading
                && section
                    .entries
                    .iter()
                    .all(|entry| shown.entries.contains(entry))
        })
    }

    fn add_table(&mut self, section: Section) {
        self.text
            .extend(["| ", &section.heading, " | |\n|---|---|\n"]);
        for entry in &section.entries {
            let syntax = entry.syntax.replace('|', "\\|");
            let description = markdown(&entry.description);
            self.text
                .extend(["| `", &syntax, "` | ", &description, " |\n"]);
        }
        self.text.push('\n');
        self.shown.push(section);
    }
}

fn is_subcommand(entry: &Entry) -> bool {
    let is_in_name = |sign: char| sign.is_ascii_lowercase() || sign == '-';
    entry.syntax.chars().all(is_in_name) && !entry.syntax.starts_with('-')
}

/// Returns false for the lines of examples, for the flags that print a help or the version, and for
/// the options of the library, which have a dot and their own page.
fn is_documented_flag(entry: &Entry) -> bool {
    let name = entry.syntax.split(' ').next().unwrap_or_default();
    let is_of_library = name.starts_with("--") && name.trim_end_matches('.').contains('.');
    entry.syntax.starts_with(['-', '<', '['])
        && !is_of_library
        && !matches!(
            entry.syntax.as_str(),
            "-h, --help" | "--help-all" | "-V, --version"
        )
}

/// Parses a help. The descriptions do not depend on how they were wrapped.
fn sections(help: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        if indent == 0 {
            sections.push(Section {
                heading: text.trim_end_matches(':').to_owned(),
                entries: Vec::new(),
            });
        } else if let Some(Section { entries, .. }) = sections.last_mut() {
            if indent > ENTRY_INDENT_MAX {
                if let Some(entry) = entries.last_mut() {
                    let separator = if entry.description.is_empty() {
                        ""
                    } else {
                        " "
                    };
                    entry.description.extend([separator, text]);
                }
            } else {
                let (syntax, description) = text.split_once("  ").unwrap_or((text, ""));
                entries.push(Entry {
                    syntax: syntax.to_owned(),
                    description: description.trim().to_owned(),
                });
            }
        }
    }
    sections
}

/// Joins the lines of `text`, and escapes it for a cell of a table.
fn markdown(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words
        .join(" ")
        .replace("=]", "]")
        .replace('|', "\\|")
        .replace('<', "&lt;")
}
