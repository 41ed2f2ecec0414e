//! Authentication between members with TLS certificates.

use super::*;

/// Returns the TLS options for the certificate of member `id` in `directory`.
fn options(directory: &Files, id: &str) -> Vec<String> {
    let files = [
        &format!("node-{id}.pem"),
        &format!("node-{id}-key.pem"),
        "ca.pem",
    ];
    options_of(directory, files)
}

/// Returns the TLS options for `files`: the certificate, the key and the CA certificate.
fn options_of(directory: &Files, files: [&str; 3]) -> Vec<String> {
    let pairs = ["--tls-cert", "--tls-key", "--tls-ca"]
        .into_iter()
        .zip(files);
    pairs
        .flat_map(|(option, file)| [option.to_owned(), directory.path(file)])
        .collect()
}

fn as_strs(options: &[String]) -> Vec<&str> {
    options.iter().map(String::as_str).collect()
}

#[test]
fn peer_with_wrong_or_no_certificate_is_rejected() {
    let [good, bad] = [(); 2].map(|()| Files::new().with_new_certificates());
    let mut cluster = KvCluster::start_with(&as_strs(&options(&good, "{id}")));
    cluster.kill(3);
    let output = assert_peer_rejected(
        &cluster,
        &mut with_credentials(&cluster, 3, &as_strs(&options(&bad, "3"))),
    );
    assert!(output.contains("is not accepted by node 3"), "{output}");
    assert!(
        output.contains("does not accept the certificate of node 3"),
        "{output}"
    );
    assert!(
        output.contains("that the authority of node 3 has signed"),
        "{output}"
    );
    let expired = options_of(
        &good,
        ["node-3-of-2019.pem", "node-3-of-2019-key.pem", "ca.pem"],
    );
    let output = assert_peer_rejected(
        &cluster,
        &mut with_credentials(&cluster, 3, &as_strs(&expired)),
    );
    assert!(
        output.contains("the certificate of node 3 is not accepted by node"),
        "{output}"
    );
    assert!(
        output.contains("CertificateExpired") && output.contains("valid now"),
        "{output}"
    );
    let output = assert_peer_rejected(&cluster, &mut with_credentials(&cluster, 3, &[]));
    assert!(
        output.contains("use TLS on all nodes or on none"),
        "{output}"
    );
    cluster.start_member(3);
    cluster.assert_converged();
}

#[test]
fn peer_with_tls_among_peers_without_is_rejected() {
    let directory = Files::new().with_new_certificates();
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    let output = assert_peer_rejected(
        &cluster,
        &mut with_credentials(&cluster, 3, &as_strs(&options(&directory, "3"))),
    );
    assert!(
        output.contains("use TLS on all nodes or on none"),
        "{output}"
    );
}

/// Covers each of the three files missing or with wrong contents, and the valid files of another
/// member.
#[test]
fn invalid_certificate_files_prevent_start() {
    let directory = Files::new().with_new_certificates();
    directory.write("rubbish", "no certificate");
    directory.write(
        "hollow",
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    );
    let mut cluster = KvCluster::start();
    // After SIGKILL, the next start could print an additional warning about the log.
    cluster.terminate(3);
    let refused = |files: [&str; 3], words: &[&str]| {
        let options = options_of(&directory, files);
        assert_start_fails(
            &mut with_credentials(&cluster, 3, &as_strs(&options)),
            words,
        );
    };
    let good = ["node-3.pem", "node-3-key.pem", "ca.pem"];
    for at in 0..3 {
        let mut files = good;
        files[at] = "nowhere";
        let read_error = format!("cannot read {}: ", directory.path("nowhere"));
        refused(files, &[&read_error, "correct its path or its rights"]);
    }
    let [cert, key, ca] = good;
    let is_no_pem = "cannot be read as PEM";
    let begins = "give the whole file that begins with -----BEGIN CERTIFICATE-----";
    refused(
        ["rubbish", key, ca],
        &["the node's certificate", is_no_pem, begins],
    );
    let begins_a_key = "give the whole file that begins with -----BEGIN PRIVATE KEY-----";
    refused(
        [cert, "rubbish", ca],
        &["the node's private key", is_no_pem, begins_a_key],
    );
    refused(
        [cert, key, "rubbish"],
        &["the authority's certificate", is_no_pem, begins],
    );
    let key_mismatch = "the node's certificate and private key do not fit";
    refused(
        ["hollow", key, ca],
        &[
            key_mismatch,
            "give the key that the certificate was made for",
        ],
    );
    refused(
        [cert, "node-2-key.pem", ca],
        &[
            key_mismatch,
            "give the key that the certificate was made for",
        ],
    );
    let invalid_authority = "the authority's certificate is invalid";
    refused(
        [cert, key, "hollow"],
        &[
            invalid_authority,
            "give the authority that signs the members' certificates",
        ],
    );
    let wrong_name = "the node's certificate is not for node-3.kv.quorate";
    let files = ["node-2.pem", "node-2-key.pem", ca];
    refused(
        files,
        &[
            wrong_name,
            "it needs that as a subject alternative DNS name",
        ],
    );
}

/// Uses a new data directory, because the existing log would reject another cluster name first.
#[test]
fn cluster_name_invalid_in_certificates_prevents_start() {
    let directory = Files::new().with_new_certificates();
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    let options = options(&directory, "3");
    let mut command = with_credentials(&cluster, 3, &as_strs(&options));
    command
        .args(["--cluster", "an orchard"])
        .arg("--data")
        .arg(cluster.data(9));
    let remedy = "with TLS, use letters, digits, hyphens and dots";
    assert_start_fails(&mut command, &["is not allowed in a certificate", remedy]);
}

/// Renews all certificates under a new CA, member by member, without an outage.
#[test]
fn sighup_reloads_certificates() {
    let [now, next] = [(); 2].map(|()| Files::new().with_new_certificates());
    let mut cluster = KvCluster::start_with(&as_strs(&options(&now, "{id}")));
    let copy = |name: &str| {
        std::fs::copy(next.path(name), now.path(name)).expect("a file can be copied");
    };
    copy("ca.pem");
    (1..=3).for_each(|id| copy(&format!("node-{id}.pem")));
    (1..=3).for_each(|id| copy(&format!("node-{id}-key.pem")));
    for id in [1, 2] {
        cluster.process(id).signal("-HUP");
    }
    // Member 3 restarts with its new certificate. The old certificate would be rejected.
    cluster.kill(3);
    cluster.start_member(3);
    cluster.set(3, "k", "v");
    cluster.assert_converged();
}

/// Invalid files cause the same error as at startup.
#[test]
fn sighup_with_invalid_certificate_keeps_previous() {
    let directory = Files::new().with_new_certificates();
    let mut cluster = KvCluster::start_with(&as_strs(&options(&directory, "{id}")));
    cluster.kill(3);
    let certificate = directory.path("node-3.pem");
    let key = directory.path("node-3-key.pem");
    let mut command = cluster.command(3);
    command.args([
        "--client-tls-cert",
        &certificate,
        "--client-tls-key",
        &key,
        "--client-listen",
    ]);
    command.arg(cluster.address(3, "client"));
    let process = cluster.start_substitute(3, &mut command);
    directory.write("node-3.pem", "no certificate");
    process.signal("-HUP");
    for audience in ["members", "clients"] {
        let begins =
            format!("node 3: for {audience}: the node's certificate cannot be read as PEM");
        let output = process.wait_for_log(&begins);
        assert!(
            output.ends_with("; it keeps the previous credentials"),
            "{output}"
        );
    }
    cluster.set(3, "k", "v");
}
