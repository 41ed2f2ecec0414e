//! Command-line values as operators type them.

use tests::ports::free_ports;

use crate::files::Files;
use crate::processes::{Cluster, connect, engine_option, first_line_of, kv, output_of, wait_for};

#[test]
fn values_with_units_and_windows_line_endings_are_accepted() {
    let cluster = Cluster::start_with(&[
        "--election-timeout-ms=1.5s",
        "--value-bytes-max=1Ki",
        "--answers-bytes-max=1.5GB",
        "--client-listen=http://{sessions}",
        "--leader-priority=1\r",
        "--cluster=kv\r",
    ]);
    cluster.set(1, "k", &"v".repeat(1024));
    assert!(cluster.query::<String>(1, &["SET", "k", &"v".repeat(1025)]).is_err());
    let servers = format!("1={} 2=:{},\r", cluster.session_port(1), cluster.session_port(2));
    let mut client = kv();
    client.args(["client", "--endpoints", &servers, "--deadline", "1m0.5s", "INCR", "n"]);
    assert_eq!(
        output_of(client.env("QUORATE_SECRET_FILE", "").env("QUORATE_TLS_CA", " ")).as_deref(),
        Ok("1")
    );
    let endpoint = format!("http://127.0.0.1:{}/", cluster.client_port(2));
    output_of(kv().args(["admin", "--endpoints", &endpoint, "members\r"])).unwrap();
}

#[test]
fn data_of_a_cluster_name_with_whitespace_still_opens() {
    let (files, [clients, peers]) = (Files::new(), free_ports());
    let member = |name: &str| {
        let mut command = kv();
        command
            .args(["node", "--id", "1", "--data", &files.path("data"), "--cluster", name])
            .args(engine_option());
        command.args([
            "--listen",
            &format!("127.0.0.1:{clients}"),
            "--peer-listen",
            &format!("127.0.0.1:{peers}"),
        ]);
        command.args(["--peer", &format!("1={peers}")]);
        command
    };
    // The quoted form creates the directory that a release creates for the plain form.
    for (name, count) in [("\"kv\\r\"", 1), ("kv\r", 2)] {
        let (process, line) = first_line_of(&mut member(name));
        assert!(line.starts_with("node 1 of cluster kv\\r serves"), "{line:?}");
        let mut connection = wait_for("the member", || connect(&format!("127.0.0.1:{clients}")).ok());
        assert_eq!(redis::cmd("INCR").arg("starts").query(&mut connection), Ok(count));
        assert!(process.end_by("-TERM"));
    }
    assert!(
        output_of(&mut member("kv")).is_err_and(|error| error.contains("belongs to cluster kv\\r, not kv"))
    );
}
