//! Authentication of clients with passwords and secrets, and the log lines about rejected clients.

use std::io::{Read, Write};
use std::net::TcpStream;

use quorate::admin::AdminClient;
use quorate::client::Secret;
use quorate_tests::process::output_of;
use redis::RedisResult;

use crate::console::wait_for_log_line;
use crate::differential::encode;
use crate::files::Files;
use crate::processes::{KvCluster, assert_refused, command, connect};
use quorate_tests::ports::free_ports;

#[test]
fn passwords_and_secrets_grant_only_their_permissions() {
    let directory = Files::new();
    let password = directory.write("password", "open sesame\n");
    let [service, operator] = ["service", "operator"]
        .map(|name| directory.write(name, format!("secret of the {name}\n")));
    let cluster = KvCluster::unstarted(&[
        "--adminpass-file",
        &password,
        "--client-listen",
        "{host}:{client}",
        "--client-secret-file",
        &service,
        "--client-admin-secret-file",
        &operator,
    ])
    .with_password("sesame")
    .started();
    cluster.set(1, "k", "v");
    let members = |user: &str| -> RedisResult<String> {
        let address = format!("{user}127.0.0.1:{}", cluster.port(1, "redis"));
        command(&["ADMIN", "MEMBERS"]).query(&mut connect(&address)?)
    };
    let code = |user| {
        members(user)
            .expect_err("the request is denied")
            .code()
            .map(str::to_owned)
    };
    assert_eq!(
        [code(""), code(":sesame@")],
        [Some("NOAUTH".to_owned()), Some("NOPERM".to_owned())]
    );
    assert!(members("admin:open%20sesame@").is_ok_and(|members| members.contains("node 3: voter")));

    let get = |secret: &str| {
        output_of(
            cluster
                .session_client()
                .args(["--deadline", "10", "GET", "k"])
                .env("QUORATE_SECRET_FILE", secret),
        )
    };
    assert_eq!(
        [get(&service), get(&operator)],
        ["v", "v"].map(|value| Ok(value.to_owned()))
    );
    assert_refused(
        cluster
            .session_client()
            .args(["--deadline", "1d", "GET", "k"]),
        "secret",
    );
    let snapshot = |secret: &str| {
        let secret = Secret::from_file(secret).expect("the secret is valid");
        let member = cluster.address(1, "client");
        let admin = AdminClient::remote("kv", [member], Some(secret));
        tokio::runtime::Runtime::new()
            .expect("a runtime")
            .block_on(admin.take_snapshot())
    };
    assert!(snapshot(&service).is_err() && snapshot(&operator).is_ok());
}

#[test]
fn open_port_prevents_start_and_names_its_credential() {
    let cluster = KvCluster::unstarted(&[]);
    let [port] = free_ports();
    let open = format!("0.0.0.0:{port}");
    for (option, remedy) in [
        ("--listen", "to --requirepass-file"),
        ("--client-listen", "to --client-secret-file"),
        ("--peer-listen", "to --secret-file"),
    ] {
        let refused = output_of(cluster.command(1).args([option, &open]))
            .expect_err("the member fails to start");
        assert!(
            refused.contains(&format!("{open} without a credential")),
            "{refused}"
        );
        assert!(refused.contains(remedy), "{refused}");
    }
}

#[test]
fn failed_authentication_is_counted_and_logged() {
    let cluster = KvCluster::unstarted(&[]).with_password("sesame");
    let address = cluster.address(1, "redis");
    let guess = || {
        for _ in 0..2 {
            connect(&format!(":guess@{address}"))
                .map(drop)
                .expect_err("the input is rejected");
        }
        let info: String = cluster
            .query(1, &["INFO", "stats"])
            .expect("INFO needs no leader");
        assert!(info.contains("acl_access_denied_auth:2\r\n"), "{info}");
    };
    let line = wait_for_log_line(
        &cluster,
        &mut cluster.command(1),
        "wrong user or password",
        guess,
    );
    assert!(line.ends_with("such attempts since the start: 1"), "{line}");

    let flood = || {
        let mut stream = TcpStream::connect(&address).expect("the member accepts connections");
        let requests = encode(&["PING"]).repeat(1000);
        // Ends when the server disconnects the client.
        while stream.write_all(&requests).is_ok() {}
    };
    wait_for_log_line(
        &cluster,
        &mut cluster.command(1),
        "authenticate within 10 s",
        flood,
    );
}

#[test]
fn idle_unauthenticated_connections_are_evicted_for_clients() {
    let mut cluster = KvCluster::unstarted(&["--connections-max", "5"]).with_password("sesame");
    cluster.start_member(1); // PING needs no quorum
    let address = cluster.address(1, "redis");
    let open_idle_connections =
        || [(); 5].map(|()| TcpStream::connect(&address).expect("the member accepts connections"));
    let mut before = open_idle_connections();
    let mut client =
        connect(&format!(":sesame@{address}")).expect("the oldest idle connection is evicted");
    assert_eq!(
        before[0].read(&mut [0]).expect("the connection is closed"),
        0
    );
    let _after = open_idle_connections();
    assert_eq!(
        command(&["PING"]).query(&mut client),
        Ok("PONG".to_owned()),
        "an authenticated client is not evicted"
    );
}
