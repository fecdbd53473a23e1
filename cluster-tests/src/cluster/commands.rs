//! Runs CLI commands against node 1, as an operator would.

use super::TestCluster;
use crate::binary;
use std::process::{Command, Stdio};

impl TestCluster {
    /// Builds a CLI command that targets node 1 with the root key.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary::with_faults());
        binary::clear_curfew_env(&mut command)
            .args(arguments)
            .env("CURFEW_API_KEY", self.root_key())
            .env("CURFEW_URL", format!("http://{}", self.api(1)))
            .env("CURFEW_ADMIN_URL", format!("http://{}", self.admin(1)))
            .env("CURFEW_CONFIG", self.config_file(1))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs a CLI command and returns its standard output.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn run_command(&self, arguments: &[&str]) -> String {
        let child = binary::spawn(&mut self.command(arguments));
        let output = child
            .and_then(std::process::Child::wait_with_output)
            .expect("the command can be run");
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns a path for a file next to node 1's data directory.
    pub fn scratch_path(&self, extension: &str) -> String {
        let path = self.data_dir(1).with_extension(extension);
        path.display().to_string()
    }
}
