//! Starts and stops an application's server.

use super::browser::CookieBrowser;
use super::{Application, ConnectionMode, read_file, runtimes};
use crate::{ExampleResult, create_api_key};
use cluster_tests::binary;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_for;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use test_support::free_address;

pub(super) const SENTINELS_VARIABLE: &str = "REDIS_SENTINELS";

/// Gives each application a unique user ID.
static NEXT_USER: AtomicU64 = AtomicU64::new(4701);

#[derive(Clone)]
pub(super) struct ServerConfig<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) application: &'a Application,
    pub(super) work_dir: PathBuf,
    /// The address in `REDIS_URL`.
    pub(super) store: SocketAddr,
    pub(super) api_key: String,
    pub(super) user: String,
}

impl<'a> ServerConfig<'a> {
    /// Registers the application with the cluster.
    pub(super) fn new(
        cluster: &'a TestCluster,
        work_dir: &Path,
        application: &'a Application,
    ) -> Self {
        std::fs::create_dir_all(work_dir).expect("failed to create the directory");
        let user = NEXT_USER.fetch_add(1, Ordering::Relaxed).to_string();
        let body = json!({
            "name": format!("application-{user}"),
            "new_key_at_login": application.new_key_at_login,
        });
        Self {
            cluster,
            application,
            work_dir: work_dir.to_owned(),
            store: cluster.redis(1),
            api_key: create_api_key(cluster, "/admin/v1/applications", &body),
            user,
        }
    }

    pub(super) fn redis_url(&self) -> String {
        format!("redis://:{}@{}", self.api_key, self.store)
    }

    /// Builds a failure that includes the tail of the application's log.
    pub(super) fn failure(&self, reason: &str) -> ExampleResult {
        let log = read_file(&self.work_dir.join("log"));
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(20)..].join("\n");
        ExampleResult::Failed(format!("{reason}\n{tail}"))
    }
}

/// A running application, whose processes are killed on drop.
pub(super) struct ApplicationServer {
    process: Child,
    pub(super) listen: SocketAddr,
}

impl ApplicationServer {
    /// Starts the application, and waits until it accepts connections.
    pub(super) fn start(config: &ServerConfig<'_>) -> Result<Self, ExampleResult> {
        let listen = free_address();
        let log = File::create(config.work_dir.join("log")).expect("failed to create the log file");
        let mut command = runtimes::build_command(config, listen)?;
        if matches!(config.application.mode, ConnectionMode::Sentinels(_)) {
            let sentinels = [1, 2, 3].map(|node| config.cluster.sentinel(node).to_string());
            command
                .env(SENTINELS_VARIABLE, sentinels.join(","))
                .env("REDIS_SENTINEL_NAME", "curfew");
        }
        command
            .current_dir(&config.work_dir)
            .env("PORT", listen.port().to_string())
            .env("REDIS_URL", config.redis_url())
            .env("CURFEW_URL", format!("http://{}", config.cluster.api(1)))
            .env("CURFEW_API_KEY", &config.api_key)
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a descriptor"))
            .stdout(log)
            // Use a process group, because PHP workers outlive their parent.
            .process_group(0);
        let process = binary::spawn(&mut command)
            .map_err(|error| ExampleResult::Failed(error.to_string()))?;
        let mut server = Self { process, listen };
        let is_listening = wait_for("the application listens or exits", || {
            let has_exited = server
                .process
                .try_wait()
                .is_ok_and(|status| status.is_some());
            (has_exited || TcpStream::connect(listen).is_ok()).then_some(!has_exited)
        });
        is_listening
            .then_some(server)
            .ok_or_else(|| config.failure("the application does not start"))
    }

    pub(super) fn browser(&self) -> CookieBrowser {
        CookieBrowser::new(self.listen)
    }
}

impl Drop for ApplicationServer {
    fn drop(&mut self) {
        let id = i32::try_from(self.process.id()).ok();
        if let Some(pid) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(pid, Signal::KILL);
        }
        let _ = self.process.wait();
    }
}
