//! Reads the settings in a TOML file.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use clap::{Arg, Command};
use quorate_net::saved;
use toml::de::{DeTable, DeValue};

use crate::settings::setting::{self, Setting, is_list};

/// Maximum size of a file, in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// The similarity, from 0 to 1, from which the name of a setting is suggested for an unknown key.
const SIMILARITY_MIN: f64 = 0.8;

/// Returns the settings of `command` in the file at `path`. An error names the file and the line.
pub(super) fn read(command: &Command, path: &Path) -> Result<Vec<Setting>, String> {
    let name = path.display().to_string();
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {name}: {error}; correct --config"))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(format!("{name} is larger than 1 MiB; correct --config"));
    }
    let text = saved::text(&bytes).ok_or(format!("{name} is not text; save it as UTF-8"))?;
    parse(command, &name, &text)
}

/// Returns the settings of `command` in `text`, which is the content of the file `name`.
pub(super) fn parse(command: &Command, name: &str, text: &str) -> Result<Vec<Setting>, String> {
    let mut reader = Reader {
        command,
        name,
        text,
        settings: Vec::new(),
    };
    let table = DeTable::parse(text).map_err(|error| {
        let line = reader.line(error.span().unwrap_or_default().start);
        format!(
            "{line}: {}; the file is TOML, with lines such as data = '/var/lib/data'",
            error.message().trim_end()
        )
    })?;
    reader.read_table("", table.get_ref())?;
    Ok(reader.settings)
}

struct Reader<'a> {
    command: &'a Command,
    name: &'a str,
    text: &'a str,
    settings: Vec<Setting>,
}

impl<'a> Reader<'a> {
    /// Names the line with the byte at `offset`.
    fn line(&self, offset: usize) -> String {
        let before = self.text.bytes().take(offset);
        let number = 1 + before.filter(|byte| *byte == b'\n').count();
        format!("{}, line {number}", self.name)
    }

    /// Reads the keys of `table`. Their flags begin with `prefix`.
    fn read_table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), String> {
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        for (key, value) in entries {
            let name = prefix.to_owned() + &key.get_ref().replace('_', "-");
            let section = format!("{name}.");
            let origin = || self.line(key.span().start);
            match (value.get_ref(), self.find(&name)) {
                (DeValue::Table(table), _) if self.names().any(|it| it.starts_with(&section)) => {
                    self.read_table(&section, table)?;
                }
                (value, Some(flag)) => self.add(flag, origin(), value)?,
                (_, None) => return Err(format!("{}: {}", origin(), self.unknown(&name))),
            }
        }
        Ok(())
    }

    fn add(&mut self, flag: &Arg, origin: String, value: &DeValue<'_>) -> Result<(), String> {
        let name = flag.get_long().unwrap_or_default();
        if let Some(earlier) = self.settings.iter().find(|it| it.name() == name) {
            return Err(format!(
                "{origin}: {name} is also set by {}",
                earlier.origin
            ));
        }
        let values = match value {
            DeValue::Array(items) => items.iter().map(|item| text(item.get_ref())).collect(),
            // The natural form of a list of pairs, such as the members and their addresses.
            DeValue::Table(pairs) if is_list(flag) => pairs
                .iter()
                .map(|(key, value)| Some(format!("{}={}", key.get_ref(), text(value.get_ref())?)))
                .collect(),
            value => text(value).map(|value| vec![value]),
        };
        let values = values.ok_or(format!("{origin}: write the value of {name} in quotes"))?;
        self.settings.push(Setting::new(flag, origin, values)?);
        Ok(())
    }

    fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        setting::flags(self.command).map(|(name, _)| name)
    }

    fn find(&self, name: &str) -> Option<&'a Arg> {
        let has_alias = |flag: &Arg| flag.get_all_aliases().is_some_and(|it| it.contains(&name));
        let mut flags = setting::flags(self.command);
        flags.find_map(|(long, flag)| (long == name || has_alias(flag)).then_some(flag))
    }

    /// Returns the message for the unknown key `name`, with the setting that was probably meant.
    fn unknown(&self, name: &str) -> String {
        let (section, key) = split(name);
        let known = || self.names().map(split);
        let in_section = known().filter(|known| known.0 == section);
        let same_key = known().find(|known| known.1 == key);
        let similar_section = most_similar(key, known().map(|known| (known.0, known.0)));
        let similar_key = most_similar(key, in_section.map(|known| (known.1, known)));
        let similar_anywhere = most_similar(key, known().map(|known| (known.1, known)));
        // The right key in the wrong section is the most common mistake in TOML.
        let advice = match (same_key.or(similar_key), similar_section) {
            (None, Some(similar)) => format!("did you mean the section [{similar}]?"),
            (meant, _) => match meant.or(similar_anywhere) {
                Some((other, key)) if other == section => format!("did you mean {key}?"),
                Some(("", key)) => format!("did you mean {key}, above the first [section]?"),
                Some((other, key)) => format!("did you mean {key}, under [{other}]?"),
                None => "--help-all lists the settings".to_owned(),
            },
        };
        format!("unknown key {name:?}; {advice}")
    }
}

/// Splits the name of a flag into its section, which may be empty, and its key.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

/// Returns the candidate whose name is most similar to `name`, if any name is similar.
fn most_similar<'a, T>(name: &str, candidates: impl Iterator<Item = (&'a str, T)>) -> Option<T> {
    let name = name.to_ascii_lowercase();
    candidates
        .map(|(other, candidate)| (strsim::jaro(&name, other), candidate))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(first, _), (second, _)| first.total_cmp(second))
        .map(|(_, candidate)| candidate)
}

/// Returns a string, a number or a boolean as a flag would get it.
fn text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            let number = i128::from_str_radix(number.as_str(), number.radix());
            number.ok().map(|number| number.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(is_on) => Some(is_on.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
