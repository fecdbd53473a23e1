//! The rules that order the requests of one browser.

use crate::limits::{REPEATED_LOGINS_MAX, RETIRED_BROWSERS_MAX};
use crate::tests::*;
use curfew_model::command::{
    BrowserLogout, DroppedItem, ImpersonationRequest, LoginRestrictions, PreviousLogin,
};
use curfew_model::domain::{Blob, BrowserHash, Factor};
use curfew_model::paging::page_size;

const BROWSERS_LEVEL: u32 = 26;

const BROWSER: BrowserHash = BrowserHash([1; 16]);
const OTHER_BROWSER: BrowserHash = BrowserHash([2; 16]);

fn login(user: &str, n: u8) -> Start {
    Start {
        browser: Some(BROWSER),
        ..start(user, n)
    }
}

fn visit(n: u8) -> Start {
    Start {
        user_id: None,
        ttl_ms: None,
        ..with_data(login("", n), "cart")
    }
}

fn with_data(start: Start, data: &str) -> Start {
    Start {
        data: Some(Blob(data.as_bytes().into())),
        ..start
    }
}

fn presenting(start: Start, n: u8) -> Start {
    let previous = PreviousLogin {
        token: token(n),
        allow_any_application: false,
        inherit_data: false,
    };
    Start {
        previous_login: Some(previous),
        ..start
    }
}

fn with_factors(start: Start, methods: &[&str]) -> Start {
    let factor = |method: &&str| Factor {
        method: (*method).to_owned(),
        at: Timestamp(DAY),
    };
    Start {
        factors: methods.iter().map(factor).collect(),
        ..start
    }
}

fn logout(browser: BrowserHash, token: Option<TokenHash>) -> Command {
    revoke(Selector::Browser(BrowserLogout {
        browser,
        token,
        session_id: None,
    }))
}

impl TestEnv {
    /// Starts a session, and returns its data.
    fn enter(&mut self, start: Start) -> Result<String, Rejection> {
        let outcome = self.run(Command::Start(start));
        self.state.assert_consistent();
        let Outcome::Session(session) = outcome else {
            return Err(expect_rejection(outcome));
        };
        let data = self
            .state
            .session_data(session.rev)
            .map(|row| row.data.0.into_vec());
        Ok(String::from_utf8(data.unwrap_or_default()).expect("text"))
    }

    fn active_ids(&self) -> Vec<u8> {
        (0..=u8::MAX)
            .filter(|n| self.state.session(&id(*n)).is_some() && self.is_active(*n))
            .collect()
    }
}

#[test]
fn login_replaces_the_browsers_sessions_and_takes_the_data_of_one() {
    let earlier = || with_factors(with_data(login("ada", 1), "ada's"), &["pwd", "otp"]);
    let strong = |user| with_factors(login(user, 3), &["otp", "pwd"]);
    for (has_visit, next, data) in [
        (true, presenting(login("ada", 3), 1), "ada's"),
        (true, presenting(strong("bob"), 1), ""),
        (true, login("bob", 3), "cart"),
        (true, with_data(login("ada", 3), "given"), "given"),
        (false, strong("ada"), "ada's"),
        (false, with_factors(login("ada", 3), &["pwd"]), ""),
        (false, strong("bob"), ""),
    ] {
        let mut env = TestEnv::at_newest_level();
        env.enter(earlier()).unwrap();
        env.enter(Start {
            browser: Some(OTHER_BROWSER),
            ..start("ada", 9)
        })
        .unwrap();
        env.advance(MINUTE);
        if has_visit {
            env.enter(visit(2)).unwrap();
        }
        env.reload();
        assert_eq!(env.enter(next.clone()).as_deref(), Ok(data), "{next:?}");
        assert_eq!(env.active_ids(), [3, 9]);
    }
}

#[test]
fn token_from_before_a_step_up_ends_its_session_but_inherits_nothing() {
    let mut env = TestEnv::at_newest_level();
    env.enter(with_data(login("ada", 1), "secret")).unwrap();
    let add_factor = Some(Factor {
        method: "otp".to_owned(),
        at: env.now,
    });
    env.run(Command::Patch(Patch {
        add_factor,
        token: Some(token(2)),
        ..patch(&env.session(1))
    }));
    assert_eq!(env.enter(presenting(login("ada", 3), 1)).as_deref(), Ok(""));
    assert_eq!(env.active_ids(), [3]);
}

#[test]
fn repeated_login_keeps_a_few_recent_logins_and_copies_their_data() {
    let mut env = TestEnv::at_newest_level();
    env.enter(visit(0)).unwrap();
    for n in 1..=20 {
        assert_eq!(env.enter(login("ada", n)).as_deref(), Ok("cart"));
        assert_eq!(
            env.active_ids().len(),
            usize::from(n).min(REPEATED_LOGINS_MAX + 1)
        );
    }
    env.enter(presenting(login("ada", 21), 19)).unwrap();
    assert_eq!(env.active_ids(), [21]);
    env.enter(login("bob", 22)).unwrap();
    assert_eq!(env.active_ids(), [22]);
}

#[test]
fn replaced_login_leaves_room_under_the_limit() {
    let mut env = TestEnv::at_newest_level();
    env.start("ada", 1);
    env.enter(login("ada", 2)).unwrap();
    env.advance(MINUTE);
    env.enter(Start {
        sessions_per_user_max: Some(2),
        ..login("ada", 3)
    })
    .unwrap();
    assert_eq!(env.active_ids(), [1, 3]);
}

#[test]
fn login_replaces_only_what_its_caller_could_revoke() {
    let restrictions = LoginRestrictions {
        own_sessions: false,
        cannot_revoke: true,
    };
    let mut env = TestEnv::at_newest_level();
    env.enter(visit(1)).unwrap();
    env.enter(Start {
        restrictions,
        ..login("ada", 2)
    })
    .unwrap();
    assert_eq!(
        env.enter(Start {
            restrictions,
            ..login("bob", 3)
        }),
        Err(Rejection::EvictionDenied)
    );
    assert_eq!(env.active_ids(), [2]);
}

#[test]
fn impersonation_replaces_nothing_and_ends_with_the_browser() {
    let mut env = TestEnv::at_newest_level();
    env.enter(with_data(login("staff", 1), "notes")).unwrap();
    let actor = Some(ImpersonationRequest {
        session_id: id(1),
        reason: "support".to_owned(),
    });
    assert_eq!(
        env.enter(Start {
            actor,
            ..login("ada", 2)
        })
        .as_deref(),
        Ok("")
    );
    assert_eq!(env.active_ids(), [1, 2]);
    env.run(logout(BROWSER, None));
    assert!(env.active_ids().is_empty());
}

#[test]
fn logout_ends_both_browsers_and_retires_their_ids_for_a_minute() {
    let mut env = TestEnv::at_newest_level();
    env.enter(login("ada", 1)).unwrap();
    env.enter(login("ada", 2)).unwrap();
    env.enter(Start {
        browser: Some(OTHER_BROWSER),
        ..visit(3)
    })
    .unwrap();
    env.start("ada", 4);
    let result = env.apply(logout(OTHER_BROWSER, Some(token(1))));
    assert_eq!(
        (result.outcome.clone(), published_revocations(&result).len()),
        (Outcome::Count(3), 2)
    );
    assert_eq!(env.active_ids(), [4]);
    env.advance(MINUTE - 1);
    env.delete_expired();
    env.reload();
    for start in [
        login("ada", 5),
        Start {
            browser: Some(OTHER_BROWSER),
            ..visit(5)
        },
    ] {
        assert_eq!(env.enter(start), Err(Rejection::BrowserLoggedOut));
    }
    env.advance(1);
    env.enter(login("ada", 5)).unwrap();
    env.delete_expired();
    assert_eq!(env.state.tables.retired_browsers.len(), 0);
}

#[test]
fn logout_succeeds_when_the_retired_ids_are_at_their_limit() {
    let mut env = TestEnv::at_newest_level();
    env.enter(login("ada", 1)).unwrap();
    let max = page_size(RETIRED_BROWSERS_MAX);
    for n in 0..max {
        env.run(logout(BrowserHash((n as u128).to_le_bytes()), None));
    }
    let result = env.apply(logout(BROWSER, None));
    assert_eq!(result.outcome, Outcome::Count(1));
    assert!(
        result
            .events
            .contains(&Event::DroppedAtLogout(DroppedItem::RetiredBrowser))
    );
    assert_eq!(env.state.tables.retired_browsers.len(), max);
    assert_eq!(env.enter(login("ada", 2)), Err(Rejection::BrowserLoggedOut));
}

#[test]
fn browser_has_one_anonymous_session_and_none_right_after_a_login() {
    let mut env = TestEnv::at_newest_level();
    env.enter(visit(1)).unwrap();
    assert_eq!(env.enter(visit(2)), Err(Rejection::AlreadyInUse));
    env.enter(login("ada", 3)).unwrap();
    assert_eq!(env.state.anonymous_session(BROWSER, env.now), None);
    env.advance(MINUTE - 1);
    assert_eq!(env.enter(visit(4)), Err(Rejection::BrowserLoggedIn));
    env.advance(1);
    env.enter(visit(4)).unwrap();
    assert_eq!(
        env.state.anonymous_session(BROWSER, env.now),
        Some(env.session(4))
    );
}

#[test]
fn anonymous_session_lasts_while_it_is_used() {
    let ttl_ms = HOUR;
    let mut env = TestEnv::with_policy(|policy| policy.visitor_ttl_ms = ttl_ms);
    env.run(Command::RaiseLevel(BROWSERS_LEVEL));
    env.enter(visit(1)).unwrap();
    for _ in 0..3 {
        env.advance(ttl_ms - SECOND);
        env.touch(1, env.now);
        assert!(env.is_active(1));
    }
    env.advance(ttl_ms);
    assert!(!env.is_active(1));
    env.enter(visit(2)).unwrap();
}
