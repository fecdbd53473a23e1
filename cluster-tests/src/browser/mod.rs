//! Drives headless Chromium through `chromedriver`.

pub mod accessibility;
pub mod demo;
pub mod screenshots;

use crate::binary;
use crate::conditions::wait_until;
use crate::http::{http_client, read_response};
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
    session_url: String,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser.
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
        let mut driver = binary::spawn(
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
        let session_url = format!(
            "http://127.0.0.1:{}/session",
            port.ok_or("chromedriver did not print its port")?
        );
        let mut browser = Self {
            driver,
            agent: http_client(DEADLINE),
            session_url,
            _profile: profile,
        };
        browser.create_session();
        Ok(browser)
    }

    fn create_session(&mut self) {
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
        let capabilities = json!({"goog:chromeOptions": {"args": arguments}, "goog:loggingPrefs": {"browser": "ALL"}});
        let session = self.command("", &json!({"capabilities": {"alwaysMatch": capabilities}}));
        self.session_url = format!(
            "{}/{}",
            self.session_url,
            session["sessionId"].as_str().expect("a session")
        );
    }

    pub fn navigate(&self, url: &str) {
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
    pub fn open_window(&self) {
        let window = self.command("/window/new", &json!({"type": "tab"}));
        self.command("/window", &json!({"handle": window["handle"]}));
    }

    /// Switches to the other window, waiting for it to open if necessary.
    #[track_caller]
    pub fn switch_window(&self) {
        let current = self.get("/window").expect("a window");
        let other = wait_until("another window", || {
            let handles = self.get("/window/handles")?;
            handles
                .as_array()
                .into_iter()
                .flatten()
                .find(|window| **window != current)
                .cloned()
                .ok_or_else(|| handles.to_string())
        });
        self.command("/window", &json!({ "handle": other }));
    }

    /// Emulates a screen size and a color scheme (`light` or `dark`).
    pub fn set_viewport(&self, width: u32, height: u32, scheme: &str) {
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
    pub fn screenshot(&self) -> String {
        self.get("/screenshot")
            .ok()
            .and_then(|image| image.as_str().map(str::to_owned))
            .expect("a screenshot")
    }

    /// Runs a script in the page and returns its result, awaiting it if it is a promise.
    pub fn run(&self, script: &str) -> Value {
        self.command("/execute/sync", &json!({"script": script, "args": []}))
    }

    #[track_caller]
    pub fn wait_for_text(&self, text: &str) {
        wait_until(&format!("the page shows {text:?}"), || {
            let content = self.run("return document.body.innerText");
            content
                .as_str()
                .filter(|content| content.contains(text))
                .map(|_| ())
                .ok_or_else(|| content.to_string())
        });
    }

    /// Waits until a JavaScript expression is truthy.
    #[track_caller]
    pub fn wait_for_js(&self, expression: &str) {
        let script = format!(
            "return Boolean({expression}) || `${{location.hash}}: ${{document.body.innerText}}`"
        );
        wait_until(expression, || match self.run(&script) {
            Value::Bool(true) => Ok(()),
            content => Err(content.to_string()),
        });
    }

    /// Types into the named input field. A `\n` presses Enter.
    #[track_caller]
    pub fn type_text(&self, field: &str, text: &str) {
        let field = self.find_element(&format!("//input[@name='{field}']"));
        self.command(&format!("/element/{field}/value"), &json!({ "text": text }));
    }

    /// Types into the focused element. A `\n` presses Enter.
    #[track_caller]
    pub fn send_keys(&self, text: &str) {
        let focused = self
            .get("/element/active")
            .expect("an element has the focus");
        let focused = focused
            .as_object()
            .and_then(|fields| fields.values().next()?.as_str())
            .expect("an element");
        self.command(
            &format!("/element/{focused}/value"),
            &json!({ "text": text }),
        );
    }

    /// Clicks the first button, link, checkbox, or summary that contains `text`. If a dialog is
    /// open, only the dialog is searched.
    #[track_caller]
    pub fn click(&self, text: &str) {
        let element = self.find_element(&format!(
            "//*[(self::button or self::a or self::label or self::summary) and not(@disabled) \
             and (ancestor::dialog or not(//dialog[@open])) and contains(normalize-space(.), \"{text}\")]"
        ));
        self.command(&format!("/element/{element}/click"), &json!({}));
    }

    /// Returns the console warnings and errors logged since the last call.
    pub fn console_errors(&self) -> Vec<String> {
        let lines = self.command("/se/log", &json!({"type": "browser"}));
        lines
            .as_array()
            .into_iter()
            .flatten()
            .map(|line| line["message"].to_string())
            .collect()
    }

    /// Returns the URLs that the page requested from other origins.
    pub fn cross_origin_requests(&self) -> Value {
        self.run("return performance.getEntriesByType('resource').map(({ name }) => name).filter((name) => new URL(name).origin !== location.origin)")
    }

    #[track_caller]
    fn find_element(&self, xpath: &str) -> String {
        wait_until(xpath, || {
            let element = self.post("/element", &json!({"using": "xpath", "value": xpath}))?;
            let id = element
                .as_object()
                .and_then(|fields| fields.values().next()?.as_str());
            id.map(str::to_owned).ok_or_else(|| element.to_string())
        })
    }

    #[track_caller]
    fn command(&self, path: &str, body: &Value) -> Value {
        self.post(path, body)
            .unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let request = self
            .agent
            .post(format!("{}{path}", self.session_url))
            .content_type("application/json");
        parse_response(request.send(body.to_string()))
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        parse_response(self.agent.get(format!("{}{path}", self.session_url)).call())
    }
}

/// Extracts the value or error message from a WebDriver response.
fn parse_response(
    result: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Value, String> {
    let mut response = read_response(result).map_err(|error| error.to_string())?;
    if (200..300).contains(&response.status) {
        Ok(response.body["value"].take())
    } else {
        Err(response.body["value"]["message"].to_string())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Deleting the session closes the browser.
        let _ = self.agent.delete(&self.session_url).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
