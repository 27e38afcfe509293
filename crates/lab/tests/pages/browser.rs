//! A headless Chromium, driven over a pipe. It needs no port or network, and exits with its test.
//!
//! It implements only what the tests need of the `DevTools` protocol: emulating a device, evaluating
//! scripts, pressing keys and taking screenshots.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;
use tempfile::TempDir;

/// How long the browser may take for anything.
const TIMEOUT: Duration = Duration::from_secs(30);

/// An emulated device.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Device {
    pub(crate) name: &'static str,
    pub(crate) width: u32,
    pub(crate) height: u32,
    pub(crate) is_phone: bool,
    pub(crate) is_dark: bool,
}

pub(crate) const PHONE: Device = Device {
    name: "phone",
    width: 390,
    height: 844,
    is_phone: true,
    is_dark: false,
};
pub(crate) const DESKTOP: Device = Device {
    name: "desktop",
    width: 1280,
    height: 800,
    is_phone: false,
    is_dark: false,
};
pub(crate) const DARK: Device = Device {
    name: "dark",
    is_dark: true,
    ..DESKTOP
};

pub(crate) struct Browser {
    process: Child,
    to: Option<ChildStdin>,
    from: Receiver<Value>,
    session: Option<String>,
    calls: u64,
    /// The profile directory, removed on drop.
    _folder: TempDir,
}

/// The path of Chromium, or `None` if it is not installed. In CI, that is a panic instead.
pub(crate) fn find() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("QUORUMLOCK_CHROMIUM") {
        return Some(named.into());
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&folders).map(|folder| folder.join("chromium"));
    let found = candidates.find(|path| path.is_file());
    assert!(
        found.is_some() || std::env::var("CI").as_deref() != Ok("true"),
        "no chromium in PATH: .ci/install chromium=chromium"
    );
    found
}

impl Browser {
    pub(crate) fn start(program: &Path) -> Self {
        Self::start_with(program, &[])
    }

    pub(crate) fn start_with(program: &Path, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder for the profile");
        // Chromium reads commands from descriptor 3 and replies on 4. A shell redirects the pipes.
        let mut process = Command::new("sh")
            .args([
                "-c",
                r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#,
            ])
            .arg(program)
            .args(["--headless=new", "--no-sandbox", "--remote-debugging-pipe"])
            .args([
                "--disable-gpu",
                "--disable-breakpad",
                "--disable-dev-shm-usage",
            ])
            .args([
                "--no-first-run",
                "--disable-background-networking",
                "--disable-sync",
            ])
            .args([
                "--disable-extensions",
                "--disable-component-update",
                "--hide-scrollbars",
            ])
            .arg(format!("--user-data-dir={}", folder.path().display()))
            .args(flags)
            .arg("about:blank")
            .env("HOME", folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell");
        let to = process.stdin.take();
        let output = process.stdout.take().expect("its output is a pipe");
        let (sender, from) = channel();
        std::thread::spawn(move || {
            let messages = BufReader::new(output).split(0);
            for message in messages.map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("messages are JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let mut browser = Self {
            process,
            to,
            from,
            session: None,
            calls: 0,
            _folder: folder,
        };
        let targets = browser.call("Target.getTargets", json!({}));
        let pages = targets["targetInfos"]
            .as_array()
            .expect("a list of targets");
        let page = pages.iter().find(|target| target["type"] == "page");
        let page = &page.expect("a page is open")["targetId"];
        let attach = json!({ "targetId": page, "flatten": true });
        let attached = browser.call("Target.attachToTarget", attach);
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        browser.call("Page.enable", json!({}));
        browser
    }

    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            call["sessionId"] = json!(session);
        }
        let mut bytes = serde_json::to_vec(&call).expect("a call is JSON");
        bytes.push(0);
        let to = self.to.as_mut().expect("it is open until it is dropped");
        to.write_all(&bytes).expect("the browser reads");
        let answer = self.wait(|message| message["id"] == call["id"]);
        assert!(answer["error"].is_null(), "{method}: {}", answer["error"]);
        answer["result"].clone()
    }

    fn wait(&mut self, until: impl Fn(&Value) -> bool) -> Value {
        loop {
            let message = self
                .from
                .recv_timeout(TIMEOUT)
                .expect("the browser answers");
            if until(&message) {
                return message;
            }
        }
    }

    /// Opens a file on an emulated device.
    pub(crate) fn open(&mut self, file: &Path, device: Device) {
        self.visit(&format!("file://{}", file.display()), device);
    }

    pub(crate) fn visit(&mut self, url: &str, device: Device) {
        let metrics = json!({
            "width": device.width, "height": device.height,
            "deviceScaleFactor": if device.is_phone { 2 } else { 1 }, "mobile": device.is_phone,
        });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        self.call(
            "Emulation.setTouchEmulationEnabled",
            json!({ "enabled": device.is_phone }),
        );
        let scheme = if device.is_dark { "dark" } else { "light" };
        let features = json!([
            { "name": "prefers-color-scheme", "value": scheme },
            // Disables smooth scrolling, so that tests need not wait for it.
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ]);
        self.call(
            "Emulation.setEmulatedMedia",
            json!({ "media": "", "features": features }),
        );
        self.call("Page.navigate", json!({ "url": url }));
        self.wait(|message| message["method"] == "Page.loadEventFired");
    }

    /// Evaluates a script in the page.
    pub(crate) fn ask(&mut self, script: &str) -> Value {
        let call = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", call);
        let exception = &answer["exceptionDetails"];
        assert!(exception.is_null(), "{script}: {exception}");
        answer["result"]["value"].clone()
    }

    /// Presses and releases a key on the focused element.
    pub(crate) fn press(&mut self, key: &str) {
        // Native controls react to the key code and the text, not to the name.
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            " " => (32, " "),
            "End" => (35, ""),
            "Home" => (36, ""),
            "ArrowLeft" => (37, ""),
            "ArrowRight" => (39, ""),
            "ArrowDown" => (40, ""),
            _ => (0, ""),
        };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text }),
            );
        }
    }

    /// The roles and names in the accessibility tree, which a screen reader gets, in order.
    pub(crate) fn read_aloud(&mut self) -> Vec<(String, String)> {
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let nodes = tree["nodes"].as_array().expect("a list of nodes").iter();
        let exposed = nodes.filter(|node| node["ignored"] == false);
        let text = |value: &Value| value["value"].as_str().unwrap_or_default().to_owned();
        exposed
            .map(|node| (text(&node["role"]), text(&node["name"])))
            .collect()
    }

    /// Writes a screenshot of the whole page as a PNG.
    pub(crate) fn photograph(&mut self, file: &Path) {
        let picture = json!({ "format": "png", "captureBeyondViewport": true });
        let picture = self.call("Page.captureScreenshot", picture);
        let data = picture["data"].as_str().expect("a picture");
        let bytes = data_encoding::BASE64
            .decode(data.as_bytes())
            .expect("base64");
        std::fs::write(file, bytes).expect("the folder is there");
    }
}

impl Drop for Browser {
    /// Closes the browser and waits for the pipe to close, which its child processes also hold.
    fn drop(&mut self) {
        self.session = None;
        if let Some(mut to) = self.to.take() {
            let _sent = to.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
            let rest = std::iter::from_fn(|| Some(self.from.recv_timeout(TIMEOUT)));
            if rest.filter_map(Result::err).next() == Some(RecvTimeoutError::Timeout) {
                let _killed = self.process.kill();
            }
        }
        let _ended = self.process.wait();
    }
}
