//! [`check_fields`]: finds a field of a request that the service's type has ignored.
//!
//! `serde_ignored` reports such a field, except in the types for which serde buffers its input:
//! those with `tag`, `untagged` or `flatten`. There a field is unknown if the parsed value lacks
//! it, and neither repeating it nor renaming it changes that value.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::io::Cursor;

use quorate_serde_check::canonical::digest;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Token, Tokens};

/// Maximum number of names for which a request is parsed again.
const PROBES_MAX: usize = 16;

/// A field that the type of a request does not have.
#[derive(Debug)]
pub(crate) struct UnknownField(String);

impl UnknownField {
    pub(crate) const REMEDY: &str =
        "correct the name of the field, or remove it; a new field needs the new program";

    /// Returns the cause of the refusal. `subject` is "command" or "query".
    pub(crate) fn cause(&self, subject: &str) -> String {
        format!("the {subject} has the unknown field `{}`", self.0)
    }
}

/// Fails if `text` has a field that was ignored when `value` was parsed from it.
pub(crate) fn check_fields<T>(text: &str, value: &T) -> Result<(), UnknownField>
where
    T: Serialize + DeserializeOwned,
{
    if !text.contains('{') {
        return Ok(());
    }
    let suspects = missing_fields(text, value);
    if suspects.is_empty() {
        return Ok(());
    }
    let unknown = ignored_path::<T>(text).or_else(|| {
        let parsed = digest(value).ok()?;
        let is_unchanged_by = |at, insertion: &str| {
            let (before, after) = text.split_at(at);
            let changed = serde_json::from_str::<T>(&[before, insertion, after].concat());
            changed.is_ok_and(|changed| digest(&changed).is_ok_and(|it| it == parsed))
        };
        // serde refuses a repeated field of a struct, also under an alias. A renamed key of a map
        // changes that map.
        let is_ignored = |field: &Field| {
            let repeated = format!("{}:null,", serde_json::Value::from(field.name.as_str()));
            is_unchanged_by(field.at, &repeated) && is_unchanged_by(field.at + 1, "?")
        };
        suspects.into_iter().find(is_ignored).map(|it| it.name)
    });
    unknown.map_or(Ok(()), |name| Err(UnknownField(name)))
}

/// Returns the path of the first field that `serde_ignored` reports.
fn ignored_path<T: DeserializeOwned>(text: &str) -> Option<String> {
    let mut first = None;
    let mut json = serde_json::Deserializer::from_str(text);
    let _: T = serde_ignored::deserialize(&mut json, |path| {
        // A question mark stands for an option or a newtype.
        first.get_or_insert_with(|| path.to_string().replace("?.", ""));
    })
    .ok()?;
    first
}

/// Returns the first fields of `text` that the JSON of `value` lacks, with each name once.
fn missing_fields(text: &str, value: &impl Serialize) -> Vec<Field> {
    // Defaults can make the output much larger than the input. The fields beyond the buffer count
    // as missing, which causes no refusal by itself.
    let mut output = Cursor::new(vec![0; 2 * text.len() + 1024].into_boxed_slice());
    let _ = serde_json::to_writer(&mut output, value);
    let written = &output.get_ref()[..output.position() as usize];
    if written == text.trim_ascii().as_bytes() {
        return Vec::new();
    }
    let hasher = RandomState::new();
    let written = written.utf8_chunks().next().map_or("", |it| it.valid());
    let mut kept: Vec<_> = fields(written, &hasher).map(|field| field.path).collect();
    kept.sort_unstable();
    let mut names = BTreeSet::new();
    fields(text, &hasher)
        .filter(|field| kept.binary_search(&field.path).is_err())
        .filter(|field| names.insert(field.name.clone()))
        .take(PROBES_MAX)
        .collect()
}

/// A field in a JSON text.
struct Field {
    name: String,
    /// The offset of the name's opening quote.
    at: usize,
    /// The hash of the names and indexes that lead to the field.
    path: u64,
}

/// An array or an object whose end has not been read.
struct Parent {
    path: u64,
    /// The number of values that have begun.
    count: u64,
}

fn fields(text: &str, hasher: &RandomState) -> impl Iterator<Item = Field> {
    let mut parents: Vec<Parent> = Vec::new();
    let mut field_path = None;
    Tokens::new(text).filter_map(move |token| {
        let parent = parents.last_mut();
        if let Token::Name(name, at) = token {
            let path = hasher.hash_one((parent?.path, &name));
            field_path = Some(path);
            return Some(Field { name, at, path });
        }
        let position = parent.map(|parent| {
            parent.count += 1;
            (parent.path, parent.count)
        });
        let path = field_path.take();
        match token {
            Token::Object | Token::Array => parents.push(Parent {
                path: path.unwrap_or_else(|| hasher.hash_one(position)),
                count: 0,
            }),
            Token::End => drop(parents.pop()),
            _ => {}
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv6Addr;

    use serde::Deserialize;

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Delete {
            #[serde(default, skip_serializing_if = "Option::is_none", alias = "dryRun")]
            dry_run: Option<bool>,
        },
        Reset,
        Batch {
            items: Vec<Tagged>,
        },
        Hosts {
            hosts: BTreeMap<Ipv6Addr, Option<u8>>,
        },
        Flat {
            #[serde(flatten)]
            limit: Limit,
        },
        Any {
            value: serde_json::Value,
        },
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Limit {
        Rows { rows: u8 },
        Bytes { bytes: u8 },
    }

    fn unknown<T: Serialize + DeserializeOwned>(text: &str) -> Option<String> {
        let value: T = serde_json::from_str(text).unwrap();
        check_fields(text, &value).err().map(|field| field.0)
    }

    #[test]
    fn unknown_field_of_buffered_type_is_found() {
        for (text, name) in [
            (r#"{"type":"Delete","dry_rn":true}"#, "dry_rn"),
            (r#"{"dry_run" : true, "type":"Reset"}"#, "dry_run"),
            (r#"{"type":"Flat","rows":1,"bytes":2}"#, "bytes"),
            (r#"{"type":"Delete","dryRun":true,"é\"":{"a":1}}"#, "é\""),
            (
                r#"{"type":"Batch","items":[{"type":"Delete","dry_run":true},{"type":"Reset","dry_run":true}]}"#,
                "dry_run",
            ),
        ] {
            assert_eq!(unknown::<Tagged>(text).as_deref(), Some(name), "{text}");
        }
    }

    #[test]
    fn known_field_that_value_writes_differently_is_accepted() {
        for text in [
            r#"{"type":"Delete"}"#,
            r#"{"type":"Delete","dry_run":null}"#,
            r#"{"type":"Delete","dryRun":true}"#,
            r#"{"type":"Hosts","hosts":{"0::1":null,"0::2":2}}"#,
            r#"{"type":"Flat","bytes":2}"#,
            r#"{"type":"Any","value":{"b":[{"c":1}],"a":"{"}}"#,
        ] {
            assert_eq!(unknown::<Tagged>(text), None, "{text}");
        }
    }

    #[test]
    fn value_much_larger_than_its_text_is_still_checked() {
        #[derive(Serialize, Deserialize)]
        struct Row {
            a_field_with_a_long_name: Option<u8>,
        }
        let rows = |last| format!("[{}{last}]", "{},".repeat(1000));
        let known = rows(r#"{"a_field_with_a_long_name":1}"#);
        assert_eq!(unknown::<Vec<Row>>(&known), None);
        let misspelt = rows(r#"{"a":1}"#);
        assert_eq!(unknown::<Vec<Row>>(&misspelt).as_deref(), Some("1000.a"));
    }
}
