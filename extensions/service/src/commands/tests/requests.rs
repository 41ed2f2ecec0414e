//! `call` and `query`.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate::runtime::IdempotencyKey;

use super::Shell;
use super::machines::{Command, in_memory, on_disk};
use crate::commands::json;
use crate::json_text::with_fingerprints;

#[tokio::test(flavor = "multi_thread")]
async fn call_and_query_accept_what_people_type() {
    let mut shell = Shell::new(&in_memory());
    let _member = shell.serve(&in_memory(), "a", "data").await;
    assert_eq!(shell.ok(r#"call {"Add":~5}"#), r#"{"Total":5}"#);
    for line in ["query Total", r#"query "Total" --level stale:5s"#] {
        assert_eq!(shell.ok(line), "5");
    }
    shell.fails("call Ad", 2, "unknown variant `Ad`, expected one of `Add`");
    shell.fails("call 5", 2, "expected one of `Add`");
    shell.fails("call {Add:5}", 2, "counter: remedy: write JSON");
    shell.fails("query", 2, "expected `Total`");
    shell.fails("query Total --level stale", 2, "such as stale:5s");
    assert_eq!(shell.ok("query Total --level at-least:1"), "5");
    shell.ok("status");
    assert!(shell.ok("completions bash").contains("rehearse"));

    let _member = shell.serve(&on_disk(), "b", "other").await;
    shell.program = "stored";
    assert_eq!(shell.ok("call -7"), "-7");
    assert_eq!(shell.ok("query"), "-7");
    shell.fails("call seven", 2, "expected i64");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_exit_code_says_what_was_applied() {
    let mut shell = Shell::new(&in_memory());
    let _member = shell.serve(&in_memory(), "a", "data").await;
    let ran = shell.run_with_input("call", "\u{feff}{\"Add\":1}\r\n\r\n{\"Add\":2}");
    assert_eq!((ran.code, &*ran.out), (0, "{\"Total\":1}\n{\"Total\":3}\n"));
    let ran = shell.run_with_input("call -", "{\"Add\":4}\nAd\n{\"Add\":8}\n");
    assert!(ran.code == 5 && ran.err.contains("line 2 of"), "{ran:?}");
    shell.fails(
        r#"call {"Add":16} --cluster b --timeout 1s"#,
        1,
        "counter: ",
    );
    assert_eq!(shell.ok("query Total"), "7");

    let ran = shell.run("call Pairs");
    assert_eq!((ran.code, &*ran.out), (0, "\"Pairs({(1, 2): 3})\"\n"));
    assert!(ran.err.contains("the command was applied"), "{ran:?}");
    shell.fails("call Secret --json", 4, r#""may_have_happened":true"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_key_applies_each_command_once() {
    let mut shell = Shell::new(&in_memory());
    let _member = shell.serve(&in_memory(), "a", "data").await;
    let call = "call --idempotency-key import";
    let ran = shell.run_with_input(call, "{\"Add\":1}\n{\"Add\":1}\n{\"Add\":");
    assert!(ran.code == 5 && ran.err.contains("line 3 of"), "{ran:?}");
    let ran = shell.run_with_input(call, "{\n  \"Add\": 1\n}\n\n{\"Add\":1}\n{\"Add\":1}");
    let totals = "{\"Total\":1}\n{\"Total\":2}\n{\"Total\":3}\n";
    assert_eq!((ran.code, &*ran.out), (0, totals));
    assert_eq!(ran.err.matches("an earlier attempt").count(), 2, "{ran:?}");
    shell.fails(&format!(r#"{call} {{"Add":2}}"#), 1, "was applied; for a");
    shell.fails("call --idempotency-key= Pairs", 2, "use 1 to 255 bytes");
    assert_eq!(shell.ok("query Total"), "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_key_continues_after_unavailable_response() {
    let mut shell = Shell::new(&in_memory());
    let _member = shell.serve(&in_memory(), "a", "data").await;
    for _ in 0..2 {
        let ran = shell.run_with_input("call --idempotency-key import", "Secret\n{\"Add\":1}");
        let printed = "\"(response not available)\"\n{\"Total\":1}\n";
        assert_eq!((ran.code, &*ran.out), (0, printed), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_of_oversized_command_is_refused_with_limit() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    let limit = member.node.command_bytes_max();
    let input = format!(r#"{{"Note":"{}"}}"#, "a".repeat(limit + 1000));
    let ran = shell.run_with_input("call", &input);
    assert!(
        ran.code == 1 && ran.err.contains(&limit.to_string()),
        "{ran:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn call_and_gateway_share_their_keys() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    let as_gateway = async |key: &str, body: &str, fingerprint: usize, command| {
        let keys = with_fingerprints(IdempotencyKey::new(key).unwrap(), body.as_bytes());
        let key = keys[fingerprint].clone();
        let keyed = member.node.propose_with_key(key, command).await;
        keyed.unwrap().is_replayed
    };
    // A gateway of release 0.1.3 has stored the second fingerprint.
    for (key, fingerprint, body) in [("new", 0, r#"{ "Add": 5 }"#), ("old", 1, r#"{"Add":5}"#)] {
        assert!(!as_gateway(key, body, fingerprint, Command::Add(5)).await);
        shell.ok(&format!(r#"call --idempotency-key {key} {{"Add":5}}"#));
    }
    assert_eq!(shell.ok("query Total"), "10");
    shell.ok("call --idempotency-key bare Pairs");
    assert!(as_gateway("bare", r#""Pairs""#, 0, Command::Pairs).await);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn parse_returns_encoded_value_and_never_panics(text: String, number: i64, word in "[a-z][a-z0-9 -]*[a-z]") {
        prop_assert_eq!(&json::parse::<String>("", &json::string(&text)).unwrap(), &text);
        prop_assert_eq!(json::parse::<i64>("", &format!(" {number}\r")).unwrap(), number);
        prop_assert_eq!(json::parse::<String>("", &word).unwrap(), word);
        drop(json::parse::<Vec<Option<u8>>>("", &text));
    }
}

#[test]
fn unknown_field_is_refused() {
    #[derive(serde::Serialize, serde::Deserialize, Debug)]
    struct Delete {
        row: u8,
        dry_run: Option<bool>,
    }
    let text = |field| format!(r#"{{"row": 1, "{field}": true}}"#);
    assert!(json::parse::<Delete>("command", &text("dry_run")).is_ok());
    let refused = json::parse::<Delete>("command", &text("dry_rn")).unwrap_err();
    assert!(refused.explanation.cause.contains("unknown field `dry_rn`"));
    assert!(json::parse_query::<Delete>(Some(&text("dry_rn"))).is_err());
}

#[test]
fn missing_or_empty_value_is_no_string() {
    assert!(json::parse_query::<String>(None).is_err());
    assert!(json::parse::<String>("command", "").is_err());
}

#[test]
fn number_that_is_not_finite_is_not_printed_as_null() {
    assert_eq!(json::encode(&Some(0.5)).unwrap(), "0.5");
    assert!(json::encode(&Some(f64::NAN)).is_err());
}
