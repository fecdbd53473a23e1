//! A user who keeps browsing one application and records any errors.

use super::fault::{Fault, Role};
use crate::ExampleResult;
use crate::applications::ConnectionMode;
use crate::applications::browser::CookieBrowser;
use crate::applications::lifecycle::{parse_visits, read_count, run_session_command};
use crate::applications::server::{ApplicationServer, ServerConfig};
use cluster_tests::clock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const RELOAD_INTERVAL: Duration = Duration::from_millis(100);
/// Redis Cluster clients pick a random node per request, so reaching a given node takes several
/// tries.
const CLUSTER_PROBES_MAX: usize = 40;
const NOT_LOGGED_IN: &str = "the user is not logged in";

pub(super) struct SimulatedUser<'a> {
    config: ServerConfig<'a>,
    server: ApplicationServer,
    browser: CookieBrowser,
    /// The visit count on the last successfully loaded page.
    visits: u64,
    impacts: BTreeMap<Fault, FaultImpact>,
    problems: Vec<String>,
}

/// The worst observed impact of a fault.
#[derive(Default, Clone, Copy)]
struct FaultImpact {
    /// The longest time between successful page loads.
    gap: Duration,
    failed_pages: usize,
}

impl<'a> SimulatedUser<'a> {
    pub(super) fn log_in(config: ServerConfig<'a>) -> Result<Self, ExampleResult> {
        let server = ApplicationServer::start(&config)?;
        let mut user = Self {
            browser: server.browser(),
            config,
            server,
            visits: 0,
            impacts: BTreeMap::new(),
            problems: Vec::new(),
        };
        match user.submit_login() {
            Ok(()) => Ok(user),
            Err(error) => Err(user.config.failure(&error)),
        }
    }

    fn submit_login(&mut self) -> Result<(), String> {
        let login = format!("/login?user={}", self.config.user);
        self.browser.open(&login)?;
        self.visits = 0;
        self.reload()
    }

    /// Reloads the page, and checks that neither the login nor the previous save was lost.
    fn reload(&mut self) -> Result<(), String> {
        let page = self.browser.open("/")?;
        if !page.ends_with(&format!("user={}", self.config.user)) {
            return Err(format!("{NOT_LOGGED_IN}: {page}"));
        }
        let before = std::mem::replace(&mut self.visits, parse_visits(&page));
        if self.visits > before {
            Ok(())
        } else {
            Err(format!("a save is lost: {page} after {before} visits"))
        }
    }

    /// Whether `node` serves this user's requests. Other browsers must be idle.
    pub(super) fn is_served_by(&mut self, node: u64) -> bool {
        let before = read_count(self.config.cluster, node);
        let pages = match self.config.application.mode {
            ConnectionMode::RedisCluster => CLUSTER_PROBES_MAX,
            _ => 1,
        };
        (0..pages).any(|_| self.reload().is_ok() && read_count(self.config.cluster, node) > before)
    }

    /// Restarts the application, keeping the browser's cookies.
    pub(super) fn restart(&mut self) {
        match ApplicationServer::start(&self.config) {
            Ok(server) => self.server = server,
            Err(result) => self.record_problem(format!("{result:?}")),
        }
        self.browser.set_address(self.server.listen);
    }

    pub(super) fn record_problem(&mut self, problem: String) {
        self.problems.push(problem);
    }

    /// Reloads until stopped, and then checks the results.
    pub(super) fn browse(
        &mut self,
        progress: &Progress,
        fault: Fault,
        role: Role,
        gap_max: Option<Duration>,
    ) {
        let (gap, failures) = self.reload_until_stopped(progress);
        let mut problems = Vec::new();
        if let Err(error) = self.reload() {
            problems.push(format!("afterwards, {error}"));
            // A login deletes the old session first, so retry it only if the user is already logged
            // out.
            if error.starts_with(NOT_LOGGED_IN) {
                problems.extend(self.submit_login().err());
            }
        }
        if progress.is_stuck() {
            problems.push("the pages did not come back".to_owned());
        }
        if failures.len() > self.failed_pages_max(fault) {
            let first: String = failures[0].chars().take(200).collect();
            problems.push(format!("{} pages failed; first: {first}", failures.len()));
        }
        // A Redis Cluster client may pick the paused node any number of times in a row.
        let is_gap_unbounded =
            (self.config.application.mode, fault) == (ConnectionMode::RedisCluster, Fault::Pause);
        if !is_gap_unbounded && gap_max.is_some_and(|max| gap > max) {
            problems.push(format!("no good page for {gap:.1?}"));
        }
        let labeled = problems
            .iter()
            .map(|problem| format!("{fault:?}, {role:?}: {problem}"));
        self.problems.extend(labeled);
        let impact = self.impacts.entry(fault).or_default();
        impact.gap = impact.gap.max(gap);
        impact.failed_pages = impact.failed_pages.max(failures.len());
    }

    /// Returns the longest gap between successful page loads, and all errors.
    fn reload_until_stopped(&mut self, progress: &Progress) -> (Duration, Vec<String>) {
        let since = |us| Duration::from_micros(clock::now_us() - us);
        let mut gap = Duration::ZERO;
        let mut failures = Vec::new();
        let mut last_success_us = clock::now_us();
        while !progress.must_stop.load(Ordering::Relaxed) {
            let start_us = clock::now_us();
            let page = self.reload();
            gap = gap.max(since(last_success_us));
            match page {
                Ok(()) => {
                    last_success_us = clock::now_us();
                    progress.loaded_pages.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => failures.push(error),
            }
            clock::sleep(RELOAD_INTERVAL.saturating_sub(since(start_us)));
        }
        (gap, failures)
    }

    /// phpredis and redigo don't retry, so their in-flight requests fail. A partitioned node
    /// returns `LOADING` to clients that haven't failed over yet.
    fn failed_pages_max(&self, fault: Fault) -> usize {
        match (self.config.application.mode, fault) {
            (ConnectionMode::HaProxy | ConnectionMode::RedisCluster, Fault::Kill) => 1,
            (ConnectionMode::RedisCluster, Fault::Unreachable) => 1,
            (ConnectionMode::HaProxy, Fault::Pause | Fault::Unreachable)
            | (ConnectionMode::RedisCluster, Fault::Pause)
            | (_, Fault::Partition) => usize::MAX,
            _ => 0,
        }
    }

    /// Returns a summary line and the result.
    pub(super) fn finish(mut self) -> (String, ExampleResult) {
        // Verify that the test can detect a real logout.
        let revocation = run_session_command(
            self.config.cluster,
            2,
            &["revoke", "--user", &self.config.user],
        );
        if !self
            .reload()
            .is_err_and(|error| error.starts_with(NOT_LOGGED_IN))
        {
            let problem = format!("the test does not notice a logout: {revocation:?}");
            self.problems.push(problem);
        }
        let impacts = self.impacts.iter().map(|(fault, impact)| {
            let seconds = impact.gap.as_secs_f64();
            let failed = impact.failed_pages;
            format!("{fault:?} {seconds:.1} s, {failed} failed; ")
        });
        let title = super::title(self.config.application);
        let name = format!("{title:46}{}", impacts.collect::<String>());
        if self.problems.is_empty() {
            (name, ExampleResult::Passed)
        } else {
            (name, self.config.failure(&self.problems.join("\n")))
        }
    }
}

/// State shared between a browser and the fault injection thread.
#[derive(Default)]
pub(super) struct Progress {
    loaded_pages: AtomicUsize,
    is_stuck: AtomicBool,
    must_stop: AtomicBool,
}

impl Progress {
    pub(super) fn loaded_pages(&self) -> usize {
        self.loaded_pages.load(Ordering::Relaxed)
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    pub(super) fn mark_stuck(&self) {
        self.is_stuck.store(true, Ordering::Relaxed);
    }

    pub(super) fn stop(&self) {
        self.must_stop.store(true, Ordering::Relaxed);
    }
}
