//! [`Browser`]: headless Chromium for tests of web pages, driven by the DevTools protocol over two
//! pipes.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::env;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The program names under which Chromium is searched in `PATH`.
const NAMES: [&str; 4] = [
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
];

/// A Chromium process with a single page. Dropping the value closes the browser.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    calls: u64,
    session: Option<String>,
    profile: TempDir,
}

use crate::wait::eventually_blocking;

fn find() -> Option<PathBuf> {
    let directories: Vec<PathBuf> = env::split_paths(&env::var_os("PATH")?).collect();
    let mut programs = NAMES.iter().flat_map(|name| {
        directories
            .iter()
            .map(move |directory| directory.join(name))
    });
    programs.find(|program| program.is_file())
}

impl Browser {
    /// Starts the browser. If Chromium is not installed, prints that `test` is skipped and returns
    /// `None`.
    pub fn start(test: &str) -> Option<Self> {
        let Some(program) = find() else {
            println!("skipped: {test}: no Chromium is installed");
            return None;
        };
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads commands from file descriptor 3 and responds on 4. `timeout` ends it if
        // the test hangs.
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"exec timeout 300 "$0" "$@" 3<&0 4>&1 1>&2"#])
            .arg(program);
        command.args([
            "--headless",
            "--remote-debugging-pipe",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
        ]);
        command.args([
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if fs::metadata("/proc/self").is_ok_and(|me| std::os::unix::fs::MetadataExt::uid(&me) == 0)
        {
            command.arg("--no-sandbox"); // Chromium refuses to run as root with a sandbox
        }
        let pipes = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut process = pipes.spawn().unwrap();
        let to = process.stdin.take().unwrap();
        let from = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Self {
            process,
            to,
            from,
            calls: 0,
            session: None,
            profile,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach_parameters = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", attach_parameters);
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        Some(browser)
    }

    /// Calls a DevTools method, and returns its result.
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

    /// Evaluates a JavaScript expression on the page, and returns its value.
    pub fn value(&mut self, expression: &str) -> Value {
        let asked =
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", asked);
        assert!(
            answer["exceptionDetails"].is_null(),
            "{expression}: {answer}"
        );
        answer["result"]["value"].clone()
    }

    /// Waits until the JavaScript expression `condition` is true.
    pub fn wait_for(&mut self, condition: &str) {
        eventually_blocking(condition, || {
            if self.value(condition) == true {
                Ok(())
            } else {
                Err(self.value("document.body?.innerText"))
            }
        });
    }

    /// Navigates to `url`. The page may still be loading on return.
    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Opens `html`, runs `script` in it as a function body, and returns the script's result.
    pub fn run(&mut self, html: &str, script: &str) -> Value {
        let file = self.profile.path().join("page.html");
        fs::write(&file, html).unwrap();
        self.open(&format!("file://{}", file.display()));
        self.wait_for("location.protocol === 'file:' && document.readyState === 'complete'");
        self.value(&format!("(() => {{ {script} }})()"))
    }

    /// Sets the window's width in pixels and the color scheme (`light` or `dark`). Requests reduced
    /// motion, so that colors change at once.
    pub fn resize(&mut self, width: u32, scheme: &str) {
        let size =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let preferences = [
            ("prefers-color-scheme", scheme),
            ("prefers-reduced-motion", "reduce"),
        ];
        let features = preferences.map(|(name, value)| json!({ "name": name, "value": value }));
        self.call(
            "Emulation.setEmulatedMedia",
            json!({ "features": features }),
        );
    }

    /// Saves a screenshot of the whole page in the directory `QUORATE_SCREENSHOTS`, if that
    /// variable is set.
    pub fn screenshot(&mut self, name: &str) {
        let Some(directory) = env::var_os("QUORATE_SCREENSHOTS") else {
            return;
        };
        let path = PathBuf::from(directory).join(format!("{name}.png"));
        fs::write(path, self.png()).unwrap();
    }

    /// Returns a screenshot of the whole page, as a PNG file.
    pub fn png(&mut self) -> Vec<u8> {
        let screenshot = self.call(
            "Page.captureScreenshot",
            json!({ "captureBeyondViewport": true }),
        );
        STANDARD
            .decode(screenshot["data"].as_str().unwrap())
            .unwrap()
    }

    /// Presses and releases the Tab key.
    pub fn press_tab(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({ "type": kind, "key": "Tab", "code": "Tab", "windowsVirtualKeyCode": 9 });
            self.call("Input.dispatchKeyEvent", event);
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Unlike a kill, a close request also ends Chromium's child processes.
        self.session = None;
        let _ = self
            .to
            .write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        let _ = self.process.wait();
    }
}
