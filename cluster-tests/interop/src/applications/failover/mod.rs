//! Makes the applications' node fail while a browser for each application reloads and saves every
//! 100 ms.
//!
//! All applications go through the same faults together. Before each fault, the metrics of the
//! nodes must show that each application uses the node that will fail.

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
/// How often an application is started to bring it to that node. On a busy machine, its client may pass
/// over a slow Sentinel.
const RESTARTS_MAX: usize = 5;
/// How many good pages each browser must get during a fault, and after it.
const PAGES: usize = 5;
/// How long the browsers have for those pages.
const PAGES_WITHIN: Duration = Duration::from_secs(15);

/// What a run does to the applications, and what it asks of them.
#[derive(Clone, Copy)]
pub(super) struct Demands {
    faults: &'static [(Fault, Role)],
    /// The longest time between two good pages.
    gap_max: Option<Duration>,
}

impl Demands {
    /// All that the page promises.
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
    /// What a busy machine can check in half a minute.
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

/// Passes one result for each application to `tell`. Its name has the longest gap of each fault.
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

/// Most clients stay at the node to which they have gone, until their application starts again.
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
        // The browsers must also stop if the cluster lets this thread panic.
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

/// Waits until each browser has got some good pages. Marks those that get none in time.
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

/// Runs the file as it is, and returns the address for applications.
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
