//! Parses the headers `Idempotency-Key` and `X-Idempotency-Key`.

use axum::http::HeaderMap;
use quorate::runtime::IdempotencyKey;

use super::error::GatewayError;

/// Returns the key in the header `Idempotency-Key`, for a route that calls `propose_with_key`. The
/// key may be in double quotes, as in the IETF draft: `"a"` and `a` are the same key.
///
/// `X-Idempotency-Key` has the same effect, because clients such as Go's `net/http` repeat a
/// request with either header by themselves.
///
/// # Errors
/// If a header is repeated, its key is malformed, empty or too long, or the two headers differ.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, GatewayError> {
    let standard = key_in(headers, "Idempotency-Key")?;
    let prefixed = key_in(headers, "X-Idempotency-Key")?;
    if standard.is_some() && prefixed.is_some() && standard != prefixed {
        let cause = "the headers Idempotency-Key and X-Idempotency-Key have different keys";
        return Err(GatewayError::invalid(cause).with_remedy("send only Idempotency-Key"));
    }
    Ok(standard.or(prefixed))
}

fn key_in(headers: &HeaderMap, name: &str) -> Result<Option<IdempotencyKey>, GatewayError> {
    let invalid = |problem| {
        let bytes_max = IdempotencyKey::BYTES_MAX;
        GatewayError::invalid(format!("the header {name} {problem}")).with_remedy(format!(
            "send one key of 1 to {bytes_max} bytes, such as a UUID"
        ))
    };
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(invalid("is repeated"));
    }
    let key = unquote(value.as_bytes()).ok_or_else(|| invalid("has malformed quotes"))?;
    let key = IdempotencyKey::new(key).map_err(|_| invalid("is empty or too long"))?;
    Ok(Some(key))
}

/// Decodes a quoted string of RFC 8941. Text that does not begin with a quote stays unchanged.
pub(super) fn unquote(text: &[u8]) -> Option<Vec<u8>> {
    let Some(mut rest) = text.strip_prefix(b"\"") else {
        return Some(text.to_vec());
    };
    let mut key = Vec::new();
    loop {
        rest = match rest {
            [b'"'] => return Some(key),
            [b'\\', byte @ (b'"' | b'\\'), tail @ ..] => {
                key.push(*byte);
                tail
            }
            [] | [b'"' | b'\\', ..] => return None,
            [byte, tail @ ..] => {
                key.push(*byte);
                tail
            }
        };
    }
}
