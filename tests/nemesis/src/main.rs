//! The program `nemesis`. `docs/dev/nemesis.md` describes it.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    nemesis::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("skipped: the nemesis needs the namespaces of Linux");
    ExitCode::from(77)
}
