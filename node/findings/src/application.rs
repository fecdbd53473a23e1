//! Checks whether an application's logouts can be undone, and suggests a fix if so.

use super::check::{Check, Finding};
use super::formatting::shell_quote;
use curfew_model::domain::{DropReason, SUGGESTED_QUARANTINE_MS, Timestamp};
use curfew_state::{ApplicationStore, DroppedSaves, State, StoredCounts};
use std::sync::Arc;
use std::time::Duration;

/// How long a returned or remembered login is reported, even if its session has ended.
const EVIDENCE_MS: u64 = 24 * 3_600_000;
const EVIDENCE_NOTE: &str = "Even after those sessions end, this finding remains until a day after the last such login, or until you change the application's user field or late-save settings.";
const BLIND_SPOTS: &str = "Curfew cannot see other cookies (such as remember-me cookies), tokens that the application issues, earlier session IDs that the application keeps, or open WebSockets. To check those, log a test user out and replay each cookie that the browser had. Then repeat the test with a revocation.";
const REPLACE_REMEMBER_ME: &str = "Replace the remember-me cookie with a long-lived session. In Spring, use `SpringSessionRememberMeServices`. In Flask-Login, stop passing `remember=True`";

/// An application's late-save settings and observed behavior.
pub struct LogoutEvidence<'a> {
    name: &'a str,
    store: Arc<ApplicationStore>,
    counts: StoredCounts,
    has_users: bool,
}

impl<'a> LogoutEvidence<'a> {
    pub fn new(state: &State, name: &'a str) -> Self {
        Self {
            name,
            store: state.application_store(name).cloned().unwrap_or_default(),
            counts: state.application_stored_counts(name),
            has_users: state.has_visible_users(name),
        }
    }

    /// Whether keys are reused across logins, which makes a late save look like a new login.
    fn reuses_keys(&self) -> bool {
        let behavior = self.store.behavior;
        let is_observed = self.counts.with_reusable_key > 0
            || behavior.may_reuse_keys
            || behavior.logout_keeps_key == Some(true);
        self.store
            .new_key_at_login
            .map_or(is_observed, |is_new| !is_new)
    }

    pub fn needs_quarantine(&self) -> bool {
        self.has_users && self.reuses_keys() && self.store.quarantine_ms == 0
    }

    /// Whether `--new-key-at-login` appears safe to enable without locking browsers out.
    fn may_issue_new_keys(&self) -> bool {
        let behavior = self.store.behavior;
        self.store.new_key_at_login.is_none()
            && behavior.login_keeps_key != Some(true)
            && behavior.logout_keeps_key != Some(true)
    }

    pub fn suggests_new_key_at_login(&self) -> bool {
        self.may_issue_new_keys()
            && self.counts.with_reusable_key > 0
            && self.counts.with_new_key == self.counts.with_reusable_key
    }

    /// Returns `None` if no users are detected; a separate finding covers that case.
    pub fn verdict(&self, now: Timestamp) -> Option<Finding> {
        let name = self.name;
        let is_recent = |at: Option<Timestamp>| at.is_some_and(|at| now.ms_since(at) < EVIDENCE_MS);
        let behavior = self.store.behavior;
        let has_returned = self.counts.with_revoked_key > 0 || is_recent(behavior.relogin_at);
        let is_remembered = self.counts.remembered > 0 || is_recent(behavior.remembered_at);
        let (check, title, effect, fix) = if has_returned {
            let delay = behavior
                .relogin_delay_ms
                .map(|ms| format!("{} ", format_seconds(ms)));
            (
                Check::LoginReturned,
                format!(
                    "{name}: a login has reappeared {}after it ended",
                    delay.unwrap_or_default()
                ),
                match is_remembered {
                    false => {
                        "The old session ID was logged in again, so an old cookie may work. The cause is a real login, a late save, or a remember-me cookie."
                    }
                    true => "A remember-me cookie logged a user in after a revocation.",
                },
                self.next_fix(is_remembered),
            )
        } else if is_remembered {
            (
                Check::LogoutUnsafe,
                format!("{name}: remember-me cookies can undo a revocation"),
                "The application restores logins from a cookie that Curfew cannot revoke.",
                REPLACE_REMEMBER_ME.to_owned(),
            )
        } else if self.needs_quarantine() {
            let cause = match self.store.behavior.logout_keeps_key {
                Some(true) => "its logout keeps the session ID",
                _ => "it may reuse the ID of an ended session",
            };
            (
                Check::LogoutUnsafe,
                format!("{name}: logouts are not guaranteed, because {cause}"),
                "Curfew can't reliably tell a late save from a new login, so a request in flight may undo a logout or revocation.",
                self.quarantine_advice(),
            )
        } else {
            return self.has_users.then(|| self.safe_logout_finding());
        };
        let effect = [Some(effect.to_owned()), self.describe_dropped_saves()]
            .into_iter()
            .flatten();
        Some(
            check
                .finding(title, effect.collect::<Vec<_>>().join(" "))
                .step(format!("{fix}."))
                .steps((has_returned || is_remembered).then(|| EVIDENCE_NOTE.to_owned())),
        )
    }

    /// Reports a recent login that may have been given the wrong maximum age.
    pub fn check_max_age(&self, now: Timestamp) -> Option<Finding> {
        let at = self.store.behavior.age_uncertain_at?;
        let title = format!(
            "{}: at {at}, Curfew could not tell a regenerated session ID from a new login",
            self.name
        );
        let effect = "That session may have restarted its maximum age, or inherited the age of the user's other device.";
        let finding = Check::MaxAgeUncertain.finding(title, effect).step(
            "Make the application delete the old session with `session_regenerate_id(true)`, and call that at every login too. In CodeIgniter 4, set `regenerateDestroy`. This finding remains for a day.",
        );
        (now.ms_since(at) < EVIDENCE_MS).then_some(finding)
    }

    fn safe_logout_finding(&self) -> Finding {
        let claim = if self.reuses_keys() {
            let quarantine = format_seconds(self.store.quarantine_ms);
            format!(
                "late saves are blocked for the quarantine of {quarantine}, and slower ones are blocked or reported"
            )
        } else {
            "late saves under the ID of an ended session are blocked".to_owned()
        };
        let logout = match self.store.behavior.logout_keeps_key {
            Some(_) => "It has seen the application log a user out.",
            None => {
                "It hasn't seen the application's own logout yet: log out once and run this command again."
            }
        };
        let checked = format!(
            "Curfew checked the session format and the settings, and has no recent record of an ended login that returned. {logout}"
        );
        let suggestion = self.suggests_new_key_at_login().then(|| {
            "Every login so far had a new session ID. If a browser also gets a new ID when it logs in after a revocation, `--new-key-at-login` blocks slower requests too. If it keeps its ID, that option locks it out.".to_owned()
        });
        Check::LogoutSafe
            .finding(format!("{}: {claim}", self.name), "")
            .step(checked)
            .step(BLIND_SPOTS)
            .steps(self.describe_dropped_saves())
            .steps(suggestion)
    }

    /// Returns the next untried fix if ended logins are active again.
    pub fn fix_for_reappeared_logins(&self) -> Option<String> {
        (self.counts.with_revoked_key > 0).then(|| self.next_fix(self.counts.remembered > 0))
    }

    fn next_fix(&self, is_remembered: bool) -> String {
        const REVOKE: &str = "revoke the sessions that `curfew audit list` marks as login_returned, unless they are real logins";
        let is_protected =
            self.store.quarantine_ms > 0 || self.store.new_key_at_login == Some(true);
        let fix = if is_remembered {
            REPLACE_REMEMBER_ME.to_owned()
        } else if self.needs_quarantine() {
            self.quarantine_advice()
        } else if is_protected && self.store.behavior.relogin_delay_ms.is_none() {
            return format!("This happened under earlier settings, so you only need to {REVOKE}");
        } else if self.may_issue_new_keys()
            && (self.store.behavior.login_keeps_key.is_some() || !self.has_users)
        {
            let command = fields_command(self.name, "--new-key-at-login");
            format!(
                "Make sure that every login gets a new session ID, even in a browser that has an old cookie, and then run `{command}`. That option locks out any browser that keeps its ID"
            )
        } else {
            "If requests can take that long, raise `--quarantine`. Otherwise, change the application: turn off remember-me cookies, and issue a new session ID at each login, so that old cookies stay invalid".to_owned()
        };
        format!("{fix}. Then {REVOKE}")
    }

    fn quarantine_advice(&self) -> String {
        let command = fields_command(self.name, &quarantine_flag());
        format!(
            "Run `{command}`. Unlike --new-key-at-login, this can't lock anyone out, but automated tests must wait that long before logging in again under the same ID"
        )
    }

    fn describe_dropped_saves(&self) -> Option<String> {
        let DroppedSaves {
            count,
            last_at,
            delay_ms,
            reason,
        } = self.store.behavior.dropped?;
        let explanation = match reason {
            DropReason::StaleRead => "Its request had read the old session.",
            DropReason::OldKey => {
                "It used the old session ID, although this application's logins are expected to get a new one."
            }
            DropReason::NotRead => {
                "It may have been a real login, but Curfew didn't see its request read the session first."
            }
            DropReason::Quarantine => {
                "The key had not been read since its `--quarantine` passed. If it was a real login, the next attempt will succeed."
            }
        };
        let delay = format_seconds(delay_ms);
        Some(format!(
            "Saves dropped as late: {count}. The last one arrived at {last_at}, {delay} after its session ended. {explanation}"
        ))
    }
}

/// Checks an application that has never stored a session through the Redis-compatible endpoint.
pub fn check_non_redis_application(state: &State, name: &str) -> Finding {
    if state.application_session_totals(name).sessions > 0 {
        let title = format!(
            "{name}: Curfew has its sessions, and none of them uses the Redis-compatible endpoint"
        );
        return Check::UsersSeen.finding(title, "");
    }
    Check::LoginsMissing
        .finding(
            format!("{name}: Curfew has no sessions from this application"),
            "If users are logged in, their sessions are stored elsewhere, and Curfew cannot revoke them.",
        )
        .step("Log in once, and run this command again. If this finding remains, configure the application's session store. For example, Spring Boot 4 keeps sessions in memory unless it depends on `spring-boot-starter-session-data-redis`.")
}

pub fn fields_command(application: &str, flags: &str) -> String {
    format!(
        "curfew applications fields {} {flags}",
        shell_quote(application)
    )
}

pub(super) fn quarantine_flag() -> String {
    format!("--quarantine {}s", SUGGESTED_QUARANTINE_MS / 1_000)
}

fn format_seconds(ms: u64) -> String {
    format!("{:.1} s", Duration::from_millis(ms).as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_expires_after_a_day() {
        let at = Timestamp(1_000);
        for (relogin_at, warning) in [(Some(at), "login_returned"), (None, "logout_unsafe")] {
            let mut evidence = LogoutEvidence::new(&State::default(), "shop");
            evidence.has_users = true;
            let behavior = &mut Arc::make_mut(&mut evidence.store).behavior;
            behavior.relogin_at = relogin_at;
            behavior.remembered_at = Some(at);
            let verdict_after = |ms| evidence.verdict(at.plus_ms(ms)).unwrap().name;
            assert_eq!(verdict_after(EVIDENCE_MS - 1), warning);
            assert_eq!(verdict_after(EVIDENCE_MS), "logout_safe");
        }
    }
}
