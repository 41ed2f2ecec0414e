//! The command line of the program.

use std::process::Command;

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(env!("CARGO_BIN_EXE_bank")).arg("--version").output().unwrap();
    assert!(printed.status.success());
    assert_eq!(String::from_utf8_lossy(&printed.stdout), concat!("bank ", env!("CARGO_PKG_VERSION"), "\n"));
}
