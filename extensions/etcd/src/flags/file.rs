//! Reads etcd's configuration file. Its keys are the names in [`TABLE`](super::table::TABLE), so a
//! new flag needs no code here.

use std::collections::BTreeSet;
use std::slice;

use quorate_program::Explanation;
use quorate_program::variables::near_names;
use yaml_rust2::{ScanError, Yaml, YamlLoader};

use super::table::{self, Entry};
use super::{Flags, is_off, is_on};

/// The keys of the section `client-transport-security`, and their flags.
const CLIENT_SECURITY: &[(&str, &str)] = &[
    ("cert-file", "cert-file"),
    ("key-file", "key-file"),
    ("client-cert-file", "client-cert-file"),
    ("client-key-file", "client-key-file"),
    ("client-cert-auth", "client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file"),
    ("auto-tls", "auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname"),
];
/// The keys of the section `peer-transport-security`, and their flags.
const PEER_SECURITY: &[(&str, &str)] = &[
    ("cert-file", "peer-cert-file"),
    ("key-file", "peer-key-file"),
    ("client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "peer-auto-tls"),
    ("allowed-cn", "peer-cert-allowed-cn"),
    ("allowed-hostname", "peer-cert-allowed-hostname"),
    (
        "skip-client-san-verification",
        "peer-skip-client-san-verification",
    ),
];
/// The sections of the file. As in etcd, their flags have no key at the top level.
const SECTIONS: [(&str, &[(&str, &str)]); 4] = [
    ("client-transport-security", CLIENT_SECURITY),
    ("peer-transport-security", PEER_SECURITY),
    (
        "socket-options",
        &[
            ("reuse-address", "socket-reuse-address"),
            ("reuse-port", "socket-reuse-port"),
        ],
    ),
    (
        "discovery-config",
        &[
            ("endpoints", "discovery-endpoints"),
            ("token", "discovery-token"),
        ],
    ),
];

impl Flags {
    /// Sets the flags that the file at `path` has.
    pub(super) fn read_file(&mut self, path: &str) -> Result<(), Explanation> {
        let bytes =
            std::fs::read(path).map_err(|error| format!("--config-file={path}: {error}"))?;
        let text = quorate_net::saved::text(&bytes).ok_or_else(|| {
            Explanation::new(format!("--config-file={path}: the file is not text"))
                .with_remedy("save it as UTF-8")
        })?;
        self.read_yaml(&text, path)
    }

    /// Sets the flags in `text`, which is YAML or JSON. Messages name the file `path`.
    pub(super) fn read_yaml(&mut self, text: &str, path: &str) -> Result<(), Explanation> {
        let documents = load(text).map_err(|error| format!("{path} is not valid YAML: {error}"))?;
        for (key, value) in pairs(documents.first().unwrap_or(&Yaml::Null), path)? {
            let place = format!("{key} in {path}");
            if let Some((_, keys)) = SECTIONS.iter().find(|(section, _)| *section == key) {
                for (inner, value) in pairs(value, &place)? {
                    let place = format!("{key}.{inner} in {path}");
                    let flag = keys.iter().find(|(known, _)| *known == inner);
                    match flag.and_then(|(_, flag)| table::find(flag)) {
                        Some(entry) => self.set_key(entry, value, &place)?,
                        None => self.skip_key(&near_in_section(&inner, keys), value, &place)?,
                    }
                }
            } else if let Some((section, inner)) = section_of(&key) {
                let remedy = format!("write it as {inner} in the section {section}");
                if section.ends_with("-security") && has_effect(value) {
                    let cause = format!("{place} would be ignored, and may leave a port open");
                    return Err(Explanation::new(cause).with_remedy(remedy));
                }
                self.warnings
                    .push(format!("{place} is ignored, as in etcd; {remedy}"));
            } else if let Some(entry) = table::find(&key) {
                self.set_key(entry, value, &place)?;
            } else {
                let sections = SECTIONS.iter().map(|(section, _)| *section);
                let meant = near_names(&key, table::names_with_effect().chain(sections));
                self.skip_key(&meant, value, &place)?;
            }
        }
        Ok(())
    }

    /// Ignores an unknown key, unless it is nearly one of the keys `meant`. Such a key may have
    /// been meant to protect a port.
    fn skip_key(&mut self, meant: &[&str], value: &Yaml, place: &str) -> Result<(), Explanation> {
        if !meant.is_empty() && !value.is_null() {
            let remedy = format!("write {}, or remove the key", meant.join(" or "));
            return Err(Explanation::new(format!("{place} names no flag")).with_remedy(remedy));
        }
        self.warnings
            .push(format!("{place} names no flag, and is ignored"));
        Ok(())
    }

    fn set_key(
        &mut self,
        entry: &'static Entry,
        value: &Yaml,
        place: &str,
    ) -> Result<(), Explanation> {
        let text = match value {
            Yaml::Array(items) => items
                .iter()
                .map(scalar)
                .collect::<Option<Vec<_>>>()
                .map(|items| items.join(",")),
            value => scalar(value),
        };
        let text = text.ok_or_else(|| {
            Explanation::new(format!("{place} has nested values"))
                .with_remedy("write a value or a list of values")
        })?;
        // etcd reads YAML 1.1, which has more words for booleans.
        let text = match text.trim() {
            text if !entry.is_switch || is_on(text) || is_off(text) => text,
            text => match &*text.to_ascii_lowercase() {
                "y" | "yes" | "on" => "true",
                "n" | "no" | "off" => "false",
                _ => text,
            },
        };
        Ok(self.set(entry, text, place)?)
    }
}

/// Parses YAML. Unlike etcd, the parser refuses some values that only tabs separate from their
/// colon. Such a tab is replaced only where the parser has failed, because a string may contain a
/// colon and a tab too.
fn load(text: &str) -> Result<Vec<Yaml>, ScanError> {
    let mut text = text.to_owned();
    loop {
        let error = match YamlLoader::load_from_str(&text) {
            Ok(documents) => return Ok(documents),
            Err(error) => error,
        };
        let tab = tab_after_colon(&text, &error).ok_or(error)?;
        text.replace_range(tab..=tab, " ");
    }
}

/// Returns the offset of the first tab, if a colon and tabs precede the position of `error`.
fn tab_after_colon(text: &str, error: &ScanError) -> Option<usize> {
    // The index of a marker counts partly bytes and partly characters.
    let marker = error.marker();
    let earlier_lines = text
        .split_inclusive('\n')
        .take(marker.line().saturating_sub(1));
    let start: usize = earlier_lines.map(str::len).sum();
    let (length, _) = text[start..].char_indices().nth(marker.col())?;
    let before = &text[..start + length];
    let without_tabs = before.trim_end_matches('\t');
    (before.ends_with('\t') && without_tabs.ends_with(':')).then_some(without_tabs.len())
}

/// Returns the `keys` of a section that are near `name`, or whose flags are.
fn near_in_section(name: &str, keys: &[(&'static str, &'static str)]) -> Vec<&'static str> {
    let near_keys = near_names(name, keys.iter().map(|(key, _)| *key));
    if !near_keys.is_empty() {
        return near_keys;
    }
    let flags = near_names(name, keys.iter().map(|(_, flag)| *flag));
    let near = keys.iter().filter(|(_, flag)| flags.contains(flag));
    near.map(|(key, _)| *key).collect()
}

/// Returns whether `value` is neither empty nor `false`.
fn has_effect(value: &Yaml) -> bool {
    scalar(value).is_none_or(|text| !text.is_empty() && !is_off(&text))
}

/// Returns the section that has `flag`, and the flag's key there.
fn section_of(flag: &str) -> Option<(&'static str, &'static str)> {
    SECTIONS.iter().find_map(|(section, keys)| {
        keys.iter()
            .find(|(_, known)| *known == flag)
            .map(|(key, _)| (*section, *key))
    })
}

/// Returns the pairs of a mapping. As in etcd, the case of keys does not matter.
///
/// The merge key `<<` adds the pairs of another mapping, or of a list of mappings. The mapping's
/// own keys take precedence, and then the earlier mappings of the list.
fn pairs<'a>(mapping: &'a Yaml, place: &str) -> Result<Vec<(String, &'a Yaml)>, Explanation> {
    let pairs = match mapping {
        Yaml::Null => Some(Vec::new()),
        Yaml::Hash(pairs) => pairs
            .iter()
            .map(|(key, value)| Some((scalar(key)?.to_ascii_lowercase(), value)))
            .collect(),
        _ => None,
    };
    let all = pairs.ok_or_else(|| {
        Explanation::new(format!("{place} is not a mapping"))
            .with_remedy("write lines such as `key: value`")
    })?;
    let (merges, mut own): (Vec<_>, Vec<_>) = all.into_iter().partition(|(key, _)| key == "<<");
    for (_, merged) in merges {
        for mapping in merged
            .as_vec()
            .map_or(slice::from_ref(merged), Vec::as_slice)
        {
            let mut added = self::pairs(mapping, &format!("<< of {place}"))?;
            let known: BTreeSet<&String> = own.iter().map(|(key, _)| key).collect();
            added.retain(|(key, _)| !known.contains(key));
            own.append(&mut added);
        }
    }
    Ok(own)
}

fn scalar(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(is_true) => Some(is_true.to_string()),
        Yaml::Null => Some(String::new()),
        _ => None,
    }
}
