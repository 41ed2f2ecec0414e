//! Tests of the HTML page, mostly in a real browser.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use ::tests::browser::Browser;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consensus_api::{ConnectionState, Index, Membership, NodeId};
use node::Status;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::runtime::Runtime;

use super::{
    Scripted, any_port, connection, leader, leader_without_node_3, open, scripted, stopped, without_leader,
};
use crate::respond::{PAGE, PAGE_POLICY};
use crate::{PagePassword, StatusPageConfig};

/// Returns the text between the first `from` and the next `to`.
fn between<'a>(text: &'a str, from: &str, to: &str) -> &'a str {
    text.split_once(from).and_then(|(_, rest)| rest.split_once(to)).expect("both are there").0
}

#[test]
fn the_policy_names_the_style_and_the_program_of_the_page() {
    for kind in ["style", "script"] {
        let held = between(PAGE, &format!("<{kind}>"), &format!("</{kind}>"));
        let named = between(PAGE_POLICY, &format!("{kind}-src 'sha256-"), "'");
        let hash = STANDARD.encode(Sha256::digest(held));
        assert_eq!(named, hash, "<{kind}> has changed; update its hash in PAGE_POLICY");
    }
    let loads = [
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
        loads.iter().find(|word| PAGE.contains(**word)),
        None,
        "it loads nothing, and parses no markup"
    );
}

const MARKUP: &str = "<img src=x onerror=\"window.broken=1\"><b>bold</b>";

/// Returns a fake node with HTML markup in every text that comes from the cluster.
fn with_markup() -> Scripted {
    let mut connections = vec![
        connection(2, ConnectionState::Closed, Some(MARKUP)),
        connection(3, ConnectionState::Open, None),
    ];
    connections[0].address = MARKUP.into();
    let members = Membership::of_voters([1, 2, 3].map(NodeId)).unwrap();
    let membership = members.with_address(NodeId(3), MARKUP).unwrap();
    let status = Status { connections, membership, notes: vec![MARKUP.to_owned()], ..leader() };
    Scripted { cluster: MARKUP, status: status.into(), answers: true }
}

/// JavaScript that lists the texts whose contrast with their background is below WCAG 2 level AA for small text.
const FAINT: &str = r#"(() => {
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

/// Saves a screenshot of the whole page in the directory `QUORATE_SCREENSHOTS`, if that variable is set.
fn picture(browser: &mut Browser, name: &str) {
    let Some(folder) = env::var_os("QUORATE_SCREENSHOTS") else { return };
    let picture = browser.call("Page.captureScreenshot", json!({ "captureBeyondViewport": true }));
    let bytes = STANDARD.decode(picture["data"].as_str().unwrap()).unwrap();
    fs::write(Path::new(&folder).join(format!("{name}.png")), bytes).unwrap();
}

const SHOWN: &str = "document.getElementById('verdict')?.className.includes('waiting') === false";
const FITS: &str = "document.documentElement.scrollWidth <= innerWidth";

#[test]
fn the_page_shows_each_state_in_light_and_dark_and_on_a_phone() {
    let Some(mut browser) = Browser::start("the_page_shows_each_state_in_light_and_dark_and_on_a_phone")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let follower =
        Status { node: NodeId(2), role: consensus_api::Role::Follower, peers: Vec::new(), ..leader() };
    let states = [
        ("healthy", leader(), "Healthy: this node leads"),
        ("follower", follower, "Healthy: node 1 leads"),
        ("member-down", leader_without_node_3(), "This node leads, with 1 problem"),
        ("no-leader", without_leader(), "No leader"),
        ("stopped", stopped(), "This node has stopped"),
    ];
    for (name, status, headline) in states {
        let config = StatusPageConfig::default().refresh_every(Duration::from_millis(200));
        let page = open(&runtime, any_port(), config, scripted(status));
        browser.open(&format!("http://{}/", page.local_addr()));
        browser.wait_for(SHOWN);
        for (look, width, scheme) in
            [("light", 1000, "light"), ("dark", 1000, "dark"), ("phone", 320, "dark")]
        {
            browser.resize(width, scheme);
            let shown = browser.value("document.getElementById('headline').textContent");
            assert!(shown.as_str().is_some_and(|shown| shown.contains(headline)), "{name}: {shown}");
            assert_eq!(browser.value(FAINT), "", "{name}, {look}: faint texts");
            assert_eq!(browser.value(FITS), true, "{name}, {look}: wider than the window");
            picture(&mut browser, &format!("{name}-{look}"));
        }
    }
}

#[test]
fn what_the_cluster_says_is_text_and_the_keyboard_reaches_every_link() {
    let Some(mut browser) =
        Browser::start("what_the_cluster_says_is_text_and_the_keyboard_reaches_every_link")
    else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let pages = || [(NodeId(3), "http://localhost:1/".to_owned())].into();
    let config = || StatusPageConfig::default().refresh_every(Duration::from_millis(100)).pages(pages());
    let node = Arc::new(with_markup());
    let page = open(&runtime, any_port(), config(), node.clone());
    let address = page.local_addr();
    browser.resize(320, "light");
    browser.open(&format!("http://localhost:{}/", address.port()));
    browser.wait_for(SHOWN);
    let texts = browser.value("document.body.innerText.split('<img src=x').length - 1").as_u64();
    // The cluster's name, two addresses, a refusal, and a warning.
    assert!(texts.is_some_and(|texts| texts >= 5), "{texts:?}");
    assert_eq!(browser.value("document.querySelectorAll('img, b').length"), 0);
    assert_eq!(browser.value("window.broken ?? 'no'"), "no");
    assert_eq!(browser.value(FITS), true, "long texts break");

    let links = browser.value("document.querySelectorAll('a').length").as_u64().unwrap();
    let mut reached = Vec::new();
    for _ in 0..links {
        browser.press_tab();
        assert_ne!(browser.value("getComputedStyle(document.activeElement).outlineStyle"), "none");
        reached.push(browser.value("document.activeElement.href").to_string());
    }
    reached.dedup();
    assert!(links >= 4 && reached.len() as u64 == links, "{reached:?}");

    browser.value("document.querySelector('tbody a').focus()");
    node.status.lock().unwrap().last = Index(200_001);
    browser.wait_for("document.getElementById('last').textContent === '200,001'");
    assert_eq!(browser.value("document.activeElement.textContent"), "Node 3", "an update takes no focus");

    drop(page);
    browser.wait_for("!document.getElementById('lost').hidden");
    picture(&mut browser, "lost-phone");
    *node.status.lock().unwrap() = leader();
    let _page = open(&runtime, address, config(), node);
    browser.wait_for("document.getElementById('live').textContent === 'Live'");
    browser.wait_for("document.getElementById('verdict').classList.contains('healthy')");
}

#[test]
fn the_page_keeps_itself_up_to_date_behind_a_password() {
    let Some(mut browser) = Browser::start("the_page_keeps_itself_up_to_date_behind_a_password") else {
        return;
    };
    let runtime = Runtime::new().unwrap();
    let config = StatusPageConfig::default().refresh_every(Duration::from_millis(100));
    let node = scripted(leader());
    let config = config.password(Some(PagePassword::new("open sesame")));
    let page = open(&runtime, any_port(), config, node.clone());
    browser.open(&format!("http://anybody:open%20sesame@{}/", page.local_addr()));
    browser.wait_for(SHOWN);
    node.status.lock().unwrap().last = Index(200_001);
    browser.wait_for("document.getElementById('last').textContent === '200,001'");
}
