//! Tests an application's logins, logouts, revocations, and late saves.

use super::Application;
use super::browser::CookieBrowser;
use crate::printed_by;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_tests::binary::{self, without_settings};
use cluster_tests::clock;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;
use std::thread;

/// Delays between reading and saving a session. If the revocation doesn't finish in time on a busy
/// machine, the test retries with the next delay.
const LATE_MS: [u64; 3] = [1_000, 4_000, 16_000];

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

#[derive(Clone, Copy, Debug)]
enum Ending {
    Revocation,
    Logout,
}

pub(super) struct Journey<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) application: &'a Application,
    pub(super) listen: SocketAddr,
    pub(super) user: &'a str,
}

impl Journey<'_> {
    /// Checks the logout and revocation guarantees in `docs/use/redis.md`.
    pub(super) fn run(&self) -> Result<(), String> {
        let mut browser = CookieBrowser::new(self.listen);
        wait_until("the application answers", || browser.open("/"));
        expect(&browser.open("/")?, "visits=2 user=", "a second visit")?;
        self.log_in(&mut browser)?;
        let (before, after) = (browser.open("/")?, browser.open("/")?);
        if count(&after) != count(&before) + 1 {
            return Err(format!("the session is not kept: {before}, then {after}"));
        }

        self.revoke()?;
        let mut returning = browser.clone();
        self.is_nobody(&mut browser, "after the revocation")?;
        self.log_in(&mut browser)?;
        self.revoke()?;
        // Log in immediately, while still holding the revoked session's cookie.
        self.log_in(&mut returning)?;

        self.end_during_request(&mut returning, Ending::Revocation, false)?;
        self.log_in(&mut returning)?;
        if self.application.reads_between {
            for ending in [Ending::Revocation, Ending::Logout] {
                self.end_during_request(&mut returning, ending, true)?;
                self.log_in(&mut returning)?;
            }
            if self.application.keeps_visitors_out {
                self.visitor_stays_deleted()?;
            }
        }

        self.get_new_ids(&mut returning)?;

        if self.application.gives_jwts {
            self.has_jwt(&mut returning)?;
        }

        let mut copy = returning.clone();
        returning.open("/logout")?;
        self.is_nobody(&mut returning, "after the logout")?;
        self.is_nobody(&mut copy, "with the cookie from before the logout")?;
        self.has_sessions(0)
    }

    fn log_in(&self, browser: &mut CookieBrowser) -> Result<(), String> {
        let option = self.application.login_option;
        browser.open(&format!("/login?user={}{option}", self.user))?;
        let page = browser.open("/")?;
        expect(&page, &format!("user={}", self.user), "after the login")?;
        self.has_sessions(1)
    }

    fn is_nobody(&self, browser: &mut CookieBrowser, when: &str) -> Result<(), String> {
        expect(&browser.open("/")?, "user=", when)
    }

    /// Ends the session between a request's read and its save.
    fn end_during_request(
        &self,
        browser: &mut CookieBrowser,
        ending: Ending,
        another_reads: bool,
    ) -> Result<(), String> {
        for late_ms in LATE_MS {
            let (mut other, listed) = (browser.clone(), self.curfew(1, &["list", self.user])?);
            let (mut late, is_in_time) = self.during_page(browser, SLOW, late_ms, || {
                match ending {
                    Ending::Revocation => self.revoke()?,
                    Ending::Logout => drop(other.open("/logout")?),
                }
                match another_reads {
                    true => self.is_nobody(&mut other, "before the late save"),
                    false => Ok(()),
                }
            })?;
            self.is_nobody(browser, &format!("after a {ending:?} and a late save"))?;
            self.is_nobody(&mut late, "with the cookies of the late response")?;
            if is_in_time {
                // Express always saves and never reuses keys, so the dropped save must be recorded.
                if self.application.file == "express.mjs" {
                    self.shows_dropped_save(&listed)?;
                }
                return self.has_sessions(0);
            }
            self.log_in(browser)?;
        }
        Err(format!("no {ending:?} in {LATE_MS:?} ms"))
    }

    /// Deletes an anonymous session between a request's read and its save.
    fn visitor_stays_deleted(&self) -> Result<(), String> {
        for late_ms in LATE_MS {
            let mut visitor = CookieBrowser::new(self.listen);
            visitor.open("/")?;
            let delete = || visitor.clone().open("/logout").map(drop);
            let (_, is_in_time) = self.during_page(&visitor, SLOW, late_ms, delete)?;
            if is_in_time {
                return expect(&visitor.open("/")?, "visits=1", "a deleted visitor");
            }
        }
        Err(format!("no deletion in {LATE_MS:?} ms"))
    }

    /// Checks that a framework's own ID regeneration escapes a concurrent revocation (a known
    /// limitation), but `RENAME` doesn't.
    fn get_new_ids(&self, browser: &mut CookieBrowser) -> Result<(), String> {
        let logged_in = format!("user={}", self.user);
        *browser = self.revoke_during(browser, NEW_ID)?;
        expect(
            &browser.open("/")?,
            &logged_in,
            "after the framework's own new id",
        )?;

        let (before, mut old) = (browser.open("/")?, browser.clone());
        browser.open("/rename?before=0&after=0")?;
        let kept = format!("visits={} {logged_in}", count(&before) + 1);
        expect(&browser.open("/")?, &kept, "after a RENAME")?;
        self.is_nobody(&mut old, "with the cookie from before the RENAME")?;
        self.has_sessions(1)?;

        for page in [BEFORE_RENAME, AFTER_RENAME] {
            let mut late = self.revoke_during(browser, page)?;
            self.is_nobody(&mut late, &format!("after a revocation during {page:?}"))?;
            self.has_sessions(0)?;
            *browser = late;
            self.log_in(browser)?;
        }
        Ok(())
    }

    /// Revokes the user's session during a slow request, and returns the browser that sent it.
    fn revoke_during(
        &self,
        browser: &CookieBrowser,
        page: SlowPage,
    ) -> Result<CookieBrowser, String> {
        let mut browser = browser.clone();
        for late_ms in LATE_MS {
            let revoke = || self.curfew(2, &["revoke", "--user", self.user]);
            let mut said = String::new();
            let (late, is_in_time) =
                self.during_page(&browser, page, late_ms, || revoke().map(|it| said = it))?;
            if is_in_time {
                return expect(&said, "1 session revoked", "the revocation").map(|()| late);
            }
            revoke()?;
            browser = late;
            self.log_in(&mut browser)?;
        }
        Err(format!("no revocation in {LATE_MS:?} ms"))
    }

    /// Runs `action` while a cloned browser loads a slow page. Returns that browser, and whether
    /// `action` finished before the page resumed.
    fn during_page(
        &self,
        browser: &CookieBrowser,
        page: SlowPage,
        late_ms: u64,
        meanwhile: impl FnOnce() -> Result<(), String>,
    ) -> Result<(CookieBrowser, bool), String> {
        let at_node = |node| commands(self.cluster, node, page.waits_after);
        let sent = || (1..=3).map(at_node).sum::<u64>();
        let (mut late, before, began_us) = (browser.clone(), sent(), clock::now_us());
        thread::scope(|scope| {
            let saved = scope.spawn(|| {
                // Ignore errors: after the revocation, Django returns 400 and `RENAME` fails.
                let _ = late.open(&format!("{}={late_ms}", page.path));
                late
            });
            wait_until(&format!("{page:?} waits"), || {
                (sent() > before).then_some(()).ok_or_else(String::new)
            });
            meanwhile()?;
            let is_in_time = clock::now_us() - began_us < late_ms * 1_000;
            let late = saved.join().map_err(|_| "the late request failed")?;
            Ok((late, is_in_time))
        })
    }

    /// Checks that `curfew session why` reports a dropped save for the session in `listing`.
    fn shows_dropped_save(&self, listed: &str) -> Result<(), String> {
        let id = listed.split_whitespace().find(|it| it.starts_with("ses_"));
        let id = id.ok_or_else(|| format!("no session in {listed}"))?;
        wait_until("the dropped save is shown", || {
            let said = self.curfew(1, &["why", id]).unwrap_or_else(|said| said);
            said.contains("dropped, the last").then_some(()).ok_or(said)
        });
        Ok(())
    }

    /// Checks that `/jwt` returns a JWT for the logged-in user.
    fn has_jwt(&self, browser: &mut CookieBrowser) -> Result<(), String> {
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
        let said = self.curfew(2, &["revoke", "--user", self.user])?;
        expect(&said, "1 session revoked", "the revocation")
    }

    fn has_sessions(&self, number: usize) -> Result<(), String> {
        let listed = self.curfew(1, &["list", self.user])?;
        let found = listed.matches("ses_").count();
        if found == number {
            Ok(())
        } else {
            Err(format!("{found} sessions instead of {number}: {listed}"))
        }
    }

    fn curfew(&self, node: u64, arguments: &[&str]) -> Result<String, String> {
        curfew(self.cluster, node, arguments)
    }
}

/// Runs `curfew session` against a node.
pub(super) fn curfew(
    cluster: &TestCluster,
    node: u64,
    arguments: &[&str],
) -> Result<String, String> {
    let mut command = Command::new(binary::with_faults());
    without_settings(&mut command)
        .arg("session")
        .args(arguments)
        .args(["--url", &format!("http://{}", cluster.api(node))])
        .env("CURFEW_API_KEY", cluster.root_key());
    printed_by(&mut command).map_err(|result| format!("curfew session {arguments:?}: {result:?}"))
}

pub(super) fn reads(cluster: &TestCluster, node: u64) -> u64 {
    commands(cluster, node, "GET")
}

/// Returns how many times a node has served a Redis command.
fn commands(cluster: &TestCluster, node: u64, name: &str) -> u64 {
    let metrics = cluster
        .client("interop")
        .ask_admin(node, "GET", "/metrics", None);
    let text = metrics.map(|answer| answer.text).unwrap_or_default();
    let label = format!("command=\"{name}\"");
    text.lines()
        .filter(|line| line.starts_with("curfew_redis_commands_total{") && line.contains(&label))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

pub(super) fn count(page: &str) -> u64 {
    let number = page.split(['=', ' ']).nth(1);
    number.and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// Checks that `expected` appears at the end of `text` or before a space.
fn expect(text: &str, words: &str, when: &str) -> Result<(), String> {
    let is_there = text.trim_end().ends_with(words) || text.contains(&format!("{words} "));
    is_there
        .then_some(())
        .ok_or_else(|| format!("{when}: {text:?} instead of {words:?}"))
}
