//! The subcommand `credentials`: clusters run with the flags that it prints.

use quorate_tests::process::output_of;

use crate::processes::{KvCluster, kv};

/// Runs the subcommand in the cluster's directory, and returns its output.
fn create(cluster: &KvCluster, arguments: &str) -> String {
    let mut command = kv();
    command.arg("credentials").args(arguments.split(' '));
    output_of(command.current_dir(cluster.directory())).expect("the command succeeds")
}

/// Returns the flags that `output` lists for `audience`.
fn flags<'a>(output: &'a str, audience: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (_, rest) = output
        .split_once(&format!("Flags of {audience}:\n"))
        .expect(audience);
    let lines = rest.lines().take_while(|line| !line.is_empty());
    lines
        .flat_map(str::split_whitespace)
        .filter(|word| *word != "\\")
}

#[test]
fn printed_flags_start_member_that_requires_password() {
    let mut cluster = KvCluster::unstarted(&["--client-listen", "{host}:{client}"]);
    let output = create(&cluster, "secrets");
    cluster.add_options(&flags(&output, "every node").collect::<Vec<_>>());
    cluster.add_options(&["--requirepass-file", "secrets/client.secret"]);
    let password = std::fs::read_to_string(cluster.path("secrets/client.secret")).unwrap();
    let command = &mut cluster.command(1);
    cluster.launch(1, command);
    let address = cluster.address(1, "redis");
    quorate_tests::wait::eventually_blocking("the login", || {
        crate::processes::connect(&format!(":{}@{address}", password.trim()))
    });
    let refused = cluster.query::<String>(1, &["PING"]).unwrap_err();
    assert_eq!(refused.code(), Some("NOAUTH"));
}

#[cfg(feature = "tls")]
#[test]
fn first_later_and_renewed_certificates_form_cluster() {
    let mut cluster = KvCluster::unstarted(&["--client-listen", "{host}:{client}"]);
    let outputs = [
        create(&cluster, "first --node 1=127.0.0.1,3=127.0.0.1"),
        create(&cluster, "first --node 2"),
        create(&cluster, "renewed --authority first --node 3=127.0.0.1"),
    ];
    assert!(!outputs[1..].concat().contains(".secret"), "{outputs:?}");
    for (id, output) in (1..).zip(&outputs) {
        let mut command = cluster.command(id);
        command.args(flags(output, &format!("node {id}")));
        cluster.start_as(id, command);
    }
    cluster.leader();
    cluster.set(3, "k", "v");
    cluster.assert_converged();
    let mut client = cluster.session_client();
    client
        .args(flags(&outputs[2], "every client with TLS"))
        .args(["INCR", "n"]);
    let reply = output_of(client.current_dir(cluster.directory()));
    assert!(reply.as_ref().is_ok_and(|it| it.contains('1')), "{reply:?}");
}

#[test]
fn password_among_arguments_is_refused() {
    let cluster = KvCluster::unstarted(&[]);
    for flags in [&["--requirepass", "sesame"][..], &["--adminpass=sesame"]] {
        let error = output_of(cluster.command(1).args(flags)).unwrap_err();
        assert!(
            error.contains("pass-file") && !error.contains("sesame"),
            "{error}"
        );
    }
}
