//! Identity provider logouts: which sessions they revoke, and how long they remain in effect.

use super::stored::exclusions::open_import;
use super::stored::sessions::{EXPRESS, GORILLA, LastRead, some_session};
use super::*;
use crate::limits::{PROVIDER_LOGOUT_RETENTION_MS, PROVIDER_LOGOUTS_MAX};
use curfew_model::command::{LISTED_SESSIONS_MAX, NoteProvider, ReindexedSession, Reread};
use curfew_model::domain::{
    EndCause, Provider, ProviderLink, ProviderLogout, ProviderUrls, SessionWriter, UnlinkedSessions,
};

pub(super) fn provider() -> Provider {
    Provider {
        name: "id".to_owned(),
        issuer: "https://id.test".to_owned(),
        client_id: "shop".to_owned(),
        application: "shop".to_owned(),
        sub_is_user: false,
        id_token_fields: Vec::new(),
        signals: None,
        created_by: "root".to_owned(),
        urls: ProviderUrls::default(),
        max_session_lifetime_ms: None,
    }
}

/// Builds a link for a login by ada at `second` on the provider's clock.
pub(super) fn link(sid: Option<&str>, second: u64) -> ProviderLink {
    provider().link("ada", sid, Timestamp(second * SECOND))
}

impl TestEnv {
    fn with_provider() -> Self {
        let mut env = Self::at_newest_level();
        env.run(Command::AddProvider(Box::new(provider())));
        env
    }

    fn start_linked(&mut self, n: u8, link: ProviderLink) -> Outcome {
        let link = Some(link);
        self.run(Command::Start(Start {
            link,
            ..start("1", n)
        }))
    }

    fn save_linked(&mut self, writer: SessionWriter, key: u8, link: Option<ProviderLink>) -> u64 {
        let mut put = self.build_put(writer, LastRead::default(), key, "1", "data");
        put.metadata.link = link.map(Box::new);
        put.metadata.fields_version = self.state.fields_version("shop");
        self.apply_put(put)
    }

    fn save_without_user(&mut self, key: u8, link: Option<ProviderLink>) {
        let mut put = self.build_put(EXPRESS, LastRead::default(), key, "1", "data");
        put.user_id = None;
        put.metadata.link = link.map(Box::new);
        put.metadata.fields_version = self.state.fields_version("shop");
        assert_eq!(self.apply_put(put), 1);
    }

    pub(super) fn build_logout(&self, sid: Option<&str>, second: u64) -> ProviderLogout {
        ProviderLogout {
            provider: self.state.provider("id").map_or(0, |record| record.index),
            subjects: provider().logout_subjects(Some("ada"), sid),
            issued_at: Timestamp(second * SECOND),
            unlinked: None,
            reason: "logout at the provider id".to_owned(),
            sid: None,
            is_signal: false,
        }
    }

    fn apply_logout(&mut self, sid: Option<&str>, second: u64) -> Outcome {
        self.run(Command::LogOut(self.build_logout(sid, second)))
    }
}

pub(super) fn unlinked_sessions(user: &str, started_at_max: Timestamp) -> Option<UnlinkedSessions> {
    Some(UnlinkedSessions {
        application: "shop".to_owned(),
        user_id: user.to_owned(),
        started_at_max,
    })
}

#[test]
fn logout_revokes_only_matching_logins() {
    let mut env = TestEnv::with_provider();
    let other = Provider {
        issuer: "https://other.test".to_owned(),
        ..provider()
    };
    env.start_linked(1, link(Some("a"), 10));
    env.start_linked(2, link(None, 10));
    env.start_linked(3, link(Some("b"), 10));
    env.start_linked(4, link(Some("a"), 11));
    env.start_linked(5, other.link("ada", Some("a"), Timestamp(0)));
    env.start("ada", 6);
    env.reload();
    assert_eq!(
        published_revocations(&env.apply(Command::LogOut(env.build_logout(Some("a"), 10)))).len(),
        2
    );
    assert!(
        matches!(env.session_end(1).cause, EndCause::Revoked(details) if details.by == "provider id")
    );
    assert_eq!(
        [1, 2, 3, 4].map(|n| env.is_active(n)),
        [false, false, true, true]
    );
    assert_eq!(env.apply_logout(None, 11), Outcome::Count(2));
    assert!(env.is_active(5) && env.is_active(6));
    assert_eq!(env.state.linked_session_count(&provider()), 0);
    env.state.assert_consistent();
}

#[test]
fn logout_blocks_delayed_logins_but_not_newer_ones() {
    let mut env = TestEnv::with_provider();
    env.apply_logout(None, 10);
    env.reload();
    assert_eq!(
        expect_rejection(env.start_linked(1, link(Some("a"), 10))),
        Rejection::LoggedOut
    );
    env.save_linked(EXPRESS, 2, Some(link(Some("a"), 9)));
    assert_eq!(env.lookup(2), None);
    env.start_linked(3, link(Some("b"), 11));
    assert_eq!(
        env.apply(Command::LogOut(env.build_logout(None, 10))).rows,
        []
    );
    env.advance(PROVIDER_LOGOUT_RETENTION_MS / 2);
    env.delete_expired();
    assert_eq!(env.state.tables.logouts.len(), 1);
    assert!(env.is_active(3));
}

#[test]
fn late_save_does_not_affect_new_login() {
    let mut env = TestEnv::with_provider();
    env.apply_logout(Some("a"), 10);
    env.save_linked(GORILLA, 1, Some(link(Some("b"), 11)));
    assert_eq!(env.save_linked(GORILLA, 1, Some(link(Some("a"), 9))), 0);
    assert_eq!(env.lookup(1), some_session("1", "data"));
    // This login saves its user first and its ID token later.
    env.save_linked(GORILLA, 2, None);
    env.save_linked(GORILLA, 2, Some(link(Some("a"), 9)));
    assert_eq!(env.lookup(2), None);
}

#[test]
fn logout_still_matches_after_id_token_renewal() {
    for renewed_link in [Some(link(Some("a"), 20)), Some(link(None, 20)), None] {
        let mut env = TestEnv::with_provider();
        env.save_linked(EXPRESS, 1, Some(link(Some("a"), 10)));
        env.save_linked(EXPRESS, 1, renewed_link);
        assert_eq!(env.apply_logout(Some("a"), 15), Outcome::Count(1));
    }
}

#[test]
fn reindex_applies_logout_to_login_that_predates_provider() {
    let mut env = TestEnv::at_newest_level();
    env.save_linked(EXPRESS, 1, None);
    env.run(Command::AddProvider(Box::new(provider())));
    assert_eq!(env.apply_logout(None, 10), Outcome::Count(0));
    let session = env.state.session_by_token(&token(1)).unwrap();
    env.run(Command::Reread(Reread {
        reindex: env.state.reindex().unwrap().index,
        sessions: vec![ReindexedSession {
            details: None,
            class: Default::default(),
            is_provisional: false,
            is_record: false,
            copy: None,
            rev: session.rev,
            versions: (session.version, 1),
            user_id: session.user_id.clone(),
            is_unreadable: false,
            attributes: "{}".to_owned(),
            link: Some(link(None, 9)),
            tags: None,
        }],
        next: None,
    }));
    assert_eq!(env.lookup(1), None);
}

#[test]
fn large_logout_is_split_across_log_entries() {
    let mut env = TestEnv::with_provider();
    (1..=252).for_each(|n| drop(env.start_linked(n, link(None, 10))));
    env.start("1", 253);
    env.start_linked(254, link(None, 11));
    let logout = ProviderLogout {
        unlinked: unlinked_sessions("1", env.now.plus_ms(MINUTE)),
        ..env.build_logout(None, 10)
    };
    assert_eq!(
        env.run(Command::LogOut(logout)),
        Outcome::Count(LISTED_SESSIONS_MAX as u64)
    );
    env.start("1", 255);
    env.reload();
    assert_eq!(env.run(Command::ContinueLogout), Outcome::Count(3));
    assert!(!env.state.has_unfinished_logouts());
    assert!(env.is_active(254) && env.is_active(255));
}

#[test]
fn session_links_survive_provider_removal() {
    let mut env = TestEnv::with_provider();
    env.start_linked(1, link(None, 10));
    env.run(Command::RemoveProvider("id".to_owned()));
    env.run(Command::AddProvider(Box::new(provider())));
    assert_eq!(env.apply_logout(None, 10), Outcome::Count(1));
}

#[test]
fn updating_provider_does_not_drop_in_flight_logout() {
    let mut env = TestEnv::with_provider();
    env.start_linked(1, link(None, 10));
    let in_flight = env.build_logout(None, 10);
    let mut add = |change: fn(&mut Provider)| {
        let mut provider = provider();
        change(&mut provider);
        env.run(Command::AddProvider(Box::new(provider)))
    };
    let already_exists = Rejection::ProviderExists("id".to_owned());
    assert_eq!(
        expect_rejection(add(|provider| provider.name.push('2'))),
        already_exists
    );
    assert_eq!(
        expect_rejection(add(|provider| provider.client_id.push('2'))),
        already_exists
    );
    add(|provider| provider.sub_is_user = true);
    assert!(env.state.application_providers("shop").unwrap()[0].sub_is_user);
    assert_eq!(env.run(Command::LogOut(in_flight)), Outcome::Count(1));
}

#[test]
fn logout_on_another_device_does_not_block_saves() {
    let mut env = TestEnv::with_provider();
    env.save_linked(EXPRESS, 1, Some(link(Some("a"), 10)));
    env.apply_logout(Some("b"), 30);
    assert_eq!(env.save_linked(EXPRESS, 1, Some(link(None, 20))), 2);
}

#[test]
fn link_is_preserved_when_anonymous_session_logs_in() {
    let mut env = TestEnv::with_provider();
    env.save_without_user(1, Some(link(Some("a"), 10)));
    env.save_linked(EXPRESS, 1, None);
    assert_eq!(env.apply_logout(Some("a"), 10), Outcome::Count(1));
}

#[test]
fn link_survives_removal_of_id_token_that_identified_user() {
    for (sub_is_user, sub, next_user, has_link) in [
        (true, "1", None, true),
        (true, "1", Some("2"), false),
        (false, "1", None, false),
        (true, "ada", None, false),
    ] {
        let mut env = TestEnv::at_newest_level();
        let provider = Provider {
            sub_is_user,
            ..provider()
        };
        env.run(Command::AddProvider(Box::new(provider.clone())));
        env.save_linked(
            EXPRESS,
            1,
            Some(provider.link(sub, None, Timestamp(SECOND))),
        );
        env.save_without_user(1, None);
        if let Some(user) = next_user {
            let mut put = env.build_put(EXPRESS, LastRead::default(), 1, user, "data");
            put.metadata.fields_version = env.state.fields_version("shop");
            assert_eq!(env.apply_put(put), 1);
        }
        let logout = ProviderLogout {
            subjects: provider.logout_subjects(Some(sub), None),
            ..env.build_logout(None, 10)
        };
        env.run(Command::LogOut(logout));
        assert_eq!(env.lookup(1).is_none(), has_link, "{sub} {next_user:?}");
    }
}

#[test]
fn restore_revokes_linked_anonymous_sessions() {
    let mut env = TestEnv::with_provider();
    env.save_without_user(1, Some(link(Some("a"), 10)));
    env.save_linked(EXPRESS, 2, Some(link(Some("b"), 10)));
    env.state.revoke_linked_anonymous_sessions(env.now);
    assert_eq!(
        (env.lookup(1), env.lookup(2)),
        (None, some_session("1", "data"))
    );
}

#[test]
fn logout_records_are_limited_by_count_and_age() {
    for (is_importing, remaining) in [(false, 0), (true, PROVIDER_LOGOUTS_MAX)] {
        let mut env = TestEnv::with_provider();
        (0..30).for_each(|second| drop(env.apply_logout(None, second)));
        if is_importing {
            env.run(open_import(false));
        }
        env.advance(PROVIDER_LOGOUT_RETENTION_MS + 1);
        env.delete_expired();
        assert_eq!(env.state.tables.logouts.len(), remaining);
        env.state.assert_consistent();
    }
}

#[test]
fn backdated_logout_revokes_linked_logins_once() {
    let mut env = TestEnv::with_provider();
    for (n, sid, second) in [
        (1, Some("a"), 11),
        (2, Some("a"), 70),
        (3, Some("a"), 71),
        (4, None, 11),
    ] {
        env.start_linked(n, link(sid, second));
    }
    let logout = Command::LogOut(ProviderLogout {
        sid: Some(provider().session_subject("a")),
        ..env.build_logout(Some("a"), 10)
    });
    assert_eq!(env.run(logout.clone()), Outcome::Count(2));
    env.start_linked(5, link(Some("a"), 12));
    env.reload();
    assert_eq!(env.run(logout), Outcome::Count(0));
    assert!([3, 4, 5].into_iter().all(|n| env.is_active(n)));
}

#[test]
fn provider_is_marked_untested_until_first_logout() {
    let mut env = TestEnv::with_provider();
    let status = |env: &TestEnv| {
        let record = env.state.provider("id").unwrap();
        (
            record.is_awaiting_first_logout(),
            record.unmatched_logout_at.is_some(),
        )
    };
    env.run(Command::NoteProvider(NoteProvider {
        provider: env.state.provider("id").unwrap().index,
        error: None,
        stream: None,
    }));
    assert_eq!(status(&env), (true, false));
    env.apply_logout(None, 9);
    assert_eq!(status(&env), (false, true));
    assert!(
        env.state
            .provider("id")
            .unwrap()
            .has_only_unmatched_logouts()
    );
    env.start_linked(1, link(None, 10));
    env.apply_logout(None, 10);
    env.apply_logout(None, 11);
    assert!(
        !env.state
            .provider("id")
            .unwrap()
            .has_only_unmatched_logouts()
    );
    let mut provider = provider();
    env.run(Command::AddProvider(Box::new(provider.clone())));
    assert_eq!(status(&env), (false, false));
    provider.urls.cluster = Some("https://proxy.test".to_owned());
    env.run(Command::AddProvider(Box::new(provider)));
    assert_eq!(status(&env), (true, false));
}

#[test]
fn signal_does_not_mark_back_channel_as_tested() {
    for has_back_channel in [false, true] {
        let mut env = TestEnv::with_provider();
        let mut provider = provider();
        provider.signals = Some(curfew_model::domain::SignalStream {
            issuer: provider.issuer.clone(),
            audience: "curfew".to_owned(),
            has_back_channel,
        });
        env.run(Command::AddProvider(Box::new(provider)));
        env.start_linked(1, link(None, 10));
        let mut signal = env.build_logout(None, 10);
        signal.is_signal = true;
        assert_eq!(env.run(Command::LogOut(signal)), Outcome::Count(1));
        let record = env.state.provider("id").unwrap();
        assert_eq!(record.is_awaiting_first_logout(), has_back_channel);
        assert!(record.signal_at.is_some() && record.logout_at.is_none());
    }
}

#[test]
fn restore_of_an_older_backup_keeps_later_logouts() {
    let [mut env, mut backup] = [(); 2].map(|()| {
        let mut env = TestEnv::with_provider();
        env.save_without_user(1, Some(link(Some("a"), 10)));
        env.save_without_user(2, Some(link(Some("b"), 10)));
        env
    });
    env.apply_logout(Some("a"), 20);
    backup.state.retain_still_valid(&env.state);
    // A revocation log file may contain the same logout again.
    let logout = curfew_model::codec::encode(&**env.state.tables.logouts.first().unwrap());
    backup.state.restore_provider_logout(&logout).unwrap();
    backup.restore(crate::SessionRestoreMode::Resurrect);
    backup.reload();
    assert_eq!(backup.state.count_active_at(backup.now), 1);
    assert!(backup.state.find_logout(&link(Some("a"), 10)).is_some());
}

#[test]
fn provider_caps_the_lifetime_of_linked_sessions() {
    let mut env = TestEnv::with_provider();
    let second = env.now.unix_seconds();
    env.save_linked(EXPRESS, 1, Some(link(Some("a"), second)));
    let max_session_lifetime_ms = Some(10 * MINUTE);
    env.run(Command::AddProvider(Box::new(Provider {
        max_session_lifetime_ms,
        ..provider()
    })));
    let deadline = env.now.plus_ms(10 * MINUTE);
    env.save_linked(EXPRESS, 2, Some(link(Some("b"), second)));
    let Outcome::Session(session) = env.start_linked(3, link(Some("c"), second)) else {
        panic!("the login failed")
    };
    assert_eq!(session.expires_at, deadline);
    env.save_linked(EXPRESS, 4, None);

    env.advance(9 * MINUTE);
    env.save_linked(EXPRESS, 1, None);
    env.save_linked(EXPRESS, 2, Some(link(Some("b"), second + 540)));
    env.run(Command::Extend(curfew_model::command::Extend {
        session_id: id(3),
        ttl_ms: HOUR,
    }));
    let active_at =
        |at| [1, 2, 3, 4].map(|key| env.state.active_session_by_token(&token(key), at).is_some());
    assert_eq!(active_at(env.now), [true; 4]);
    assert_eq!(active_at(deadline), [false, false, false, true]);
    env.save_linked(EXPRESS, 5, Some(link(Some("a"), second)));
    let renamed = env.state.session_by_token(&token(5)).unwrap();
    assert_eq!(
        renamed.expires_at,
        deadline.plus_ms(curfew_model::domain::PROVIDER_LEEWAY_MS)
    );
    env.state.assert_consistent();
}

#[test]
fn provider_records_its_last_logout_and_its_last_revocation() {
    let mut env = TestEnv::with_provider();
    env.start_linked(1, link(Some("a"), 10));
    env.apply_logout(Some("a"), 11);
    let revoked_at = env.now;
    env.advance(MINUTE);
    env.apply_logout(Some("b"), 12);
    env.run(Command::AddProvider(Box::new(provider())));
    let record = env.state.provider("id").unwrap();
    assert_eq!(
        (record.received_at, record.revoked_at),
        (Some(env.now), Some(revoked_at))
    );
}
