//! A user who keeps browsing one application and records any errors.

use super::fault::{Fault, Role};
use crate::ExampleResult;
use crate::applications::Route;
use crate::applications::browser::CookieBrowser;
use crate::applications::journey::{count, curfew, reads};
use crate::applications::server::{ApplicationServer, ApplicationStart};
use cluster_tests::clock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const RELOAD: Duration = Duration::from_millis(100);
/// Redis Cluster clients pick a random node per request, so reaching a given node takes several
/// tries.
const PAGES_TO_MEET_SEED: usize = 40;
const NOT_LOGGED_IN: &str = "the user is not logged in";

pub(super) struct Visitor<'a> {
    start: ApplicationStart<'a>,
    server: ApplicationServer,
    browser: CookieBrowser,
    /// The visit count on the last successfully loaded page.
    visits: u64,
    costs: BTreeMap<Fault, Cost>,
    problems: Vec<String>,
}

/// The worst observed impact of a fault.
#[derive(Default, Clone, Copy)]
struct Cost {
    /// The longest time between successful page loads.
    gap: Duration,
    failed_pages: usize,
}

impl<'a> Visitor<'a> {
    pub(super) fn log_in(start: ApplicationStart<'a>) -> Result<Self, ExampleResult> {
        let server = ApplicationServer::start(&start)?;
        let mut visitor = Self {
            browser: server.browser(),
            start,
            server,
            visits: 0,
            costs: BTreeMap::new(),
            problems: Vec::new(),
        };
        match visitor.open_login() {
            Ok(()) => Ok(visitor),
            Err(why) => Err(visitor.start.failure(&why)),
        }
    }

    fn open_login(&mut self) -> Result<(), String> {
        let login = format!("/login?user={}", self.start.user);
        self.browser.open(&login)?;
        self.visits = 0;
        self.reload()
    }

    /// Reloads the page, and checks that neither the login nor the previous save was lost.
    fn reload(&mut self) -> Result<(), String> {
        let page = self.browser.open("/")?;
        if !page.ends_with(&format!("user={}", self.start.user)) {
            return Err(format!("{NOT_LOGGED_IN}: {page}"));
        }
        let before = std::mem::replace(&mut self.visits, count(&page));
        if self.visits > before {
            Ok(())
        } else {
            Err(format!("a save is lost: {page} after {before} visits"))
        }
    }

    /// Whether `node` serves this user's requests. Other browsers must be idle.
    pub(super) fn uses(&mut self, node: u64) -> bool {
        let before = reads(self.start.cluster, node);
        let pages = match self.start.application.route {
            Route::Seeds => PAGES_TO_MEET_SEED,
            _ => 1,
        };
        (0..pages).any(|_| self.reload().is_ok() && reads(self.start.cluster, node) > before)
    }

    /// Restarts the application, keeping the browser's cookies.
    pub(super) fn restart(&mut self) {
        match ApplicationServer::start(&self.start) {
            Ok(server) => self.server = server,
            Err(result) => self.note(format!("{result:?}")),
        }
        self.browser.move_to(self.server.listen);
    }

    pub(super) fn note(&mut self, problem: String) {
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
        let (gap, failures) = self.reload_until_stop(progress);
        let mut problems = Vec::new();
        if let Err(why) = self.reload() {
            problems.push(format!("afterwards, {why}"));
            // A login deletes the old session first, so retry it only if the user is already logged
            // out.
            if why.starts_with(NOT_LOGGED_IN) {
                problems.extend(self.open_login().err());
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
        let is_by_chance = (self.start.application.route, fault) == (Route::Seeds, Fault::Pause);
        if !is_by_chance && gap_max.is_some_and(|max| gap > max) {
            problems.push(format!("no good page for {gap:.1?}"));
        }
        let named = problems
            .iter()
            .map(|it| format!("{fault:?}, {role:?}: {it}"));
        self.problems.extend(named);
        let cost = self.costs.entry(fault).or_default();
        cost.gap = cost.gap.max(gap);
        cost.failed_pages = cost.failed_pages.max(failures.len());
    }

    /// Returns the longest gap between successful page loads, and all errors.
    fn reload_until_stop(&mut self, progress: &Progress) -> (Duration, Vec<String>) {
        let since = |us| Duration::from_micros(clock::now_us() - us);
        let (mut gap, mut failures, mut good_us) = (Duration::ZERO, Vec::new(), clock::now_us());
        while !progress.must_stop.load(Ordering::Relaxed) {
            let began_us = clock::now_us();
            let page = self.reload();
            gap = gap.max(since(good_us));
            match page {
                Ok(()) => {
                    good_us = clock::now_us();
                    progress.good_pages.fetch_add(1, Ordering::Relaxed);
                }
                Err(why) => failures.push(why),
            }
            clock::park(RELOAD.saturating_sub(since(began_us)));
        }
        (gap, failures)
    }

    /// phpredis and redigo don't retry, so their in-flight requests fail. A partitioned node
    /// returns `LOADING` to clients that haven't failed over yet.
    fn failed_pages_max(&self, fault: Fault) -> usize {
        match (self.start.application.route, fault) {
            (Route::HaProxy | Route::Seeds, Fault::Kill) => 1,
            (Route::Seeds, Fault::Gone) => 1,
            (Route::HaProxy, Fault::Pause | Fault::Gone)
            | (Route::Seeds, Fault::Pause)
            | (_, Fault::Cut) => usize::MAX,
            _ => 0,
        }
    }

    /// Returns a summary line and the result.
    pub(super) fn finish(mut self) -> (String, ExampleResult) {
        // Verify that the test can detect a real logout.
        let revoked = curfew(
            self.start.cluster,
            2,
            &["revoke", "--user", &self.start.user],
        );
        if !self
            .reload()
            .is_err_and(|why| why.starts_with(NOT_LOGGED_IN))
        {
            let problem = format!("the test does not notice a logout: {revoked:?}");
            self.problems.push(problem);
        }
        let costs = self.costs.iter().map(|(fault, cost)| {
            let (seconds, failed) = (cost.gap.as_secs_f64(), cost.failed_pages);
            format!("{fault:?} {seconds:.1} s, {failed} failed; ")
        });
        let title = super::title(self.start.application);
        let name = format!("{title:46}{}", costs.collect::<String>());
        if self.problems.is_empty() {
            (name, ExampleResult::Works)
        } else {
            (name, self.start.failure(&self.problems.join("\n")))
        }
    }
}

/// State shared between a browser and the fault injection thread.
#[derive(Default)]
pub(super) struct Progress {
    good_pages: AtomicUsize,
    is_stuck: AtomicBool,
    must_stop: AtomicBool,
}

impl Progress {
    pub(super) fn good_pages(&self) -> usize {
        self.good_pages.load(Ordering::Relaxed)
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
