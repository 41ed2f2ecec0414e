//! [`Browser`]: headless Chromium, for tests of pages. It is driven over two pipes by its DevTools protocol.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::env;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

/// Under these names Chromium is looked for on the PATH.
const NAMES: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

/// Chromium with one page. It ends with this.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    calls: u64,
    session: Option<String>,
    profile: TempDir,
}

/// What a browser is given to come to a state.
const PATIENCE: Duration = Duration::from_secs(30);

fn find() -> Option<PathBuf> {
    let folders: Vec<PathBuf> = env::split_paths(&env::var_os("PATH")?).collect();
    let mut programs = NAMES.iter().flat_map(|name| folders.iter().map(move |folder| folder.join(name)));
    programs.find(|program| program.is_file())
}

impl Browser {
    /// The browser, if there is one. Otherwise says that this test is skipped.
    pub fn start(test: &str) -> Option<Self> {
        let Some(program) = find() else {
            println!("skipped: {test}: no Chromium is installed");
            return None;
        };
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads its orders from file 3 and answers on file 4. It ends by itself should the test hang.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec timeout 300 "$0" "$@" 3<&0 4>&1 1>&2"#]).arg(program);
        command.args([
            "--headless",
            "--remote-debugging-pipe",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
        ]);
        command.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if fs::metadata("/proc/self").is_ok_and(|me| std::os::unix::fs::MetadataExt::uid(&me) == 0) {
            command.arg("--no-sandbox"); // it does not start as root otherwise
        }
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = pipes.spawn().unwrap();
        let (to, from) = (process.stdin.take().unwrap(), BufReader::new(process.stdout.take().unwrap()));
        let mut browser = Self { process, to, from, calls: 0, session: None, profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let whom = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", whom);
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        Some(browser)
    }

    /// Calls a method of the protocol, and returns its result.
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            call["sessionId"] = session.as_str().into();
        }
        self.to.write_all(format!("{call}\0").as_bytes()).unwrap();
        loop {
            let mut message = Vec::new();
            self.from.read_until(0, &mut message).unwrap();
            assert_eq!(message.pop(), Some(0), "chromium has ended during {method}");
            let message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
        }
    }

    /// The value of an expression on the page.
    pub fn value(&mut self, expression: &str) -> Value {
        let asked = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", asked);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until this expression is true.
    pub fn wait_for(&mut self, condition: &str) {
        let begun = Instant::now();
        while self.value(condition) != true {
            let text = self.value("document.body?.innerText");
            assert!(begun.elapsed() < PATIENCE, "not true in time: {condition}\n{text}");
            sleep(Duration::from_millis(50));
        }
    }

    /// Opens an address. The page may still be loading.
    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Opens this HTML, and runs a script in it that ends with `return`. Gives back what it returns.
    pub fn run(&mut self, html: &str, script: &str) -> Value {
        let file = self.profile.path().join("page.html");
        fs::write(&file, html).unwrap();
        self.open(&format!("file://{}", file.display()));
        self.wait_for("location.protocol === 'file:' && document.readyState === 'complete'");
        self.value(&format!("(() => {{ {script} }})()"))
    }

    /// Gives the window this width, and a scheme, which is light or dark. Colors change at once, so that they can be measured.
    pub fn resize(&mut self, width: u32, scheme: &str) {
        let size = json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let preferences = [("prefers-color-scheme", scheme), ("prefers-reduced-motion", "reduce")];
        let features = preferences.map(|(name, value)| json!({ "name": name, "value": value }));
        self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// Presses the key Tab.
    pub fn press_tab(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": "Tab", "code": "Tab", "windowsVirtualKeyCode": 9 });
            self.call("Input.dispatchKeyEvent", event);
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Asked, for what it has started ends with it then.
        self.session = None;
        let _ = self.to.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        let _ = self.process.wait();
    }
}
