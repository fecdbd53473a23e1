//! Helpers for running the `curfew` binary and sending API requests.

use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;
use tempfile::TempDir;
use test_support::http::{self, Headers, HttpResponse, NOT_APPLIED_CODES};
use test_support::{ServeProcess, clean_command, free_address, wait_until};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_curfew");

/// Timeouts long enough that a busy machine doesn't cause elections or stale nodes.
const RELAXED_TIMERS: [(&str, &str); 5] = [
    ("CURFEW__RAFT__HEARTBEAT_MS", "250"),
    ("CURFEW__RAFT__ELECTION_MIN_MS", "2000"),
    ("CURFEW__RAFT__ELECTION_MAX_MS", "3000"),
    ("CURFEW__RAFT__REFRESH_INTERVAL_MS", "500"),
    ("CURFEW__POLICY__MAX_STALENESS_MS", "10000"),
];

/// Builds a `curfew` command with the default test settings.
pub(crate) fn curfew() -> Command {
    with_test_settings(BINARY)
}

/// Like [`curfew`], but a shell first runs `setup`, such as `ulimit -n 256`.
pub(crate) fn curfew_with_shell_setup(setup: &str) -> Command {
    let mut command = with_test_settings("sh");
    command.args(["-c", &format!("{setup} && exec \"$0\" \"$@\""), BINARY]);
    command
}

/// Runs the binary to completion and returns its combined stdout and stderr.
#[track_caller]
pub(crate) fn run_curfew(args: &[&str], succeeds: bool) -> String {
    curfew().args(args).run_checked(succeeds)
}

/// Starts a node and waits until it is ready.
#[track_caller]
pub(crate) fn serve(data_dir: &Path) -> ServeProcess {
    ServeProcess::start(&mut curfew(), data_dir)
}

/// Waits until a node exits. Returns its exit code and the last line of its standard error.
pub(crate) fn exit_reason(node: &ServeProcess) -> (Option<i32>, String) {
    let code = node.wait().code();
    let log = node.stderr();
    (code, log.lines().last().unwrap_or_default().to_owned())
}

pub(crate) fn path_str(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

pub(crate) fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Shortcuts for short-lived commands.
pub(crate) trait CommandExt {
    /// Adds `--url` and `--admin-url` for this node.
    fn target_node(&mut self, node: &ServeProcess) -> &mut Self;

    /// Runs the command to completion, retrying while the node reports that it was not applied.
    fn run(&mut self) -> Output;

    /// Like `run`, but asserts success or failure and returns the combined output.
    fn run_checked(&mut self, succeeds: bool) -> String;
}

impl CommandExt for Command {
    fn target_node(&mut self, node: &ServeProcess) -> &mut Self {
        self.args(["--url", &format!("http://{}", node.api)])
            .args(["--admin-url", &format!("http://{}", node.admin)])
    }

    #[track_caller]
    fn run(&mut self) -> Output {
        wait_until("the node accepts the command", || {
            let output = self.stdin(Stdio::null()).output().expect("command starts");
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            if !output.status.success() && NOT_APPLIED_CODES.iter().any(|code| error.contains(code))
            {
                return Err(error);
            }
            Ok(output)
        })
    }

    #[track_caller]
    fn run_checked(&mut self, succeeds: bool) -> String {
        let output = self.run();
        let text = combined_output(&output);
        let args = self.get_args();
        assert_eq!(output.status.success(), succeeds, "{args:?}: {text}");
        text
    }
}

/// A temporary directory for data directories and backups.
pub(crate) struct TestDir(TempDir);

impl TestDir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("create temp directory"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a data directory that contains only this cluster secret.
    pub(crate) fn data_dir_with_secret(&self, name: &str, secret: &Path) -> PathBuf {
        let data_dir = self.path(name);
        let file = self.path(name).join("cluster.secret");
        fs::create_dir(&data_dir).expect("directory is created");
        fs::copy(secret, &file).expect("a copy");
        fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("a private file");
        data_dir
    }
}

/// A node that CLI commands locate through its settings, as on an operator's machine.
pub(crate) struct LocalNode {
    pub(crate) node: ServeProcess,
}

impl LocalNode {
    /// Starts the node without waiting for it to be ready.
    pub(crate) fn spawn(dir: &TestDir, name: &str, settings: &[(&str, &str)]) -> Self {
        let node = ServeProcess::spawn(curfew().envs(settings.iter().copied()), &dir.path(name));
        Self { node }
    }

    pub(crate) fn start(dir: &TestDir, name: &str, settings: &[(&str, &str)]) -> Self {
        let local = Self::spawn(dir, name, settings);
        local.node.wait_for_stdout("is ready");
        local
    }

    pub(crate) fn root(&self) -> ApiClient {
        ApiClient::root(&self.node)
    }

    /// Asserts the exit code and returns the combined output.
    #[track_caller]
    pub(crate) fn run(&self, args: &[&str], code: i32) -> String {
        let output = curfew()
            .args(args)
            .env("CURFEW__API__LISTEN", self.node.api.to_string())
            .env("CURFEW__ADMIN__LISTEN", self.node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", &self.node.data_dir)
            .run();
        let text = combined_output(&output);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
        text
    }

    /// Runs `curfew doctor` and returns the finding with this name.
    pub(crate) fn finding(&self, name: &str) -> Option<Value> {
        let report: Value =
            serde_json::from_str(&self.run(&["doctor", "--json"], 0)).expect("JSON");
        let mut findings = report["findings"].as_array().expect("findings").iter();
        findings.find(|finding| finding["name"] == name).cloned()
    }

    #[track_caller]
    pub(crate) fn wait_until_finding_clears(&self, name: &str) {
        wait_until(&format!("{name} clears"), || self.finding(name).is_none());
    }
}

/// Sends requests to one listener with an API key.
pub(crate) struct ApiClient {
    address: SocketAddr,
    pub(crate) key: String,
}

impl ApiClient {
    pub(crate) fn new(address: SocketAddr, key: &str) -> Self {
        let key = key.trim().to_owned();
        Self { address, key }
    }

    /// Creates a client for the API listener with the root key.
    pub(crate) fn root(node: &ServeProcess) -> Self {
        Self::new(node.api, &node.root_key())
    }

    /// Creates a client for the admin listener with the root key.
    pub(crate) fn admin(node: &ServeProcess) -> Self {
        Self::new(node.admin, &node.root_key())
    }

    /// Sends a request with additional headers. A null body is omitted.
    #[track_caller]
    pub(crate) fn send(
        &self,
        method: &str,
        path: &str,
        extra_headers: Headers<'_>,
        body: &Value,
    ) -> HttpResponse {
        let bearer = format!("Bearer {}", self.key);
        let mut headers = [&[("Authorization", bearer.as_str())], extra_headers].concat();
        if body.is_null() {
            return http::send(self.address, method, path, &headers, b"");
        }
        headers.push(("Content-Type", "application/json"));
        http::send(
            self.address,
            method,
            path,
            &headers,
            body.to_string().as_bytes(),
        )
    }

    pub(crate) fn get(&self, path: &str) -> HttpResponse {
        self.send("GET", path, &[], &Value::Null)
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.send("POST", path, &[], body)
    }

    pub(crate) fn patch(&self, path: &str, body: &Value) -> HttpResponse {
        self.send("PATCH", path, &[], body)
    }

    /// Returns the value of an unlabeled metric.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let metrics = self.get("/metrics").expect(200, "").text;
        let mut series = metrics.lines().filter_map(|line| line.split_once(' '));
        series
            .find(|(series_name, _)| *series_name == name)?
            .1
            .parse()
            .ok()
    }

    /// Creates a session and returns its token and JWT.
    pub(crate) fn create_session(&self, user: &str) -> [String; 2] {
        let response = self.post("/v1/sessions", &json!({ "user_id": user }));
        let response = response.expect(201, "");
        ["/session_token", "/session_jwt"].map(|pointer| response.json_string(pointer))
    }

    /// Returns whether the authenticate, introspect, and forward-auth routes each accept a
    /// credential.
    pub(crate) fn accepts(&self, credential: &str) -> [bool; 3] {
        let field = if credential.starts_with("cft_") {
            "session_token"
        } else {
            "session_jwt"
        };
        let authentication = self.post("/v1/sessions/authenticate", &json!({ field: credential }));
        let headers = [
            ("Authorization", &*format!("Bearer {}", self.key)),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        let form = format!("token={credential}");
        let introspection = http::send(
            self.address,
            "POST",
            "/oauth2/introspect",
            &headers,
            form.as_bytes(),
        );
        let headers = [
            ("Curfew-Api-Key", self.key.as_str()),
            ("Authorization", &format!("Bearer {credential}")),
        ];
        let forward_auth = http::send(self.address, "GET", "/v1/forward-auth", &headers, b"");
        for response in [&authentication, &forward_auth] {
            assert!([200, 401].contains(&response.status), "{response:?}");
        }
        [
            authentication.status == 200,
            introspection.body["active"] == true,
            forward_auth.status == 200,
        ]
    }
}

fn with_test_settings(program: &str) -> Command {
    // Unused ports replace the defaults, so that no command can reach a developer's own node.
    static UNUSED_ADDRESSES: LazyLock<[(&str, String); 2]> = LazyLock::new(|| {
        ["CURFEW__API__LISTEN", "CURFEW__ADMIN__LISTEN"]
            .map(|name| (name, free_address().to_string()))
    });
    let mut command = clean_command(program);
    command.envs(RELAXED_TIMERS).envs(UNUSED_ADDRESSES.clone());
    command
}
