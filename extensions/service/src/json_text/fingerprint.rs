//! The fingerprint of a command with an idempotency key: a digest of a JSON value that does not depend on its layout.

use std::cell::RefCell;

use quorate::runtime::IdempotencyKey;
use quorate_net::saved;
use quorate_serde_check::canonical::digest;
use serde::ser::{Error, Serialize, SerializeMap, SerializeSeq, Serializer};

use super::{Token, Tokens};

/// Maximum number of nested arrays and objects, which bounds the recursion.
const DEPTH_MAX: usize = 128;

/// Returns `key` with each fingerprint that the gateway or `call` may have stored for `body`: that
/// of its value, and that of its bytes, which release 0.1.3 uses.
pub(crate) fn with_fingerprints(key: IdempotencyKey, body: &[u8]) -> [IdempotencyKey; 2] {
    let by_bytes = key.clone().with_fingerprint(body.trim_ascii());
    let by_value = match saved::text(body).and_then(|text| fingerprint(&text)) {
        Some(fingerprint) => key.with_fingerprint(fingerprint),
        None => by_bytes.clone(),
    };
    [by_value, by_bytes]
}

/// Returns the digest of the value in `text`. It ignores whitespace, the order of fields, escapes,
/// and the notation of numbers. Returns `None` if the value is incomplete or nested too deeply.
///
/// Clusters store the digest with their idempotency keys, so it must never change. It is not that
/// of the parsed command, to which a newer version of the service may add a field.
fn fingerprint(text: &str) -> Option<[u8; 32]> {
    let mut tokens = Tokens::new(text);
    let value = Value {
        first: tokens.next()?,
        rest: &RefCell::new(tokens),
        depth: 0,
    };
    digest(&value).ok()
}

/// A value that reads its tokens while it is serialized.
struct Value<'a, 'text> {
    first: Token<'text>,
    rest: &'a RefCell<Tokens<'text>>,
    depth: usize,
}

impl Value<'_, '_> {
    /// Returns the next item, name or value in this array or object, or `None` at its end.
    fn next_part<E: Error>(&self) -> Result<Option<Self>, E> {
        match self.rest.borrow_mut().next() {
            Some(Token::End) => Ok(None),
            Some(first) if self.depth < DEPTH_MAX => Ok(Some(Self {
                first,
                rest: self.rest,
                depth: self.depth + 1,
            })),
            _ => Err(E::custom("the value is incomplete or nested too deeply")),
        }
    }
}

impl Serialize for Value<'_, '_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match &self.first {
            Token::Object => {
                let mut fields = out.serialize_map(None)?;
                while let Some(name) = self.next_part::<S::Error>()? {
                    fields.serialize_entry(&name, &self.next_part::<S::Error>()?)?;
                }
                fields.end()
            }
            Token::Array => {
                let mut items = out.serialize_seq(None)?;
                while let Some(item) = self.next_part::<S::Error>()? {
                    items.serialize_element(&item)?;
                }
                items.end()
            }
            // The digest has no types, so variants tell `"1"` from `1`.
            Token::Name(text, _) | Token::String(text) => {
                out.serialize_newtype_variant("Value", 0, "String", text)
            }
            Token::Literal(text) => {
                out.serialize_newtype_variant("Value", 1, "Literal", &normalized(text))
            }
            Token::End => Err(S::Error::custom("the value is missing")),
        }
    }
}

/// Returns one notation for each number, so that `1e3`, `1000.0` and `1000` are equal. An integer
/// keeps all its digits.
fn normalized(literal: &str) -> String {
    match literal.parse::<f64>() {
        Ok(number) if literal.contains(['.', 'e', 'E']) => number.to_string(),
        _ => literal.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn layouts_of_one_value_have_one_fingerprint() {
        let first = fingerprint(r#"{"a":[1000,0.5,{"b":"\"é:","c":null}],"d":true}"#);
        let other = r#" { "d" : true, "\u0061": [1e3, 0.50, {"c": null, "b": "\"\u00e9:"} ] } "#;
        assert!(first.is_some());
        assert_eq!(fingerprint(other), first);
    }

    #[test]
    fn different_values_have_different_fingerprints() {
        let texts = r#"0 "0" "" null "null" true false -1 18446744073709551615 0.1 [] {} [[]] [{}]
            100000000000000000000 100000000000000000001 [1,2] [2,1] [12] [[1],2] [[1,2]] ["a",1]
            {"a":1} {"a":1,"b":2} {"a":2,"b":1} {"a":{"b":2}} {"a":{},"b":2} {"a":null}"#;
        let mut seen = BTreeSet::new();
        for text in texts.split_whitespace() {
            assert!(seen.insert(fingerprint(text).unwrap()), "{text}");
        }
    }

    #[test]
    fn fingerprint_matches_golden_bytes() {
        let digest = fingerprint(r#"{"a":[1.5,"b",null],"c":{}}"#).unwrap();
        assert_eq!(digest[..8], [14, 83, 159, 160, 185, 251, 75, 181]);
    }

    #[test]
    fn incomplete_or_deep_value_has_no_fingerprint() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for text in ["", "]", "[1", r#"{"a"#, &deep] {
            assert_eq!(fingerprint(text), None);
        }
    }
}
