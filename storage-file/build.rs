//! Fails the build with a single error on targets other than Unix. `compile_error!` would be
//! followed by errors about unresolved imports.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the feature `file` of quorate needs a Unix system; \
             set `default-features = false`, and use `MemoryLog` or your own `LogStorage`"
        );
    }
}
