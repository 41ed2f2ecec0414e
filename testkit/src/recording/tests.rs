//! Tests of the retention and the JSON format of recordings.

use quorate_consensus_api::NodeId;
use serde_json::{Value, json};

use super::*;

fn parsed(recording: &Recording) -> Vec<Value> {
    recording
        .lines()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn full_recording_keeps_newest_events_and_node_states() {
    let mut recording = Recording::keeping(2);
    for (at, kind) in [
        (1, Kind::Start),
        (2, Kind::Write),
        (3, Kind::Stop),
        (4, Kind::Write),
        (5, Kind::Write),
    ] {
        recording.push(Event::new(at, kind).on(NodeId(7)));
    }
    let lines = parsed(&recording);
    let header = json!({ "format": 1, "nodes": [7], "left_out": 3, "from": 4 });
    assert_eq!(lines[0], header);
    assert_eq!(lines[1], json!({ "at": 3, "kind": "stop", "node": 7 }));
    let times: Vec<_> = lines[1..]
        .iter()
        .filter_map(|event| event["at"].as_u64())
        .collect();
    assert_eq!(times, [3, 4, 5]);
}

#[test]
fn page_with_script_tags_in_text_escapes_them() {
    let mut recording = Recording::default();
    recording.push(Event::new(0, Kind::Note).with_text("</script><!--<script>"));
    let page = recording.page();
    assert_eq!(
        page.matches("</script>").count(),
        2,
        "one for the recording, one for the program"
    );
    assert!(page.contains(r"\u003c/script>\u003c!--\u003cscript>"));
}

#[test]
fn text_with_any_characters_round_trips() {
    let text: String = (0..=0x2100).filter_map(char::from_u32).collect();
    let mut recording = Recording::default();
    recording.set_title(text.clone(), "");
    recording.push(
        Event::new(1, Kind::Note)
            .with(NodeId(u64::MAX))
            .with_text(text.clone()),
    );
    let lines = parsed(&recording);
    assert_eq!(
        (&lines[0]["title"], &lines[1]["text"]),
        (&json!(text), &json!(text))
    );
    assert_eq!(lines[1]["peer"], json!(u64::MAX));
}
