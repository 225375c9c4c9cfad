//! A tab that a test operates with the keyboard, through the DevTools protocol on the browser's pipes.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use serde_json::{Value, json};

use super::{CHROMIUM, INTERRUPTIONS, options};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The most presses of the Tab key to reach a control.
const MAX_TABS: usize = 300;

/// The only tab of a browser, which ends with it.
pub struct Tab {
    browser: Child,
    messages: Receiver<Value>,
    session: Value,
    calls: u64,
    /// Uncaught exceptions, alerts, and violations of the page's security policy.
    pub faults: Vec<String>,
    /// The URLs of all requests.
    pub requests: Vec<String>,
}

impl Tab {
    /// Starts a browser that accepts any certificate.
    pub fn start(profile: &Path) -> Result<Self> {
        let mut command = Command::new("sh");
        // The browser reads commands from descriptor 3, and answers on 4.
        command
            .args(["-c", r#"exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#, "sh", CHROMIUM])
            .args(options(profile));
        command.args(["--remote-debugging-pipe", "--password-store=basic", "--ignore-certificate-errors"]);
        let mut browser = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(browser.stdout.take().context("it has a pipe")?);
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let parsed = output.split(0).map_while(|bytes| serde_json::from_slice(&bytes.ok()?).ok());
            parsed.map(|message| sender.send(message)).take_while(Result::is_ok).count()
        });
        let mut tab = Self { browser, messages, session: Value::Null, calls: 0, faults: vec![], requests: vec![] };
        let target = tab.call("Target.createTarget", json!({"url": "about:blank"}))?["targetId"].take();
        tab.session =
            tab.call("Target.attachToTarget", json!({"targetId": target, "flatten": true}))?["sessionId"].take();
        for domain in ["Page", "Runtime", "Network", "Log"] {
            tab.call(&format!("{domain}.enable"), json!({}))?;
        }
        tab.call("Emulation.setFocusEmulationEnabled", json!({"enabled": true}))?;
        Ok(tab)
    }

    fn call(&mut self, method: &str, params: Value) -> Result<Value> {
        self.calls += 1;
        let mut request = json!({"id": self.calls, "method": method, "params": params});
        if !self.session.is_null() {
            request["sessionId"] = self.session.clone();
        }
        self.browser.stdin.as_ref().context("it has a pipe")?.write_all(format!("{request}\0").as_bytes())?;
        loop {
            let mut message = self.messages.recv_timeout(TIMEOUT).with_context(|| format!("{method} has no answer"))?;
            let event = &message["params"];
            match message["method"].as_str() {
                None if message["id"] != self.calls => {}
                None if message["error"].is_null() => return Ok(message["result"].take()),
                None => bail!("{method}: {}", message["error"]),
                Some("Runtime.exceptionThrown" | "Page.javascriptDialogOpening") => self.faults.push(event.to_string()),
                Some("Log.entryAdded")
                    if event["entry"]["source"] == "security" && event["entry"]["level"] == "error" =>
                {
                    self.faults.push(event.to_string());
                }
                Some("Network.requestWillBeSent") => {
                    self.requests.extend(event["request"]["url"].as_str().map(Into::into))
                }
                Some(_) => {}
            }
        }
    }

    /// Returns the value of an expression in the page.
    pub fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let mut result = self.call("Runtime.evaluate", json!({"expression": expression, "returnByValue": true}))?;
        ensure!(result["exceptionDetails"].is_null(), "{expression}: {}", result["exceptionDetails"]);
        Ok(result["result"]["value"].take())
    }

    /// Waits until a page has loaded on which an expression is true.
    pub fn until(&mut self, expression: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let loaded = format!("document.readyState === 'complete' && Boolean({expression})");
        // Evaluation fails while one page replaces another.
        while !self.evaluate(&loaded).is_ok_and(|value| value == true) {
            if Instant::now() > deadline {
                bail!(
                    "never true: {expression}\n{}\n{:?}",
                    self.evaluate("location + document.body.innerText")?,
                    self.faults
                );
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Waits until the page shows a text.
    pub fn shows(&mut self, text: &str) -> Result<()> {
        self.until(&format!("document.body.innerText.includes({})", json!(text)))
    }

    /// Does something that loads another page, and waits for that.
    pub fn loading(&mut self, action: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.evaluate("window.isOld = true")?;
        action(self)?;
        self.until("!window.isOld")
    }

    /// Opens a page.
    pub fn open(&mut self, url: &str) -> Result<()> {
        for _ in 0..3 {
            self.evaluate("window.isOld = true")?;
            let result = self.call("Page.navigate", json!({"url": url}))?;
            self.until("!window.isOld")?;
            if !INTERRUPTIONS.iter().any(|code| result["errorText"] == *code) {
                ensure!(result["errorText"].is_null(), "{url}: {result}");
                return Ok(());
            }
        }
        bail!("{url} is interrupted again and again")
    }

    fn key(&mut self, key: &str, code: u8) -> Result<()> {
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text}),
            )?;
        }
        Ok(())
    }

    /// Presses Tab until the control with this name has the focus.
    fn reach(&mut self, name: &str) -> Result<()> {
        let focused = "(e => e.ariaLabel ?? e.labels?.[0]?.firstChild.data ?? e.innerText)(document.activeElement)";
        for _ in 0..MAX_TABS {
            if self.evaluate(focused)? == name {
                return Ok(());
            }
            self.key("Tab", 9)?;
        }
        bail!("the keyboard does not reach {name:?}: {}", self.evaluate("document.body.innerText")?)
    }

    /// Presses Enter on a button or a link.
    pub fn press(&mut self, name: &str) -> Result<()> {
        self.reach(name)?;
        self.key("Enter", 13)
    }

    /// Replaces the text of a field.
    pub fn fill(&mut self, label: &str, text: &str) -> Result<()> {
        self.reach(label)?;
        self.evaluate("document.activeElement.select()")?;
        self.call("Input.insertText", json!({"text": text})).map(drop)
    }

    /// Emulates a screen.
    pub fn screen(&mut self, (width, height): (u32, u32), is_dark: bool) -> Result<()> {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", metrics)?;
        let scheme = json!({"name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" }});
        self.call("Emulation.setEmulatedMedia", json!({"features": [scheme]})).map(drop)
    }

    /// Saves a picture of the screen.
    pub fn picture(&mut self, path: &Path) -> Result<()> {
        let picture = self.call("Page.captureScreenshot", json!({}))?;
        let bytes =
            base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().context("no picture")?)?;
        Ok(std::fs::write(path, bytes)?)
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        self.session = Value::Null;
        if self.call("Browser.close", json!({})).is_err() {
            let _ = self.browser.kill();
        }
        let _ = self.browser.wait();
    }
}
