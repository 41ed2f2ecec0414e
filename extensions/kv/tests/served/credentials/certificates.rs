//! The same with TLS.

use std::io::{BufRead, BufReader};

use super::*;

/// The options of a member that shows the certificate of `id` from a folder.
fn options(folder: &Files, id: &str) -> Vec<String> {
    let files = [&format!("node-{id}.pem"), &format!("node-{id}-key.pem"), "ca.pem"];
    options_of(folder, files)
}

/// The options of a member with these files: its certificate, its key and the authority.
fn options_of(folder: &Files, files: [&str; 3]) -> Vec<String> {
    let named = ["--tls-cert", "--tls-key", "--tls-ca"].into_iter().zip(files);
    named.flat_map(|(option, file)| [option.to_owned(), folder.path(file)]).collect()
}

fn as_strs(options: &[String]) -> Vec<&str> {
    options.iter().map(String::as_str).collect()
}

#[test]
fn certificates_keep_out_peers_with_a_wrong_one_or_none() {
    let [good, bad] = [(); 2].map(|()| Files::new().with_new_certificates());
    let mut cluster = Cluster::start_with(&as_strs(&options(&good, "{id}")));
    cluster.kill(3);
    let said = is_kept_out(&cluster, &mut bare(&cluster, 3, &as_strs(&options(&bad, "3"))));
    assert!(said.contains("is not accepted by node 3"), "{said}");
    assert!(said.contains("does not accept the certificate of node 3"), "{said}");
    assert!(said.contains("that the authority of node 3 has signed"), "{said}");
    let of_2019 = options_of(&good, ["node-3-of-2019.pem", "node-3-of-2019-key.pem", "ca.pem"]);
    let said = is_kept_out(&cluster, &mut bare(&cluster, 3, &as_strs(&of_2019)));
    assert!(said.contains("the certificate of node 3 is not accepted by node"), "{said}");
    assert!(said.contains("CertificateExpired") && said.contains("valid now"), "{said}");
    let said = is_kept_out(&cluster, &mut bare(&cluster, 3, &[]));
    assert!(said.contains("use TLS on all nodes or on none"), "{said}");
    cluster.start_member(3);
    cluster.assert_converged();
}

#[test]
fn certificates_among_members_without_keep_oneself_out() {
    let folder = Files::new().with_new_certificates();
    let mut cluster = Cluster::start();
    cluster.kill(3);
    let said = is_kept_out(&cluster, &mut bare(&cluster, 3, &as_strs(&options(&folder, "3"))));
    assert!(said.contains("use TLS on all nodes or on none"), "{said}");
}

/// Each of the three files missing, or holding something else; and all of them good, but another member's.
#[test]
fn certificates_that_are_of_no_use_keep_it_from_starting() {
    let folder = Files::new().with_new_certificates();
    folder.write("rubbish", "no certificate");
    folder.write("hollow", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
    let mut cluster = Cluster::start();
    // After a kill, the next start may say something of the log, too.
    cluster.terminate(3);
    let refused = |files: [&str; 3], words: &[&str]| {
        let options = options_of(&folder, files);
        refuses_to_start(&mut bare(&cluster, 3, &as_strs(&options)), words);
    };
    let good = ["node-3.pem", "node-3-key.pem", "ca.pem"];
    for at in 0..3 {
        let mut files = good;
        files[at] = "nowhere";
        let unread = format!("cannot read {}: ", folder.path("nowhere"));
        refused(files, &[&unread, "correct its path or its rights"]);
    }
    let [cert, key, ca] = good;
    let (is_no_pem, begins) = ("cannot be read as PEM", "give what begins with -----BEGIN CERTIFICATE-----");
    refused(["rubbish", key, ca], &["the node's certificate", is_no_pem, begins]);
    let begins_a_key = "give what begins with -----BEGIN PRIVATE KEY-----";
    refused([cert, "rubbish", ca], &["the node's private key", is_no_pem, begins_a_key]);
    refused([cert, key, "rubbish"], &["the authority's certificate", is_no_pem, begins]);
    let unfit = "the node's certificate and private key do not fit";
    refused(["hollow", key, ca], &[unfit, "give the key that the certificate was made for"]);
    refused([cert, "node-2-key.pem", ca], &[unfit, "give the key that the certificate was made for"]);
    let of_no_use = "the authority's certificate is of no use";
    refused([cert, key, "hollow"], &[of_no_use, "give the one that signs the members' certificates"]);
    let not_ours = "the node's certificate is not for node-3.kv.quorate";
    let files = ["node-2.pem", "node-2-key.pem", ca];
    refused(files, &[not_ours, "it needs that as a subject alternative DNS name"]);
}

/// A name that is not allowed in a certificate; on a folder of its own, for the log has a say in the name as well.
#[test]
fn the_name_of_the_cluster_has_to_fit_into_certificates() {
    let folder = Files::new().with_new_certificates();
    let mut cluster = Cluster::start();
    cluster.kill(3);
    let options = options(&folder, "3");
    let mut command = bare(&cluster, 3, &as_strs(&options));
    command.args(["--cluster", "an orchard"]).arg("--data").arg(cluster.data(9));
    let remedy = "with TLS, use letters, digits, hyphens and dots";
    refuses_to_start(&mut command, &["is not allowed in a certificate", remedy]);
}

/// All certificates are renewed under a new authority, one member at a time, without any interruption.
#[test]
fn certificates_are_read_again_at_sighup() {
    let [now, next] = [(); 2].map(|()| Files::new().with_new_certificates());
    let mut cluster = Cluster::start_with(&as_strs(&options(&now, "{id}")));
    let copy = |name: &str| {
        std::fs::copy(next.path(name), now.path(name)).expect("a file can be copied");
    };
    copy("ca.pem");
    (1..=3).for_each(|id| copy(&format!("node-{id}.pem")));
    (1..=3).for_each(|id| copy(&format!("node-{id}-key.pem")));
    for id in [1, 2] {
        cluster.signal(id, "-HUP");
    }
    // Member 3 comes back with the new one; with the old one it would be refused.
    cluster.kill(3);
    cluster.start_member(3);
    cluster.set(3, "k", "v");
    cluster.assert_converged();
}

/// Invalid new files are refused as at the start, and the member continues with the old ones.
#[test]
fn at_sighup_certificates_of_no_use_are_refused_and_the_old_ones_stay() {
    let folder = Files::new().with_new_certificates();
    let mut cluster = Cluster::start_with(&as_strs(&options(&folder, "{id}")));
    cluster.kill(3);
    let (certificate, key) = (folder.path("node-3.pem"), folder.path("node-3-key.pem"));
    let mut command = cluster.command(3);
    command.args(["--client-tls-cert", &certificate, "--client-tls-key", &key, "--client-listen"]);
    command.arg(format!("127.0.0.1:{}", cluster.session_port(3)));
    let mut process = cluster.start_piped(3, &mut command);
    folder.write("node-3.pem", "no certificate");
    process.signal("-HUP");
    let errors = BufReader::new(process.0.stderr.take().expect("its errors are piped"));
    let mut lines = errors.lines().map_while(Result::ok);
    for whom in ["members", "clients"] {
        let begins = format!("kv: node 3: for {whom}: the node's certificate cannot be read as PEM");
        let said = lines.find(|line| line.starts_with(&begins)).expect("it says so for each");
        assert!(said.ends_with("; it keeps the previous credentials"), "{said}");
    }
    cluster.set(3, "k", "v");
}
