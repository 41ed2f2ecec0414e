//! [`template`]: a configuration file with all settings as comments.

use std::fmt::Write;

use clap::{Arg, Command};

use crate::settings::file::split;
use crate::settings::setting::{self, is_list, is_switch};

/// The width at which a description is wrapped.
const COLUMNS: usize = 100;

/// Returns a TOML file that lists each setting of `command` with its description, and with its
/// default or a placeholder. All settings are comments, so the file changes nothing as it is.
pub fn template(command: &Command) -> String {
    let mut flags: Vec<_> = setting::flags(command).collect();
    flags.retain(|(_, flag)| !flag.is_hide_set());
    // In TOML, the keys without a section come first.
    flags.sort_by_key(|(name, _)| !split(name).0.is_empty());
    let mut file = String::new();
    let mut current_section = "";
    for (name, flag) in flags {
        let (section, key) = split(name);
        if section != current_section {
            let _ = writeln!(file, "[{section}]\n");
            current_section = section;
        }
        let help = flag.get_long_help().or(flag.get_help());
        file += &comment(&help.map_or_default(ToString::to_string));
        let _ = writeln!(file, "#{key} = {}\n", example(flag));
    }
    file
}

/// Wraps `text` into comment lines.
fn comment(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Returns the default of `flag` as a TOML value, or else its placeholder.
fn example(flag: &Arg) -> String {
    if is_switch(flag) {
        return false.to_string();
    }
    let value = match (flag.get_default_values(), flag.get_value_names()) {
        ([default, ..], _) => default.to_string_lossy().into_owned(),
        ([], Some([placeholder, ..])) => placeholder.to_string(),
        ([], _) => "VALUE".to_owned(),
    };
    let is_bare = value.parse::<bool>().is_ok() || value.parse::<u32>().is_ok();
    let value = if is_bare { value } else { format!("{value:?}") };
    if is_list(flag) {
        format!("[{value}]")
    } else {
        value
    }
}
