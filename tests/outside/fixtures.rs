//! Packages outside the workspace that depend on quorate by path. They build and run as for a user,
//! and common mistakes produce clear compiler messages.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Runs Cargo on a package in `fixtures/`, with the workspace's lock file and target directory.
/// A file lock serializes the calls, so that no call reads a `Cargo.lock` that another is writing.
fn cargo(package: &str, arguments: &[&str]) -> Output {
    let directory = fixture(package);
    let lock_file = File::create(Path::new(env!("CARGO_TARGET_TMPDIR")).join("fixtures.lock"))
        .expect("the lock file can be created");
    lock_file.lock().expect("the file can be locked");
    fs::copy(
        quorate_tests::root().join("Cargo.lock"),
        directory.join("Cargo.lock"),
    )
    .expect("the lock file can be copied");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .parent()
        .expect("the path is in the target directory");
    let mut command = Command::new(env!("CARGO"));
    command
        .args(arguments)
        .current_dir(directory)
        .env("CARGO_TARGET_DIR", target);
    command
        .env("CARGO_TERM_COLOR", "never")
        .output()
        .expect("cargo runs")
}

fn fixture(package: &str) -> PathBuf {
    quorate_tests::root().join("tests/fixtures").join(package)
}

#[test]
#[ignore = "builds quorate again"]
fn external_service_runs() {
    let output = cargo("service", &["run", "--quiet"]);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let expected = "\
deposit: Balance(1000)
transfer: Balance(300)
transfer of too much: Lacks(1)
ada 700, grace 300, total 1000
";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

/// Each program in `mistakes` omits something. Its `says:` comment lines list the expected compiler
/// messages.
#[test]
#[ignore = "builds quorate again"]
fn mistakes_produce_clear_compiler_messages() {
    let mut programs = 0;
    for entry in fs::read_dir(fixture("mistakes").join("src/bin")).expect("the directory exists") {
        let path = entry.expect("a directory entry").path();
        let text = fs::read_to_string(&path).expect("source is UTF-8");
        let expected: Vec<&str> = text
            .lines()
            .filter_map(|line| line.strip_prefix("//! says: "))
            .collect();
        assert!(
            !expected.is_empty(),
            "{} lists no expected compiler message",
            path.display()
        );

        let name = path
            .file_stem()
            .expect("a file has a name")
            .to_string_lossy();
        let without_engine = text.contains("\n//! without the default features\n");
        let features: &[&str] = if without_engine {
            &["--no-default-features"]
        } else {
            &[]
        };
        let output = cargo(
            "mistakes",
            &[&["build", "--quiet", "--bin", &name], features].concat(),
        );
        let output_text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{name} compiles");
        for sentence in expected {
            assert!(
                output_text.contains(sentence),
                "{name} should say {sentence:?}, but says:\n{output_text}"
            );
        }
        programs += 1;
    }
    assert!(programs >= 6, "only {programs} mistakes were tried");
}

/// Shows that the programs in `mistakes` do not fail because of their shared library.
#[test]
#[ignore = "builds quorate again"]
fn library_of_mistakes_compiles() {
    for features in [&[][..], &["--no-default-features"]] {
        let output = cargo(
            "mistakes",
            &[&["build", "--quiet", "--lib"], features].concat(),
        );
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// The conformance suite needs one dev-dependency and one call, and names the promise that a custom
/// storage breaks.
#[test]
#[ignore = "builds quorate again"]
fn external_broken_storage_fails_with_promise_name() {
    let output = cargo("broken_storage", &["test", "--quiet", "--lib"]);
    let output_text =
        String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success(),
        "the broken storage passes:\n{output_text}"
    );
    assert!(
        output_text.contains("LogStorage promise ") && output_text.contains("(Durable)"),
        "{output_text}"
    );
}
