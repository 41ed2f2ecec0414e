//! Tests of the HTML page, mostly in a real browser.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use ::quorate_tests::browser::Browser;
use ::quorate_tests::generated::is_blessing;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_consensus_api::{ConnectionState, Index, Membership, NodeId};
use quorate_node::Status;
use sha2::{Digest, Sha256};
use tokio::runtime::Runtime;

use super::{
    FakeNode, any_port, connection, fake_node, leader, leader_without_node_3, open, stopped,
    without_leader,
};
use crate::respond::{PAGE, PAGE_POLICY};
use crate::{PagePassword, StatusPageConfig};

/// Returns the text between the first `from` and the next `to`.
fn between<'a>(text: &'a str, from: &str, to: &str) -> &'a str {
    text.split_once(from)
        .and_then(|(_, rest)| rest.split_once(to))
        .expect("the text has both delimiters")
        .0
}

#[test]
fn csp_hashes_match_inline_style_and_script() {
    for kind in ["style", "script"] {
        let content = between(PAGE, &format!("<{kind}>"), &format!("</{kind}>"));
        let policy_hash = between(PAGE_POLICY, &format!("{kind}-src 'sha256-"), "'");
        let hash = STANDARD.encode(Sha256::digest(content));
        assert_eq!(
            policy_hash, hash,
            "<{kind}> has changed; update its hash in PAGE_POLICY"
        );
    }
    let forbidden = [
        "src=",
        "@import",
        "url(",
        "innerHTML",
        "insertAdjacentHTML",
        "document.write",
        " style=",
        " onclick=",
    ];
    assert_eq!(
        forbidden.iter().find(|word| PAGE.contains(**word)),
        None,
        "the page loads no resource, and parses no markup"
    );
}

const MARKUP: &str = "<img src=x onerror=\"window.broken=1\"><b>bold</b>";

/// Returns a fake node with HTML markup in every text that comes from the cluster.
fn with_markup() -> FakeNode {
    let mut connections = vec![
        connection(2, ConnectionState::Closed, Some(MARKUP)),
        connection(3, ConnectionState::Open, None),
    ];
    connections[0].address = MARKUP.into();
    let members = Membership::of_voters([1, 2, 3].map(NodeId)).unwrap();
    let membership = members.with_address(NodeId(3), MARKUP).unwrap();
    let status = Status {
        connections,
        membership,
        warnings: vec![MARKUP.to_owned()],
        ..leader()
    };
    FakeNode {
        cluster: MARKUP,
        status: status.into(),
        completes_reads: true,
    }
}

/// JavaScript that lists the texts whose contrast with their background is below WCAG 2 level AA
/// for small text.
const LOW_CONTRAST: &str = r#"(() => {
  const parts = color => color.match(/[\d.]+/g).map(Number);
  const light = ([r, g, b]) => [r, g, b].map(c => (c /= 255) <= .04045 ? c / 12.92 : ((c + .055) / 1.055) ** 2.4)
    .reduce((sum, c, at) => sum + c * [.2126, .7152, .0722][at], 0);
  const ground = element => {
    for (; element; element = element.parentElement) {
      const color = parts(getComputedStyle(element).backgroundColor);
      if (color[3] !== 0) return color;
    }
    throw new Error("the page has no ground");
  };
  const texts = [...document.querySelectorAll("body *")].filter(element => element.checkVisibility()
    && [...element.childNodes].some(node => node.nodeType === 3 && node.data.trim()));
  const ratio = element => {
    const [a, b] = [parts(getComputedStyle(element).color), ground(element)].map(light).sort((a, b) => b - a);
    return (a + .05) / (b + .05);
  };
  return texts.length < 20 ? "no texts" : texts.filter(e => ratio(e) < 4.5).map(e => `${e.textContent}: ${ratio(e)}`).join();
})()"#;

const SHOWN: &str = "document.getElementById('verdict')?.className.includes('waiting') === false";
const FITS: &str = "document.documentElement.scrollWidth <= innerWidth";

#[test]
fn page_renders_each_state_in_light_dark_and_phone_layouts() {
    let Some(mut browser) =
        Browser::start("page_renders_each_state_in_light_dark_and_phone_layouts")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let follower = Status {
        node: NodeId(2),
        role: quorate_consensus_api::Role::Follower,
        peers: Vec::new(),
        ..leader()
    };
    let states = [
        ("healthy", leader(), "Healthy: this node leads"),
        ("follower", follower, "Healthy: node 1 leads"),
        (
            "member-down",
            leader_without_node_3(),
            "This node leads, with 1 problem",
        ),
        ("no-leader", without_leader(), "No leader"),
        ("stopped", stopped(), "This node has stopped"),
    ];
    for (name, status, headline) in states {
        let config = StatusPageConfig::default().refresh_every(Duration::from_millis(200));
        let page = open(&runtime, any_port(), config, fake_node(status));
        browser.open(&format!("http://{}/", page.local_addr()));
        browser.wait_for(SHOWN);
        let names_engine = browser.value("document.body.innerText.includes('Engine raft')");
        assert_eq!(names_engine, true, "{name}");
        let text = browser.value("document.body.innerText").to_string();
        assert!(!text.contains('`'), "{name}: {text}");
        if matches!(name, "no-leader" | "stopped") {
            assert!(!text.contains("Up to date"), "{name}: {text}");
        }
        for (look, width, scheme) in [
            ("light", 1000, "light"),
            ("dark", 1000, "dark"),
            ("phone", 320, "dark"),
        ] {
            browser.resize(width, scheme);
            let shown = browser.value("document.getElementById('headline').textContent");
            assert!(
                shown.as_str().is_some_and(|shown| shown.contains(headline)),
                "{name}: {shown}"
            );
            assert_eq!(
                browser.value(LOW_CONTRAST),
                "",
                "{name}, {look}: faint texts"
            );
            assert_eq!(
                browser.value(FITS),
                true,
                "{name}, {look}: wider than the window"
            );
            browser.screenshot(&format!("{name}-{look}"));
        }
    }
}

/// Pixels depend on the fonts and on the time, so the test checks what the manual says of the
/// picture. With `QUORATE_BLESS=1`, it also writes the picture.
#[test]
#[ignore = "regenerates the screenshot of the manual"]
fn screenshot_of_manual_shows_problem_and_remedies() {
    let Some(mut browser) = Browser::start("screenshot_of_manual_shows_problem_and_remedies")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let config = StatusPageConfig::default().admin_command(Some("quorate".to_owned()));
    let page = open(
        &runtime,
        any_port(),
        config,
        fake_node(leader_without_node_3()),
    );
    browser.resize(1000, "light");
    browser.open(&format!("http://{}/", page.local_addr()));
    browser.wait_for(SHOWN);
    let text = browser.value("document.body.innerText").to_string();
    for shown in [
        "Problems",
        "quorate remove 3",
        "Unreachable",
        "Snapshot index",
    ] {
        assert!(text.contains(shown), "{shown}: {text}");
    }
    let png = browser.png();
    assert!(png.starts_with(b"\x89PNG"));
    if is_blessing() {
        fs::write(
            ::quorate_tests::root().join("docs/images/status-page.png"),
            png,
        )
        .unwrap();
    }
}

#[test]
fn page_escapes_markup_and_links_are_keyboard_accessible() {
    let Some(mut browser) = Browser::start("page_escapes_markup_and_links_are_keyboard_accessible")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let pages = || [(NodeId(3), "http://localhost:1/".to_owned())].into();
    let config = || {
        StatusPageConfig::default()
            .refresh_every(Duration::from_millis(100))
            .pages(pages())
    };
    let node = Arc::new(with_markup());
    let page = open(&runtime, any_port(), config(), node.clone());
    let address = page.local_addr();
    browser.resize(320, "light");
    browser.open(&format!("http://localhost:{}/", address.port()));
    browser.wait_for(SHOWN);
    let texts = browser
        .value("document.body.innerText.split('<img src=x').length - 1")
        .as_u64();
    // The cluster's name, two addresses, a refusal, and a warning.
    assert!(texts.is_some_and(|texts| texts >= 5), "{texts:?}");
    assert_eq!(
        browser.value("document.querySelectorAll('img, b').length"),
        0
    );
    assert_eq!(browser.value("window.broken ?? 'no'"), "no");
    assert_eq!(browser.value(FITS), true, "long texts wrap");

    let links = browser
        .value("document.querySelectorAll('a').length")
        .as_u64()
        .unwrap();
    let mut reached = Vec::new();
    for _ in 0..links {
        browser.press_tab();
        assert_ne!(
            browser.value("getComputedStyle(document.activeElement).outlineStyle"),
            "none"
        );
        reached.push(browser.value("document.activeElement.href").to_string());
    }
    reached.dedup();
    assert!(links >= 4 && reached.len() as u64 == links, "{reached:?}");

    browser.value("document.querySelector('tbody a').focus()");
    node.status.lock().unwrap().last = Index(200_001);
    browser.wait_for("document.getElementById('last').textContent === '200,001'");
    assert_eq!(
        browser.value("document.activeElement.textContent"),
        "Node 3",
        "an update keeps the focus"
    );

    drop(page);
    browser.wait_for("!document.getElementById('lost').hidden");
    browser.screenshot("lost-phone");
    *node.status.lock().unwrap() = leader();
    let _page = open(&runtime, address, config(), node);
    browser.wait_for("document.getElementById('live').textContent === 'Live'");
    browser.wait_for("document.getElementById('verdict').classList.contains('healthy')");
}

#[test]
fn page_shows_latencies_since_start_and_of_recent_requests() {
    let Some(mut browser) =
        Browser::start("page_shows_latencies_since_start_and_of_recent_requests")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let node = fake_node(leader());
    let page = open(
        &runtime,
        any_port(),
        StatusPageConfig::default(),
        node.clone(),
    );
    browser.resize(1000, "light");
    browser.open(&format!("http://{}/", page.local_addr()));
    let has_row = |cells: &str| {
        format!(
            "document.getElementById('latencies')?.innerText.trim().split('\\t').join('|') === '{cells}'"
        )
    };
    browser.wait_for(&has_row("Proposals|100|≤ 250 µs|≤ 250 µs|–"));
    node.status.lock().unwrap().last = leader().last.next();
    browser.wait_for(&has_row("Proposals|101|≤ 250 µs|≤ 250 µs|> 500 ms"));
}

#[test]
fn page_with_password_keeps_refreshing() {
    let Some(mut browser) = Browser::start("page_with_password_keeps_refreshing") else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let config = StatusPageConfig::default().refresh_every(Duration::from_millis(100));
    let node = fake_node(leader());
    let config = config.password(Some(PagePassword::new("open sesame")));
    let page = open(&runtime, any_port(), config, node.clone());
    browser.open(&format!(
        "http://anybody:open%20sesame@{}/",
        page.local_addr()
    ));
    browser.wait_for(SHOWN);
    node.status.lock().unwrap().last = Index(200_001);
    browser.wait_for("document.getElementById('last').textContent === '200,001'");
}
