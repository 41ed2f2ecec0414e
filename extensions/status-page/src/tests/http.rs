//! Tests of the HTTP server: routes, host checks, authentication and limits.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt;
use tokio::runtime::{self, Runtime};

use super::{FakeNode, any_port, fake_node, leader, open, stopped, without_leader};
use crate::{MetricsText, PagePassword, PageTls, StatusPageConfig};

fn send(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    // Keep what was received before a connection reset.
    let _ = stream.read_to_end(&mut response);
    String::from_utf8(response).unwrap()
}

fn get(address: SocketAddr, path: &str) -> String {
    send(
        address,
        &format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n"),
    )
}

fn code(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or(response)
}

#[test]
fn health_and_readiness_are_distinct() {
    let runtime = Runtime::new().unwrap();
    let config = || StatusPageConfig::default().ready_max(Duration::from_millis(50));
    let hanging = FakeNode {
        cluster: "orders",
        status: leader().into(),
        completes_reads: false,
    };
    for (node, health, ready, reason) in [
        (fake_node(leader()), "200", "200", "ok"),
        (
            fake_node(without_leader()),
            "200",
            "503",
            "a majority of the voters must run",
        ),
        (hanging.into(), "200", "503", "took longer than 50ms"),
        (fake_node(stopped()), "503", "503", "input/output error"),
    ] {
        let page = open(&runtime, any_port(), config(), node);
        let responses = ["/health", "/ready"].map(|path| get(page.local_addr(), path));
        assert_eq!(
            responses.each_ref().map(|response| code(response)),
            [health, ready],
            "{responses:?}"
        );
        assert!(responses[1].contains(reason), "{responses:?}");
    }
}

#[test]
fn page_of_other_site_is_refused_but_may_link() {
    let runtime = Runtime::new().unwrap();
    let config = StatusPageConfig::default();
    let page = open(&runtime, any_port(), config, fake_node(leader()));
    for (headers, expected) in [
        ("Origin: http://other.test", "403"),
        ("Sec-Fetch-Site: cross-site\r\nSec-Fetch-Dest: image", "403"),
        (
            "Sec-Fetch-Site: same-site\r\nSec-Fetch-Dest: document",
            "200",
        ),
        ("Origin: http://localhost", "200"),
    ] {
        let request = format!("GET /status.json HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n");
        let response = send(page.local_addr(), &request);
        assert_eq!(code(&response), expected, "{headers}");
        assert!(!response.contains("access-control"), "{response}");
    }
}

#[test]
fn request_with_wrong_host_or_method_is_rejected() {
    let runtime = Runtime::new().unwrap();
    let config = StatusPageConfig::default().hosts(vec!["orders-1.example.com".to_owned()]);
    let page = open(&runtime, any_port(), config, fake_node(leader()));
    let address = page.local_addr();
    let from = |head: &str| send(address, &format!("{head}\r\n\r\n"));
    for host in [
        "127.0.0.1:8080",
        "localhost",
        "LOCALHOST:1",
        "[::1]:8080",
        "10.0.0.1",
        "Orders-1.example.com.:80",
    ] {
        assert_eq!(
            code(&from(&format!("GET /status.json HTTP/1.1\r\nHost: {host}"))),
            "200",
            "{host}"
        );
    }
    for host in [
        "evil.example",
        "localhost.evil.example:8080",
        "127.0.0.1.evil.example",
        "example.com",
        "",
        "[x]",
    ] {
        assert_eq!(
            code(&from(&format!("GET /status.json HTTP/1.1\r\nHost: {host}"))),
            "421",
            "{host}"
        );
    }
    assert_eq!(
        code(&from(
            "GET / HTTP/1.1\r\nHost: localhost\r\nHost: evil.example"
        )),
        "421"
    );
    assert_eq!(
        code(&from(
            "GET http://evil.example/ HTTP/1.1\r\nHost: localhost"
        )),
        "421"
    );
    assert_eq!(
        code(&from("GET / HTTP/1.1")),
        "421",
        "browsers always name a host"
    );
    assert_eq!(
        code(&from("GET /health HTTP/1.0")),
        "200",
        "load balancers may omit the host"
    );

    for method in ["POST", "PUT", "DELETE", "OPTIONS"] {
        let response = from(&format!("{method} / HTTP/1.1\r\nHost: localhost"));
        assert_eq!(code(&response), "405", "{method}");
        assert!(
            !response.to_lowercase().contains("access-control"),
            "{response}"
        );
    }
    let head = from("HEAD / HTTP/1.1\r\nHost: localhost");
    assert!(code(&head) == "200" && head.ends_with("\r\n\r\n"), "{head}");
    assert_eq!(code(&get(address, "/etc/passwd")), "404");
}

#[test]
fn request_without_password_gets_only_probes_without_causes() {
    let runtime = Runtime::new().unwrap();
    let config = || StatusPageConfig::default().password(Some(PagePassword::new("open sesame")));
    let page = open(&runtime, any_port(), config(), fake_node(without_leader()));
    let request_with = |path: &str, header: &str| {
        send(
            page.local_addr(),
            &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n"),
        )
    };
    // As curl and Prometheus send them: the user `prometheus` with `open sesame`, or the password
    // alone.
    let right = [
        "Authorization: Basic cHJvbWV0aGV1czpvcGVuIHNlc2FtZQ==\r\n",
        "Authorization: Bearer open sesame\r\n",
    ];
    for path in ["/", "/metrics", "/status.json", "/elsewhere"] {
        for wrong in [
            "",
            "Authorization: Bearer sesame\r\n",
            "Authorization: Basic b3BlbiBzZXNhbWU6\r\n",
        ] {
            let response = request_with(path, wrong);
            assert_eq!(code(&response), "401", "{path}, {wrong}: {response}");
            let challenge = "\r\nwww-authenticate: Basic realm=\"quorate\", charset=\"UTF-8\"\r\n";
            assert!(
                response.contains(challenge) && !response.contains("orders"),
                "{response}"
            );
        }
        let expected = if path == "/elsewhere" { "404" } else { "200" };
        assert_eq!(
            right.map(|header| code(&request_with(path, header)).to_owned()),
            [expected; 2],
            "{path}"
        );
    }
    assert_eq!(code(&request_with("/health", "")), "200");
    assert!(request_with("/ready", "").ends_with("\r\n\r\nunavailable\n"));
    assert!(request_with("/ready", right[0]).contains("a majority of the voters must run"));
    let page = open(&runtime, any_port(), config(), fake_node(stopped()));
    assert!(get(page.local_addr(), "/health").ends_with("\r\n\r\nunavailable\n"));
}

#[test]
fn unprotected_page_and_wrong_passwords_are_logged() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
    // With a single subscriber, another test's thread could disable a call site for all threads.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _log = tracing::subscriber::set_default(lines.finish());
    // The page's tasks must run on this thread, whose log is captured.
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let logged = |words: &str| {
        fs::read_to_string(file.path())
            .unwrap()
            .matches(words)
            .count()
    };
    let open_page_warning = "other machines get only /health";
    drop(open(
        &runtime,
        any_port(),
        StatusPageConfig::default(),
        fake_node(leader()),
    ));
    assert_eq!(
        logged(open_page_warning),
        0,
        "a loopback page causes no warning"
    );
    drop(open(
        &runtime,
        ([0, 0, 0, 0], 0).into(),
        StatusPageConfig::default(),
        fake_node(leader()),
    ));
    assert_eq!(logged(open_page_warning), 1);

    let config = StatusPageConfig::default().password(Some(PagePassword::new("sesame")));
    let page = open(
        &runtime,
        ([0, 0, 0, 0], 0).into(),
        config.plaintext_passwords(true),
        fake_node(leader()),
    );
    let port = page.local_addr().port();
    for header in [
        "",
        "Authorization: Bearer guess\r\n",
        "Authorization: Bearer guess\r\n",
    ] {
        let request = format!("GET / HTTP/1.1\r\nHost: localhost\r\n{header}\r\n");
        let response_task =
            runtime.spawn_blocking(move || send(([127, 0, 0, 1], port).into(), &request));
        assert_eq!(code(&runtime.block_on(response_task).unwrap()), "401");
    }
    assert_eq!(
        [
            open_page_warning,
            "gave a wrong password; such attempts since the start: 1"
        ]
        .map(logged),
        [1; 2]
    );
    assert_eq!(
        logged("gave a wrong password"),
        1,
        "at most one line per minute"
    );
}

#[test]
fn slow_idle_or_oversized_request_is_disconnected() {
    let runtime = Runtime::new().unwrap();
    let short_timeout = Duration::from_millis(300);
    let config = StatusPageConfig::default()
        .connections_max(1)
        .connection_max(short_timeout)
        .ready_max(short_timeout / 2);
    let page = open(&runtime, any_port(), config, fake_node(leader()));
    let begun = Instant::now();
    assert_eq!(send(page.local_addr(), "GET / HT"), "", "half a request");
    assert!(begun.elapsed() < Duration::from_secs(10));
    let long = format!(
        "GET / HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n",
        "x".repeat(64 << 10)
    );
    assert!(!send(page.local_addr(), &long).contains("200 OK"));

    let idle = TcpStream::connect(page.local_addr()).unwrap();
    assert_eq!(
        code(&get(page.local_addr(), "/health")),
        "200",
        "the client that holds the only connection loses it"
    );
    drop(idle);
}

#[test]
fn tls_page_ignores_plaintext_requests() {
    let runtime = Runtime::new().unwrap();
    // Simulates a handshake.
    let tls = PageTls::new(|mut stream: tokio::net::TcpStream| async {
        if stream.read_u8().await? == 0x16 {
            Ok(stream)
        } else {
            Err(io::ErrorKind::InvalidData.into())
        }
    });
    let page = open(
        &runtime,
        any_port(),
        StatusPageConfig::default().tls(Some(tls)),
        fake_node(leader()),
    );
    let request = "GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n";
    assert_eq!(send(page.local_addr(), request), "");
    assert_eq!(
        code(&send(page.local_addr(), &format!("\u{16}{request}"))),
        "200"
    );
}

#[test]
fn metrics_merge_status_gauges_and_exporter_output() {
    let runtime = Runtime::new().unwrap();
    let exporter_output =
        "# TYPE quorate_term gauge\nquorate_term{node=\"1\"} 9\n# TYPE jobs counter\njobs 3";
    let config =
        StatusPageConfig::default().metrics(Some(MetricsText::new(|| exporter_output.to_owned())));
    for (config, terms) in [(StatusPageConfig::default(), "} 7\n"), (config, "} 9\n")] {
        let has_exporter = config.metrics.is_some();
        let page = open(&runtime, any_port(), config, fake_node(leader()));
        let response = get(page.local_addr(), "/metrics");
        assert_eq!(
            response.matches("\nquorate_term{").count(),
            1,
            "a series occurs once: {response}"
        );
        assert!(response.contains(terms), "{response}");
        assert!(
            response.contains("\nquorate_is_leader{cluster=\"orders\",node=\"1\"} 1\n"),
            "{response}"
        );
        assert!(response.contains(
            "\nquorate_peer_matched_index{cluster=\"orders\",node=\"1\",peer=\"2\"} 184220\n"
        ));
        assert_eq!(response.contains("\njobs 3\n"), has_exporter);
    }
}

#[test]
fn config_with_invalid_options_is_rejected() {
    let refusal = |config: StatusPageConfig| config.check().unwrap_err().to_string();
    let name = |name: &str| StatusPageConfig::default().hosts(vec![name.to_owned()]);
    assert!(refusal(name("http://orders")).contains("write the name alone"));
    assert!(refusal(name("*")).contains("write the name alone"));
    let pages = [(2.into(), "javascript:alert(1)".to_owned())].into();
    assert!(refusal(StatusPageConfig::default().pages(pages)).contains("the whole address"));
    let too_long = StatusPageConfig::default().ready_max(Duration::from_secs(10));
    assert!(refusal(too_long).contains("less than connection_max"));
    assert!(
        refusal(StatusPageConfig::default().connections_max(0)).contains("connections_max is 0")
    );
}
