//! Injects node faults while each application's session is read and saved every 100 ms.
//!
//! All applications are tested together. Before each fault, node metrics confirm that every
//! application is connected to the target node.

mod fault;
mod visitor;

use super::server::ApplicationStart;
use super::{Application, Route};
use crate::{ExampleResult, Running, api_key, installed};
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use fault::{Fault, Role};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use test_support::free_address;
use visitor::{Progress, Visitor};

/// The node that fails. Every setup in the manual lists it first.
const NODE: u64 = 1;
const HAPROXY_FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../configs/haproxy-redis.cfg"
);
/// Restarts allowed for reconnecting to the target node. On a busy machine, a client may skip a
/// slow Sentinel.
const RESTARTS_MAX: usize = 5;
/// Successful page loads required during and after each fault.
const PAGES: usize = 5;
const PAGES_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub(super) struct Demands {
    faults: &'static [(Fault, Role)],
    /// The maximum time between successful page loads.
    gap_max: Option<Duration>,
}

impl Demands {
    /// Covers every guarantee in the manual.
    pub(super) const PAGE: Self = Self {
        faults: &[
            (Fault::Restart, Role::Leader),
            (Fault::Kill, Role::Leader),
            (Fault::Pause, Role::Leader),
            (Fault::Cut, Role::Leader),
            (Fault::Cut, Role::Follower),
            (Fault::Gone, Role::Follower),
        ],
        gap_max: Some(Duration::from_secs(3)),
    };
    /// A subset that runs in 30 seconds on a busy machine.
    pub(super) const STORY: Self = Self {
        faults: &[
            (Fault::Restart, Role::Leader),
            (Fault::Kill, Role::Leader),
            (Fault::Pause, Role::Leader),
            (Fault::Cut, Role::Leader),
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
    folder: &Path,
    applications: &[&Application],
    demands: Demands,
    tell: &mut impl FnMut(&str, &ExampleResult),
) {
    let (mut haproxy, mut visitors) = (None, Vec::new());
    for application in applications {
        let name = title(application);
        let mut start = ApplicationStart::new(cluster, &folder.join(&name), application);
        if application.route == Route::HaProxy {
            match haproxy.get_or_insert_with(|| start_haproxy(cluster)) {
                Ok((_, listen)) => start.store = *listen,
                Err(result) => {
                    tell(&format!("{name:46}"), result);
                    continue;
                }
            }
        }
        match Visitor::log_in(start) {
            Ok(visitor) => visitors.push(visitor),
            Err(result) => tell(&format!("{name:46}"), &result),
        }
    }
    if visitors.is_empty() {
        return;
    }
    for &(fault, role) in demands.faults {
        role.give_to(cluster, NODE);
        bring_to_node(&mut visitors);
        browse_during(cluster, &mut visitors, fault, role, demands);
    }
    for visitor in visitors {
        let (name, result) = visitor.finish();
        tell(&name, &result);
    }
}

/// Restarts applications until they use the target node, because most clients never fail back.
fn bring_to_node(visitors: &mut [Visitor<'_>]) {
    for restarts in 0..=RESTARTS_MAX {
        let elsewhere: Vec<_> = visitors
            .iter_mut()
            .filter_map(|it| (!it.uses(NODE)).then_some(it))
            .collect();
        if elsewhere.is_empty() {
            return;
        }
        thread::scope(|scope| {
            for visitor in elsewhere {
                if restarts < RESTARTS_MAX {
                    scope.spawn(move || visitor.restart());
                } else {
                    visitor.note(format!("the application does not use node {NODE}"));
                }
            }
        });
    }
}

fn browse_during(
    cluster: &TestCluster,
    visitors: &mut [Visitor<'_>],
    fault: Fault,
    role: Role,
    demands: Demands,
) {
    let progress: Vec<_> = visitors.iter().map(|_| Progress::default()).collect();
    thread::scope(|scope| {
        // Stop the browsers even if this thread panics.
        let _stop = StopOnDrop(&progress);
        for (visitor, progress) in visitors.iter_mut().zip(&progress) {
            scope.spawn(move || visitor.browse(progress, fault, role, demands.gap_max));
        }
        wait_for_pages(&progress);
        let silence = fault.begin(cluster, NODE);
        wait_for_pages(&progress);
        drop(silence);
        fault.end(cluster, NODE);
        wait_for_pages(&progress);
    });
}

/// Waits for each browser to load `PAGES_MIN` pages, marking it as stuck on timeout.
fn wait_for_pages(all: &[Progress]) {
    let before: Vec<_> = all.iter().map(Progress::good_pages).collect();
    let behind = || {
        let pairs = all.iter().zip(&before);
        pairs.filter(|(it, before)| !it.is_stuck() && it.good_pages() < **before + PAGES)
    };
    let began_us = clock::now_us();
    while behind().next().is_some() {
        if Duration::from_micros(clock::now_us() - began_us) > PAGES_WITHIN {
            behind().for_each(|(it, _)| it.mark_stuck());
        }
        clock::park(Duration::from_millis(20));
    }
}

struct StopOnDrop<'a>(&'a [Progress]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(Progress::stop);
    }
}

/// Starts HAProxy with the unmodified example configuration.
fn start_haproxy(cluster: &TestCluster) -> Result<(Running, SocketAddr), ExampleResult> {
    let (mut command, listen) = (Command::new(installed("haproxy")?), free_address());
    let key = api_key(cluster, "haproxy-redis", "haproxy", &["sessions:read"]);
    command
        .args(["-f", HAPROXY_FILE])
        .env("LISTEN", listen.to_string())
        .envs((1..=3).map(|node| (format!("NODE_{node}"), cluster.redis(node).to_string())))
        .env("CURFEW_API_KEY", key)
        .stdout(Stdio::null());
    let running = Running::start(&mut command)?;
    wait_until("HAProxy listens", || {
        TcpStream::connect(listen).map_err(|error| error.to_string())
    });
    Ok((running, listen))
}
