//! Runs `quorate-kv`, the Redis-compatible key-value store in `extensions/kv`, with the features of
//! this package.
//!
//! Unlike the binary `quorate-kv`, this example uses the system allocator, which halves the time of
//! the first build. To learn how to write a service, read `key_value.rs`.

fn main() -> std::process::ExitCode {
    quorate_kv::run(env!("CARGO_BIN_NAME"))
}
