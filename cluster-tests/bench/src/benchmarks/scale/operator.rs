//! Operates a node and a spare, with timeouts that are long enough for a large state.

use crate::BenchError;
use crate::child_process::ChildProcess;
use crate::cluster::{BenchCluster, api_address};
use crate::options::BenchOptions;
use crate::requests::{AUTHENTICATE, Credentials, START, parse_credentials};
use cluster_tests::clock::sleep;
use cluster_tests::cluster::LONG_TIMEOUT_SETTINGS;
use serde_json::{Value, json};
use std::time::Duration;
use test_support::clean_command;
use test_support::http::{self, HttpResponse};

pub(super) const NODES: [u64; 2] = [1, 2];
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Operator<'a> {
    pub(super) nodes: BenchCluster,
    options: &'a BenchOptions,
}

pub(super) struct Application {
    pub(super) key: String,
    pub(super) issuer: String,
    pub(super) audience: String,
}

impl<'a> Operator<'a> {
    pub(super) fn launch(options: &'a BenchOptions) -> Self {
        // This also raises the limits on the sessions' total size.
        let mut settings = vec!["[policy]\nsessions_max = 50000000"];
        // A quick run only tries out the steps, so it should succeed on a busy machine too.
        settings.extend(options.quick.then_some(LONG_TIMEOUT_SETTINGS));
        let nodes = BenchCluster::launch_with_spare(options, &settings);
        Self { nodes, options }
    }

    /// Runs a CLI command against node 1, and returns its output.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String, BenchError> {
        let mut command = clean_command(&self.options.node);
        command
            .args(arguments)
            .env("CURFEW_CONFIG", self.nodes.config_file(1))
            .env("CURFEW_URL", self.nodes.url(1))
            .env(
                "CURFEW_ADMIN_URL",
                format!("http://{}", self.nodes.admin(1)),
            )
            .env("CURFEW_API_KEY", self.nodes.root_key());
        ChildProcess::start(arguments[0], &self.options.dir, &mut command)?
            .wait_for_output(STEP_TIMEOUT)
    }

    pub(super) fn add_application(&self, name: &str) -> Result<Application, BenchError> {
        let output = self.run(&["applications", "add", name]);
        // The output contains the API key.
        std::fs::remove_file(self.options.dir.join("applications.log"))?;
        let output = output?;
        let variable = |prefix: &str| {
            let value = output.lines().find_map(|line| line.strip_prefix(prefix));
            let missing = || BenchError::failed(format!("the CLI did not print {prefix}"));
            value.map(str::to_owned).ok_or_else(missing)
        };
        Ok(Application {
            key: variable("CURFEW_API_KEY=")?,
            issuer: variable("CURFEW_ISSUER=")?,
            audience: variable("CURFEW_AUDIENCE=")?,
        })
    }

    pub(super) fn wait_until_ready(&self, id: u64) -> Result<(), BenchError> {
        for _ in 0..STEP_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
            sleep(POLL_INTERVAL);
            if self
                .nodes
                .readyz(id)
                .is_some_and(|response| response.status == 200)
            {
                return Ok(());
            }
            if !self.nodes.running().contains(&id) {
                return Err(BenchError::failed(format!("node {id} exited")));
            }
        }
        Err(BenchError::failed(format!(
            "node {id} did not become ready"
        )))
    }

    pub(super) fn log_in(&self, application: &Application, user: &str) -> Credentials {
        let response = self.post(1, application, START, &json!({"user_id": user}));
        parse_credentials(&response.expect(201, "").text)
    }

    pub(super) fn authenticate(
        &self,
        id: u64,
        application: &Application,
        token: &str,
    ) -> HttpResponse {
        let body = json!({"session_token": token, "consistency": "strict"});
        self.post(id, application, AUTHENTICATE, &body)
    }

    fn post(&self, id: u64, application: &Application, route: &str, body: &Value) -> HttpResponse {
        let authorization = format!("Bearer {}", application.key);
        let headers = [
            ("Authorization", authorization.as_str()),
            ("Content-Type", "application/json"),
        ];
        let address = api_address(&self.nodes, id);
        http::send(
            address,
            "POST",
            route,
            &headers,
            body.to_string().as_bytes(),
        )
    }
}

/// Removes the data of crashed nodes too, because the harness would scan all of it for secrets.
impl Drop for Operator<'_> {
    fn drop(&mut self) {
        for id in NODES {
            self.nodes.kill(id);
            // The spare may never have started.
            let _ = std::fs::remove_dir_all(self.nodes.data_dir(id));
        }
    }
}
