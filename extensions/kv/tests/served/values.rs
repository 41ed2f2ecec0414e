//! Command-line values as operators type them.

use quorate_tests::process::output_of;

use crate::processes::{KvCluster, STARTED, create_log, kv};

#[test]
fn values_with_units_and_windows_line_endings_are_accepted() {
    let cluster = KvCluster::start_with(&[
        "--election-timeout-ms=1.5s",
        "--value-bytes-max=1Ki",
        "--answers-bytes-max=1.5GB",
        "--client-listen=http://{host}:{client}",
        "--leader-priority=1\r",
        "--cluster=kv\r",
    ]);
    cluster.set(1, "k", &"v".repeat(1024));
    assert!(
        cluster
            .query::<String>(1, &["SET", "k", &"v".repeat(1025)])
            .is_err()
    );
    let servers = format!(
        "1={} 2=:{},\r",
        cluster.port(1, "client"),
        cluster.port(2, "client")
    );
    let mut client = kv();
    client.args([
        "client",
        "--servers",
        &servers,
        "--deadline",
        "1m0.5s",
        "INCR",
        "n",
    ]);
    assert_eq!(
        output_of(
            client
                .env("QUORATE_SECRET_FILE", "")
                .env("QUORATE_TLS_CA", " ")
        )
        .as_deref(),
        Ok("1")
    );
    let endpoint = format!("http://127.0.0.1:{}/", cluster.port(2, "client"));
    output_of(kv().args(["--endpoint", &endpoint, "members\r"])).unwrap();
}

#[test]
fn variable_that_would_be_ignored_stops_start() {
    // The start fails even without the check, because the data directory is below a device.
    let flags = "--id 1 --data /dev/null/data --listen 127.0.0.1:0 --peer 1=127.0.0.1:0";
    let failure = |subcommand, variable| {
        let mut command = kv();
        command.arg(subcommand).args(flags.split(' '));
        output_of(command.env(variable, "1")).unwrap_err()
    };
    for (subcommand, variable, expected) in [
        ("serve", "KV_HTTP_PASSWORD", "mean KV_HTTP_PASSWORD_FILE?"),
        ("serve", "QUORATE_KV_REQUIREPASS", "mean KV_REQUIREPASS?"),
        (
            "serve",
            "KV_COLOUR",
            "KV_COLOUR is no setting, and is ignored",
        ),
        ("serve", "QUORATE_REQUIREPASS", "mean KV_REQUIREPASS"),
        (
            "node",
            "QUORATE_CLIENT_SECRET_FILE",
            "mean KV_CLIENT_SECRET_FILE?",
        ),
        ("node", "KV_SECRET", "mean KV_SECRET_FILE?"),
        ("join", "KV_SECRET_FILE", "the shared secret from 1"),
    ] {
        let message = failure(subcommand, variable);
        assert!(message.contains(expected), "{variable}: {message}");
    }
    for (variable, expected) in [
        ("KV_REQUIREPAS", "mean KV_REQUIREPASS or"),
        ("KV_REQUIREPASS", "`serve` reads KV_REQUIREPASS"),
    ] {
        let mut local = kv();
        local.args(["--data", "/dev/null/kv"]).env(variable, "1");
        let message = output_of(&mut local).unwrap_err();
        assert!(message.contains(expected), "{variable}: {message}");
    }
    let mut client = kv();
    client.args([
        "client",
        "--servers",
        "1=127.0.0.1:0",
        "--deadline",
        "1ms",
        "PING",
    ]);
    let message = output_of(client.env("QUORATE_TLS_CA_FILE", "ca.pem")).unwrap_err();
    assert!(message.contains("mean QUORATE_TLS_CA?"), "{message}");
}

#[test]
fn data_of_a_cluster_name_with_whitespace_still_opens() {
    let cluster = KvCluster::unstarted(&[]);
    let member = |name: &str| {
        let mut command = cluster.command_without_members("node", 1);
        command.args([
            "--id",
            "1",
            "--cluster",
            name,
            "--peer",
            &cluster.expand(1, "1={peer}"),
        ]);
        command
    };
    let refusal = output_of(&mut member("\"kv\\r\"")).unwrap_err();
    assert!(refusal.contains("has a control character"), "{refusal}");
    create_log(&cluster.data(1), "kv\r", 1);
    for (name, count) in [("\"kv\\r\"", 1), ("kv\r", 2)] {
        let process = cluster.start_substitute(1, &mut member(name));
        let line = process.wait_for_log(STARTED);
        assert!(line.contains("node 1 of cluster kv\\r serves"), "{line:?}");
        assert_eq!(cluster.query(1, &["INCR", "starts"]), Ok(count));
        assert!(process.end_by("-TERM"));
    }
    assert!(
        output_of(&mut member("kv"))
            .is_err_and(|error| error.contains("belongs to cluster kv\\r, not kv"))
    );
}

#[test]
fn help_of_serve_has_only_usual_flags() {
    quorate_tests::help::assert_help_of_serve_is_short(
        crate::processes::KV,
        &["--listen", "--requirepass-file"],
        &["--key-bytes-max", "--scrub-rate"],
    );
}

#[test]
fn removed_subcommands_name_their_replacements() {
    for (removed, replacement) in [
        ("admin", "redis-cli ADMIN"),
        ("unsafely-recover", "quorate-kv recover"),
    ] {
        let error = output_of(kv().arg(removed)).unwrap_err();
        assert!(error.contains(replacement), "{error}");
    }
}
