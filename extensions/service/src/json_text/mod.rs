//! Examines the JSON text of a request that `serde_json` has accepted.
//!
//! The functions read [`Tokens`]. A `serde_json::Value` would round integers above 64 bits, and
//! take many times the memory of its text.

mod fields;
mod fingerprint;

pub(crate) use self::fields::{UnknownField, check_fields};
pub(crate) use self::fingerprint::with_fingerprints;

const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// Returns the number of objects and arrays that `line` opens, minus the number that it closes.
#[cfg(feature = "program")]
pub(crate) fn depth_change(line: &str) -> i64 {
    let change = |token| match token {
        Token::Object | Token::Array => 1,
        Token::End => -1,
        _ => 0,
    };
    Tokens::new(line).map(change).sum()
}

/// A part of a JSON text.
enum Token<'a> {
    Object,
    Array,
    /// The end of an object or of an array.
    End,
    /// The name of a field, with the offset of its opening quote.
    Name(String, usize),
    String(String),
    /// A number, `true`, `false` or `null`.
    Literal(&'a str),
}

/// The tokens of a JSON text. The iterator does not check the syntax.
struct Tokens<'a> {
    text_bytes: usize,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    const fn new(text: &'a str) -> Self {
        Self {
            text_bytes: text.len(),
            rest: text,
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let is_separator = |it| matches!(it, ',' | ':') || WHITESPACE.contains(&it);
        let rest = self.rest.trim_start_matches(is_separator);
        let (token, bytes) = match rest.chars().next()? {
            '{' => (Token::Object, 1),
            '[' => (Token::Array, 1),
            '}' | ']' => (Token::End, 1),
            '"' => {
                let mut strings = serde_json::Deserializer::from_str(rest).into_iter();
                let string = strings.next()?.ok()?;
                let bytes = strings.byte_offset();
                let after = rest.get(bytes..)?.trim_start_matches(WHITESPACE);
                if after.starts_with(':') {
                    (Token::Name(string, self.text_bytes - rest.len()), bytes)
                } else {
                    (Token::String(string), bytes)
                }
            }
            _ => {
                let is_end = |it| matches!(it, '}' | ']') || is_separator(it);
                let literal = rest.split(is_end).next()?;
                (Token::Literal(literal), literal.len())
            }
        };
        self.rest = rest.get(bytes..)?;
        Some(token)
    }
}
