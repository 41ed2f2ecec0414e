//! Runs the openssl commands from the documentation of `Tls` verbatim, and connects two members
//! with the resulting certificates.

use std::path::Path;
use std::process::Command;

use quorate_transport_tcp::Tls;

use crate::member::Member;

/// Returns the shell commands from the documentation of `Tls`.
fn documented_commands() -> String {
    let source = include_str!("../../src/tls.rs");
    let mut lines = source
        .lines()
        .skip_while(|line| *line != "/// ```sh")
        .skip(1);
    let block = lines.by_ref().take_while(|line| *line != "/// ```");
    let block: Vec<&str> = block
        .map(|line| line.trim_start_matches("///").trim_start())
        .collect();
    assert!(
        block.len() >= 6,
        "the documentation has no openssl commands: {block:?}"
    );
    block.join("\n")
}

fn run(script: &str, directory: &Path) {
    let output = Command::new("bash")
        .args(["-e", "-c", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{script}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[tokio::test]
async fn documented_openssl_commands_make_working_certificates() {
    let is_installed = |program: &str, word| Command::new(program).arg(word).output().is_ok();
    if !is_installed("openssl", "version") || !is_installed("bash", "--version") {
        println!("skipped: openssl and bash are needed");
        return;
    }
    let directory = std::env::temp_dir().join(format!("quorate-recipe-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let commands = documented_commands();
    run(&commands, &directory);
    // Repeat the per-node commands for node 1.
    let at = commands.match_indices("openssl req").nth(1).unwrap().0;
    run(
        &commands[at..]
            .replace("node-2", "node-1")
            .replace("node 2", "node 1"),
        &directory,
    );
    let tls = |id: u64| {
        let file = |name: String| directory.join(name);
        let certificate = file(format!("node-{id}.pem"));
        let key = file(format!("node-{id}-key.pem"));
        Tls::from_files(certificate, key, file("ca.pem".to_owned())).unwrap()
    };
    let [mut a, mut b] = Member::pair_with(|tcp, id| tcp.with_tls(&tls(id))).await;
    a.exchange_frames(&mut b).await;
    std::fs::remove_dir_all(&directory).unwrap();
}
