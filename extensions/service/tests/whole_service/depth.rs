//! The limit on the depth of commands and queries, on each way into three members.

use quorate::Client;
use quorate::client::Secret;
use quorate::config::ClientConfig;
use quorate::machine::Raw;
use quorate_tests::http;
use quorate_tests::process::{Process, output_of, run_with_input};
use quorate_tests::wait::{Wait, eventually_blocking};

use crate::service::{Members, SECRET, Tally};

/// The number of `Not` that JSON admits.
const JSON_MAX: usize = 127;
/// The number of `Not` that postcard admits. The leaf is a level too.
const POSTCARD_MAX: usize = 255;
/// A number of `Not` that would overflow any stack.
const HUGE: usize = 100_000;

fn json(nots: usize) -> String {
    r#"{"Not":"#.repeat(nots) + r#""Leaf""# + &"}".repeat(nots)
}

fn postcard(nots: usize) -> Vec<u8> {
    [vec![1; nots], vec![0]].concat()
}

/// Returns the status and the body of a response of `gateway`.
fn post(gateway: &str, path: &str, nots: usize) -> (u16, String) {
    let headers = format!("Authorization: Bearer {SECRET}\r\n");
    let response = http::send(gateway, &format!("POST /v1/{path}"), &headers, &json(nots)).unwrap();
    let (status, body) = http::status_and_body(&response);
    (status, body.to_owned())
}

/// Runs three members of `program`. Their client ports take the bytes of `encode`, with up to `nots_max`.
/// They refuse more with `cause`.
async fn check_limits(
    program: &'static str,
    encode: fn(usize) -> Vec<u8>,
    nots_max: usize,
    cause: &str,
) {
    let members = Members::<3>::start(program);
    let gateway = &members.gateways[0];

    // Raw bytes pass the checks of the client.
    let config = ClientConfig::default().request_timeout(Wait::DEFAULT.timeout);
    let secret = Secret::new(SECRET).unwrap();
    let client: Client<Tally<Raw>> = Client::connect(program, &members.endpoints, secret, config);
    for nots in [nots_max + 1, HUGE] {
        let bytes = Raw(encode(nots).into());
        for result in [client.execute(&bytes).await, client.query(&bytes).await] {
            let is_refused = result.as_ref().is_err_and(|error| {
                !error.may_have_happened() && error.to_string().contains(cause)
            });
            assert!(is_refused, "{nots}: {result:?}");
        }
    }
    let deepest = Raw(encode(nots_max).into());
    assert_eq!(client.execute(&deepest).await, Ok(1));
    assert_eq!(client.query(&deepest).await, Ok(1));

    for path in ["commands", "queries"] {
        for nots in [JSON_MAX + 1, HUGE] {
            let (status, body) = post(gateway, path, nots);
            assert!(status == 400 && body.contains("recursion limit"), "{body}");
        }
    }
    let (status, body) = post(gateway, "commands", JSON_MAX);
    assert_eq!(status, 200, "{body}");

    let run = |command, nots| output_of(&mut members.command(&format!("{command} {}", json(nots))));
    let huge = run_with_input(&mut members.command("call"), &json(HUGE));
    for error in [
        run("call", JSON_MAX + 1).unwrap_err(),
        run("query", JSON_MAX + 1).unwrap_err(),
        String::from_utf8(huge.stderr).unwrap(),
    ] {
        assert!(error.contains("recursion limit"), "{error}");
    }
    for command in ["call", "query"] {
        // The test harness of the child prints the earlier lines.
        assert_eq!(run(command, JSON_MAX).unwrap().lines().last(), Some("3"));
    }

    for gateway in &members.gateways {
        let answer = eventually_blocking("an answer", || {
            let (status, body) = post(gateway, "queries", JSON_MAX);
            (status == 200).then_some(body)
        });
        assert_eq!(answer.trim(), r#"{"answer":3}"#);
    }
    assert_eq!(
        members.processes.each_ref().map(Process::exit_status),
        [None; 3]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deepest_postcard_value_applies_on_all_members_and_deeper_value_is_refused() {
    check_limits("postcard", postcard, POSTCARD_MAX, "levels deep").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deepest_json_value_applies_on_all_members_and_deeper_value_is_refused() {
    check_limits(
        "json",
        |nots| json(nots).into(),
        JSON_MAX,
        "recursion limit",
    )
    .await;
}
