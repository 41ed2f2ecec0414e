//! The limits of requests, and the limits of the node that follow from them.

use quorate_etcd::ServerConfig;
use quorate_program::size;

use super::Flags;

/// The highest `--max-request-bytes` that takes effect.
const REQUEST_BYTES_MAX: usize = 32 << 20;
/// The node's limit of a command. It does not depend on the flags, so that a member replicates
/// every request that another member accepts.
pub(super) const COMMAND_BYTES_MAX: usize = REQUEST_BYTES_MAX + (8 << 20);

/// Adds `--max-request-bytes` and `--max-txn-ops` to `config`.
pub(super) fn with_limits(
    config: ServerConfig,
    flags: &Flags,
    warnings: &mut Vec<String>,
) -> Result<ServerConfig, String> {
    let positive = |flag: &str, parse: fn(&str) -> Result<u64, String>| {
        let value = flags.value(flag);
        match parse(value) {
            Ok(0) => Err(format!("--{flag}={value}: write a number above 0")),
            Ok(number) => Ok(usize::try_from(number).unwrap_or(usize::MAX)),
            Err(remedy) => Err(format!("--{flag}={value}: {remedy}")),
        }
    };
    let bytes = positive("max-request-bytes", size::bytes)?;
    let operations = positive("max-txn-ops", size::count)?;
    if bytes > REQUEST_BYTES_MAX {
        warnings.push(format!("--max-request-bytes={bytes} is too high; requests of up to {REQUEST_BYTES_MAX} bytes are accepted"));
    }
    Ok(config
        .request_bytes_max(bytes.min(REQUEST_BYTES_MAX))
        .transaction_operations_max(operations))
}
