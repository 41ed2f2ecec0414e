//! Accepts flags before the subcommand, as the program `quorate` does.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Moves the subcommand in `words` before the flags that precede it. Each subcommand of `root`
/// defines its flags itself, but remedies and scripts write `orders --endpoint HOST:PORT remove 3`.
pub(super) fn move_after_subcommand(root: &Command, words: &mut [OsString]) {
    move_after(root, words, |word| root.find_subcommand(word).is_some());
}

/// Moves a request for help before the flags that precede it, because `root` itself has no flags.
pub(super) fn move_after_help(root: &Command, words: &mut [OsString]) {
    move_after(root, words, |word| matches!(word, "--help" | "-h"));
}

/// Moves the first word after the leading flags to the front, if it `is_wanted`.
fn move_after(root: &Command, words: &mut [OsString], is_wanted: impl Fn(&str) -> bool) {
    let flags: Vec<&Arg> = root
        .get_subcommands()
        .flat_map(Command::get_arguments)
        .collect();
    let mut position = 1;
    while let Some(word) = words.get(position).map(|word| word.to_string_lossy()) {
        let word = word.trim();
        if is_wanted(word) {
            words[1..=position].rotate_right(1);
            return;
        }
        let name = word.split('=').next().unwrap_or_default();
        let Some(flag) = flags.iter().find(|flag| is_named(flag, name)) else {
            return;
        };
        let has_separate_value = flag.get_action().takes_values() && name == word;
        position += 1 + usize::from(has_separate_value);
    }
}

/// Inserts the subcommand `name` if `words` have only flags for it, and returns whether it did.
/// Call it after [`move_after_subcommand`].
pub(super) fn imply_subcommand(name: &str, words: &mut Vec<OsString>) -> bool {
    let is_missing = words.get(1).is_none_or(|word| {
        let word = word.to_string_lossy();
        word.starts_with("--") && !matches!(word.trim(), "--help" | "--version")
    });
    if is_missing {
        words.insert(words.len().min(1), name.into());
    }
    is_missing
}

fn is_named(flag: &Arg, word: &str) -> bool {
    let mut long = flag
        .get_all_aliases()
        .into_iter()
        .flatten()
        .chain(flag.get_long());
    match word.strip_prefix("--") {
        Some(name) => long.any(|long| long == name),
        None => flag
            .get_short()
            .is_some_and(|short| word == format!("-{short}")),
    }
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    #[test]
    fn subcommand_or_help_after_flags_moves_to_front() {
        let endpoint = Arg::new("endpoint").long("endpoint").short('e');
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
        let root = Command::new("p").subcommand(Command::new("status").args([endpoint, json]));
        for (line, expected) in [
            ("p --json -e a status x", "p status --json -e a x"),
            ("p --endpoint=a status", "p status --endpoint=a"),
            ("p --endpoint status", "p --endpoint status"),
            ("p --help status", "p --help status"),
            ("p status --json", "p status --json"),
            ("p -e a --help", "p --help -e a"),
            ("p -e a status --help", "p status -e a --help"),
            ("p --unknown --help", "p --unknown --help"),
        ] {
            let mut words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            move_after_subcommand(&root, &mut words);
            move_after_help(&root, &mut words);
            assert_eq!(words.join(" ".as_ref()), expected);
        }
    }

    #[test]
    fn subcommand_is_implied_only_by_its_flags_or_by_no_word() {
        for (line, expected) in [
            ("p", "p dev"),
            ("p --data d", "p dev --data d"),
            ("p --help", "p --help"),
            ("p -V", "p -V"),
            ("p stauts", "p stauts"),
        ] {
            let mut words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            assert_eq!(imply_subcommand("dev", &mut words), line != expected);
            assert_eq!(words.join(" ".as_ref()), expected);
        }
    }
}
