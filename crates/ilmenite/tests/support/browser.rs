//! Drives headless Chromium through the DevTools protocol over two pipes, to test pages with their scripts
//! running.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ilmenite_testkit::data_directory;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::{required_program, within};

const ARRIVED: &str = "!window.isLeft && document.readyState == 'complete'";

pub(crate) struct Browser {
    child: Child,
    to: File,
    from: mpsc::UnboundedReceiver<Value>,
    calls: u64,
    /// The DevTools session id of the browser's only page.
    session: Value,
    /// The URLs that the browser has requested.
    pub asked: Vec<String>,
    /// Script exceptions and browser console errors.
    pub complaints: Vec<String>,
    _dir: TempDir,
}

impl Browser {
    /// Starts Chromium. Panics if it is not installed.
    pub(crate) async fn start() -> Browser {
        let program = required_program(&["chromium"]);
        let dir = data_directory();
        let pipe = |name: &str| {
            let path = dir.path().join(name);
            let made = Command::new("mkfifo").arg(&path).status().expect("mkfifo runs");
            assert!(made.success());
            // Open the FIFO for both reading and writing, so that opening it does not block until the other
            // end opens it.
            let file = OpenOptions::new().read(true).write(true).open(&path);
            (path, file.expect("a pipe"))
        };
        let ((to_path, to), (from_path, from)) = (pipe("to"), pipe("from"));
        let script = r#"exec "$0" --headless=new --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
            --remote-debugging-pipe --user-data-dir="$1" about:blank 3<"$2" 4>"$3""#;
        let child = Command::new("sh")
            .args(["-c", script])
            .arg(program)
            .args([&dir.path().join("profile"), &to_path, &from_path])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell runs");
        let (said, heard) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for message in BufReader::new(from).split(0) {
                let message = message.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
                if message.is_none_or(|message| said.send(message).is_err()) {
                    return;
                }
            }
        });
        let mut browser = Browser {
            child,
            to,
            from: heard,
            calls: 0,
            session: Value::Null,
            asked: Vec::new(),
            complaints: Vec::new(),
            _dir: dir,
        };
        let page = browser
            .call("Target.createTarget", json!({ "url": "about:blank" }))
            .await;
        let attach = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", attach).await["sessionId"].take();
        for part in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{part}.enable"), json!({})).await;
        }
        browser
    }

    pub(crate) async fn call(&mut self, method: &str, params: Value) -> Value {
        let answer = self.try_call(method, params).await;
        answer.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    async fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
        self.calls += 1;
        let id = self.calls;
        let mut call = json!({ "id": id, "method": method, "params": params });
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        self.to
            .write_all(format!("{call}\0").as_bytes())
            .expect("the browser listens");
        loop {
            let message = within(300, method, self.from.recv()).await;
            let mut message = message.expect("the browser runs");
            if message["id"] == id {
                return match message["error"].take() {
                    Value::Null => Ok(message["result"].take()),
                    error => Err(error),
                };
            }
            self.note(&message["method"], &message["params"]);
        }
    }

    fn note(&mut self, method: &Value, params: &Value) {
        match method.as_str() {
            Some("Network.requestWillBeSent") => {
                let url = params["request"]["url"].as_str().unwrap_or_default();
                self.asked.push(url.to_owned());
            }
            Some("Log.entryAdded") if params["entry"]["level"] == "error" => {
                self.complaints.push(params["entry"].to_string());
            }
            Some("Runtime.exceptionThrown") => self.complaints.push(params.to_string()),
            _ => {}
        }
    }

    /// Evaluates `script` in the page. Returns null if the script throws or the page navigates away.
    pub(crate) async fn evaluate(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        self.try_call("Runtime.evaluate", params)
            .await
            .unwrap_or_default()["result"]["value"]
            .take()
    }

    /// Waits until the JavaScript expression `condition` is true in the page.
    pub(crate) async fn until(&mut self, condition: &str) {
        let deadline = Instant::now() + Duration::from_secs(300);
        while self.evaluate(condition).await != true {
            if Instant::now() > deadline {
                let text = self
                    .evaluate("location.href + '\\n' + document.body?.innerText")
                    .await;
                panic!("in vain: {condition}\n{}", text.as_str().unwrap_or_default());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) async fn open(&mut self, url: &str) {
        self.evaluate("window.isLeft = true").await;
        self.call("Page.navigate", json!({ "url": url })).await;
        self.until(ARRIVED).await;
    }

    /// Clicks the visible button, link or summary whose text starts with `text`, and waits for the resulting
    /// page to load.
    pub(crate) async fn press(&mut self, text: &str) {
        let text = json!(text);
        // Find the element and click it in separate calls, because the navigation could discard the result of
        // a combined call.
        let find = format!(
            "(window.target = () => [...document.querySelectorAll('button, a, summary')].find((one) => \
             one.checkVisibility() && one.textContent.trim().startsWith({text})))() != null"
        );
        self.until(&find).await;
        self.evaluate("window.isLeft = target().tagName != 'SUMMARY'; target().click()")
            .await;
        self.until(ARRIVED).await;
    }

    /// Replaces the contents of the form field `id` with `text`.
    pub(crate) async fn fill(&mut self, id: &str, text: &str) {
        let focus = format!(
            "{{ const f = document.getElementById('{id}'); f.focus(); f.select(); f == document.activeElement }}"
        );
        self.until(&focus).await;
        self.call("Input.insertText", json!({ "text": text })).await;
    }

    pub(crate) async fn sees(&mut self, text: &str) {
        self.until(&format!(
            "!!document.querySelector('main')?.innerText.includes({})",
            json!(text)
        ))
        .await;
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
