//! One state machine as a single group, and on hosts with partitions.

mod shop;

use std::fs;
use std::process::Output;

use quorate_tests::http;
use quorate_tests::process::run_to_end;
use quorate_tests::wait::eventually_blocking;
use serde_json::{Value, json};

use self::shop::{SLOW, Shop};

const COMMAND: &str = "POST /v1/commands";
const QUERY: &str = "POST /v1/queries";

#[track_caller]
fn assert_refused(output: &Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(words), "{error}");
}

/// Returns the status, the code and the possible effect of an error of the gateway.
fn error_of((status, body): (u16, Value)) -> Value {
    let error = &body["error"];
    json!([status, error["code"], error["may_have_happened"]])
}

#[test]
fn hosts_route_by_key_and_are_ready_once_caught_up() {
    // Each partition lacks a replica on some host.
    const LAYOUT: &str = "--cut m --copies 2";
    let mut shop = Shop::new("hosts", 3);
    (1..=3).for_each(|id| shop.start(id, LAYOUT));
    (1..=3).for_each(|id| shop.wait_until_ready(id));

    for id in 1..=3 {
        for item in ["apple", "pear"] {
            let added = shop.send(id, COMMAND, "", &json!({ "Add": [item] }).to_string());
            assert_eq!(added, (200, json!({ "response": id })));
        }
    }
    let apart = shop.send(1, COMMAND, "", r#"{"Add":["apple","pear"]}"#);
    assert_eq!(error_of(apart), json!([409, "keys_apart", false]));
    let stale = shop.send(1, "POST /v1/queries?level=stale:1s", "", r#""pear""#);
    assert_eq!(error_of(stale), json!([400, "invalid_request", false]));
    let changes = shop.send(1, "GET /v1/changes", "", "");
    assert_eq!(error_of(changes), json!([404, "no_route", false]));
    let gateway = shop.members.address(1, "gateway");
    let anonymous = http::send(&gateway, QUERY, "", r#""pear""#).unwrap();
    assert_eq!(http::status_and_body(&anonymous).0, 401);

    shop.print("partitions split p");
    assert_eq!(shop.print(r#"call {"Add":["pear"]}"#), "4");
    assert_eq!(shop.print("query apple"), "3");
    shop.print("wait");

    // The loss of the map's quorum is no fault of host 3.
    shop.members.kill(1);
    shop.members.kill(2);
    eventually_blocking("the loss of the quorum", || {
        let status: Value = serde_json::from_str(&shop.page(3, "/status.json").1).unwrap();
        status["read_latency_seconds"].is_null()
    });
    assert_eq!(shop.page(3, "/ready").0, 200);

    shop.members.terminate(3);
    shop.start(3, LAYOUT);
    assert_eq!(shop.page(3, "/health").0, 200);
    let (status, reason) = shop.page(3, "/ready");
    assert!(status == 503 && reason.contains("caught up"), "{reason}");
    (1..=2).for_each(|id| shop.start(id, LAYOUT));
    shop.wait_until_ready(3);
    assert_eq!(
        shop.send(3, QUERY, "", r#""pear""#),
        (200, json!({ "answer": 4 }))
    );
}

#[test]
fn unknown_outcome_on_partitions_invites_no_retry() {
    let mut shop = Shop::new("hosts", 1);
    shop.start(1, "--node.apply-on thread --node.request-timeout 3s");
    shop.wait_until_ready(1);
    let slow = shop.send(1, COMMAND, "", &json!({ "Add": [SLOW] }).to_string());
    assert_eq!(error_of(slow), json!([424, "outcome_unknown", true]));
    shop.members.write_file(SLOW, "");
    assert_eq!(shop.print(&format!("query {SLOW}")), "1");
}

#[test]
fn same_state_machine_runs_as_group_and_as_hosts_in_own_directories() {
    let mut shop = Shop::new("group", 1);
    shop.start(1, "");
    assert_eq!(shop.print(r#"call {"Add":["apple","pear"]}"#), "1");
    shop.members.terminate(1);

    shop.program = "hosts";
    assert_refused(
        &run_to_end(&mut shop.serve(1, "")),
        "shop partitions restore FILE",
    );
    shop.program = "group";
    shop.start(1, "");
    assert_eq!(shop.print("query pear"), "1");
    shop.members.terminate(1);

    shop.program = "hosts";
    shop.start(1, "--data hosts");
    shop.wait_until_ready(1);
    assert_eq!(shop.print(r#"call {"Add":["apple","pear"]}"#), "1");
    shop.members.terminate(1);
    shop.program = "group";
    let refused = run_to_end(&mut shop.serve(1, "--data hosts"));
    assert_refused(&refused, "belongs to a host of partitions");

    // A host that no `Service` has started lacks this file.
    fs::remove_file(shop.members.path("hosts/PARTITIONS")).unwrap();
    shop.program = "hosts";
    shop.start(1, "--data hosts");
    assert_eq!(shop.print("query pear"), "1");
}

#[test]
fn flags_and_commands_of_other_shape_are_refused() {
    let mut shop = Shop::new("hosts", 1);
    for (flags, words) in [
        ("--archive archive", "shop partitions backup FILE"),
        ("--discovery.voters-max 3", "unexpected argument"),
        ("--table.lock-timeout 1s", "unexpected argument"),
        ("--copies 2", "--copies is 2"),
        ("--cut m --hash-partitions 4", "cannot be used with"),
    ] {
        assert_refused(&run_to_end(&mut shop.serve(1, flags)), words);
    }
    assert_refused(&shop.run("backup file"), "shop partitions backup FILE");
    assert_refused(&shop.run("add 4 127.0.0.1:1"), "shop partitions add-host");
    assert_refused(&shop.run("query pear --level lease"), "only the read level");
    shop.program = "group";
    for flags in ["--cut m", "--planner.split-ranges true"] {
        assert_refused(
            &run_to_end(&mut shop.serve(1, flags)),
            "unexpected argument",
        );
    }
}
