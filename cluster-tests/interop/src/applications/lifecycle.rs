//! Tests an application's logins, logouts, revocations, and late saves.

use super::Application;
use super::browser::CookieBrowser;
use crate::run_command;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_tests::binary::{self, clear_curfew_env};
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;
use std::thread;

/// Delays between reading and saving a session. If the revocation doesn't finish in time on a busy
/// machine, the test retries with the next delay.
const SAVE_DELAYS_MS: [u64; 3] = [1_000, 4_000, 16_000];

/// A page that sleeps after a given Redis command.
#[derive(Clone, Copy, Debug)]
struct SlowPage {
    /// Ends with the query parameter that specifies the delay in milliseconds.
    path: &'static str,
    waits_after: &'static str,
}

/// Saves the session under its existing ID.
const SLOW: SlowPage = SlowPage {
    path: "/slow?ms",
    waits_after: "GET",
};
/// Regenerates the session ID through the framework.
const NEW_ID: SlowPage = SlowPage {
    path: "/new-id?ms",
    waits_after: "GET",
};
/// These two change the session ID with `RENAME`, as the manual recommends.
const BEFORE_RENAME: SlowPage = SlowPage {
    path: "/rename?after=0&before",
    waits_after: "GET",
};
const AFTER_RENAME: SlowPage = SlowPage {
    path: "/rename?before=0&after",
    waits_after: "RENAME",
};

/// The applications that abandon a new session ID if they can't delete the old one.
const STOP_AFTER_FAILED_DELETION: [&str; 7] = [
    "django-app.py",
    "express.mjs",
    "express-node-redis.mjs",
    "flask-app.py",
    "laravel.php",
    "php.php",
    "symfony.php",
];

#[derive(Clone, Copy, Debug)]
enum EndCause {
    Revocation,
    Logout,
}

pub(super) struct LifecycleTest<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) application: &'a Application,
    pub(super) listen: SocketAddr,
    pub(super) user: &'a str,
}

impl LifecycleTest<'_> {
    /// Checks the logout and revocation guarantees in `docs/use/redis.md`.
    pub(super) fn run(&self) -> Result<(), String> {
        let mut browser = CookieBrowser::new(self.listen);
        wait_until("the application responds", || browser.open("/"));
        check_contains(&browser.open("/")?, "visits=2 user=", "a second visit")?;
        self.log_in(&mut browser)?;
        let before = browser.open("/")?;
        let after = browser.open("/")?;
        if parse_visits(&after) != parse_visits(&before) + 1 {
            return Err(format!("the session is not kept: {before}, then {after}"));
        }

        self.revoke()?;
        let mut second_browser = browser.clone();
        self.check_logged_out(&mut browser, "after the revocation")?;
        self.log_in(&mut browser)?;
        self.revoke()?;
        // Log in immediately, while still holding the revoked session's cookie.
        self.log_in(&mut second_browser)?;

        self.end_during_request(&mut second_browser, EndCause::Revocation, false)?;
        self.log_in(&mut second_browser)?;
        if self.application.allows_concurrent_requests {
            for cause in [EndCause::Revocation, EndCause::Logout] {
                self.end_during_request(&mut second_browser, cause, true)?;
                self.log_in(&mut second_browser)?;
            }
            if self.application.stores_anonymous_late_saves {
                self.check_anonymous_late_save()?;
            }
        }

        self.check_id_regeneration(&mut second_browser)?;

        if self.application.has_jwt_route {
            self.check_jwt(&mut second_browser)?;
        }

        let mut copy = second_browser.clone();
        second_browser.open("/logout")?;
        self.check_logged_out(&mut second_browser, "after the logout")?;
        self.check_logged_out(&mut copy, "with the cookie from before the logout")?;
        self.check_session_count(0)
    }

    fn log_in(&self, browser: &mut CookieBrowser) -> Result<(), String> {
        let query = self.application.login_query;
        let path = format!("/login?user={}{query}", self.user);
        if query.is_empty() {
            browser.open(&path)?;
        } else {
            // A login that keeps an ended session's ID fails until the quarantine is over.
            wait_until("the login succeeds", || browser.open(&path));
        }
        let page = browser.open("/")?;
        check_contains(&page, &format!("user={}", self.user), "after the login")?;
        self.check_session_count(1)
    }

    /// A revocation that closely follows the deletion of a login blocks its user for two seconds.
    fn log_in_when_unblocked(&self, browser: &mut CookieBrowser) {
        wait_until("the user can log in", || self.log_in(browser));
    }

    fn check_logged_out(&self, browser: &mut CookieBrowser, context: &str) -> Result<(), String> {
        check_contains(&browser.open("/")?, "user=", context)
    }

    /// Ends the session between a request's read and its save.
    fn end_during_request(
        &self,
        browser: &mut CookieBrowser,
        cause: EndCause,
        with_concurrent_read: bool,
    ) -> Result<(), String> {
        for delay_ms in SAVE_DELAYS_MS {
            let mut other_browser = browser.clone();
            let listing = self.session_command(1, &["list", self.user])?;
            let (mut slow_browser, is_in_time) =
                self.run_during_request(browser, SLOW, delay_ms, || {
                    match cause {
                        EndCause::Revocation => self.revoke()?,
                        EndCause::Logout => drop(other_browser.open("/logout")?),
                    }
                    if with_concurrent_read {
                        self.check_logged_out(&mut other_browser, "before the late save")
                    } else {
                        Ok(())
                    }
                })?;
            self.check_logged_out(browser, &format!("after a {cause:?} and a late save"))?;
            self.check_logged_out(&mut slow_browser, "with the cookies of the late response")?;
            if is_in_time {
                // Express always saves and never reuses keys, so the dropped save must be recorded.
                if self.application.file == "express.mjs" {
                    self.check_dropped_save(&listing)?;
                }
                return self.check_session_count(0);
            }
            self.log_in_when_unblocked(browser);
        }
        Err(format!("no {cause:?} in {SAVE_DELAYS_MS:?} ms"))
    }

    /// Deletes an anonymous session between a request's read and its save.
    fn check_anonymous_late_save(&self) -> Result<(), String> {
        for delay_ms in SAVE_DELAYS_MS {
            let mut browser = CookieBrowser::new(self.listen);
            browser.open("/")?;
            let delete = || browser.clone().open("/logout").map(drop);
            let (_, is_in_time) = self.run_during_request(&browser, SLOW, delay_ms, delete)?;
            if is_in_time {
                return check_contains(&browser.open("/")?, "visits=3", "a restored visitor");
            }
        }
        Err(format!("no deletion in {SAVE_DELAYS_MS:?} ms"))
    }

    /// Checks that neither ID regeneration nor `RENAME` escapes a concurrent revocation. If a
    /// framework ignores the failed deletion, its new session must be revocable.
    fn check_id_regeneration(&self, browser: &mut CookieBrowser) -> Result<(), String> {
        let logged_in = format!("user={}", self.user);
        *browser = self.revoke_during_request(browser, NEW_ID)?;
        if STOP_AFTER_FAILED_DELETION.contains(&self.application.file) {
            self.check_logged_out(browser, "after the framework's own new id")?;
        }
        // This also ends the session that Django has stored without sending its cookie.
        self.session_command(2, &["revoke", "--user", self.user])?;
        self.check_logged_out(browser, "after the second revocation")?;
        self.log_in_when_unblocked(browser);

        let before = browser.open("/")?;
        let mut old = browser.clone();
        browser.open("/rename?before=0&after=0")?;
        let expected = format!("visits={} {logged_in}", parse_visits(&before) + 1);
        check_contains(&browser.open("/")?, &expected, "after a RENAME")?;
        self.check_logged_out(&mut old, "with the cookie from before the RENAME")?;
        self.check_session_count(1)?;

        for page in [BEFORE_RENAME, AFTER_RENAME] {
            let mut slow_browser = self.revoke_during_request(browser, page)?;
            self.check_logged_out(
                &mut slow_browser,
                &format!("after a revocation during {page:?}"),
            )?;
            self.check_session_count(0)?;
            *browser = slow_browser;
            self.log_in_when_unblocked(browser);
        }
        Ok(())
    }

    /// Revokes the user's session during a slow request, and returns the browser that sent it.
    fn revoke_during_request(
        &self,
        browser: &CookieBrowser,
        page: SlowPage,
    ) -> Result<CookieBrowser, String> {
        let mut browser = browser.clone();
        for delay_ms in SAVE_DELAYS_MS {
            let revoke = || self.session_command(2, &["revoke", "--user", self.user]);
            let mut output = String::new();
            let (slow_browser, is_in_time) =
                self.run_during_request(&browser, page, delay_ms, || {
                    revoke().map(|stdout| output = stdout)
                })?;
            if is_in_time {
                return check_contains(&output, "1 session revoked", "the revocation")
                    .map(|()| slow_browser);
            }
            revoke()?;
            browser = slow_browser;
            self.log_in_when_unblocked(&mut browser);
        }
        Err(format!("no revocation in {SAVE_DELAYS_MS:?} ms"))
    }

    /// Runs `action` while a cloned browser loads a slow page. Returns that browser, and whether
    /// `action` finished before the page resumed.
    fn run_during_request(
        &self,
        browser: &CookieBrowser,
        page: SlowPage,
        delay_ms: u64,
        action: impl FnOnce() -> Result<(), String>,
    ) -> Result<(CookieBrowser, bool), String> {
        let node_count = |node| command_count(self.cluster, node, page.waits_after);
        let total_count = || (1..=3).map(node_count).sum::<u64>();
        let mut slow_browser = browser.clone();
        let before = total_count();
        let start_us = clock::now_us();
        thread::scope(|scope| {
            let request = scope.spawn(|| {
                // Ignore errors: after the revocation, Django returns 400 and `RENAME` fails.
                let _ = slow_browser.open(&format!("{}={delay_ms}", page.path));
                slow_browser
            });
            wait_until(&format!("{page:?} waits"), || {
                (total_count() > before)
                    .then_some(())
                    .ok_or_else(String::new)
            });
            action()?;
            let is_in_time = clock::now_us() - start_us < delay_ms * 1_000;
            let slow_browser = request.join().map_err(|_| "the late request failed")?;
            Ok((slow_browser, is_in_time))
        })
    }

    /// Checks that `curfew session why` reports a dropped save for the session in `listing`.
    fn check_dropped_save(&self, listing: &str) -> Result<(), String> {
        let id = listing
            .split_whitespace()
            .find(|word| word.starts_with("ses_"));
        let id = id.ok_or_else(|| format!("no session in {listing}"))?;
        wait_until("the dropped save is shown", || {
            let output = self
                .session_command(1, &["why", id])
                .unwrap_or_else(|output| output);
            output
                .contains("dropped, the last")
                .then_some(())
                .ok_or(output)
        });
        Ok(())
    }

    /// Checks that `/jwt` returns a JWT for the logged-in user.
    fn check_jwt(&self, browser: &mut CookieBrowser) -> Result<(), String> {
        let jwt = browser.open("/jwt")?;
        let claims = jwt.split('.').nth(1).unwrap_or_default();
        let claims = URL_SAFE_NO_PAD.decode(claims).unwrap_or_default();
        let claims: Value = serde_json::from_slice(&claims).unwrap_or_default();
        if claims["sub"] == self.user {
            Ok(())
        } else {
            Err(format!("/jwt gives {jwt:?} with {claims}"))
        }
    }

    /// Revokes the user's only session as an administrator would, through a node that the
    /// application does not use.
    fn revoke(&self) -> Result<(), String> {
        let output = self.session_command(2, &["revoke", "--user", self.user])?;
        check_contains(&output, "1 session revoked", "the revocation")
    }

    fn check_session_count(&self, expected: usize) -> Result<(), String> {
        let listing = self.session_command(1, &["list", self.user])?;
        let actual = listing.matches("ses_").count();
        if actual == expected {
            Ok(())
        } else {
            Err(format!(
                "{actual} sessions instead of {expected}: {listing}"
            ))
        }
    }

    fn session_command(&self, node: u64, arguments: &[&str]) -> Result<String, String> {
        run_session_command(self.cluster, node, arguments)
    }
}

/// Runs `curfew session` against a node.
pub(super) fn run_session_command(
    cluster: &TestCluster,
    node: u64,
    arguments: &[&str],
) -> Result<String, String> {
    let mut command = Command::new(binary::with_faults());
    clear_curfew_env(&mut command)
        .arg("session")
        .args(arguments)
        .args(["--url", &format!("http://{}", cluster.api(node))])
        .env("CURFEW_API_KEY", cluster.root_key());
    run_command(&mut command).map_err(|result| format!("curfew session {arguments:?}: {result:?}"))
}

pub(super) fn read_count(cluster: &TestCluster, node: u64) -> u64 {
    command_count(cluster, node, "GET")
}

/// Returns how many times a node has served a Redis command.
fn command_count(cluster: &TestCluster, node: u64, name: &str) -> u64 {
    let metrics = cluster
        .client("interop")
        .admin_request(node, "GET", "/metrics", None);
    let text = metrics.map(|response| response.text).unwrap_or_default();
    let label = format!("command=\"{name}\"");
    text.lines()
        .filter(|line| line.starts_with("curfew_redis_commands_total{") && line.contains(&label))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

pub(super) fn parse_visits(page: &str) -> u64 {
    let number = page.split(['=', ' ']).nth(1);
    number
        .and_then(|digits| digits.parse().ok())
        .unwrap_or_default()
}

/// Checks that `expected` appears at the end of `text` or before a space.
fn check_contains(text: &str, expected: &str, context: &str) -> Result<(), String> {
    let is_present = text.trim_end().ends_with(expected) || text.contains(&format!("{expected} "));
    is_present
        .then_some(())
        .ok_or_else(|| format!("{context}: {text:?} instead of {expected:?}"))
}
