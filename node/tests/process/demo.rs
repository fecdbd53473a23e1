//! `curfew demo`: two devices, one logout, and nothing that stays behind.

use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use ureq::Agent;

/// The demo, which is stopped at the end of the test.
struct RunningDemo(Child);

impl Drop for RunningDemo {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A browser window, with its own cookies.
struct Window {
    agent: Agent,
    url: String,
    cookies: String,
}

impl Window {
    fn new(url: &str) -> Self {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .timeout_global(Some(Duration::from_secs(30)));
        Self {
            agent: config.build().new_agent(),
            url: url.to_owned(),
            cookies: String::new(),
        }
    }

    fn post(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let request = self
            .agent
            .post(format!("{}{path}", self.url))
            .header("Cookie", &self.cookies);
        let mut answer = request.send_json(body).expect("an answer");
        let set = answer
            .headers()
            .get_all("set-cookie")
            .iter()
            .filter_map(|cookie| cookie.to_str().ok()?.split(';').next());
        let set: Vec<_> = set.collect();
        if !set.is_empty() {
            self.cookies = set.join("; ");
        }
        (
            answer.status().as_u16(),
            answer.body_mut().read_json().unwrap_or_default(),
        )
    }

    fn get(&self, path: &str) -> ureq::http::Response<ureq::Body> {
        self.agent
            .get(format!("{}{path}", self.url))
            .header("Cookie", &self.cookies)
            .call()
            .expect("an answer")
    }

    fn user(&self) -> Value {
        let mut answer = self.get("/who");
        if answer.status() == 200 {
            answer.body_mut().read_json::<Value>().expect("JSON")["user"].take()
        } else {
            Value::from(answer.status().as_u16())
        }
    }
}

fn refuses_other_sites_and_wrong_paths(window: &mut Window) {
    for path in [
        "/console-key",
        "/devices/laptop/logout",
        "/nodes/1/unplug",
        "/nodes/1/kill",
    ] {
        for (name, value) in [("Sec-Fetch-Site", "same-site"), ("Host", "shop.example")] {
            let request = window.agent.post(format!("{}{path}", window.url));
            let answer = request.header(name, value).send_empty().expect("an answer");
            assert_eq!(answer.status(), 404, "{path} with {name}: {value}");
        }
    }
    assert_eq!(window.get("/console-key").status(), 404);
    for path in [
        "/nodes/0/kill",
        "/nodes/4/unplug",
        "/nodes/1/burn",
        "/devices/watch/login",
    ] {
        assert_eq!(window.post(path, &json!({})).0, 404, "{path}");
    }
    let page = window.get("/");
    assert_eq!(
        page.headers()["content-security-policy"],
        "default-src 'self'; frame-ancestors 'none'"
    );
    let ready: Vec<bool> = window.get("/nodes").body_mut().read_json().expect("JSON");
    assert_eq!(ready.len(), 3);
}

#[test]
fn logout_everywhere_reaches_the_other_window() {
    let (folder, port) = (
        tempfile::tempdir().expect("a folder"),
        test_support::free_ports(2),
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
    command
        .args(["demo", "--port", &port.to_string()])
        .env("TMPDIR", folder.path())
        .stdin(Stdio::null())
        .stderr(Stdio::piped());
    let mut demo = RunningDemo(command.spawn().expect("the program runs"));
    let mut said = BufReader::new(demo.0.stderr.take().expect("it is piped"))
        .lines()
        .map_while(Result::ok);
    let addresses: Vec<String> = said
        .by_ref()
        .take_while(|line| !line.contains("Ctrl-C"))
        .filter_map(|line| Some(line.trim().split_once(' ')?.0.to_owned()))
        .collect();
    let addresses: Vec<_> = addresses
        .iter()
        .filter(|word| word.starts_with("http://"))
        .collect();
    let [mut laptop, mut phone] = [Window::new(addresses[0]), Window::new(addresses[1])];

    assert_eq!(laptop.user(), Value::Null);
    refuses_other_sites_and_wrong_paths(&mut laptop);
    for window in [&mut laptop, &mut phone] {
        assert_eq!(
            window
                .post("/session/start", &json!({"user": "<img onerror=x>"}))
                .0,
            204
        );
        assert_eq!(window.user(), "<img onerror=x>");
    }
    assert_eq!(laptop.post("/nodes/2/kill", &json!({})).0, 204);
    let mut events = phone.get("/watch").into_body().into_reader();
    events
        .read_exact(&mut [0; 12])
        .expect("the stream has begun");
    let (status, ended) = laptop.post("/end-everywhere", &json!({}));
    assert!(status == 200 && ended["ms"].is_number(), "{status} {ended}");
    let mut event = String::new();
    events.read_to_string(&mut event).expect("the stream ends");
    assert!(event.contains("event: ended\ndata: "), "{event}");
    assert_eq!(
        (laptop.user(), phone.user()),
        (Value::Null, Value::from(401)),
        "the browser of the phone still sends its JWT"
    );
    assert_eq!(phone.post("/session/renew", &json!({})).0, 204);
    assert_eq!(phone.user(), Value::Null);
    assert_eq!(laptop.post("/nodes/2/start", &json!({})).0, 204);

    let pid = rustix::process::Pid::from_child(&demo.0);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    assert!(demo.0.wait().expect("it is our child").success());
    assert_eq!(
        std::fs::read_dir(folder.path())
            .expect("the folder")
            .count(),
        0,
        "the demo leaves nothing behind"
    );
}
