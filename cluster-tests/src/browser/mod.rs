//! Drives headless Chromium through `chromedriver`.

pub mod demo;
pub mod looks;
pub mod pictures;

use crate::binary;
use crate::facts::wait_until;
use crate::http::{answer_of, http_client};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use test_support::DEADLINE;

/// A browser with a dedicated profile. The browser exits when this value is dropped.
#[derive(Debug)]
pub struct Browser {
    driver: Child,
    agent: ureq::Agent,
    /// The URL of the WebDriver session.
    at: String,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser.
    ///
    /// # Errors
    /// If `chromium` or `chromedriver` is not installed.
    pub fn start() -> Result<Self, String> {
        for program in ["chromium", "chromedriver"] {
            let version = Command::new(program)
                .arg("--version")
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            version
                .ok()
                .filter(std::process::ExitStatus::success)
                .ok_or_else(|| format!("{program} is not installed"))?;
        }
        let mut driver = binary::start(
            Command::new("chromedriver")
                .arg("--port=0")
                .stdout(Stdio::piped()),
        )
        .map_err(|error| error.to_string())?;
        let lines = BufReader::new(driver.stdout.take().expect("a pipe"))
            .lines()
            .map_while(Result::ok);
        let port = lines
            .filter_map(|line| {
                Some(
                    line.split_once("successfully on port ")?
                        .1
                        .trim_end_matches('.')
                        .to_owned(),
                )
            })
            .next();
        let profile = tempfile::tempdir().expect("a directory for the profile");
        let at = format!(
            "http://127.0.0.1:{}/session",
            port.ok_or("chromedriver has told no port")?
        );
        let mut browser = Self {
            driver,
            agent: http_client(DEADLINE),
            at,
            _profile: profile,
        };
        browser.open();
        Ok(browser)
    }

    fn open(&mut self) {
        let profile = format!("--user-data-dir={}", self._profile.path().display());
        let mut arguments = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
        ];
        arguments.extend([
            "--disable-component-update",
            "--disable-sync",
            "--window-size=1280,900",
            &profile,
        ]);
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox");
        }
        let wanted = json!({"goog:chromeOptions": {"args": arguments}, "goog:loggingPrefs": {"browser": "ALL"}});
        let session = self.command("", &json!({"capabilities": {"alwaysMatch": wanted}}));
        self.at = format!(
            "{}/{}",
            self.at,
            session["sessionId"].as_str().expect("a session")
        );
    }

    pub fn go(&self, url: &str) {
        self.command("/url", &json!({ "url": url }));
    }

    pub fn back(&self) {
        self.command("/back", &json!({}));
    }

    pub fn forward(&self) {
        self.command("/forward", &json!({}));
    }

    pub fn reload(&self) {
        self.command("/refresh", &json!({}));
    }

    /// Opens a new window and switches to it.
    #[track_caller]
    pub fn opens_window(&self) {
        let opened = self.command("/window/new", &json!({"type": "tab"}));
        self.command("/window", &json!({"handle": opened["handle"]}));
    }

    /// Switches to the other window, waiting for it to open if necessary.
    #[track_caller]
    pub fn turns(&self) {
        let here = self.look("/window").expect("a window");
        let other = wait_until("another window", || {
            let all = self.look("/window/handles")?;
            all.as_array()
                .into_iter()
                .flatten()
                .find(|window| **window != here)
                .cloned()
                .ok_or_else(|| all.to_string())
        });
        self.command("/window", &json!({ "handle": other }));
    }

    /// Emulates a screen size and a color scheme (`light` or `dark`).
    pub fn looks(&self, width: u32, height: u32, scheme: &str) {
        let screen =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", &screen);
        self.devtools(
            "Emulation.setEmulatedMedia",
            &json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Calls a method of the browser's `DevTools` protocol.
    #[track_caller]
    pub fn devtools(&self, method: &str, parameters: &Value) -> Value {
        self.command(
            "/goog/cdp/execute",
            &json!({"cmd": method, "params": parameters}),
        )
    }

    /// Captures the viewport as a base64-encoded PNG.
    #[must_use]
    pub fn picture(&self) -> String {
        self.look("/screenshot")
            .ok()
            .and_then(|picture| picture.as_str().map(str::to_owned))
            .expect("a picture")
    }

    /// Runs a script in the page and returns its result, awaiting it if it is a promise.
    #[must_use]
    pub fn run(&self, script: &str) -> Value {
        self.command("/execute/sync", &json!({"script": script, "args": []}))
    }

    #[track_caller]
    pub fn sees(&self, text: &str) {
        wait_until(&format!("the page shows {text:?}"), || {
            let shown = self.run("return document.body.innerText");
            shown
                .as_str()
                .filter(|shown| shown.contains(text))
                .map(|_| ())
                .ok_or_else(|| shown.to_string())
        });
    }

    /// Waits until a JavaScript expression is truthy.
    #[track_caller]
    pub fn waits(&self, expression: &str) {
        let script = format!(
            "return Boolean({expression}) || `${{location.hash}}: ${{document.body.innerText}}`"
        );
        wait_until(expression, || match self.run(&script) {
            Value::Bool(true) => Ok(()),
            shown => Err(shown.to_string()),
        });
    }

    /// Types into the named input field. A `\n` presses Enter.
    #[track_caller]
    pub fn types(&self, field: &str, text: &str) {
        let field = self.element(&format!("//input[@name='{field}']"));
        self.command(&format!("/element/{field}/value"), &json!({ "text": text }));
    }

    /// Types into the focused element. A `\n` presses Enter.
    #[track_caller]
    pub fn presses(&self, text: &str) {
        let focused = self
            .look("/element/active")
            .expect("an element has the focus");
        let focused = focused
            .as_object()
            .and_then(|names| names.values().next()?.as_str())
            .expect("an element");
        self.command(
            &format!("/element/{focused}/value"),
            &json!({ "text": text }),
        );
    }

    /// Clicks the first button, link, checkbox, or summary that contains `text`. If a dialog is
    /// open, only the dialog is searched.
    #[track_caller]
    pub fn clicks(&self, text: &str) {
        let found = self.element(&format!(
            "//*[(self::button or self::a or self::label or self::summary) and not(@disabled) \
             and (ancestor::dialog or not(//dialog[@open])) and contains(normalize-space(.), \"{text}\")]"
        ));
        self.command(&format!("/element/{found}/click"), &json!({}));
    }

    /// Returns the console warnings and errors logged since the last call.
    #[must_use]
    pub fn complaints(&self) -> Vec<String> {
        let lines = self.command("/se/log", &json!({"type": "browser"}));
        lines
            .as_array()
            .into_iter()
            .flatten()
            .map(|line| line["message"].to_string())
            .collect()
    }

    /// Returns the URLs that the page requested from other origins.
    #[must_use]
    pub fn foreign(&self) -> Value {
        self.run("return performance.getEntriesByType('resource').map(({ name }) => name).filter((name) => new URL(name).origin !== location.origin)")
    }

    #[track_caller]
    fn element(&self, xpath: &str) -> String {
        wait_until(xpath, || {
            let found = self.ask("/element", &json!({"using": "xpath", "value": xpath}))?;
            let id = found
                .as_object()
                .and_then(|names| names.values().next()?.as_str());
            id.map(str::to_owned).ok_or_else(|| found.to_string())
        })
    }

    #[track_caller]
    fn command(&self, path: &str, body: &Value) -> Value {
        self.ask(path, body)
            .unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    fn ask(&self, path: &str, body: &Value) -> Result<Value, String> {
        let request = self
            .agent
            .post(format!("{}{path}", self.at))
            .content_type("application/json");
        read(request.send(body.to_string()))
    }

    fn look(&self, path: &str) -> Result<Value, String> {
        read(self.agent.get(format!("{}{path}", self.at)).call())
    }
}

/// Extracts the value or error message from a WebDriver response.
fn read(sent: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Result<Value, String> {
    let mut answer = answer_of(sent).map_err(|error| error.to_string())?;
    if (200..300).contains(&answer.status) {
        Ok(answer.body["value"].take())
    } else {
        Err(answer.body["value"]["message"].to_string())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Deleting the session closes the browser.
        let _ = self.agent.delete(&self.at).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
