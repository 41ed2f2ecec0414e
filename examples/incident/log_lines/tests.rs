//! Tests with handwritten, corrupted and real log lines.

use std::fs;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ::tests::browser::Browser;
use ::tests::sum::Sum;
use clap::Parser;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::{Node, Raft};
use serde_json::json;
use testkit::Random;

use super::*;
use crate::{Arguments, draw};

fn parsed(recording: &Recording) -> Vec<Value> {
    recording
        .lines()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

const LEADER: &str = r#"{"timestamp":"2026-03-01T12:00:00.250000Z","level":"INFO","fields":{"message":"became leader","node":2,"generation":"4.2","role":"leader","commit":57},"target":"node","span":{"cluster":"kv","id":2,"name":"node"},"spans":[{"cluster":"kv","id":2,"name":"node"}]}"#;
const LOST: &str = r#"{"timestamp":"2026-03-01T12:00:00.000001Z","level":"INFO","fields":{"message":"unreachable","peer":"2","address":"b:7000","reason":"closed"},"target":"tcp","spans":[{"cluster":"kv","id":1,"name":"node"}]}"#;
const FLAT: &str = r#"{"timestamp":"2026-03-01T13:00:00.5+01:00","level":"WARN","message":"the disk is full","node":3,"target":"node"}"#;

#[test]
fn logs_of_several_nodes_merge_into_one_recording() {
    let logs = [format!("{LEADER}\nnot JSON\n"), format!("{LOST}\n{FLAT}")];
    let (recording, skipped) = recording_of(logs.iter().map(String::as_bytes)).unwrap();
    assert_eq!(skipped, 1);
    let lines = parsed(&recording);
    assert_eq!(
        (&lines[0]["began"], &lines[0]["nodes"]),
        (&json!(1_772_366_400_000_001_u64), &json!([1, 2, 3]))
    );
    let lost = "unreachable, address: b:7000, peer: 2, reason: closed";
    assert_eq!(
        lines[1],
        json!({ "at": 0, "kind": "link", "node": 1, "peer": 2, "text": lost })
    );
    let leads = json!({
        "at": 249_999, "kind": "role", "node": 2, "role": "leader", "term": "4.2", "last": 57, "text": "became leader",
    });
    assert_eq!(lines[2], leads);
    assert_eq!(
        lines[3],
        json!({ "at": 499_999, "kind": "note", "node": 3, "text": "WARN: the disk is full" })
    );
}

#[test]
fn killed_node_stops_at_time_of_lost_connection() {
    let line = |second: u64, node: u64, fields: &str| {
        format!(r#"{{"timestamp":"2026-03-01T12:00:{second:02}Z","node":{node},{fields}}}"#)
    };
    let starts = r#""message":"no leader","role":"follower","starts":true"#;
    let lost = |peer: u64| format!(r#""message":"unreachable","peer":"{peer}""#);
    let stops = |lines: &[String]| {
        let (recording, _) = recording_of([lines.join("\n").as_bytes()]).unwrap();
        let stops = recording.events().filter(|event| event.kind == Kind::Stop);
        stops
            .map(|event| (event.at / 1_000_000, event.node))
            .collect::<Vec<_>>()
    };
    let begin = [line(0, 1, starts), line(0, 2, starts), line(5, 1, &lost(2))];
    let noted = line(8, 2, r#""message":"the log was not closed""#);
    assert_eq!(
        stops(&[&begin[..], &[noted, line(9, 2, starts)]].concat()),
        [(5, Some(2))]
    );
    let was_there = line(7, 2, r#""message":"follows leader 1","role":"follower""#);
    assert_eq!(stops(&[&begin[..], &[was_there]].concat()), []);
    assert_eq!(stops(&begin), []);
}

#[test]
fn overlong_line_is_skipped() {
    let long = FLAT.replace("full", &"l".repeat(LINE_BYTES_MAX));
    let (recording, skipped) = recording_of([format!("{long}\n{LEADER}").as_bytes()]).unwrap();
    assert_eq!((skipped, recording.events().len()), (1, 1));
}

const STARTS: &str =
    r#"{"timestamp":"2026-03-01T12:00:01Z","node":2,"role":"follower","starts":true}"#;

/// Unusual JSON values with which [`damaged`] replaces a field.
const UNUSUAL_VALUES: [&str; 14] = [
    "null",
    "[{}]",
    "-1",
    "1e999",
    "18446744073709551615",
    r#""""#,
    r#""é""#,
    r#""</script>\u0000\\\"""#,
    r#""unreachable""#,
    r#""the node stops""#,
    r#""1970-01-01T00:00:00+00:01""#,
    r#""9999-12-31T23:59:60.9999999-23:59""#,
    r#""2026-03-01T12:00:00.éZ""#,
    r#""2026-03-01T9223372036854775807:00:00Z""#,
];

/// Returns `line` truncated, with a changed byte, or with an unusual value in a field.
fn damaged(line: &str, random: &mut Random) -> Vec<u8> {
    let mut bytes = line.as_bytes().to_vec();
    let at = random.below(bytes.len() as u64) as usize;
    match random.below(5) {
        0 => bytes.truncate(at),
        1 => bytes[at] = random.next() as u8,
        2 => bytes[at] = *random.pick(b"0123456789+-:.TZ").unwrap(),
        _ => {
            let values: Vec<usize> = line.match_indices("\":").map(|(at, _)| at + 2).collect();
            let from = *random.pick(&values).unwrap();
            let to = from + line[from..].find([',', '}']).unwrap();
            bytes.splice(from..to, random.pick(&UNUSUAL_VALUES).unwrap().bytes());
        }
    }
    bytes.retain(|byte| *byte != b'\n');
    bytes
}

#[test]
fn corrupted_logs_every_line_is_drawn_or_skipped() {
    let mut drawn_though_damaged = 0;
    let mut all_skipped = 0;
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let mut logs = [Vec::new(), Vec::new()];
        let mut intact = Vec::new();
        let count = random.below(20);
        for _ in 0..count {
            let line = *random.pick(&[LEADER, LOST, FLAT, STARTS]).unwrap();
            let log = &mut logs[random.below(2) as usize];
            if random.one_in(3) {
                intact.push(parse(line.as_bytes()).unwrap().event.text);
                log.extend(line.bytes());
            } else {
                log.extend(damaged(line, &mut random));
            }
            log.push(b'\n');
        }
        let (recording, skipped) = recording_of(logs.iter().map(Vec::as_slice)).unwrap();
        let mut texts: Vec<_> = recording.events().map(|event| &event.text).collect();
        texts.retain(|text| !text.starts_with("stopped without a log line"));
        assert_eq!(texts.len() as u64 + skipped, count, "seed {seed}");
        for text in &intact {
            let at = texts.iter().position(|drawn| *drawn == text);
            texts.swap_remove(at.unwrap_or_else(|| panic!("seed {seed}: {text} is missing")));
        }
        let times: Vec<u64> = recording.events().map(|event| event.at).collect();
        assert!(
            times.is_sorted() && times.first().is_none_or(|first| *first == 0),
            "seed {seed}"
        );
        assert_eq!(parsed(&recording).len(), 1 + times.len(), "seed {seed}");
        assert!(
            !recording.lines().contains('<'),
            "seed {seed}: a log's text could end the page's script"
        );
        drawn_though_damaged += texts.len();
        all_skipped += skipped;
    }
    assert!(
        drawn_though_damaged > 500 && all_skipped > 500,
        "{drawn_though_damaged}, {all_skipped}"
    );
}

/// An in-memory writer for log lines.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Needs the current-thread runtime, because the subscriber is thread-local.
#[tokio::test]
async fn real_node_logs_show_leaders_in_order() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .json()
        .with_writer(move || writer.clone())
        .finish();
    // With a single subscriber, the thread of another test could disable a callsite for all
    // threads.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _log = tracing::subscriber::set_default(subscriber);
    let network = LocalNetwork::new();
    let nodes: [Node<Sum>; 3] = [1, 2, 3_u64].map(|id| {
        let builder = Node::builder("local", id, 1..=3_u64, Sum::default()).engine::<Raft>();
        builder
            .storage(MemoryLog::new())
            .transport(network.transport(id))
            .start()
            .unwrap()
    });
    nodes[0].propose(1).await.unwrap();
    let first = nodes[0].wait_for_leader().await.unwrap();
    let at = nodes.iter().position(|node| node.id() == first).unwrap();
    nodes[at].shutdown().await;
    let rest = &nodes[(at + 1) % 3];
    tokio::time::timeout(Duration::from_secs(60), rest.propose(1))
        .await
        .unwrap()
        .unwrap();
    let second = rest.wait_for_leader().await.unwrap();

    let log = log.0.lock().unwrap().clone();
    let (recording, skipped) = recording_of([&log[..]]).unwrap();
    assert_eq!((skipped, recording.nodes().len()), (0, 3));
    let leader_events: Vec<_> = recording
        .events()
        .filter(|event| event.role == Some("leader"))
        .collect();
    let leaders: Vec<_> = leader_events
        .iter()
        .filter_map(|event| event.node)
        .collect();
    assert_eq!(leaders, [first.0, second.0], "{leader_events:?}");
    assert!(
        leader_events.iter().all(|event| event.term.is_some()),
        "{leader_events:?}"
    );
    let starts = recording.events().filter(|event| event.kind == Kind::Start);
    assert_eq!(starts.count(), 3);

    let page = page_of(&log);
    let Some(mut browser) = Browser::start("real_node_logs_show_leaders_in_order") else {
        return;
    };
    let shown = browser.run(&page, LEADERS_SCRIPT);
    assert_eq!(
        shown,
        json!([
            "Log lines of 3 nodes",
            true,
            [format!("node {first}"), format!("node {second}")]
        ])
    );
}

/// Runs the program on `log`, and returns the page.
fn page_of(log: &[u8]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let [from, to] = ["nodes.log", "incident.html"]
        .map(|name| directory.path().join(name).display().to_string());
    fs::write(&from, log).unwrap();
    draw(&Arguments::parse_from(["incident", "--html", &to, &from])).unwrap();
    fs::read_to_string(to).unwrap()
}

/// A script that steps through all events by keyboard. Returns the title, whether anything is
/// drawn, and the leaders in order.
const LEADERS_SCRIPT: &str = r#"
    const timeline = document.getElementById("timeline");
    const press = (key) => timeline.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true, cancelable: true }));
    const led = new Set();
    press("Home");
    for (let left = parseInt(document.getElementById("count").textContent); left > 0; left--) {
        for (const { cells } of document.querySelectorAll("div#standing tr")) {
            if (cells[1]?.textContent === "leader") led.add(cells[0].textContent);
        }
        press("ArrowRight");
    }
    const pixels = timeline.getContext("2d").getImageData(0, 0, timeline.width, timeline.height).data;
    return [document.title, pixels.some((it) => it > 0), [...led]];"#;
