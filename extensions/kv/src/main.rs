//! The binary `quorate-kv`: sets the allocator and calls [`quorate_kv::run`].

/// jemalloc returns the memory of deleted keys to the operating system. The system allocator would
/// keep that memory.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    quorate_kv::run(env!("CARGO_BIN_NAME"))
}
