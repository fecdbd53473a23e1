//! Identity provider logouts: which sessions they revoke, and how long they remain in effect.

use super::stored::found_later::open_import;
use super::stored::own_keys::{EXPRESS, GORILLA, Read, found};
use super::*;
use crate::bounds::{PROVIDER_LOGOUT_LIFE_MS, PROVIDER_LOGOUTS_MAX};
use curfew_model::command::{LISTED_MAX, NoteProvider, Reread, RereadSession};
use curfew_model::domain::{
    Cause, Link, Provider, ProviderLogout, ProviderUrls, SessionWriter, UnlinkedSessions,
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
pub(super) fn link(sid: Option<&str>, second: u64) -> Link {
    provider().link("ada", sid, Timestamp(second * SECOND))
}

impl World {
    fn with_provider() -> Self {
        let mut world = Self::newest();
        world.run(Command::AddProvider(Box::new(provider())));
        world
    }

    fn start_linked(&mut self, n: u8, link: Link) -> Outcome {
        let link = Some(link);
        self.run(Command::Start(Start {
            link,
            ..start("1", n)
        }))
    }

    fn save_linked(&mut self, writer: SessionWriter, key: u8, link: Option<Link>) -> u64 {
        let mut put = self.put_of(writer, Read::default(), key, "1", "data");
        (put.facts.link, put.facts.fields_version) =
            (link.map(Box::new), self.state.fields_version("shop"));
        self.stored(put)
    }

    fn save_without_user(&mut self, key: u8, link: Option<Link>) {
        let mut put = self.put_of(EXPRESS, Read::default(), key, "1", "data");
        (put.user_id, put.facts.link) = (None, link.map(Box::new));
        put.facts.fields_version = self.state.fields_version("shop");
        assert_eq!(self.stored(put), 1);
    }

    pub(super) fn logout(&self, sid: Option<&str>, second: u64) -> ProviderLogout {
        ProviderLogout {
            provider: self.state.provider("id").map_or(0, |it| it.index),
            subjects: provider().logged_out(Some("ada"), sid),
            issued_at: Timestamp(second * SECOND),
            unlinked: None,
            reason: "logout at the provider id".to_owned(),
            sid: None,
            is_signal: false,
        }
    }

    fn log_out(&mut self, sid: Option<&str>, second: u64) -> Outcome {
        self.run(Command::LogOut(self.logout(sid, second)))
    }
}

pub(super) fn unlinked(user: &str, started_by: Timestamp) -> Option<UnlinkedSessions> {
    Some(UnlinkedSessions {
        application: "shop".to_owned(),
        user_id: user.to_owned(),
        started_by,
    })
}

#[test]
fn logout_ends_only_the_logins_that_it_names() {
    let mut world = World::with_provider();
    let other = Provider {
        issuer: "https://other.test".to_owned(),
        ..provider()
    };
    world.start_linked(1, link(Some("a"), 10));
    world.start_linked(2, link(None, 10));
    world.start_linked(3, link(Some("b"), 10));
    world.start_linked(4, link(Some("a"), 11));
    world.start_linked(5, other.link("ada", Some("a"), Timestamp(0)));
    world.start("ada", 6);
    world.reload();
    assert_eq!(
        reported(&world.apply(Command::LogOut(world.logout(Some("a"), 10)))).len(),
        2
    );
    assert!(matches!(world.ending(1).cause, Cause::Revoked(it) if it.by == "provider id"));
    assert_eq!(
        [1, 2, 3, 4].map(|n| world.is_active(n)),
        [false, false, true, true]
    );
    assert_eq!(world.log_out(None, 11), Outcome::Count(2));
    assert!(world.is_active(5) && world.is_active(6));
    assert_eq!(world.state.linked_sessions(&provider()), 0);
    world.state.assert_consistent();
}

#[test]
fn logout_overtakes_a_login_but_no_later_one() {
    let mut world = World::with_provider();
    world.log_out(None, 10);
    world.reload();
    assert_eq!(
        refused(world.start_linked(1, link(Some("a"), 10))),
        Refusal::LoggedOut(())
    );
    world.save_linked(EXPRESS, 2, Some(link(Some("a"), 9)));
    assert_eq!(world.under(2), None);
    world.start_linked(3, link(Some("b"), 11));
    assert_eq!(
        world.apply(Command::LogOut(world.logout(None, 10))).rows,
        []
    );
    world.wait(PROVIDER_LOGOUT_LIFE_MS / 2);
    world.trim();
    assert_eq!(world.state.tables.logouts.len(), 1);
    assert!(world.is_active(3));
}

#[test]
fn late_save_leaves_a_new_login_alone() {
    let mut world = World::with_provider();
    world.log_out(Some("a"), 10);
    world.save_linked(GORILLA, 1, Some(link(Some("b"), 11)));
    assert_eq!(world.save_linked(GORILLA, 1, Some(link(Some("a"), 9))), 0);
    assert_eq!(world.under(1), found("1", "data"));
    // This login saves its user first and its ID token later.
    world.save_linked(GORILLA, 2, None);
    world.save_linked(GORILLA, 2, Some(link(Some("a"), 9)));
    assert_eq!(world.under(2), None);
}

#[test]
fn renewed_id_token_hides_no_login() {
    for renewed in [Some(link(Some("a"), 20)), Some(link(None, 20)), None] {
        let mut world = World::with_provider();
        world.save_linked(EXPRESS, 1, Some(link(Some("a"), 10)));
        world.save_linked(EXPRESS, 1, renewed);
        assert_eq!(world.log_out(Some("a"), 15), Outcome::Count(1));
    }
}

#[test]
fn walk_ends_a_login_from_before_the_provider() {
    let mut world = World::newest();
    world.save_linked(EXPRESS, 1, None);
    world.run(Command::AddProvider(Box::new(provider())));
    assert_eq!(world.log_out(None, 10), Outcome::Count(0));
    let session = world.state.session_by_token(&token(1)).unwrap();
    world.run(Command::Reread(Reread {
        reindex: world.state.reindex().unwrap().index,
        sessions: vec![RereadSession {
            rev: session.rev,
            versions: (session.version, 1),
            user_id: session.user_id.clone(),
            is_unreadable: false,
            attributes: "{}".to_owned(),
            link: Some(link(None, 9)),
        }],
        next: None,
    }));
    assert_eq!(world.under(1), None);
}

#[test]
fn many_sessions_end_in_several_entries() {
    let mut world = World::with_provider();
    (1..=252).for_each(|n| drop(world.start_linked(n, link(None, 10))));
    world.start("1", 253);
    world.start_linked(254, link(None, 11));
    let logout = ProviderLogout {
        unlinked: unlinked("1", world.now.plus_ms(MINUTE)),
        ..world.logout(None, 10)
    };
    assert_eq!(
        world.run(Command::LogOut(logout)),
        Outcome::Count(LISTED_MAX as u64)
    );
    world.start("1", 255);
    world.reload();
    assert_eq!(world.run(Command::ContinueLogout(())), Outcome::Count(3));
    assert!(!world.state.has_unfinished_logouts());
    assert!(world.is_active(254) && world.is_active(255));
}

#[test]
fn links_outlast_their_provider() {
    let mut world = World::with_provider();
    world.start_linked(1, link(None, 10));
    world.run(Command::RemoveProvider("id".to_owned()));
    world.run(Command::AddProvider(Box::new(provider())));
    assert_eq!(world.log_out(None, 10), Outcome::Count(1));
}

#[test]
fn provider_changes_without_a_gap() {
    let mut world = World::with_provider();
    world.start_linked(1, link(None, 10));
    let under_way = world.logout(None, 10);
    let mut add = |change: fn(&mut Provider)| {
        let mut provider = provider();
        change(&mut provider);
        world.run(Command::AddProvider(Box::new(provider)))
    };
    let exists = Refusal::ProviderExists("id".to_owned());
    assert_eq!(refused(add(|it| it.name.push('2'))), exists);
    assert_eq!(refused(add(|it| it.client_id.push('2'))), exists);
    add(|it| it.sub_is_user = true);
    assert!(world.state.providers_of("shop").unwrap()[0].sub_is_user);
    assert_eq!(world.run(Command::LogOut(under_way)), Outcome::Count(1));
}

#[test]
fn logout_of_another_device_drops_no_write() {
    let mut world = World::with_provider();
    world.save_linked(EXPRESS, 1, Some(link(Some("a"), 10)));
    world.log_out(Some("b"), 30);
    assert_eq!(world.save_linked(EXPRESS, 1, Some(link(None, 20))), 2);
}

#[test]
fn link_outlasts_the_arrival_of_the_user() {
    let mut world = World::with_provider();
    world.save_without_user(1, Some(link(Some("a"), 10)));
    world.save_linked(EXPRESS, 1, None);
    assert_eq!(world.log_out(Some("a"), 10), Outcome::Count(1));
}

#[test]
fn link_outlasts_the_token_that_named_the_user() {
    for (sub_is_user, sub, next_user, has_link) in [
        (true, "1", None, true),
        (true, "1", Some("2"), false),
        (false, "1", None, false),
        (true, "ada", None, false),
    ] {
        let mut world = World::newest();
        let provider = Provider {
            sub_is_user,
            ..provider()
        };
        world.run(Command::AddProvider(Box::new(provider.clone())));
        world.save_linked(
            EXPRESS,
            1,
            Some(provider.link(sub, None, Timestamp(SECOND))),
        );
        world.save_without_user(1, None);
        if let Some(user) = next_user {
            let mut put = world.put_of(EXPRESS, Read::default(), 1, user, "data");
            put.facts.fields_version = world.state.fields_version("shop");
            assert_eq!(world.stored(put), 1);
        }
        let logout = ProviderLogout {
            subjects: provider.logged_out(Some(sub), None),
            ..world.logout(None, 10)
        };
        world.run(Command::LogOut(logout));
        assert_eq!(world.under(1).is_none(), has_link, "{sub} {next_user:?}");
    }
}

#[test]
fn restore_ends_logins_whose_logout_no_export_shows() {
    let mut world = World::with_provider();
    world.save_without_user(1, Some(link(Some("a"), 10)));
    world.save_linked(EXPRESS, 2, Some(link(Some("b"), 10)));
    world.state.end_linked_without_user(world.now);
    assert_eq!((world.under(1), world.under(2)), (None, found("1", "data")));
}

#[test]
fn logouts_are_bounded_by_number_and_time() {
    for (is_importing, left) in [(false, 0), (true, PROVIDER_LOGOUTS_MAX)] {
        let mut world = World::with_provider();
        (0..30).for_each(|second| drop(world.log_out(None, second)));
        if is_importing {
            world.run(open_import(false));
        }
        world.wait(PROVIDER_LOGOUT_LIFE_MS + 1);
        world.trim();
        assert_eq!(world.state.tables.logouts.len(), left);
        world.state.assert_consistent();
    }
}

#[test]
fn backdated_logout_ends_linked_logins_once() {
    let mut world = World::with_provider();
    for (n, sid, second) in [
        (1, Some("a"), 11),
        (2, Some("a"), 70),
        (3, Some("a"), 71),
        (4, None, 11),
    ] {
        world.start_linked(n, link(sid, second));
    }
    let logout = Command::LogOut(ProviderLogout {
        sid: Some(provider().session("a")),
        ..world.logout(Some("a"), 10)
    });
    assert_eq!(world.run(logout.clone()), Outcome::Count(2));
    world.start_linked(5, link(Some("a"), 12));
    world.reload();
    assert_eq!(world.run(logout), Outcome::Count(0));
    assert!([3, 4, 5].into_iter().all(|n| world.is_active(n)));
}

#[test]
fn provider_is_untried_until_a_logout_arrives() {
    let mut world = World::with_provider();
    let seen = |world: &World| {
        let added = world.state.provider("id").unwrap();
        (added.awaits_logout(), added.missed_at.is_some())
    };
    world.run(Command::NoteProvider(NoteProvider {
        provider: world.state.provider("id").unwrap().index,
        error: None,
        stream: None,
    }));
    assert_eq!(seen(&world), (true, false));
    world.log_out(None, 9);
    assert_eq!(seen(&world), (false, true));
    assert!(world.state.provider("id").unwrap().has_only_missed());
    world.start_linked(1, link(None, 10));
    world.log_out(None, 10);
    world.log_out(None, 11);
    assert!(!world.state.provider("id").unwrap().has_only_missed());
    let mut provider = provider();
    world.run(Command::AddProvider(Box::new(provider.clone())));
    assert_eq!(seen(&world), (false, false));
    provider.urls.cluster = Some("https://proxy.test".to_owned());
    world.run(Command::AddProvider(Box::new(provider)));
    assert_eq!(seen(&world), (true, false));
}

#[test]
fn signal_is_no_trial_of_the_back_channel() {
    for has_back_channel in [false, true] {
        let (mut world, mut provider) = (World::with_provider(), provider());
        provider.signals = Some(curfew_model::domain::SignalStream {
            issuer: provider.issuer.clone(),
            audience: "curfew".to_owned(),
            has_back_channel,
        });
        world.run(Command::AddProvider(Box::new(provider)));
        world.start_linked(1, link(None, 10));
        let mut signal = world.logout(None, 10);
        signal.is_signal = true;
        assert_eq!(world.run(Command::LogOut(signal)), Outcome::Count(1));
        let added = world.state.provider("id").unwrap();
        assert_eq!(added.awaits_logout(), has_back_channel);
        assert!(added.signal_at.is_some() && added.logout_at.is_none());
    }
}

#[test]
fn restore_of_an_older_backup_keeps_later_logouts() {
    let [mut world, mut backup] = [(); 2].map(|()| {
        let mut world = World::with_provider();
        world.save_without_user(1, Some(link(Some("a"), 10)));
        world.save_without_user(2, Some(link(Some("b"), 10)));
        world
    });
    world.log_out(Some("a"), 20);
    backup.state.retain_valid_in(&world.state);
    // A revocation log file may contain the same logout again.
    let logout = curfew_model::codec::encode(&**world.state.tables.logouts.first().unwrap());
    backup.state.keep_provider_logout(&logout).unwrap();
    backup.restore(crate::OldSessions::Resurrect);
    backup.reload();
    assert_eq!(backup.state.count_active_at(backup.now), 1);
    assert!(backup.state.logout_of(&link(Some("a"), 10)).is_some());
}

#[test]
fn provider_caps_the_lifetime_of_linked_sessions() {
    let mut world = World::with_provider();
    let second = world.now.unix_seconds();
    world.save_linked(EXPRESS, 1, Some(link(Some("a"), second)));
    let max_session_lifetime_ms = Some(10 * MINUTE);
    world.run(Command::AddProvider(Box::new(Provider {
        max_session_lifetime_ms,
        ..provider()
    })));
    let deadline = world.now.plus_ms(10 * MINUTE);
    world.save_linked(EXPRESS, 2, Some(link(Some("b"), second)));
    let Outcome::Session(started) = world.start_linked(3, link(Some("c"), second)) else {
        panic!("the login failed")
    };
    assert_eq!(started.expires_at, deadline);
    world.save_linked(EXPRESS, 4, None);

    world.wait(9 * MINUTE);
    world.save_linked(EXPRESS, 1, None);
    world.save_linked(EXPRESS, 2, Some(link(Some("b"), second + 540)));
    world.run(Command::Extend(curfew_model::command::Extend {
        session_id: id(3),
        ttl_ms: HOUR,
    }));
    let active_at =
        |at| [1, 2, 3, 4].map(|key| world.state.active_by_token(&token(key), at).is_some());
    assert_eq!(active_at(world.now), [true; 4]);
    assert_eq!(active_at(deadline), [false, false, false, true]);
    world.save_linked(EXPRESS, 5, Some(link(Some("a"), second)));
    let renamed = world.state.session_by_token(&token(5)).unwrap();
    assert_eq!(
        renamed.expires_at,
        deadline.plus_ms(curfew_model::domain::PROVIDER_LEEWAY_MS)
    );
    world.state.assert_consistent();
}

#[test]
fn provider_records_its_last_logout_and_its_last_revocation() {
    let mut world = World::with_provider();
    world.start_linked(1, link(Some("a"), 10));
    world.log_out(Some("a"), 11);
    let revoked_at = world.now;
    world.wait(MINUTE);
    world.log_out(Some("b"), 12);
    world.run(Command::AddProvider(Box::new(provider())));
    let added = world.state.provider("id").unwrap();
    assert_eq!(
        (added.received_at, added.revoked_at),
        (Some(world.now), Some(revoked_at))
    );
}
