//! Converts between the service's types and the JSON that people type and read.

use encoding_rs::UTF_8;
use quorate::machine::SerdePayload;
use quorate_program::Explanation;

use crate::commands::exit::{Code, Exit};
use crate::finite;
use crate::json_text::{UnknownField, check_fields};

const REMEDY: &str =
    r#"write JSON, in a shell within single quotes, such as 5, Name, or '{"Name": {"field": 5}}'"#;

/// Removes the whitespace around `text`, and the byte order mark that some editors write.
pub(super) fn trim(text: &str) -> String {
    let (text, _) = UTF_8.decode_with_bom_removal(text.as_bytes());
    text.trim().to_owned()
}

/// Parses a value that messages call `what`. A string or a unit variant needs no quotes, because a
/// shell removes them.
pub(super) fn parse<T: SerdePayload>(what: &str, text: &str) -> Result<T, Exit> {
    parse_with_json(what, text).map(|(value, _)| value)
}

/// Parses a value like [`parse`], and also returns its text as JSON, with any omitted quotes.
pub(super) fn parse_with_json<T: SerdePayload>(
    what: &str,
    text: &str,
) -> Result<(T, String), Exit> {
    let text = trim(text);
    let as_json = match serde_json::from_str(&text) {
        Ok(value) => {
            check_fields(&text, &value).map_err(|field| {
                let explanation = Explanation::new(field.cause(what));
                Exit::new(Code::Invalid, explanation.with_remedy(UnknownField::REMEDY))
            })?;
            return Ok((T::from_serde(value), text));
        }
        Err(error) => error,
    };
    if text.is_empty() || text.starts_with(['{', '[', '"']) {
        return Err(invalid(what, &as_json));
    }
    match serde_json::from_value(text.as_str().into()) {
        Ok(value) => Ok((T::from_serde(value), string(text))),
        // A syntax error does not say what was expected.
        Err(as_string) if as_json.is_syntax() || as_json.is_eof() => Err(invalid(what, &as_string)),
        Err(_) => Err(invalid(what, &as_json)),
    }
}

/// Parses a query. A missing query is `null`.
pub(super) fn parse_query<T: SerdePayload>(text: Option<&str>) -> Result<T, Exit> {
    if let Some(text) = text {
        return parse("query", text);
    }
    let what = "query, which is null without an argument,";
    let value = serde_json::from_str("null").map_err(|error| {
        // The error of `parse` lists the variants. It has no error for a string.
        let parsed = parse::<T>(what, "null");
        parsed.err().unwrap_or_else(|| invalid(what, &error))
    })?;
    Ok(T::from_serde(value))
}

fn invalid(what: &str, error: &serde_json::Error) -> Exit {
    let explanation = Explanation::new(format!("the {what} is invalid: {error}"));
    Exit::new(Code::Invalid, explanation.with_remedy(REMEDY))
}

/// Returns `value` as JSON. Fails, for example, for NaN, or for a map whose keys are tuples.
pub(super) fn encode<T: SerdePayload>(value: &T) -> Result<String, serde_json::Error> {
    finite::check(value.as_serde())?;
    serde_json::to_string(value.as_serde())
}

/// Returns the answer to a query as JSON.
pub(super) fn encode_answer<T: SerdePayload>(answer: &T) -> Result<String, Exit> {
    Ok(encode(answer).map_err(|error| format!("JSON cannot represent the answer: {error}"))?)
}

/// Returns `text` as a JSON string.
pub(super) fn string(text: impl Into<String>) -> String {
    serde_json::Value::String(text.into()).to_string()
}
