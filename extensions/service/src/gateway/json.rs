//! Converts the types of a service from and to JSON. A panic in their serde code is an error.

use std::io::{self, Write};

use axum::http::StatusCode;
use bytes::Bytes;
use quorate::internal::caught;
use quorate::machine::DecodeBudget;
use quorate_net::saved;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::error::Category;

use super::error::GatewayError;
use crate::finite;
use crate::json_text::{UnknownField, check_fields};

/// Maximum size in bytes of a response, or of a line of the change stream.
const LINE_BYTES_MAX: usize = 64 << 20;
/// The initial capacity of a line, in bytes.
const SHORT_LINE_BYTES: usize = 128;

/// Parses a body in UTF-8, or in UTF-16 with a byte order mark. `subject` is "command" or "query".
pub(super) fn parse<T: Serialize + DeserializeOwned>(
    body: &[u8],
    subject: &str,
) -> Result<T, GatewayError> {
    parse_with_size(body, subject).map(|(value, _)| value)
}

/// Parses a body like [`parse`], and also returns the decoded size in bytes.
pub(super) fn parse_with_size<T: Serialize + DeserializeOwned>(
    body: &[u8],
    subject: &str,
) -> Result<(T, usize), GatewayError> {
    let invalid = |cause| GatewayError::new(StatusCode::BAD_REQUEST, "invalid_json", cause);
    let Some(text) = saved::text(body) else {
        return Err(invalid("the body is not text".to_owned())
            .with_remedy("send JSON in UTF-8, without compression"));
    };
    let budget = DecodeBudget::new(body.len());
    let parsed = caught(|| {
        let mut input = serde_json::Deserializer::from_str(&text);
        let value = budget.deserialize(&mut input)?;
        input.end().map(|()| (value, budget.decoded_bytes()))
    })
    .map_err(|message| GatewayError::panicked(&format!("parsing a {subject}"), &message))?;
    if let Some(limit) = budget.exceeded() {
        let cause = format!("the {subject} exceeds a limit: {limit}");
        let error = GatewayError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", cause);
        return Err(error.with_remedy(limit.remedy()));
    }
    let (value, decoded_bytes) = parsed.map_err(|error| match error.classify() {
        Category::Data => invalid(format!("the JSON is no {subject} of this service: {error}"))
            .with_remedy(
                r#"write a variant with data as {"Name":DATA}, and a variant without data as "Name""#,
            ),
        _ => invalid(format!("the body is not valid JSON: {error}")).with_remedy(format!(
            "send one {subject} as JSON; in a shell, put single quotes around it"
        )),
    })?;
    caught(|| check_fields(&text, &value))
        .map_err(|message| GatewayError::panicked(&format!("checking a {subject}"), &message))?
        .map_err(|field| invalid(field.cause(subject)).with_remedy(UnknownField::REMEDY))?;
    Ok((value, decoded_bytes))
}

/// Returns `value` as JSON with a line break. `subject` names the value in an error.
pub(super) fn to_line(value: &impl Serialize, subject: &str) -> Result<Bytes, GatewayError> {
    let mut line = Line(Vec::with_capacity(SHORT_LINE_BYTES));
    let written = caught(|| {
        serde_json::to_writer(&mut line, value)?;
        finite::check(value)
    });
    written
        .map_err(|message| GatewayError::panicked(&format!("encoding {subject}"), &message))?
        .map_err(|error| {
            let cause = format!("{subject} cannot be written as JSON: {error}");
            GatewayError::new(StatusCode::INTERNAL_SERVER_ERROR, "not_json", cause)
                .with_remedy("change that value in the service, or use the client port")
        })?;
    line.0.push(b'\n');
    // The budget counts the length, so free the spare capacity.
    Ok(line.0.into_boxed_slice().into())
}

/// A buffer that refuses to grow beyond [`LINE_BYTES_MAX`].
struct Line(Vec<u8>);

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > LINE_BYTES_MAX - self.0.len() {
            let problem = format!("it takes more than {LINE_BYTES_MAX} bytes");
            return Err(io::Error::other(problem));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
