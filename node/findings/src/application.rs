//! Checks whether an application's logouts can be undone, and suggests a fix if so.
//!
//! `state/src/apply/stored/behavior.rs` records the evidence.

use super::check::{Check, Finding};
use super::formatting::shell_quote;
use curfew_model::domain::{DropReason, Timestamp};
use curfew_state::{ApplicationStore, DroppedSaves, State, StoredCounts};
use std::sync::Arc;
use std::time::Duration;

/// How long a returned or remembered login is reported, even if its session has ended.
const EVIDENCE_MS: u64 = 24 * 3_600_000;
const EVIDENCE_NOTE: &str = "Even after those sessions end, this finding remains until a day after the last such login, or until you change the application's user field or late-save settings.";
const BLIND_SPOTS: &str = "Curfew cannot see other cookies (such as remember-me cookies), tokens that the application issues, or open WebSockets. To check those, log a test user out and replay each cookie that the browser had. Then repeat the test with a revocation.";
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

    /// Returns what to do about a logout that Curfew hasn't seen work.
    pub fn unverified_logout(&self) -> Option<String> {
        (self.has_users && self.store.behavior.logout_keeps_key.is_none()).then(|| {
            "The application's own logout is unverified, because it has never ended a session. Log out once, and run this command again. If this message remains, the logout leaves its cookie working: make it destroy the session.".to_owned()
        })
    }

    /// Returns `None` until Curfew has seen a user and a logout.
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
                if is_remembered {
                    "A remember-me cookie logged a user in after a revocation."
                } else {
                    "The old session ID was logged in again, so an old cookie may work. The cause is a real login, a late save, or a remember-me cookie."
                },
                Self::next_fix(is_remembered),
            )
        } else if is_remembered {
            (
                Check::LogoutUnsafe,
                format!("{name}: remember-me cookies can undo a revocation"),
                "The application restores logins from a cookie that Curfew cannot revoke.",
                REPLACE_REMEMBER_ME.to_owned(),
            )
        } else if self.has_users
            && self.store.quarantine_ms() == 0
            && self.store.new_key_at_login != Some(true)
        {
            (
                Check::LogoutUnsafe,
                format!("{name}: the quarantine is turned off"),
                "A request in flight may undo a revocation.",
                format!("Run `{}`", fields_command(name, "--quarantine 2s")),
            )
        } else {
            let has_seen_logout = self.has_users && behavior.logout_keeps_key.is_some();
            return has_seen_logout.then(|| self.safe_logout_finding());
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
        let title = format!(
            "{}: logouts end their sessions, and late saves are blocked",
            self.name
        );
        (Check::LogoutSafe.finding(title, ""))
            .step(BLIND_SPOTS)
            .steps(self.describe_dropped_saves())
    }

    /// Returns the fix if ended logins are active again.
    pub fn fix_for_reappeared_logins(&self) -> Option<String> {
        (self.counts.with_revoked_key > 0).then(|| Self::next_fix(self.counts.remembered > 0))
    }

    fn next_fix(is_remembered: bool) -> String {
        let fix = if is_remembered {
            REPLACE_REMEMBER_ME
        } else {
            "Make the application issue a new session ID at each login, so that old cookies stay invalid. If it can't, and its requests take that long, set `--quarantine`"
        };
        format!(
            "{fix}. Then revoke the sessions that `curfew audit list` marks as login_returned, unless they are real logins"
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
            DropReason::NewKey => {
                "Its request had read the old session, and saved it under a new ID."
            }
            DropReason::NotRead => {
                "It may have been a real login, but Curfew didn't see its request read the session first."
            }
            DropReason::Quarantine => {
                "The key had not been read since its quarantine passed. If it was a real login, the next attempt will succeed."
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
        .step("Log in once, and run this command again. If this finding remains, configure the application's session store. For example, Spring Boot 4 keeps sessions in memory unless it depends on `curfew-session-spring-boot-starter` or `spring-boot-starter-session-data-redis`.")
}

pub fn fields_command(application: &str, flags: &str) -> String {
    format!(
        "curfew applications fields {} {flags}",
        shell_quote(application)
    )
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
            behavior.logout_keeps_key = Some(false);
            behavior.relogin_at = relogin_at;
            behavior.remembered_at = Some(at);
            let verdict_after = |ms| evidence.verdict(at.plus_ms(ms)).unwrap().name;
            assert_eq!(verdict_after(EVIDENCE_MS - 1), warning);
            assert_eq!(verdict_after(EVIDENCE_MS), "logout_safe");
        }
    }
}
