//! Parses `--quota-backend-bytes`.

use quorate_program::size;

/// Returns the quota in bytes, or `None` for the default. As in etcd, 0 selects the default, and a
/// negative number disables the quota.
pub(super) fn parse(value: &str) -> Result<Option<u64>, String> {
    let (is_negative, amount) = match value.trim().strip_prefix('-') {
        Some(amount) => (true, amount),
        None => (false, value),
    };
    match size::bytes(amount)
        .map_err(|remedy| format!("--quota-backend-bytes={value}: {remedy}"))?
    {
        0 => Ok(None),
        _ if is_negative => Ok(Some(u64::MAX)),
        bytes => Ok(Some(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_zero_is_default_and_negative_is_unlimited() {
        let expected = [None, Some(u64::MAX), Some(8 << 30), Some(8 << 30)];
        assert_eq!(
            ["0", "-1", "8589934592", "8Gi"].map(parse),
            expected.map(Ok)
        );
        assert!(
            parse("much")
                .unwrap_err()
                .starts_with("--quota-backend-bytes=much: write")
        );
    }
}
