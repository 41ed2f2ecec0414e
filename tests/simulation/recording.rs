//! Tests of recordings: recording does not change a run, and the viewer works in a browser.

use quorate::Raft;
use quorate_consensus_api::NodeId;
use quorate_testkit::recording::{Event, Kind, Recording};
use quorate_testkit::simulator::{Plan, Run};
use quorate_tests::browser::Browser;
use serde_json::{Value, json};

fn recorded(seed: u64, events_max: usize) -> (Run, quorate_testkit::simulator::Report) {
    let plan = Plan {
        seed,
        steps: 5_000,
        nodes: Some(3),
        faults: None,
    };
    let mut run = Run::of(plan).recording(Recording::keeping(events_max));
    let report = run.go::<Raft>().expect("the run violates no property");
    (run, report)
}

#[test]
#[ignore = "takes long"]
fn recording_leaves_run_unchanged() {
    for seed in 0..4 {
        let plan = Plan {
            seed,
            steps: 5_000,
            nodes: Some(3),
            faults: None,
        };
        let plain = quorate_testkit::simulator::run::<Raft>(plan).unwrap();
        let (run, report) = recorded(seed, 1_000);
        assert_eq!(
            (plain.trace, plain.steps, plain.counts),
            (report.trace, report.steps, report.counts)
        );
        assert_eq!(run.recorded.unwrap().events().len(), 1_000);
    }
}

#[test]
fn recording_contains_every_send_and_drop() {
    let (run, report) = recorded(1, usize::MAX);
    let recording = run.recorded.unwrap();
    assert_eq!(recording.left_out(), 0);
    let count = |kind| {
        recording
            .events()
            .filter(|event| event.kind == kind)
            .count() as u64
    };
    assert_eq!(count(Kind::Send), report.network.sent);
    let lost = report.network.cut
        + report.network.lost
        + report.network.overflowed
        + report.network.broken;
    assert!(count(Kind::Drop) >= lost);
    assert!(count(Kind::Receive) > 0 && count(Kind::Commit) > 0 && count(Kind::Apply) > 0);
    assert_eq!(count(Kind::Partition), report.network.partitions);
    assert!(
        recording
            .events()
            .zip(recording.events().skip(1))
            .all(|(one, next)| one.at <= next.at)
    );
}

/// JavaScript helpers that simulate a user's clicks and keystrokes.
const USER_ACTIONS: &str = r#"
    const $ = (id) => document.getElementById(id);
    const text = (id) => $(id).textContent;
    const click = (id) => $(id).click();
    const key = (id, key) => $(id).dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true, cancelable: true }));
    const type = (id, value) => { $(id).value = value; $(id).dispatchEvent(new Event("input")); };
    const button = (within, name) => [...$(within).querySelectorAll("button")].find((it) => it.textContent === name);
"#;

fn run(browser: &mut Browser, recording: &Recording, script: &str) -> Value {
    browser.run(&recording.page(), &format!("{USER_ACTIONS}{script}"))
}

#[test]
fn page_opens_at_violation_and_escapes_text() {
    let test = "page_opens_at_violation_and_escapes_text";
    let Some(mut browser) = Browser::start(test) else {
        return;
    };
    let hostile = "</script><img src=x onerror=alert(1)><!-- & entry #7 \u{2028}";
    let mut recording = Recording::default();
    recording.set_title(hostile, hostile);
    recording.push(Event::new(5, Kind::Start).on(NodeId(1)).with_text("starts"));
    recording.push(
        Event::new(10, Kind::Send)
            .on(NodeId(1))
            .with(NodeId(2))
            .numbered(1)
            .with_text(hostile),
    );
    recording.push(
        Event::new(20, Kind::Receive)
            .on(NodeId(2))
            .with(NodeId(1))
            .numbered(1),
    );
    recording.push(
        Event::new(30, Kind::Violation)
            .on(NodeId(2))
            .with_text(format!("a rule: {hostile}")),
    );
    let script = r#"
        return [document.title, text("rule"), text("seen"), text("now"), document.images.length,
            button("entries", "Follow entry 7") !== undefined];"#;
    let shown = run(&mut browser, &recording, script);
    assert_eq!(shown[0].as_str().unwrap().trim_end(), hostile.trim_end());
    assert_eq!(shown[1], "Broken rule: a rule");
    assert_eq!(shown[2], hostile);
    assert_eq!(shown[3], "0.000030 s, node 2: violation");
    assert_eq!((&shown[4], &shown[5]), (&0.into(), &true.into()));
}

#[test]
fn page_supports_navigation_and_filters() {
    let Some(mut browser) = Browser::start("page_supports_navigation_and_filters") else {
        return;
    };
    let (run_, _) = recorded(1, usize::MAX);
    let recording = run_.recorded.unwrap();
    let count = |kinds: &[Kind]| {
        recording
            .events()
            .filter(|event| kinds.contains(&event.kind))
            .count()
    };
    let messages = count(&[Kind::Send, Kind::Receive, Kind::Drop]);
    let script = r#"
        const count = () => Number(text("count").split(" ")[0].replaceAll(",", ""));
        const all = count();
        const at = text("now");
        key("timeline", "ArrowRight");
        const next = text("now");
        key("timeline", "ArrowLeft");
        const back = text("now");
        button("kinds", "messages").click();
        const rest = count();
        type("find", "no such text");
        const none = count();
        return [all, all - rest, none, at !== next && at === back, $("violation").hidden,
            $("timeline").getContext("2d").getImageData(0, 0, $("timeline").width, $("timeline").height).data.some((it) => it > 0)];"#;
    let expected = json!([recording.events().len(), messages, 0, true, true, true]);
    assert_eq!(run(&mut browser, &recording, script), expected);
}
