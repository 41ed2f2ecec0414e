//! Authentication between members. A member with wrong credentials is rejected with a reason, and
//! invalid files prevent its start.

use std::process::Command;

use quorate_tests::process::{output_of, run_to_end};

use crate::files::Files;
use crate::processes::KvCluster;

/// Starts `command` as member 3, and asserts that it cannot write while the other members can.
/// Returns its standard error.
pub(crate) fn assert_peer_rejected(cluster: &KvCluster, command: &mut Command) -> String {
    let process = cluster.start_substitute(3, command);
    let acknowledged: Result<String, _> = cluster.query(3, &["SET", "k", "v"]);
    let refusal = acknowledged.expect_err("the peers reject the member");
    assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
    cluster.set(1, "k", "v");
    process.log()
}

/// Returns the command of member `id`, with `options` instead of the cluster's credentials.
fn with_credentials(cluster: &KvCluster, id: u64, options: &[&str]) -> Command {
    let full = cluster.command(id);
    let mut with_credentials = Command::new(full.get_program());
    let mut arguments = full.get_args();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy();
        if text.starts_with("--tls-") || text == "--secret-file" {
            arguments.next();
        } else {
            with_credentials.arg(argument);
        }
    }
    with_credentials.args(options);
    with_credentials
}

#[test]
fn peer_with_wrong_or_no_secret_is_rejected() {
    let directory = Files::new();
    directory.write("secret", "0123456789abcdef0123456789abcdef\n");
    directory.write("other", "fedcba9876543210fedcba9876543210\n");
    directory.write("short", "sesame");
    let mut cluster = KvCluster::start_with(&["--secret-file", &directory.path("secret")]);
    cluster.kill(3);
    let output = assert_peer_rejected(
        &cluster,
        &mut with_credentials(&cluster, 3, &["--secret-file", &directory.path("other")]),
    );
    assert!(
        output.contains("were given different secrets; give all nodes the same"),
        "{output}"
    );
    let output = assert_peer_rejected(&cluster, &mut with_credentials(&cluster, 3, &[]));
    assert!(
        output.contains("demands proof of a shared secret, and node 3 was given none"),
        "{output}"
    );
    directory.write("long", vec![b'x'; 5_000]);
    let nowhere = format!(
        "cannot read the shared secret from {}: ",
        directory.path("nowhere")
    );
    for (file, words) in [
        (
            "short",
            [
                "has 6 bytes, at least 16 are needed",
                " credentials DIRECTORY` creates secrets",
            ],
        ),
        (
            "long",
            [
                "has 5000 bytes, at most 4096 are taken",
                "is it the right file?",
            ],
        ),
        ("nowhere", [&nowhere, "correct its path or its rights"]),
        (
            ".",
            [
                "cannot read the shared secret from",
                "correct its path or its rights",
            ],
        ),
    ] {
        assert_start_fails(
            &mut with_credentials(&cluster, 3, &["--secret-file", &directory.path(file)]),
            &words,
        );
    }
    cluster.start_member(3);
    cluster.assert_converged();
}

/// Asserts that member 3 fails to start, with a single error that contains all of `words`.
fn assert_start_fails(command: &mut Command, words: &[&str]) {
    let output = output_of(command).expect_err("the member fails to start");
    assert!(output.starts_with("quorate-kv: "), "{output}");
    let causes = output
        .lines()
        .filter(|line| !line.starts_with("quorate-kv: remedy: "));
    assert_eq!(causes.count(), 1, "a single cause: {output}");
    for words in words {
        assert!(output.contains(words), "{output:?} lacks {words:?}");
    }
}

/// Asserts that `command` fails with a usage error that names the `missing` options.
fn assert_usage_error(command: &mut Command, missing: &[&str]) {
    let exit = run_to_end(command);
    let output = String::from_utf8_lossy(&exit.stderr);
    assert_eq!(exit.status.code(), Some(2), "{output}");
    for missing in missing {
        assert!(output.contains(missing), "{output:?} lacks {missing:?}");
    }
    assert!(output.contains("Usage: quorate-kv serve"), "{output}");
}

#[test]
fn tls_options_incomplete_give_usage_error() {
    let cluster = KvCluster::start();
    for (given, missing) in [
        (
            &["--tls-cert", "a"][..],
            &["--tls-key <FILE>", "--tls-ca <FILE>"][..],
        ),
        (&["--tls-key", "a"], &["--tls-cert <FILE>"]),
        (&["--tls-ca", "a"], &["--tls-cert <FILE>"]),
        (&["--tls-cert", "a", "--tls-key", "b"], &["--tls-ca <FILE>"]),
        (&["--tls-cert", "a", "--tls-ca", "b"], &["--tls-key <FILE>"]),
        (&["--tls-key", "a", "--tls-ca", "b"], &["--tls-cert <FILE>"]),
        // Without any of these ports, the certificate would be unused.
        (
            &["--client-tls-cert", "a", "--client-tls-key", "b"],
            &[
                "<--tls-listen <ADDR>|--client-listen <ADDR>|--gateway-listen <ADDR>|--https <ADDR>>",
            ],
        ),
    ] {
        assert_usage_error(&mut with_credentials(&cluster, 3, given), missing);
    }
    for option in ["--tls-cert", "--tls-key", "--tls-ca", "--secret-file"] {
        let output = output_of(&mut with_credentials(&cluster, 3, &[option]))
            .expect_err("its value is missing");
        let words = format!("a value is required for '{option} <FILE>' but none was supplied");
        assert!(output.contains(&words), "{output:?} lacks {words:?}");
    }
}

#[test]
fn peer_with_secret_among_peers_without_is_rejected() {
    let directory = Files::new();
    let secret = directory.write("secret", "0123456789abcdef0123456789abcdef\n");
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    let output = assert_peer_rejected(
        &cluster,
        &mut with_credentials(&cluster, 3, &["--secret-file", &secret]),
    );
    let words = "node 3 demands proof of a shared secret, and node ";
    assert!(
        output.contains(words) && output.contains(" was given none; give all nodes the same"),
        "{output}"
    );
}

#[cfg(not(feature = "tls"))]
#[test]
fn tls_options_without_feature_prevent_start() {
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    let options = ["--tls-cert", "a", "--tls-key", "b", "--tls-ca", "c"];
    let words = [
        "was built without TLS",
        "remedy: build it with the feature tls, or leave --tls-cert out",
    ];
    assert_start_fails(&mut with_credentials(&cluster, 3, &options), &words);
}

#[cfg(feature = "tls")]
mod certificates;
mod command;
