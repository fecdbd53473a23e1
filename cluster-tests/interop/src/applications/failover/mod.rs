//! Injects node faults while each application's session is read and saved every 100 ms.
//!
//! All applications are tested together. Before each fault, node metrics confirm that every
//! application is connected to the target node.

mod fault;
mod simulated_user;

use super::server::ServerConfig;
use super::{Application, ConnectionMode};
use crate::{ChildGuard, ExampleResult, create_api_key, find_program};
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use fault::{Fault, Role};
use simulated_user::{Progress, SimulatedUser};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use test_support::free_address;

/// The node that fails. Every setup in the manual lists it first.
const TARGET_NODE: u64 = 1;
const HAPROXY_FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../configs/haproxy-redis.cfg"
);
/// Restarts allowed for reconnecting to the target node. On a busy machine, a client may skip a
/// slow Sentinel.
const RESTARTS_MAX: usize = 5;
/// Successful page loads required during and after each fault.
const PAGES_MIN: usize = 5;
const PAGES_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub(super) struct FailoverPlan {
    faults: &'static [(Fault, Role)],
    /// The maximum time between successful page loads.
    gap_max: Option<Duration>,
}

impl FailoverPlan {
    /// Covers every guarantee in the manual.
    pub(super) const FULL: Self = Self {
        faults: &[
            (Fault::Restart, Role::Leader),
            (Fault::Kill, Role::Leader),
            (Fault::Pause, Role::Leader),
            (Fault::Partition, Role::Leader),
            (Fault::Partition, Role::Follower),
            (Fault::Unreachable, Role::Follower),
        ],
        gap_max: Some(Duration::from_secs(3)),
    };
    /// A subset that runs in 30 seconds on a busy machine.
    pub(super) const QUICK: Self = Self {
        faults: &[
            (Fault::Restart, Role::Leader),
            (Fault::Kill, Role::Leader),
            (Fault::Pause, Role::Leader),
            (Fault::Partition, Role::Leader),
        ],
        gap_max: None,
    };
}

pub(super) fn title(application: &Application) -> String {
    format!("Failover {}", application.title())
}

/// Reports one result per application, labeled with the longest outage for each fault.
pub(super) fn run(
    cluster: &TestCluster,
    dir: &Path,
    applications: &[&Application],
    plan: FailoverPlan,
    on_result: &mut impl FnMut(&str, &ExampleResult),
) {
    let mut haproxy = None;
    let mut users = Vec::new();
    for application in applications {
        let name = title(application);
        let mut config = ServerConfig::new(cluster, &dir.join(&name), application);
        if application.mode == ConnectionMode::HaProxy {
            match haproxy.get_or_insert_with(|| start_haproxy(cluster)) {
                Ok((_, listen)) => config.store = *listen,
                Err(result) => {
                    on_result(&format!("{name:46}"), result);
                    continue;
                }
            }
        }
        match SimulatedUser::log_in(config) {
            Ok(user) => users.push(user),
            Err(result) => on_result(&format!("{name:46}"), &result),
        }
    }
    if users.is_empty() {
        return;
    }
    for &(fault, role) in plan.faults {
        role.assign(cluster, TARGET_NODE);
        reconnect_to_target(&mut users);
        browse_during_fault(cluster, &mut users, fault, role, plan);
    }
    for user in users {
        let (name, result) = user.finish();
        on_result(&name, &result);
    }
}

/// Restarts applications until they use the target node, because most clients never fail back.
fn reconnect_to_target(users: &mut [SimulatedUser<'_>]) {
    for restarts in 0..=RESTARTS_MAX {
        let pending: Vec<_> = users
            .iter_mut()
            .filter_map(|user| (!user.is_served_by(TARGET_NODE)).then_some(user))
            .collect();
        if pending.is_empty() {
            return;
        }
        thread::scope(|scope| {
            for user in pending {
                if restarts < RESTARTS_MAX {
                    scope.spawn(move || user.restart());
                } else {
                    user.record_problem(format!("the application does not use node {TARGET_NODE}"));
                }
            }
        });
    }
}

fn browse_during_fault(
    cluster: &TestCluster,
    users: &mut [SimulatedUser<'_>],
    fault: Fault,
    role: Role,
    plan: FailoverPlan,
) {
    let progress: Vec<_> = users.iter().map(|_| Progress::default()).collect();
    thread::scope(|scope| {
        // Stop the browsers even if this thread panics.
        let _stop = StopOnDrop(&progress);
        for (user, progress) in users.iter_mut().zip(&progress) {
            scope.spawn(move || user.browse(progress, fault, role, plan.gap_max));
        }
        wait_for_pages(&progress);
        let black_holes = fault.inject(cluster, TARGET_NODE);
        wait_for_pages(&progress);
        drop(black_holes);
        fault.recover(cluster, TARGET_NODE);
        wait_for_pages(&progress);
    });
}

/// Waits for each browser to load `PAGES_MIN` pages, marking it as stuck on timeout.
fn wait_for_pages(browsers: &[Progress]) {
    let before: Vec<_> = browsers.iter().map(Progress::loaded_pages).collect();
    let lagging = || {
        let pairs = browsers.iter().zip(&before);
        pairs.filter(|(progress, before)| {
            !progress.is_stuck() && progress.loaded_pages() < **before + PAGES_MIN
        })
    };
    let start_us = clock::now_us();
    while lagging().next().is_some() {
        if Duration::from_micros(clock::now_us() - start_us) > PAGES_TIMEOUT {
            lagging().for_each(|(progress, _)| progress.mark_stuck());
        }
        clock::sleep(Duration::from_millis(20));
    }
}

struct StopOnDrop<'a>(&'a [Progress]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(Progress::stop);
    }
}

/// Starts HAProxy with the unmodified example configuration.
fn start_haproxy(cluster: &TestCluster) -> Result<(ChildGuard, SocketAddr), ExampleResult> {
    let mut command = Command::new(find_program("haproxy")?);
    let listen = free_address();
    let key =
        serde_json::json!({"name": "haproxy", "scopes": ["sessions:read"], "own_sessions": true});
    let key = create_api_key(cluster, "/admin/v1/api-keys", &key);
    command
        .args(["-f", HAPROXY_FILE])
        .env("LISTEN", listen.to_string())
        .envs((1..=3).map(|node| (format!("NODE_{node}"), cluster.redis(node).to_string())))
        .env("CURFEW_API_KEY", key)
        .stdout(Stdio::null());
    let process = ChildGuard::start(&mut command)?;
    wait_until("HAProxy listens", || {
        TcpStream::connect(listen).map_err(|error| error.to_string())
    });
    Ok((process, listen))
}
