//! Rejects a target that is not Unix with one error. `compile_error!` would be followed by unresolved imports.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the feature `file` of quorate needs a Unix system; \
             set `default-features = false`, and use `MemoryLog` or your own `LogStorage`"
        );
    }
}
