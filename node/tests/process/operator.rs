//! A node in a directory of its own, and the commands that an operator types there.

use crate::backup::{ApiClient, TestFolders};
use crate::node::{ServeProcess, wait_until};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(crate) struct OperatedNode {
    pub(crate) node: ServeProcess,
    pub(crate) data_dir: PathBuf,
}

impl OperatedNode {
    /// Does not wait for the node.
    pub(crate) fn launch(home: &TestFolders, name: &str, settings: &[(&str, &str)]) -> Self {
        let (mut command, data_dir) = (Command::new(env!("CARGO_BIN_EXE_curfew")), home.path(name));
        command.envs(settings.iter().copied());
        let node = ServeProcess::start_by(command, &data_dir);
        Self { node, data_dir }
    }

    pub(crate) fn start(home: &TestFolders, name: &str, settings: &[(&str, &str)]) -> Self {
        let mut started = Self::launch(home, name, settings);
        started.node.wait_for("is ready");
        started
    }

    pub(crate) fn root(&self) -> ApiClient {
        let key = fs::read_to_string(self.data_dir.join("root.key"));
        ApiClient::new(self.node.api, &key.expect("the root key"))
    }

    /// Returns what the command has printed, on both streams.
    #[track_caller]
    pub(crate) fn run(&self, args: &[&str], code: i32) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_curfew"))
            .args(args)
            .env("CURFEW__API__LISTEN", self.node.api.to_string())
            .env("CURFEW__ADMIN__LISTEN", self.node.admin.to_string())
            .env("CURFEW__NODE__DATA_DIR", &self.data_dir)
            .env_remove("REDIS_URL")
            .output()
            .expect("the program runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {said}");
        said
    }

    /// The finding of `curfew doctor` with this name.
    pub(crate) fn finding(&self, name: &str) -> Option<Value> {
        let report: Value =
            serde_json::from_str(&self.run(&["doctor", "--json"], 0)).expect("JSON");
        let mut findings = report["findings"].as_array().expect("findings").iter();
        findings.find(|it| it["name"] == name).cloned()
    }

    #[track_caller]
    pub(crate) fn wait_without(&self, name: &str) {
        wait_until(&format!("{name} ends"), || {
            self.finding(name).is_none().then_some(())
        });
    }
}
