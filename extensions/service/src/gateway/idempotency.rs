//! Parses the header `Idempotency-Key`.

use axum::http::HeaderMap;
use quorate::runtime::IdempotencyKey;

use super::error::GatewayError;

/// Returns the key in the header `Idempotency-Key`, for a route that calls `propose_with_key`. The
/// key may be in double quotes, as in the IETF draft: `"a"` and `a` are the same key.
///
/// # Errors
/// If the header is repeated, or its key is malformed, empty or too long.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, GatewayError> {
    let invalid = |problem| {
        let bytes_max = IdempotencyKey::BYTES_MAX;
        GatewayError::invalid(format!("the header Idempotency-Key {problem}")).with_remedy(format!(
            "send one key of 1 to {bytes_max} bytes, such as a UUID"
        ))
    };
    let mut values = headers.get_all("idempotency-key").iter();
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
